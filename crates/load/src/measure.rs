//! Measures CPU and memory use through `/proc`, and the disk's fsync latency.

use std::fs::{self, File};
use std::io::{self, Seek, SeekFrom, Write};
use std::path::Path;
use std::time::{Duration, Instant};

use zabra_system::proc_files::{self, Machine, Schedstat, ticks};
use zabra_system::process::kilobytes;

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
        proc_files::stat(self.0).map(|stat| ticks(stat.utime + stat.stime))
    }

    /// Returns the process's CPU time with microsecond precision, excluding threads that have exited. Use
    /// this instead of [`Process::cpu`] to measure less than a second of work.
    pub fn cpu_exact(self) -> io::Result<Duration> {
        let mut nanos = 0;
        for thread in fs::read_dir(format!("/proc/{}/task", self.0))? {
            match proc_files::read::<Schedstat>(thread?.path().join("schedstat")) {
                Ok(stat) => nanos += stat.sum_exec_runtime,
                Err(error) if error.kind() == io::ErrorKind::NotFound => {}
                Err(error) => return Err(error),
            }
        }
        Ok(Duration::from_nanos(nanos))
    }

    /// Returns the resident set size in bytes.
    pub fn resident(self) -> io::Result<u64> {
        let status = fs::read_to_string(format!("/proc/{}/status", self.0))?;
        kilobytes(&status, "VmRSS:")
            .ok_or_else(|| io::Error::other(format!("/proc/{}/status has no VmRSS", self.0)))
    }
}

/// Returns the non-idle CPU time of the whole machine since boot, summed over all CPUs.
pub fn busy() -> io::Result<Duration> {
    Ok(Machine::read()?.busy)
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
    fn current_process_has_memory_and_cpu_time() {
        let own = Process::own();
        assert!(own.resident().unwrap() > 0);
        own.cpu().unwrap();
        assert!(own.cpu_exact().unwrap() > Duration::ZERO);
        busy().unwrap();
    }
}
