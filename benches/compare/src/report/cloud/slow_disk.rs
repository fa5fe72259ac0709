//! A simulated disk for each server, on which every fsync takes the same time.

use super::timing::calibrate;
use crate::Failure;
use std::ffi::OsString;
use std::fs;
use std::io::{self, Read, Write};
use std::process::{Child, Command, Stdio};
use std::time::Duration;
use tempfile::TempDir;
use zabra_load::Process;

/// The compiled `slow_fsync.c`, and the delay that it needs.
pub(super) struct SlowDisk {
    directory: TempDir,
    delay: Duration,
}

/// A process that times single fsync calls.
pub(super) struct FsyncProbe(Child);

impl SlowDisk {
    pub(super) fn build(fsync: Duration) -> Result<Self, Failure> {
        let directory = crate::report::disk::compile(include_str!("slow_fsync.c"), &["-o", "slow_fsync"])?;
        let mut disk = Self { directory, delay: fsync };
        let mut probe = disk.probe()?;
        disk.delay = calibrate(fsync, || probe.time())?;
        Ok(disk)
    }

    /// Returns the words to put before a server's command line.
    pub(super) fn wrapper(&self) -> [OsString; 3] {
        let directory = self.directory.path();
        [directory.join("slow_fsync").into(), directory.into(), self.delay.as_micros().to_string().into()]
    }

    pub(super) fn probe(&self) -> io::Result<FsyncProbe> {
        let [program, arguments @ ..] = self.wrapper();
        Command::new(program)
            .args(arguments)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .map(FsyncProbe)
    }

    /// Returns the process that delays the calls of the server `pid`.
    pub(super) fn supervisor(&self, pid: u32) -> io::Result<Process> {
        Ok(Process::new(self.status(pid)?[0] as u32))
    }

    /// Returns the number of calls that these servers have made.
    pub(super) fn calls(&self, pids: &[u32]) -> io::Result<u64> {
        pids.iter().map(|&pid| Ok(self.status(pid)?[1])).sum()
    }

    fn status(&self, pid: u32) -> io::Result<[u64; 2]> {
        let mut fields = [[0; 8]; 2];
        fs::File::open(self.directory.path().join(pid.to_string()))?.read_exact(fields.as_flattened_mut())?;
        Ok(fields.map(u64::from_ne_bytes))
    }
}

impl FsyncProbe {
    pub(super) fn time(&mut self) -> io::Result<Duration> {
        let (input, output) =
            self.0.stdin.as_mut().zip(self.0.stdout.as_mut()).ok_or(io::ErrorKind::BrokenPipe)?;
        let mut nanos = [0; 8];
        let answered = input.write_all(&[0]).and_then(|()| output.read_exact(&mut nanos));
        answered.map_err(|_| {
            io::Error::other("the program that delays fsync has exited; see its message above")
        })?;
        Ok(Duration::from_nanos(u64::from_ne_bytes(nanos)))
    }
}

impl Drop for FsyncProbe {
    fn drop(&mut self) {
        // Waiting closes the child's stdin.
        let _ = self.0.wait();
    }
}
