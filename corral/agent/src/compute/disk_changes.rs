//! Tracks the attaches and detaches of disks that are in progress or have failed.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use corral_model::{DiskId, Epoch, HostPlan, Instance, VmId};
use corral_planner::host::ObservedDisks;

use super::types::RunningGuest;
use crate::error::Error;

/// How long a guest may take to release a disk before the detach is reported as failed.
const DETACH_TIMEOUT: Duration = Duration::from_secs(30);

/// A hot plug or unplug that is in progress or has failed.
#[derive(Debug)]
struct Change {
    epoch: Epoch,
    is_attach: bool,
    is_pending: bool,
    since: Instant,
    failure: Option<String>,
}

#[derive(Debug, Default)]
pub(crate) struct DiskChanges {
    changes: BTreeMap<(VmId, DiskId), Change>,
}

impl DiskChanges {
    pub(super) fn concern(&self, vm: VmId) -> bool {
        self.changes.keys().any(|(changed, _)| *changed == vm)
    }

    /// Forgets the changes that are over, and adds the others to `observed`.
    pub(super) fn observe(
        &mut self,
        plan: &HostPlan,
        running: &BTreeMap<VmId, RunningGuest>,
        observed: &mut ObservedDisks,
    ) {
        let runs = |vm: &VmId, epoch| running.get(vm).is_some_and(|guest| guest.epoch == epoch);
        // A change is over once the VM's disks match the plan, whoever changed them.
        self.changes.retain(|(vm, disk), change| {
            let is_open = observed.open.get(vm).is_some_and(|all| all.values().any(|it| it.disk == *disk));
            let is_planned =
                plan.storage.disks.get(vm).is_some_and(|all| all.iter().any(|it| it.disk.id == *disk));
            change.is_pending
                || runs(vm, change.epoch) && is_open != is_planned && is_planned == change.is_attach
        });
        for (&(vm, disk), change) in &self.changes {
            if change.is_attach && change.is_pending {
                observed.attaching.entry(vm).or_default().insert(disk);
            }
            if let Some(failure) = &change.failure {
                observed.failures.entry(vm).or_default().insert(disk, failure.clone());
            }
        }
    }

    pub(super) fn begin(&mut self, guest: Instance, disk: DiskId, is_attach: bool) {
        let new =
            Change { epoch: guest.epoch, is_attach, is_pending: true, since: Instant::now(), failure: None };
        self.changes.entry((guest.vm, disk)).or_insert(new).is_pending = true;
    }

    /// Records the result of a VM's pending attach or detach.
    pub(super) fn record(&mut self, vm: VmId, result: &Result<(), Error>) {
        for ((_, disk), change) in self.changes.iter_mut().filter(|((of, _), it)| *of == vm && it.is_pending)
        {
            change.is_pending = false;
            let is_final = change.is_attach || change.since.elapsed() >= DETACH_TIMEOUT;
            if let (Err(error), true, None) = (result, is_final, &change.failure) {
                let verb = if change.is_attach { "attach" } else { "detach" };
                tracing::warn!(%vm, %disk, %error, "failed to {verb} a disk");
                change.failure = Some(error.to_string());
            }
        }
    }
}
