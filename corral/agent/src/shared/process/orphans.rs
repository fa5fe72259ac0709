//! Finds and kills the programs that a killed Corral process left running.
//!
//! Such a program writes only to a temporary file that nobody will rename, so it cannot damage data. But it
//! uses disk space, and its lock on the original would keep a VM from starting.

use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::time::{Duration, Instant};

use rustix::io::Errno;
use rustix::process::{Pid, PidfdFlags, Signal, kill_process, pidfd_open, pidfd_send_signal};
use zabra_system::proc_files::{has_ended, pids};

/// The environment variable that marks the programs of an agent's tasks.
pub(super) const VARIABLE: &str = "CORRAL_TASKS";

/// The starts of the names of the programs that tasks run.
const PROGRAMS: [&str; 3] = ["qemu-", "restic", "ssh"];

/// How long to wait for killed programs to exit.
const EXIT_TIMEOUT: Duration = Duration::from_secs(5);

/// Returns the value of [`VARIABLE`] for the agent whose disks are in `directory`. Unlike a path, the value
/// differs between agents in different mount namespaces.
pub(crate) fn mark(directory: &Path) -> io::Result<String> {
    // The directory may be a link into a file system that is not mounted.
    directory
        .metadata()
        .or_else(|_| directory.symlink_metadata())
        .map(|about| format!("{}:{}", about.dev(), about.ino()))
}

/// Kills the programs with this mark, and waits until they have exited. This function blocks.
pub(crate) fn kill(mark: &str) {
    let wanted = format!("{VARIABLE}={mark}");
    let is_marked = |pid: Pid| {
        let read = |file| std::fs::read(format!("/proc/{}/{file}", pid.as_raw_nonzero())).unwrap_or_default();
        // Reading the environment of a process can block, so other programs are ruled out first.
        PROGRAMS.iter().any(|name| read("comm").starts_with(name.as_bytes()))
            && read("environ").split(|byte| *byte == 0).any(|it| it == wanted.as_bytes())
    };
    let pids = pids().filter_map(|pid| Pid::from_raw(pid.cast_signed()));
    let orphans: Vec<_> = pids.filter(|pid| is_marked(*pid)).collect();
    for &pid in &orphans {
        // With a pidfd, the signal cannot reach another process that has been given the same id.
        let _ = match pidfd_open(pid, PidfdFlags::empty()) {
            Ok(process) if is_marked(pid) => pidfd_send_signal(process, Signal::KILL),
            Err(Errno::NOSYS | Errno::PERM) if is_marked(pid) => kill_process(pid, Signal::KILL),
            _ => Ok(()),
        };
    }
    let deadline = Instant::now() + EXIT_TIMEOUT;
    while orphans.iter().any(|pid| !has_ended(pid.as_raw_pid().cast_unsigned())) && Instant::now() < deadline
    {
        std::thread::sleep(Duration::from_millis(10));
    }
}
