//! Measures CPU and memory use through `/proc`, and the disk's fsync latency.

use std::fs::{self, File};
use std::io::{self, Seek, SeekFrom, Write};
use std::path::Path;
use std::time::{Duration, Instant};

/// A process on this machine.
#[derive(Clone, Copy, Debug)]
pub struct Process(u32);

impl Process {
    /// Creates a handle for the process with the given pid.
    pub const fn new(pid: u32) -> Self {
        Self(pid)
    }

    /// Returns the current process.
    pub fn own() -> Self {
        Self(std::process::id())
    }

    /// Returns the CPU time that the process has used in user and kernel mode.
    pub fn cpu(self) -> io::Result<Duration> {
        let stat = fs::read_to_string(format!("/proc/{}/stat", self.0))?;
        process_ticks(&stat).map(ticks).ok_or_else(|| unreadable("/proc/<pid>/stat"))
    }

    /// Returns the process's CPU time with microsecond precision, excluding threads that have exited. Use
    /// this instead of [`Process::cpu`] to measure less than a second of work.
    pub fn cpu_exact(self) -> io::Result<Duration> {
        let mut nanos = 0;
        for thread in fs::read_dir(format!("/proc/{}/task", self.0))? {
            match fs::read_to_string(thread?.path().join("schedstat")) {
                Ok(stat) => {
                    nanos += schedstat_cpu_nanos(&stat)
                        .ok_or_else(|| unreadable("/proc/<pid>/task/*/schedstat"))?
                }
                Err(error) if error.kind() == io::ErrorKind::NotFound => {}
                Err(error) => return Err(error),
            }
        }
        Ok(Duration::from_nanos(nanos))
    }

    /// Returns the resident set size in bytes.
    pub fn resident(self) -> io::Result<u64> {
        let status = fs::read_to_string(format!("/proc/{}/status", self.0))?;
        status
            .lines()
            .find_map(|line| line.strip_prefix("VmRSS:")?.trim().strip_suffix(" kB")?.parse::<u64>().ok())
            .map(|kib| kib * 1024)
            .ok_or_else(|| unreadable("/proc/<pid>/status"))
    }
}

/// Returns the non-idle CPU time of the whole machine since boot, summed over all CPUs.
pub fn busy() -> io::Result<Duration> {
    let stat = fs::read_to_string("/proc/stat")?;
    busy_ticks(&stat).map(ticks).ok_or_else(|| unreadable("/proc/stat"))
}

/// Returns the sum of utime and stime from the contents of `/proc/<pid>/stat`. The command name that precedes
/// these fields may contain spaces and parentheses.
fn process_ticks(stat: &str) -> Option<u64> {
    let (_, fields) = stat.rsplit_once(')')?;
    let mut fields = fields.split_whitespace().skip(11);
    Some(fields.next()?.parse::<u64>().ok()? + fields.next()?.parse::<u64>().ok()?)
}

/// Returns the CPU time in nanoseconds, which is the first of the three `schedstat` fields.
fn schedstat_cpu_nanos(schedstat: &str) -> Option<u64> {
    schedstat.split_whitespace().next()?.parse().ok()
}

/// Returns the sum of all CPU ticks except idle and iowait from the contents of `/proc/stat`.
fn busy_ticks(stat: &str) -> Option<u64> {
    let fields: Vec<u64> =
        stat.lines().next()?.strip_prefix("cpu ")?.split_whitespace().map_while(|n| n.parse().ok()).collect();
    // The fields are user, nice, system, idle, iowait, irq, softirq and steal. Guest time is included in user
    // time.
    Some(fields.get(..8)?.iter().sum::<u64>() - fields[3] - fields[4])
}

fn ticks(count: u64) -> Duration {
    Duration::from_secs_f64(count as f64 / rustix::param::clock_ticks_per_second() as f64)
}

fn unreadable(what: &str) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, format!("{what} has an unexpected format"))
}

/// Returns the median time of 200 writes of 4 KiB, each followed by an fsync, to a preallocated file in
/// `directory`.
pub fn sync_time(directory: &Path) -> io::Result<Duration> {
    const LEN: usize = 4096;
    const SYNCS: usize = 200;
    let mut file: File = tempfile::tempfile_in(directory)?;
    file.write_all(&vec![0; LEN * SYNCS])?;
    file.sync_all()?;
    file.seek(SeekFrom::Start(0))?;
    let mut times = Vec::with_capacity(SYNCS);
    for _ in 0..SYNCS {
        let begun = Instant::now();
        file.write_all(&[1; LEN])?;
        file.sync_data()?;
        times.push(begun.elapsed());
    }
    times.sort();
    Ok(times[SYNCS / 2])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cpu_times_are_parsed_from_proc_files() {
        assert_eq!(process_ticks("7 (a b) c) S 1 1 1 0 -1 4194560 1 2 3 4 50 60 0 0 20 0 1 0"), Some(110));
        assert_eq!(busy_ticks("cpu  10 20 30 400 500 6 7 8 0 0\ncpu0 1 1 1 1"), Some(81));
        assert_eq!(schedstat_cpu_nanos("3108363 77 1\n"), Some(3_108_363));
    }

    #[test]
    fn current_process_has_memory_and_cpu_time() {
        let own = Process::own();
        assert!(own.resident().unwrap() > 0);
        own.cpu().unwrap();
        assert!(own.cpu_exact().unwrap() > Duration::ZERO);
        busy().unwrap();
    }
}
