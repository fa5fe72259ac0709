//! Tracks a host's mirrors, which move the disks of running VMs, and runs their phases in the background.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use corral_model::{MirrorPhase, SavedMirror, VmId};
use corral_planner::mirror::{DiskInUse, ObservedMirror, next_phase, unsaved_phase};
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::task::AbortHandle;
use tokio::time::{Instant, sleep};

use super::durability::FlushHandle;
use super::mirror_steps::MirrorDriver;
use crate::error::Error;
use crate::shared::guest::GuestDisk;
use crate::shared::saved::Saved;

/// The delay before the failed work of a phase is repeated.
const RETRY_DELAY: Duration = Duration::from_secs(1);

/// The minimum interval between two changes of the reported progress.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(1);

/// The state of a mirror that is lost when the process exits.
#[derive(Debug, Default)]
struct Volatile {
    work: Option<AbortHandle>,
    percent: u8,
    handle: Option<FlushHandle>,
}

#[derive(Debug)]
struct State {
    /// The current records. They are ahead of `file` while the file system is full.
    records: BTreeMap<VmId, SavedMirror>,
    file: Saved<BTreeMap<VmId, SavedMirror>>,
    volatile: BTreeMap<VmId, Volatile>,
}

impl State {
    /// Replaces or deletes a VM's record, and forgets the work of the previous phase.
    fn store(&mut self, vm: VmId, saved: Option<SavedMirror>) {
        self.records.remove(&vm);
        self.records.extend(saved.map(|saved| (vm, saved)));
        if let Err(error) = self.file.change(|all| all.clone_from(&self.records)) {
            tracing::warn!(%vm, %error, "failed to save the phase of a disk move");
            self.records
                .entry(vm)
                .and_modify(|it| it.phase = unsaved_phase(it.phase.clone(), error.to_string()));
        }
        let handle = self.volatile.remove(&vm).and_then(|it| it.handle);
        if self
            .records
            .get(&vm)
            .is_some_and(|it| matches!(it.phase, MirrorPhase::Ready | MirrorPhase::Pausing))
        {
            self.volatile.insert(vm, Volatile { handle, ..Volatile::default() });
        }
    }
}

/// The mirrors of a host. They outlive an agent, so that a lost connection to the ensemble restarts no copy.
#[derive(Clone, Debug)]
pub(super) struct Mirrors {
    state: Arc<Mutex<State>>,
    changed: Arc<Notify>,
}

impl Mirrors {
    pub(super) fn open(directory: &Path) -> Result<Self, Error> {
        let file: Saved<BTreeMap<_, _>> = Saved::open(directory.join("mirrors.json"))?;
        let state = State { records: file.clone(), file, volatile: BTreeMap::new() };
        Ok(Self { state: Arc::new(Mutex::new(state)), changed: Arc::default() })
    }

    pub(super) fn observe(&self) -> BTreeMap<VmId, ObservedMirror> {
        let state = self.state.lock();
        let observe = |(&vm, saved): (&VmId, &SavedMirror)| {
            let volatile = state.volatile.get(&vm);
            let is_working = volatile.is_some_and(|it| it.work.is_some());
            (
                vm,
                ObservedMirror {
                    saved: saved.clone(),
                    is_working,
                    percent: volatile.map_or(0, |it| it.percent),
                },
            )
        };
        state.records.iter().map(observe).collect()
    }

    /// Waits until the phase or progress of a mirror has changed. This method is cancel safe.
    pub(super) async fn changed(&self) {
        self.changed.notified().await;
    }

    /// Cancels the work in progress, and replaces or deletes the VM's record.
    pub(super) fn save(&self, vm: VmId, saved: Option<SavedMirror>) {
        let mut state = self.state.lock();
        if let Some(work) = state.volatile.get(&vm).and_then(|it| it.work.as_ref()) {
            work.abort();
        }
        state.store(vm, saved);
    }

    /// Starts the work of the phase in `saved`, unless the mirror has left that phase.
    /// Only the copy needs `target`.
    pub(super) fn work(
        &self,
        vm: VmId,
        saved: SavedMirror,
        driver: Arc<dyn MirrorDriver>,
        target: Result<GuestDisk, String>,
    ) {
        let mut state = self.state.lock();
        if state.records.get(&vm) != Some(&saved) {
            return;
        }
        let this = self.clone();
        let work = async move {
            loop {
                let result = this.run(&*driver, vm, &saved, &target).await.map_err(|error| error.to_string());
                if let Err(error) = &result {
                    tracing::warn!(%vm, phase = ?saved.phase, error, "a step of a disk move failed");
                }
                if let Some(phase) = next_phase(&saved.phase, result) {
                    return this.advance(vm, &saved, phase);
                }
                sleep(RETRY_DELAY).await;
            }
        };
        state.volatile.entry(vm).or_default().work.get_or_insert_with(|| tokio::spawn(work).abort_handle());
    }

    async fn run(
        &self,
        driver: &dyn MirrorDriver,
        vm: VmId,
        saved: &SavedMirror,
        target: &Result<GuestDisk, String>,
    ) -> Result<DiskInUse, Error> {
        let step = driver.connect(vm, saved).await?;
        match saved.phase {
            MirrorPhase::Copying => {
                let target = target.as_ref().map_err(|error| Error::Storage(error.clone()))?;
                let mut reported = Instant::now();
                let mut progress = |percent| {
                    if reported.elapsed() >= PROGRESS_INTERVAL {
                        reported = Instant::now();
                        self.state.lock().volatile.entry(vm).and_modify(|it| it.percent = percent);
                        self.changed.notify_one();
                    }
                };
                let (in_use, handle) = step.copy(target, &mut progress).await?;
                self.state.lock().volatile.entry(vm).and_modify(|it| it.handle = handle);
                Ok(in_use)
            }
            MirrorPhase::Pausing => {
                let handle = self.state.lock().volatile.get_mut(&vm).and_then(|it| it.handle.take());
                step.pause(handle).await
            }
            MirrorPhase::Pivoting => step.pivot().await,
            MirrorPhase::Resuming => step.resume().await,
            MirrorPhase::Aborting { is_paused, .. } => {
                let in_use = step.cancel().await?;
                if is_paused { step.resume().await } else { Ok(in_use) }
            }
            MirrorPhase::Ready | MirrorPhase::Pivoted | MirrorPhase::Resumed | MirrorPhase::Failed(_) => {
                Err(Error::Storage("this phase of a disk move has no work".into()))
            }
        }
    }

    /// Saves the phase that follows `before`, unless the agent has changed the record in the meantime.
    fn advance(&self, vm: VmId, before: &SavedMirror, phase: MirrorPhase) {
        let mut state = self.state.lock();
        if state.records.get(&vm) == Some(before) {
            state.store(vm, Some(SavedMirror { phase, ..before.clone() }));
        }
        self.changed.notify_one();
    }
}
