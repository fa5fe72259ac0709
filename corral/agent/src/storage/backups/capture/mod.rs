//! Captures, which take a point-in-time copy of all disks of a VM for a backup or a VM snapshot.
//!
//! | Module | Job |
//! |---|---|
//! | `session` | Takes a capture through its phases, and cleans up after a failure |
//! | `source` | The steps on each kind of storage |
//! | `rbd` | Copies the changes between two RBD snapshots |
//! | `order` | Sorts the clusters of a full copy, so that restic stores unchanged data once |
//! | `scratch` | The scratch directory and its record |
//! | `write_pause`, `restraint` | Freeze or pause the guest for the point-in-time copy |
//!
//! `docs/internals/storage-tasks.md` explains the rules.

mod order;
mod part;
pub(in crate::storage) mod rbd;
pub(in crate::storage) mod restraint;
mod scratch;
mod session;
mod source;
#[cfg(test)]
pub(in crate::storage) mod tests;
mod write_pause;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use corral_model::{
    BackupId, Capture, CaptureId, CaptureResult, CaptureTask, Disk, Instance, Task, Tasks, VolumeLocation,
};
use parking_lot::Mutex;
use tokio::sync::Semaphore;

use self::part::Marks;
pub(in crate::storage) use self::restraint::release_guests;
pub use self::restraint::run_hold_watchdog;
use self::scratch::Record;
use self::session::{CaptureSession, Order, Phase};
use self::source::{Source, split};
use self::write_pause::WritePause;
use crate::error::Error;
use crate::storage::backends::guests::Guests;
use crate::storage::backends::local::disks::Disks;
use crate::storage::work::context::TaskContext;
use crate::storage::work::progress::Progress;

/// The number of captures that copy from the same storage at once.
const COPIES_MAX: usize = 4;

/// The captures and write pauses of one agent. Clones share the same state, which lasts as long as the process.
#[derive(Clone, Debug, Default)]
pub(crate) struct Captures(Arc<Mutex<Shared>>);

#[derive(Debug, Default)]
struct Shared {
    sessions: BTreeMap<CaptureId, CaptureSession>,
    write_pauses: BTreeMap<CaptureId, WritePause>,
    /// The slots for each combination of storage, so that a hung pool delays only the captures that use it.
    slots: BTreeMap<BTreeSet<VolumeLocation>, Arc<Semaphore>>,
}

impl Captures {
    /// Performs a task.
    pub(in crate::storage) async fn run(
        &self,
        context: TaskContext,
        task: &CaptureTask,
    ) -> Result<CaptureResult, Error> {
        let progress = context.progress.clone();
        let (capture, phase) = match task {
            CaptureTask::Stage(capture) => (capture, Phase::Staged),
            CaptureTask::PointInTime(capture) => (capture, Phase::Copying),
            CaptureTask::Copy(capture) => (capture, Phase::Ended),
            &CaptureTask::Hold { id, guest, freeze, must_pause, agent_timeout_s } => {
                let freeze = (freeze, agent_timeout_s.unwrap_or_else(restraint::earlier_agent_timeout_s));
                let pause = WritePause::start(context, guest, freeze, must_pause);
                self.0.lock().write_pauses.insert(id, pause.clone());
                return pause.begun().await.map(|()| CaptureResult::default());
            }
            CaptureTask::Release { id, .. } => {
                let pause = self.0.lock().write_pauses.get(id).cloned();
                return pause.ok_or_else(write_pause::lost)?.release().await;
            }
            CaptureTask::Settle { disks, guest, .. } => {
                return settle(&context, disks, *guest).await.map(|()| CaptureResult::default());
            }
        };
        let session = match (self.session(capture.id), Record::read(&context.disks, capture.id).copies) {
            (Some(session), _) => session,
            (None, Some(disks)) => return Ok(CaptureResult { disks, ..CaptureResult::default() }),
            (None, None) if phase == Phase::Staged => self.start(context, capture),
            (None, None) => return Err(interrupted()),
        };
        if phase == Phase::Copying {
            session.order(Order::PointInTime);
        } else if phase == Phase::Ended && session.awaits_point_in_time() {
            // A restored cluster state can list `Stage` and `Copy` again, without the point-in-time copy between them.
            return Err(Error::Storage("the VM's disks have not been captured; try again".into()));
        }
        Ok(CaptureResult { disks: session.reach(phase, &progress).await?, ..CaptureResult::default() })
    }

    /// Fails if a capture that has been staged is neither in progress nor complete.
    pub(in crate::storage) fn check(&self, disks: &Disks, id: CaptureId) -> Result<(), Error> {
        let is_known = self.session(id).is_some() || Record::read(disks, id).copies.is_some();
        if is_known { Ok(()) } else { Err(interrupted()) }
    }

    /// Waits until a capture no longer uses its disks.
    pub(in crate::storage) async fn ended(&self, id: CaptureId) {
        if let Some(session) = self.session(id) {
            let _ = session.reach(Phase::Ended, &Progress::default()).await;
        }
    }

    /// Ends a capture or write pause whose task has failed or left the plan.
    pub(in crate::storage) async fn clean(&self, disks: &Disks, task: &CaptureTask) {
        match task {
            CaptureTask::Stage(capture) => {
                if let Some(session) = self.session(capture.id) {
                    session.order(Order::Cancel);
                }
                self.ended(capture.id).await;
                scratch::remove(disks, capture.id).await;
                self.0.lock().sessions.remove(&capture.id);
            }
            CaptureTask::Hold { id, .. } => drop(self.0.lock().write_pauses.remove(id)),
            _ => {}
        }
    }

    /// Ends all write pauses, and waits until their guests have continued.
    pub(in crate::storage) async fn end_write_pauses(&self) {
        let write_pauses = std::mem::take(&mut self.0.lock().write_pauses);
        for ended in write_pauses.into_values().map(WritePause::abandon).collect::<Vec<_>>() {
            ended.await;
        }
    }

    fn session(&self, id: CaptureId) -> Option<CaptureSession> {
        self.0.lock().sessions.get(&id).cloned()
    }

    fn start(&self, context: TaskContext, capture: &Capture) -> CaptureSession {
        let mut shared = self.0.lock();
        let locations = capture.disks.iter().map(|captured| captured.disk.location).collect();
        let slots = shared.slots.entry(locations).or_insert_with(|| Arc::new(Semaphore::new(COPIES_MAX)));
        let session = CaptureSession::start(context, capture.clone(), slots.clone());
        shared.sessions.insert(capture.id, session.clone());
        session
    }
}

/// Removes the captures of an earlier process, except the complete ones that `tasks` still lists.
pub(in crate::storage) async fn recover(disks: &Disks, guests: Option<&Arc<dyn Guests>>, tasks: &Tasks) {
    for id in scratch::all(disks) {
        let record = Record::read(disks, id);
        let is_stage =
            |task: &Task| matches!(task, Task::Capture(CaptureTask::Stage(capture)) if capture.id == id);
        if record.copies.is_some() && tasks.values().any(is_stage) {
            continue;
        }
        if let Some((guests, guest)) = guests.cloned().zip(record.guest) {
            // A hung VM must not delay the agent's start.
            tokio::spawn(async move {
                if let Err(error) = guests.abort_backup(guest).await {
                    tracing::warn!(vm = %guest.vm, %error, "cannot abort the backup job of an earlier process");
                }
            });
        }
        scratch::remove(disks, id).await;
    }
}

/// Removes the marks of all backups from each disk, except those of the backup that comes with the disk.
pub(in crate::storage) async fn settle(
    context: &TaskContext,
    disks: &[(Disk, Option<BackupId>)],
    guest: Option<Instance>,
) -> Result<(), Error> {
    // The VM may have stopped, and disks may have been detached or deleted, since the backup.
    let mut open = Vec::new();
    if let Some(guest) = guest {
        open = context.guests()?.open(guest).await?.open_disks().await?;
    }
    let (mut used, mut unused) = (Vec::new(), Vec::new());
    for &(disk, kept) in disks {
        if open.contains(&disk.id) {
            used.push((disk, Marks::Except(kept)));
        } else if disk.location != context.location || context.disks.disk(disk.id).exists() {
            unused.push((disk, Marks::Except(kept)));
        }
    }
    for (chosen, guest) in [(used, guest), (unused, None)] {
        for group in split(context, &chosen, |(disk, _)| disk) {
            let disks: Vec<_> = group.iter().map(|(disk, _)| *disk).collect();
            Source::open(context, &disks, guest, 0).await?.remove_marks(context, &group).await?;
        }
    }
    Ok(())
}

fn interrupted() -> Error {
    Error::Storage("Corral was restarted while it copied the VM's disks; try again".into())
}
