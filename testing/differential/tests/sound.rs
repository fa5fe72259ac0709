//! Tests of the harness itself: two identical ZooKeeper servers match, and two differently configured ones do
//! not.
//!
//! Test tags: serial

use std::process::{Command, ExitStatus};

fn compare(args: &[&str]) -> (ExitStatus, String) {
    let output = Command::new(env!("CARGO_BIN_EXE_zabra-differential"))
        .args(["--left", "genuine", "--right", "genuine", "--seeds", "1", "--variant", "plain"])
        .args(args)
        .output()
        .expect("failed to run zabra-differential");
    (output.status, String::from_utf8_lossy(&output.stdout).into_owned())
}

#[test]
#[ignore = "needs ZooKeeper"]
fn differential_test_passes_when_it_compares_two_identical_servers() {
    let (status, said) = compare(&["--ops", "300", "--seed", "2"]);
    assert!(status.success(), "{said}");
}

#[test]
#[ignore = "needs ZooKeeper"]
fn differential_test_reports_a_difference_if_only_one_server_skips_acl_checks() {
    let (status, said) = compare(&["--ops", "1000", "--seed", "1", "--right-config", "skipACL=yes"]);
    assert_eq!(status.code(), Some(1), "{said}");
    assert!(said.contains("DIFFERENT at step"), "{said}");
    assert!(
        said.contains("--right-config 'skipACL=yes'"),
        "the output should include the command to reproduce it: {said}"
    );
}
