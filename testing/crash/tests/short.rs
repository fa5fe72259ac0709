//! Short runs against a `zabra` binary that is already built.

use std::process::{Command, Output};

fn run(arguments: &[&str]) -> Output {
    let program = env!("CARGO_BIN_EXE_zabra-crash");
    Command::new(program).args(arguments).output().expect("failed to run zabra-crash")
}

fn last_line(output: &Output) -> String {
    String::from_utf8_lossy(&output.stdout).lines().last().unwrap_or_default().to_owned()
}

#[test]
#[ignore = "needs a zabra binary in ZABRA_BIN"]
fn acknowledged_writes_survive_crashes() {
    let output = run(&["--rounds", "20"]);
    assert_eq!(last_line(&output), "20 passed, 0 failed", "{output:?}");
    assert!(output.status.success());
}

/// End-to-end check that the harness detects a server that lost the tail of its transaction log.
#[test]
#[ignore = "needs a zabra binary in ZABRA_BIN"]
fn crash_test_fails_when_the_transaction_log_is_deliberately_truncated() {
    let arguments = ["--rounds", "30", "--cut-log", "4000", "--fail-fast", "--discard"];
    let output = run(&arguments);
    assert!(last_line(&output).ends_with(", 1 failed"), "{output:?}");
    assert_eq!(output.status.code(), Some(1));
}
