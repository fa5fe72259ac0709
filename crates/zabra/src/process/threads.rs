//! A thread dump for SIGQUIT, like the JVM's.

use zabra_system::proc_files::{Stat, threads, ticks};

/// Returns one line per thread with its name, state and CPU time, or nothing if `/proc` is unavailable.
pub(crate) fn report() -> Vec<String> {
    let mut lines: Vec<_> = threads("self").map(|thread| line(&thread)).collect();
    lines.sort();
    lines
}

fn line(thread: &Stat) -> String {
    let state = match thread.state {
        'R' => "running",
        'S' => "waiting",
        'D' => "waiting for the disk",
        'T' | 't' => "stopped",
        _ => "ending",
    };
    let seconds = ticks(thread.utime + thread.stime).as_secs_f64();
    format!("{:<16} {state:<20} {seconds:.2} s of CPU time", thread.comm)
}
