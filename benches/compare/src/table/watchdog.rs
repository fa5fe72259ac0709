//! A watchdog that keeps unattended runs from hanging.

use std::fs;
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};
use std::sync::mpsc::{RecvTimeoutError, channel};
use std::time::Duration;

/// The interval at which the watchdog kills child processes after a timeout. Killing is repeated because the
/// benchmark may start new processes before it notices the timeout.
const KILL_INTERVAL: Duration = Duration::from_secs(2);

/// Returns the timeout for a group of benchmarks with the estimated duration `takes`.
pub(crate) fn limit(takes: Duration) -> Duration {
    takes + takes / 2 + Duration::from_secs(60)
}

/// Runs `act`. If it exceeds `limit`, sets `late` and keeps killing all child processes until `act` returns,
/// so that anything waiting for a server fails.
pub(crate) fn within<T>(limit: Duration, late: &AtomicBool, act: impl FnOnce() -> T) -> T {
    late.store(false, SeqCst);
    std::thread::scope(|scope| {
        let (done, waits) = channel::<()>();
        scope.spawn(move || {
            let mut timeout = limit;
            while waits.recv_timeout(timeout) == Err(RecvTimeoutError::Timeout) {
                late.store(true, SeqCst);
                children().into_iter().for_each(kill);
                timeout = KILL_INTERVAL;
            }
        });
        let result = act();
        drop(done);
        result
    })
}

/// Returns the ids of this process's children.
fn children() -> Vec<u32> {
    let own = std::process::id();
    let pids = fs::read_dir("/proc").into_iter().flatten().flatten();
    pids.filter_map(|entry| entry.file_name().to_str()?.parse().ok())
        .filter(|pid| {
            fs::read_to_string(format!("/proc/{pid}/stat")).is_ok_and(|stat| parent(&stat) == Some(own))
        })
        .collect()
}

/// Parses the parent id from `/proc/<pid>/stat`, in which the process name may contain spaces and
/// parentheses.
fn parent(stat: &str) -> Option<u32> {
    stat.rsplit_once(')')?.1.split_whitespace().nth(1)?.parse().ok()
}

fn kill(pid: u32) {
    // Ignore errors, since the process may have exited already.
    let _ = std::process::Command::new("kill").args(["-KILL", &pid.to_string()]).status();
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::process::Command;

    #[test]
    fn benchmark_watchdog_kills_child_processes_on_timeout() {
        let late = AtomicBool::new(false);
        let status = within(Duration::from_millis(10), &late, || {
            Command::new("sleep").arg("600").spawn().unwrap().wait().unwrap()
        });
        assert!(!status.success() && late.load(SeqCst));
        assert_eq!(within(Duration::from_secs(600), &late, || 7), 7);
        assert!(!late.load(SeqCst));
    }

    #[test]
    fn parent_pid_is_parsed_from_a_proc_stat_file() {
        assert_eq!(parent("7 (a b) c) S 42 1 1 0 -1"), Some(42));
        assert_eq!(parent("7"), None);
    }
}
