//! Runs a command in its own process group, and ends the whole group after a timeout or a signal.

use std::os::unix::process::CommandExt;
use std::process::{Child, Command, ExitStatus};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};
use std::{fs, thread};

use anyhow::{Context, Result};
use rustix::process::{Pid, Signal, kill_process_group, test_kill_process_group};
use signal_hook::consts::{SIGHUP, SIGINT, SIGTERM};
use signal_hook::flag;

use crate::workspace;

/// The time between SIGTERM and SIGKILL, in which scripts stop their VMs and remove their mounts.
const GRACE: Duration = Duration::from_secs(30);
const POLL_INTERVAL: Duration = Duration::from_millis(20);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Ending {
    Exited(ExitStatus),
    TimedOut,
    Interrupted,
}

#[derive(Debug)]
pub(super) struct Supervisor {
    grace: Duration,
    interrupted: Arc<AtomicBool>,
    /// While no group is running, signals keep their default action and end xtask at once.
    idle: Arc<AtomicBool>,
}

impl Supervisor {
    pub(super) fn new(grace: Duration, interrupted: Arc<AtomicBool>) -> Self {
        Self { grace, interrupted, idle: Arc::new(AtomicBool::new(true)) }
    }

    /// Handles Ctrl-C and similar signals, which the terminal does not send to other process groups.
    pub(super) fn with_signal_handlers() -> Result<Self> {
        let supervisor = Self::new(GRACE, Arc::default());
        // A handler for an ignored signal would defeat `nohup`.
        for signal in [SIGINT, SIGTERM, SIGHUP].into_iter().filter(|&signal| !is_ignored(signal)) {
            flag::register_conditional_default(signal, Arc::clone(&supervisor.idle))?;
            flag::register(signal, Arc::clone(&supervisor.interrupted))?;
        }
        Ok(supervisor)
    }

    pub(super) fn is_interrupted(&self) -> bool {
        self.interrupted.load(Ordering::SeqCst)
    }

    /// Prints a command and runs it. No process of its group is running afterwards.
    pub(super) fn run(&self, command: &mut Command, timeout: Duration) -> Result<Ending> {
        eprintln!("$ {}", workspace::line(command));
        self.idle.store(false, Ordering::SeqCst);
        let child = command.process_group(0).spawn().with_context(|| workspace::cannot_start(command));
        let ending = child.and_then(|mut child| {
            let ending = self.wait(&mut child, timeout);
            self.end_group(&mut child);
            ending
        });
        self.idle.store(true, Ordering::SeqCst);
        ending
    }

    fn wait(&self, child: &mut Child, timeout: Duration) -> Result<Ending> {
        let started = Instant::now();
        loop {
            if self.is_interrupted() {
                return Ok(Ending::Interrupted);
            }
            if let Some(status) = child.try_wait()? {
                return Ok(Ending::Exited(status));
            }
            if started.elapsed() >= timeout {
                return Ok(Ending::TimedOut);
            }
            thread::sleep(POLL_INTERVAL);
        }
    }

    /// Errors are ignored, because they mean that the processes have already ended.
    fn end_group(&self, child: &mut Child) {
        let group = Pid::from_child(child);
        let _ = kill_process_group(group, Signal::TERM);
        let started = Instant::now();
        loop {
            // The child counts as a member of the group until it is reaped.
            let _ = child.try_wait();
            if test_kill_process_group(group).is_err() {
                return;
            }
            if started.elapsed() >= self.grace {
                let _ = kill_process_group(group, Signal::KILL);
                let _ = child.wait();
                return;
            }
            thread::sleep(POLL_INTERVAL);
        }
    }
}

fn is_ignored(signal: i32) -> bool {
    let status = fs::read_to_string("/proc/self/status").unwrap_or_default();
    let mask =
        status.lines().find_map(|line| u64::from_str_radix(line.strip_prefix("SigIgn:")?.trim(), 16).ok());
    mask.is_some_and(|mask| mask & (1 << (signal - 1)) != 0)
}
