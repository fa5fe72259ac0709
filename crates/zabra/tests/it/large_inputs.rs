//! A wrong, large file or line is refused without being read whole.

use std::fs::{self, File};
use std::path::Path;
use std::process::Command;

use tempfile::TempDir;
use zabra_embedded::blocking::Server;

use crate::private_files::sources;

// Test tags: slow
#[test]
fn endless_input_is_refused_under_a_memory_cap() {
    let (server, dir) = (Server::start().unwrap(), TempDir::new().unwrap());
    File::create(dir.path().join("huge")).unwrap().set_len(8 << 30).unwrap();
    fs::write(
        dir.path().join("dynamic.cfg"),
        "dataDir=data\ninitLimit=5\nsyncLimit=2\ndynamicConfigFile=huge",
    )
    .unwrap();
    let (file, line) = ("the file exceeds the limit of 16 MiB", "a line exceeds the limit of 64 MiB");
    for (command, refusal) in [
        ("zabra server --check huge", file),
        ("zabra server --check /dev/zero", file),
        ("zabra server --check dynamic.cfg", file),
        ("SERVER_JVMFLAGS=@huge zabra server --check dynamic.cfg", file),
        ("zabra shell -server huge ls /", file),
        ("zabra shell -client-configuration huge ls /", file),
        ("CLIENT_JVMFLAGS=-Djava.security.auth.login.config=huge zabra shell ls /", file),
        ("zabra shell reconfig -file huge", file),
        ("zabra archive verify \"file://$PWD\" --identity huge", file),
        ("zabra shell < huge", line),
        ("zabra digest - < huge", line),
        ("zabra shell import huge", "line 1 has a NUL byte"),
        ("yes | zabra shell import -", "not a valid export file"),
        ("zabra restore - --dry-run < /dev/zero", "standard input"),
    ] {
        let script = format!("ulimit -d 409600; zabra() {{ \"$0\" \"$@\"; }}; {command}");
        let mut bash = Command::new("bash");
        bash.args(["-c", &script, crate::zabra_bin()]).current_dir(dir.path());
        let output = bash
            .env("ZABRA_SERVER", server.connect_string())
            .env("TOKIO_WORKER_THREADS", "2")
            .output()
            .unwrap();
        let text = String::from_utf8_lossy(&output.stdout) + String::from_utf8_lossy(&output.stderr);
        assert!(
            matches!(output.status.code(), Some(1..=127)) && text.contains(refusal),
            "{command}: {output:?}"
        );
        assert!(!text.contains("memory"), "{command}: {text}");
    }
}

/// The source files that may read a whole file by themselves, because no user names it or its size is checked first.
const READERS: &[&str] = &[
    "admin-api/src/openapi.rs",
    "archive/src/writer/membership.rs",
    "config/src/own_address.rs",
    "load/src/measure.rs",
    "shell/src/commands/extra/edit.rs",
    "storage/src/tracked/entry.rs",
    "system/src/",
    "tools/src/commands/backup.rs",
    "tools/src/commands/migrate/identify.rs",
    "tools/src/commands/migrate/mounts.rs",
    "web/src/lib.rs",
    "zabra/src/process/",
    "zabra/src/shadow/observer.rs",
];

#[test]
fn only_listed_source_files_read_files_without_a_limit() {
    let is_listed = |name: &str| READERS.iter().any(|reader| Path::new(name).starts_with(reader));
    let reads = |code: &str| ["fs::read(", "fs::read_to_string("].iter().any(|call| code.contains(call));
    let unlisted: Vec<_> =
        sources().filter(|(name, code)| !is_listed(name) && reads(code)).map(|(name, _)| name).collect();
    assert!(unlisted.is_empty(), "use zabra_input, or add the file to READERS: {unlisted:#?}");
}
