//! Freezes and pauses guests, and makes sure that they continue.
//!
//! A marker file exists from before a freeze or pause until after its end. The file is not synced, because no guest
//! survives a crash of its host. If the agent dies or hangs, a watchdog process lets the guest continue. If both die, the
//! next agent does.

use std::fs::{File, TryLockError};
use std::io::{self, Read as _, Write as _};
use std::path::{Path, PathBuf};
use std::process::{ExitCode, Stdio};
use std::time::Duration;

use corral_libvirt::{Pause, Refusal};
use corral_model::{Instance, VmId, ZoneId};
use serde::{Deserialize, Serialize};
use tokio::io::AsyncWriteExt as _;
use tokio::process::{Child, Command};
use tokio::sync::oneshot;
use tokio::time::{sleep, timeout};

use crate::error::Error;
use crate::libvirt::connection::LibvirtOptions;
use crate::libvirt::xml;
use crate::live_disks::{LiveDisks, stopped};
use crate::shared::turns::{FREEZES, PAUSES, Turn, Turns};
use crate::storage::backends::local::disks::{Disks, create_directory};

/// The argument that turns the executable into a watchdog.
const WATCHDOG: &str = "--watch-held-guest";

/// The time after which a watchdog acts although the agent is alive, counted from the moment when the freeze or pause has
/// taken effect. It is just above the limit of a write pause.
const WATCHDOG_TIMEOUT: Duration = Duration::from_secs(11);

/// Returns the timeout of the guest agent for the tasks and markers of release `8b9bd52e`, which have none.
pub(super) const fn earlier_agent_timeout_s() -> u8 {
    5
}

/// How long to wait for the end of an earlier freeze or pause of the same VM.
const TURN_TIMEOUT: Duration = Duration::from_secs(2);

/// How long the caller waits for the first attempt to let the guest continue, besides the guest agent's time.
const END_TIMEOUT: Duration = Duration::from_secs(15);

/// How long libvirt may take to pass a thaw on, besides the guest agent's time.
const LIBVIRT_TIMEOUT: Duration = Duration::from_secs(60);

/// The first and the longest delay between two attempts to let a guest continue.
const RETRY_DELAY: Duration = Duration::from_millis(500);
const RETRY_DELAY_MAX: Duration = Duration::from_secs(10);

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(in crate::storage) enum Kind {
    Freeze,
    Pause,
}

impl Kind {
    const fn extension(self) -> &'static str {
        match self {
            Self::Freeze => "frozen",
            Self::Pause => "paused",
        }
    }

    fn turns(self) -> &'static Turns<VmId> {
        match self {
            Self::Freeze => &FREEZES,
            Self::Pause => &PAUSES,
        }
    }
}

/// The contents of a marker file.
#[derive(Debug, Serialize, Deserialize)]
struct Marker {
    kind: Kind,
    guest: Instance,
    zone: ZoneId,
    /// The path of libvirt's socket.
    socket: PathBuf,
    /// How long the guest agent may take to freeze or thaw, in seconds.
    #[serde(default = "earlier_agent_timeout_s")]
    agent_timeout_s: u8,
}

/// A freeze or pause that may be in effect. Call [`end`](Self::end) instead of dropping it.
#[derive(Debug)]
pub(in crate::storage) struct Restraint {
    marker: Marker,
    file: PathBuf,
    /// The watchdog, which is killed before the turn passes on.
    watchdog: Option<Child>,
    _turn: Turn,
}

fn directory(disks: &Disks) -> PathBuf {
    disks.disk_directory().join("holds")
}

/// Begins to thaw and resume the guests that an earlier process has left frozen or paused.
pub(in crate::storage) fn release_guests(disks: &Disks) {
    for file in directory(disks).read_dir().into_iter().flatten().flatten().map(|entry| entry.path()) {
        // A marker is complete before the guest is touched.
        let Some(marker) = Marker::read(&file) else {
            let _ = std::fs::remove_file(file);
            continue;
        };
        // If the turn is taken, this process has written the marker.
        let Some(turn) = marker.kind.turns().try_enter(marker.guest.vm) else { continue };
        tokio::spawn(async move {
            // A watchdog keeps the file locked. Its resume must not come after a new pause.
            let is_locked = |file: File| matches!(file.try_lock(), Err(TryLockError::WouldBlock));
            while File::open(&file).is_ok_and(is_locked) {
                sleep(RETRY_DELAY).await;
            }
            if file.exists() {
                marker.undo_persistently(&file, |_| {}).await;
            }
            drop(turn);
        });
    }
}

/// Runs the watchdog of a frozen or paused guest and returns the exit code, if an agent has started this process for
/// that purpose. An executable that runs an agent must call this function before it parses its arguments.
pub fn run_hold_watchdog() -> Option<ExitCode> {
    let mut arguments = std::env::args_os().skip(1);
    arguments.next().filter(|argument| argument == WATCHDOG)?;
    let file = PathBuf::from(arguments.next()?);
    let mut patience = WATCHDOG_TIMEOUT + Marker::read(&file).map_or(Duration::ZERO, |it| it.agent_timeout());
    // The agent writes one byte when the guest is held, and the input ends when the agent dies.
    let (sender, is_held) = std::sync::mpsc::channel();
    std::thread::spawn(move || while io::stdin().read_exact(&mut [0]).is_ok() && sender.send(()).is_ok() {});
    while is_held.recv_timeout(patience).is_ok() {
        patience = WATCHDOG_TIMEOUT;
    }
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let Some((marker, runtime)) = Marker::read(&file).zip(runtime.ok()) else {
        return Some(ExitCode::FAILURE);
    };
    runtime.block_on(marker.undo_persistently(&file, |_| {}));
    Some(ExitCode::SUCCESS)
}

impl Restraint {
    /// Freezes or pauses a guest. The future must not be dropped.
    pub(in crate::storage) async fn begin(
        kind: Kind,
        disks: &Disks,
        guests: &LiveDisks,
        guest: Instance,
        agent_timeout_s: u8,
    ) -> Result<Self, Error> {
        let _turn = timeout(TURN_TIMEOUT, kind.turns().enter(guest.vm)).await.map_err(|_| {
            Error::Storage(
                "the VM is migrating, or an earlier freeze or pause has not ended; try again".into(),
            )
        })?;
        let live = guests.open(guest).await?;
        let (libvirt, domain) = (&live.libvirt, &live.domain);
        let description = live.description().await?.ok_or_else(stopped)?;
        // Resuming the guest would end a pause for fencing, a disk move or a full disk.
        if libvirt.pause_reason(domain).await?.is_some() {
            return Err(Error::Storage("the VM is paused; try again when it runs".into()));
        }
        if kind == Kind::Freeze {
            if !xml::has_connected_agent(&description) {
                let advice = if xml::has_agent_channel(&description) {
                    "install and start qemu-guest-agent in the guest"
                } else {
                    "stop and start the VM to give it the agent's channel"
                };
                return Err(Error::Storage(format!("the QEMU guest agent is not running; {advice}")));
            }
            libvirt.set_agent_timeout(domain, agent_timeout_s).await?;
        }
        let file = directory(disks).join(format!("{}.{}", guest.vm, kind.extension()));
        let (socket, zone) = guests.address();
        let marker = Marker { kind, guest, zone, socket: socket.into(), agent_timeout_s };
        let written = marker.write(&file).inspect_err(|_| drop(std::fs::remove_file(&file)));
        let watchdog = start_watchdog(&file, written.map_err(Error::file("writing", &file))?)
            .inspect_err(|error| tracing::warn!(%error, "cannot start the watchdog of a held guest"))
            .ok();
        let mut restraint = Self { marker, file, watchdog, _turn };
        let result = match kind {
            Kind::Pause => libvirt.suspend(domain).await.map_err(Error::from),
            // The guest controls the text of libvirt's error, so users and logs do not get it.
            Kind::Freeze => match timeout(restraint.marker.agent_timeout(), libvirt.freeze(domain)).await {
                Ok(Ok(1..)) => Ok(()),
                _ => Err(Error::Storage(format!(
                    "the QEMU guest agent did not freeze any file system within {agent_timeout_s} s; see its log in the guest, \
                         or raise the setting backup.freeze.timeout"
                ))),
            },
        };
        match result {
            Ok(()) => {
                if let Some(input) = restraint.watchdog.as_mut().and_then(|it| it.stdin.as_mut()) {
                    let _ = input.write_all(&[0]).await;
                }
                Ok(restraint)
            }
            Err(error) => {
                // The call may still take effect.
                tokio::spawn(restraint.end());
                Err(error)
            }
        }
    }

    /// Lets the guest continue, and returns whether it was certainly still frozen or paused. If the first attempt fails,
    /// further ones follow in the background.
    pub(in crate::storage) async fn end(self) -> bool {
        let ((report, reported), patience) = (oneshot::channel(), END_TIMEOUT + self.marker.agent_timeout());
        tokio::spawn(async move {
            self.marker.undo_persistently(&self.file, |had_lasted| _ = report.send(had_lasted)).await;
            drop(self);
        });
        matches!(timeout(patience, reported).await, Ok(Ok(true)))
    }
}

/// Starts this process's executable as a watchdog, which inherits the lock on the marker file through its stdout.
fn start_watchdog(path: &Path, file: File) -> io::Result<Child> {
    file.try_lock()?;
    // This path works even after an upgrade has replaced the executable's file.
    let mut command = Command::new("/proc/self/exe");
    command.arg(WATCHDOG).arg(path).stdin(Stdio::piped()).stdout(file).stderr(Stdio::null());
    // Signals that stop Corral must not reach the watchdog.
    command.process_group(0).kill_on_drop(true).spawn()
}

impl Marker {
    fn agent_timeout(&self) -> Duration {
        Duration::from_secs(self.agent_timeout_s.into())
    }

    fn read(file: &Path) -> Option<Self> {
        serde_json::from_slice(&std::fs::read(file).ok()?).ok()
    }

    fn write(&self, path: &Path) -> io::Result<File> {
        create_directory(path.parent().unwrap_or(path))?;
        let mut file = File::create(path)?;
        file.write_all(&serde_json::to_vec(self)?).map(|()| file)
    }

    /// Lets the guest continue, and then removes the marker's file. `report` learns after the first attempt whether the
    /// guest was certainly still frozen or paused.
    async fn undo_persistently(&self, file: &Path, report: impl FnOnce(bool)) {
        let (mut delay, vm) = (RETRY_DELAY, self.guest.vm);
        let mut result = self.undo().await;
        if let Err(error) = &result {
            tracing::warn!(%vm, %error, "cannot let a guest continue after a point-in-time copy; retrying");
        }
        report(matches!(result, Ok(true)));
        // A freeze can complete much later, when hung storage returns. So the attempts end only with the VM instance.
        while result.is_err() {
            sleep(delay).await;
            delay = RETRY_DELAY_MAX.min(2 * delay);
            result = self.undo().await;
        }
        let _ = std::fs::remove_file(file);
    }

    async fn undo(&self) -> Result<bool, Error> {
        let options = LibvirtOptions { socket: self.socket.clone(), kvm: false, test_node: None };
        let live = LiveDisks::new(options, self.zone).open(self.guest).await?;
        let (libvirt, domain) = (&live.libvirt, &live.domain);
        if live.description().await?.is_none() {
            return Ok(false);
        }
        if self.kind == Kind::Freeze {
            libvirt.set_agent_timeout(domain, self.agent_timeout_s).await?;
            return match timeout(LIBVIRT_TIMEOUT + self.agent_timeout(), libvirt.thaw(domain)).await {
                Ok(Ok(count)) => Ok(count > 0),
                _ => Err(Error::Storage("the QEMU guest agent did not thaw the guest".into())),
            };
        }
        // The compute reconciler decides when such a guest continues.
        if matches!(libvirt.pause_reason(domain).await?, Some(Pause::Disk | Pause::Migration)) {
            return Ok(false);
        }
        // libvirt serializes changes, so this call also waits for a pause that a killed agent has begun.
        match libvirt.resume(domain).await {
            Ok(()) => Ok(true),
            Err(error) if error.is(Refusal::INVALID_OPERATION) => Ok(false),
            Err(error) => Err(error.into()),
        }
    }
}
