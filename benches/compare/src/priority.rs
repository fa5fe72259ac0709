//! Real-time priority for threads that stand in for the network and for other machines, and so should not queue
//! for a CPU behind the servers.

use std::process::{Command, Stdio};

/// Raises the priority of this thread, and of the threads that it starts. Without the privilege for this, the
/// measurements are only less steady.
pub(crate) fn raise() {
    let Ok(thread) = std::fs::read_link("/proc/thread-self") else { return };
    let _ = Command::new("chrt")
        .args(["--fifo", "--pid", "1"])
        .args(thread.file_name())
        .stderr(Stdio::null())
        .status();
}
