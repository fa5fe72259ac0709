//! Tests of configuration loading through the public API.

#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]

mod arbitrary_input;
mod archive;
mod as_zookeeper;
mod command_line;
mod encodings;
mod ensemble;
mod messages;
mod precedence;
mod reload;
mod restrictions;
mod samples;
mod values;

use std::ffi::OsString;
use std::path::Path;

use zabra_config::{Config, ConfigError, Flags, Loaded, NoticeKind};

/// The minimal valid configuration, which produces no notices.
const BASE: &str = "dataDir=/nowhere/zabra\nclientPort=2181\n";

/// Parses `text` as the value of `SERVER_JVMFLAGS`.
fn flags(text: &str) -> Flags {
    Flags::from_variables(|name| (name == "SERVER_JVMFLAGS").then(|| OsString::from(text)))
}

fn read_with(file: &str, flags: &Flags) -> Result<Loaded, ConfigError> {
    Config::from_bytes(Path::new("zoo.cfg"), file.as_bytes(), flags)
}

/// Loads a configuration. Lines that start with `-D` are passed as flags.
fn read(file: &str) -> Result<Loaded, ConfigError> {
    let (given, lines): (Vec<_>, Vec<_>) = file.split('\n').partition(|line| line.starts_with("-D"));
    read_with(&lines.join("\n"), &flags(&given.join(" ")))
}

/// Loads `BASE` followed by `lines`, which must be valid.
fn config(lines: &str) -> Config {
    read(&format!("{BASE}{lines}")).unwrap().config
}

/// Returns the notices for `BASE` followed by `lines`, which must be valid.
fn notices(lines: &str) -> Vec<(NoticeKind, String)> {
    let loaded = read(&format!("{BASE}{lines}")).unwrap();
    loaded.notices.into_iter().map(|notice| (notice.kind, notice.to_string())).collect()
}

/// Returns the error message for `BASE` followed by `lines`, which must be invalid.
fn problems(lines: &str) -> String {
    read(&format!("{BASE}{lines}")).map(|_| ()).unwrap_err().to_string()
}
