//! Tests of continuous archiving by real server processes.
//!
//! Test tags: slow

mod bucket;
mod clocks;
mod faults;
mod health;
mod keys;
mod minio;
mod model;
mod outage;
mod purge;
mod series;
mod settings;
mod store;
mod timelines;

use std::ffi::OsStr;
use std::path::Path;
use std::process::{Command, Output};
use std::time::Duration;

use zabra_testkit::{Program, ServerProcess, ServerSpec, four_letter, try_eventually};

/// A timeout that is long enough for any operation, even on a busy machine.
const TIMEOUT: Duration = Duration::from_secs(90);

/// Returns the settings of a server that archives to `url`, with short intervals.
fn archiving_server(url: &str) -> ServerSpec {
    ServerSpec::new(Program::Native(vec![crate::zabra_bin().into(), "server".into()]))
        .with("archive.url", url)
        .with("archive.interval", "100ms")
        .with("archive.takeover", "2s")
        .with("preAllocSize", "64")
}

fn file_url(dir: &Path) -> String {
    format!("file://{}", dir.display())
}

/// Returns a command that runs `zabra` without the machine's AWS settings.
fn zabra(arguments: &[impl AsRef<OsStr>]) -> Command {
    let mut command = Command::new(crate::zabra_bin());
    for (name, _) in std::env::vars_os().filter(|(name, _)| name.to_string_lossy().starts_with("AWS_")) {
        command.env_remove(name);
    }
    command.args(arguments);
    command
}

fn text(output: &Output) -> String {
    String::from_utf8_lossy(&[&output.stdout[..], &output.stderr[..]].concat()).into_owned()
}

/// Runs a command that must succeed, and returns its standard output.
fn succeed(command: &mut Command) -> String {
    let output = command.output().unwrap();
    assert!(output.status.success(), "{command:?}: {}", text(&output));
    String::from_utf8(output.stdout).unwrap()
}

/// Returns a metric, or `None` if the server is not serving.
fn metric(server: &ServerProcess, name: &str) -> Option<i64> {
    let metrics = four_letter(server.addr(), "mntr", TIMEOUT).ok()?;
    metrics
        .lines()
        .find_map(|line| line.strip_prefix("zk_")?.strip_prefix(name)?.strip_prefix('\t')?.parse().ok())
}

/// Waits until `is_reached` returns true for the value of the metric `name`.
#[track_caller]
fn wait_for_metric(server: &ServerProcess, name: &str, is_reached: impl Fn(i64) -> bool) {
    let reached = || metric(server, name).is_some_and(&is_reached);
    if let Err(message) = try_eventually(name, reached) {
        panic!("{message}, which is {:?}:\n{}", metric(server, name), server.log_tail(30));
    }
}

/// Waits until the archive has everything that `server` has applied.
fn wait_until_archived(server: &ServerProcess) {
    // The lag is 0 in the millisecond of a write, too.
    std::thread::sleep(Duration::from_millis(5));
    wait_for_metric(server, "archive_lag_ms", |lag| lag == 0);
}
