//! Ends a storage daemon that was left behind when its data directory was replaced, as in a restore from a backup. The
//! daemon still holds the port, but its control socket is gone.

use std::os::unix::ffi::OsStrExt as _;
use std::path::Path;
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process};
use tokio::time::{Instant, sleep};

use super::EXIT_TIMEOUT;
use crate::error::Error;
use crate::storage::backends::storage_host::sockets::{has_peers, qemu_processes};

/// Ends the daemon that was started with `pid_file`, and returns whether there was one. Fails if the daemon has clients.
pub(super) async fn end(pid_file: &Path) -> Result<bool, Error> {
    let Some(pid) = qemu_processes().find(|&pid| was_started_with(pid, pid_file)) else { return Ok(false) };
    let number = pid.as_raw_nonzero();
    let refuse = |problem: &str| Error::Program {
        program: "qemu-storage-daemon",
        reason: format!(
            "the process {number} of an earlier data directory still holds the port, and {problem}. Stop the VMs whose \
             disks are on this host, and run `kill {number}`"
        ),
    };
    // A guest must not find its disk replaced by the one in the new directory.
    match has_peers(pid) {
        Ok(false) => {}
        Ok(true) => return Err(refuse("has clients")),
        Err(error) => return Err(refuse(&format!("its clients cannot be listed ({error})"))),
    }
    tracing::warn!(pid = number, "ending the unused qemu-storage-daemon of an earlier data directory");
    kill_process(pid, Signal::TERM).map_err(|error| refuse(&format!("cannot be ended ({error})")))?;
    // The daemon removes the files with the names of its socket and PID file when it exits.
    let deadline = Instant::now() + EXIT_TIMEOUT;
    while was_started_with(pid, pid_file) {
        if Instant::now() > deadline {
            return Err(refuse("does not exit"));
        }
        sleep(Duration::from_millis(10)).await;
    }
    Ok(true)
}

pub(super) fn was_started_with(pid: Pid, pid_file: &Path) -> bool {
    let command = std::fs::read(format!("/proc/{}/cmdline", pid.as_raw_nonzero())).unwrap_or_default();
    let words: Vec<_> = command.split(|&byte| byte == 0).collect();
    words[0].ends_with(b"qemu-storage-daemon")
        && words.windows(2).any(|pair| pair == [b"--pidfile", pid_file.as_os_str().as_bytes()])
}
