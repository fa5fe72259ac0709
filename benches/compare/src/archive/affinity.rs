//! Pins threads to CPUs, so that the archiver has a core to itself, as it does on a server with idle cores.

use std::fs;
use std::process::Command;

use crate::Failure;

const SERVING_CPU: &str = "0";
const SPARE_CPU: &str = "1";

/// Confines the main thread, and every thread and process that it starts later, to one CPU.
pub(super) fn leave_spare_core() -> Result<(), Failure> {
    pin(&std::process::id().to_string(), SERVING_CPU)
}

/// Moves the archiver's threads of the server `pid`. Threads that they start later inherit the CPU.
pub(super) fn move_archiver_to_spare_core(pid: u32) -> Result<(), Failure> {
    let mut moved = 0;
    for thread in fs::read_dir(format!("/proc/{pid}/task"))? {
        let thread = thread?;
        if fs::read_to_string(thread.path().join("comm")).is_ok_and(|name| name.starts_with("archive-")) {
            pin(&thread.file_name().to_string_lossy(), SPARE_CPU)?;
            moved += 1;
        }
    }
    if moved == 0 { Err("the server has no archiver thread".into()) } else { Ok(()) }
}

fn pin(thread: &str, cpu: &str) -> Result<(), Failure> {
    let output = Command::new("taskset").args(["--cpu-list", "--pid", cpu, thread]).output();
    let output = output.map_err(|error| format!("failed to run taskset; install util-linux: {error}"))?;
    if output.status.success() {
        return Ok(());
    }
    Err(format!("failed to pin a thread to CPU {cpu}: {}", String::from_utf8_lossy(&output.stderr)).into())
}
