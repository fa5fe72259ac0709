//! Kills a storage daemon that hangs, so that another one can serve its disks.
//!
//! A kill restarts the VMs with write-back disks, and does not help if the disk is at fault. The daemon therefore counts as
//! hung only if it neither answers nor does I/O, although its disk works.

use std::fs::{self, File};
use std::io::Write as _;
use std::os::fd::OwnedFd;
use std::path::Path;
use std::time::Duration;

use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::process::{Pid, PidfdFlags, Signal, pidfd_open, pidfd_send_signal};
use tokio::io::AsyncReadExt as _;
use tokio::net::{TcpStream, UnixStream};
use tokio::task::JoinHandle;
use tokio::time::{Instant, timeout};
use zabra_system::proc_files::{self, Io};

use super::{Daemon, PID_FILE, stray};
use crate::error::Error;

/// How long a daemon may leave requests unanswered without doing any I/O.
const HUNG_AFTER: Duration = Duration::from_secs(60);

/// The time in which a healthy disk syncs a small file, and in which a healthy daemon greets an NBD client.
const PROBE_TIMEOUT: Duration = Duration::from_secs(3);

#[derive(Debug, Default)]
pub(super) struct Watchdog {
    /// How long requests have waited since the daemon's last sign of life.
    silence: Duration,
    /// The latest test of the disk. It cannot be cancelled, so another one begins only after its end.
    probe: Option<JoinHandle<()>>,
    /// The process that was killed, until it has exited.
    killed: Option<OwnedFd>,
}

/// The moment at which a request was sent, and the daemon's I/O counters at that moment.
pub(super) struct Request(Instant, Option<[u64; 3]>);

impl Daemon {
    pub(super) fn begin_request(&self) -> Request {
        Request(Instant::now(), self.pid().and_then(io_counters))
    }

    /// Records the outcome of a request, and kills the daemon if it hangs.
    pub(super) async fn end_request(&mut self, Request(sent, counters): Request, is_answered: bool) {
        let is_idle = |&pid: &Pid| !is_answered && io_counters(pid) == counters;
        let Some(pid) = self.pid().filter(is_idle) else {
            self.watchdog.silence = Duration::ZERO;
            return;
        };
        self.watchdog.silence += sent.elapsed();
        if self.watchdog.silence < HUNG_AFTER {
            return;
        }
        self.watchdog.silence = Duration::ZERO;
        // The handle is opened first, so that it cannot refer to a later process with the same id.
        let Ok(process) = pidfd_open(pid, PidfdFlags::empty()) else { return };
        if !stray::was_started_with(pid, &self.directory.join(PID_FILE)) || self.greets_clients().await {
            return;
        }
        if waits_for_disk(pid) || !self.disk_works().await || io_counters(pid) != counters {
            tracing::warn!("qemu-storage-daemon does not answer, because its disk is slow");
            return;
        }
        tracing::error!(
            pid = pid.as_raw_nonzero(),
            "killing qemu-storage-daemon, which has hung for a minute"
        );
        match pidfd_send_signal(&process, Signal::KILL) {
            Ok(()) => self.watchdog.killed = Some(process),
            Err(error) => tracing::warn!(%error, "cannot kill qemu-storage-daemon"),
        }
    }

    /// Returns an error while a killed daemon has not exited yet, because it may still have writes in flight.
    pub(super) fn check_exited(&mut self) -> Result<(), Error> {
        let has_exited = |process: &mut OwnedFd| {
            poll(&mut [PollFd::new(process, PollFlags::IN)], Some(&Timespec::default())) == Ok(1)
        };
        self.watchdog.killed.take_if(has_exited);
        let reason = "the daemon was killed because it hung, and has not exited yet".into();
        if self.watchdog.killed.is_some() {
            Err(Error::Program { program: "qemu-storage-daemon", reason })
        } else {
            Ok(())
        }
    }

    fn pid(&self) -> Option<Pid> {
        let text = fs::read_to_string(self.directory.join(PID_FILE)).ok().filter(|_| !self.is_private)?;
        Pid::from_raw(text.trim().parse().ok().filter(|&number| number > 0)?)
    }

    /// The monitor serves one client at a time, so it is also silent while someone else is connected.
    async fn greets_clients(&self) -> bool {
        let greeting = async {
            match UnixStream::connect(self.nbd_socket()).await {
                Ok(mut stream) => stream.read_u64().await,
                Err(_) if !self.wants_gate => TcpStream::connect(self.address).await?.read_u64().await,
                Err(error) => Err(error),
            }
        };
        matches!(timeout(PROBE_TIMEOUT, greeting).await, Ok(Ok(_)))
    }

    /// With `io_uring`, no thread of the daemon waits for a request that the disk holds up.
    async fn disk_works(&mut self) -> bool {
        if self.watchdog.probe.as_ref().is_some_and(|probe| !probe.is_finished()) {
            return false;
        }
        let file = self.directory.join("volumes/probe.next");
        let probe = self.watchdog.probe.insert(tokio::task::spawn_blocking(move || sync_a_file(&file)));
        timeout(PROBE_TIMEOUT, probe).await.is_ok()
    }
}

/// Errors are ignored, because a disk that fails a request does not hold it up.
fn sync_a_file(file: &Path) {
    let _ = File::create(file).and_then(|mut open| open.write_all(b"probe").and_then(|()| open.sync_all()));
    let _ = fs::remove_file(file);
}

/// Returns the bytes that a process has read from and written to disks. Its other counters include the monitor's traffic.
fn io_counters(pid: Pid) -> Option<[u64; 3]> {
    let io: Io = proc_files::read(format!("/proc/{}/io", pid.as_raw_nonzero())).ok()?;
    Some([io.read_bytes, io.write_bytes, io.cancelled_write_bytes])
}

/// Returns whether a thread of the process is in uninterruptible sleep.
fn waits_for_disk(pid: Pid) -> bool {
    proc_files::threads(pid.as_raw_nonzero()).any(|thread| thread.state == 'D')
}
