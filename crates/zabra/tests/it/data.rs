//! Tests of `zabra data` on corrupted copies of a ZooKeeper data directory.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Output};

use tempfile::TempDir;

/// Copies a data directory written by ZooKeeper, keeping only its oldest snapshot so that all logs are
/// needed.
fn zookeeper_data_dir() -> TempDir {
    let source = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../testing/fixtures/datadir-plain/version-2");
    let dir = TempDir::new().unwrap();
    let version = dir.path().join("version-2");
    fs::create_dir(&version).unwrap();
    for entry in fs::read_dir(source).unwrap() {
        let entry = entry.unwrap();
        let name = entry.file_name().into_string().unwrap();
        if !name.starts_with("snapshot.") || name == "snapshot.0" {
            fs::copy(entry.path(), version.join(name)).unwrap();
        }
    }
    dir
}

fn log(dir: &TempDir, name: &str) -> PathBuf {
    dir.path().join("version-2").join(name)
}

/// Flips one bit in the payload of the file's first entry.
fn damage(file: &Path) {
    let mut bytes = fs::read(file).unwrap();
    bytes[16 + 12 + 20] ^= 1;
    fs::write(file, bytes).unwrap();
}

fn zabra(arguments: &[&str], dir: &TempDir) -> Output {
    Command::new(crate::zabra_bin()).args(arguments).arg(dir.path()).output().unwrap()
}

fn stdout(output: &Output) -> String {
    String::from_utf8(output.stdout.clone()).unwrap()
}

#[test]
fn repair_command_reports_nothing_to_repair_if_the_log_is_intact() {
    let dir = zookeeper_data_dir();
    let output = zabra(&["data", "repair", "--apply"], &dir);
    assert!(output.status.success());
    assert!(stdout(&output).contains("nothing to repair"), "{output:?}");
}

#[test]
fn corrupt_log_prevents_startup_and_is_fixed_by_the_repair_command() {
    let dir = zookeeper_data_dir();
    damage(&log(&dir, "log.1a"));

    // The server refuses to start and suggests the repair command.
    let refused = zabra(&["server", "0"], &dir);
    assert_eq!(refused.status.code(), Some(3));
    let said = String::from_utf8(refused.stderr).unwrap();
    assert!(said.contains("log.1a") && said.contains("zabra data repair"), "{said}");

    // Without --apply, the corruption is reported and nothing is changed.
    let before = fs::read(log(&dir, "log.1a")).unwrap();
    let told = stdout(&zabra(&["data", "repair"], &dir));
    assert!(told.contains("up to transaction 0x19") && told.contains("log.37"), "{told}");
    assert_eq!(fs::read(log(&dir, "log.1a")).unwrap(), before);

    // With --apply, the later log is moved aside, the corrupt one is truncated, and nothing is left to
    // repair.
    let done = zabra(&["data", "repair", "--apply"], &dir);
    assert!(done.status.success(), "{done:?}");
    assert!(!log(&dir, "log.37").exists());
    let kept = fs::read_dir(dir.path().join("version-2"))
        .unwrap()
        .filter(|entry| entry.as_ref().unwrap().file_name().to_string_lossy().starts_with("removed-"))
        .count();
    assert_eq!(kept, 2);
    assert!(stdout(&zabra(&["data", "repair"], &dir)).contains("nothing to repair"));
}

#[test]
fn repair_of_missing_directory_reports_its_path() {
    let output =
        Command::new(crate::zabra_bin()).args(["data", "repair", "/no/such/place"]).output().unwrap();
    assert_eq!(output.status.code(), Some(2));
    assert!(String::from_utf8(output.stderr).unwrap().contains("/no/such/place"));
}
