//! The storage pool agent's decisions: which VM may write to which volume.
//!
//! The central invariant is that a volume is writable by one epoch of its VM at a time, and never again by an
//! earlier epoch. A write grant (the fencing token) names that epoch. The pool syncs a grant to disk before
//! acting on it, and only ever replaces it with a higher one. Exports of earlier grants are closed, and their
//! in-flight requests finished, before the next export opens.
//!
//! During a live migration, the destination needs the disk before the handover is decided. It gets a standby
//! export next to the granted one, which must have a higher epoch. This is safe because no host runs a VM
//! until the pool reports that its epoch holds the grant.
//!
//! An export that has vanished, because its daemon or host crashed, is opened again for the same epoch only if it had
//! no write cache. Otherwise the guest's next flush would succeed although earlier writes are lost.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::string::String;
use alloc::vec::Vec;

use corral_model::{
    DiskId, Epoch, PoolPlan, PoolReport, Restoration, Restored, Task, TemplateId, VolumePlan, VolumeReport,
    VolumeState, WriteGrant,
};

/// The reason reported for a volume whose file should exist but does not.
const MISSING: &str = "the disk's file is missing on the storage host. Restore the file or mount its file system. If the cluster state was restored from an older backup, choose the volume's newer disk with `corral volume adopt`";

/// The reason why a volume that went back gets no new writer. A controller of an earlier release shows it.
const WENT_BACK: &str =
    "the storage host went back to an earlier state, so the disk has lost recent writes or is missing";

/// The state that a pool's agent observes on its storage host.
#[derive(Clone, Debug, Default)]
pub struct ObservedPool {
    /// The latest write grant of each volume, as stored on disk.
    pub grants: BTreeMap<DiskId, WriteGrant>,
    /// The highest epoch (fencing token) that any deleted volume of this pool had, as stored on disk.
    pub forgotten: Epoch,
    /// The volumes that are currently exported to hosts, each with the write grant (fencing token) for which
    /// the export was opened.
    pub open: BTreeSet<(DiskId, WriteGrant)>,
    /// The volumes whose stored grant may have been exported with a write cache.
    pub write_back: BTreeSet<DiskId>,
    /// The volumes whose files exist.
    pub disks: BTreeSet<DiskId>,
    /// The results of the disk restorations attempted in this pool.
    pub restored: BTreeMap<DiskId, Restored>,
    /// The volumes that could not be created or opened, with the attempted write grant and the error.
    pub failures: BTreeMap<DiskId, (WriteGrant, String)>,
    /// The volumes whose files a task is copying, sharing or growing. They cannot be exported or replaced until
    /// the task ends.
    pub locked: BTreeSet<DiskId>,
    /// Whether the volumes' file system is not mounted, so that it is unknown which files exist.
    pub is_unmounted: bool,
    /// The volumes that were replaced by older copies, and whose VMs have not been stopped since.
    pub went_back: BTreeSet<DiskId>,
}

/// An action that a pool's agent performs on a volume.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PoolAction {
    /// Creates the volume from a template.
    Create {
        /// The template to clone.
        template: TemplateId,
        /// The volume's size in MiB.
        disk_mib: u64,
    },
    /// Stores the volume's new write grant (fencing token) on disk. The grant is durable when the action
    /// completes.
    Grant(WriteGrant),
    /// Closes the volume export that was opened for this write grant, and disconnects the export's client.
    /// When the action completes, none of the client's requests are in flight.
    Close(WriteGrant),
    /// Exports the volume so that the VM instance named in this write grant can write to it.
    Open(WriteGrant),
    /// Opens a standby export for the paused VM at the destination of a live migration. A failure does not
    /// affect the running VM.
    OpenStandby(WriteGrant),
    /// Replaces the volume with a new one created from a template. All earlier VM instances have already been
    /// fenced off.
    Restore(Restoration),
    /// Deletes the volume.
    Erase,
    /// Discards the stored write grant (fencing token) of a deleted volume. To ensure that the discarded
    /// grant is never accepted again, the storage pool first saves to disk the highest epoch of all deleted
    /// volumes (`forgotten`).
    Forget,
}

/// The actions that a storage pool's agent must perform next, and the status report that it must write.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Decision {
    /// The actions to perform, in order. If one fails, the remaining actions on the same volume are skipped
    /// until the next decision.
    pub actions: Vec<(DiskId, PoolAction)>,
    /// The status report to write, which describes the volumes as they were before `actions` are performed.
    pub report: PoolReport,
}

/// Returns the actions that bring a storage pool in line with `plan`, given the observed state.
pub fn admit(plan: &PoolPlan, observed: &ObservedPool) -> Decision {
    let mut decision = Decision::default();
    decision.report.forgotten = observed.forgotten;
    for (&id, wanted) in &plan.volumes {
        let volume = ObservedVolume::of(id, observed);
        let missing = volume.is_missing(id, wanted, plan).then(|| (wanted.promise, MISSING.into()));
        // The controller may restart a VM before it has read that the VM's disk went back.
        let is_restart = observed.went_back.contains(&id)
            && wanted.promise.host.is_some()
            && volume.grant.is_some_and(|held| wanted.promise.supersedes(&held));
        let refusal = is_restart.then(|| (wanted.promise, WENT_BACK.into())).or(missing);
        let failure = observed.failures.get(&id).filter(|(promise, _)| *promise == wanted.promise);
        let failure = failure.or(refusal.as_ref());
        let mut acts = match failure {
            Some(_) => Vec::new(),
            None => volume.actions_for(wanted),
        };
        // Replace the disk only when no other action is pending, which means that the VM's last epoch is
        // fenced and its export is closed.
        if let Some(order) = wanted.restoration.filter(|_| acts.is_empty()) {
            let is_current = wanted.promise.host.is_none() && volume.grant == Some(wanted.promise);
            let answer = observed.restored.get(&id).filter(|answer| answer.job == order.job).cloned();
            let answer = answer.or_else(|| failure.map(|(_, reason)| order.result(Some(reason.clone()))));
            match answer.or_else(|| (!is_current).then(|| order.outdated())) {
                Some(answer) => decision.report.restored.extend([(id, answer)]),
                None => acts.push(PoolAction::Restore(order)),
            }
        }
        decision.actions.extend(acts.into_iter().map(|act| (id, act)));
        let report = match failure {
            Some((promise, reason)) => Some(VolumeReport {
                promise: *promise,
                state: VolumeState::Failed(reason.clone()),
                beside: None,
            }),
            None => volume.report(Some(wanted)),
        };
        decision.report.volumes.extend(report.map(|report| (id, report)));
    }
    // Handle stored volumes that the controller does not list, as happens after the cluster state is restored
    // from a backup. Their write grants stay in force.
    let unknown = observed.grants.keys().filter(|id| !plan.volumes.contains_key(id));
    for &id in unknown {
        let volume = ObservedVolume::of(id, observed);
        decision.actions.extend(volume.actions_if_unplanned().into_iter().map(|act| (id, act)));
        decision.report.volumes.extend(volume.report(None).map(|report| (id, report)));
    }
    // Fencing never waits for a task, so grants are stored and exports are closed even for a locked volume.
    decision.actions.retain(|(id, act)| {
        let needs_file =
            matches!(act, PoolAction::Open(_) | PoolAction::OpenStandby(_) | PoolAction::Restore(_));
        let is_fencing = matches!(act, PoolAction::Close(_))
            || matches!(act, PoolAction::Grant(_)) && observed.grants.contains_key(id);
        if observed.is_unmounted { is_fencing } else { !(needs_file && observed.locked.contains(id)) }
    });
    decision
}

/// The observed state of one volume.
struct ObservedVolume {
    grant: Option<WriteGrant>,
    /// The default write grant (fencing token), used if none is stored for this volume. It carries the
    /// highest epoch of all volumes deleted from the pool, so a new grant must exceed that epoch.
    forgotten: WriteGrant,
    open: Vec<WriteGrant>,
    has_disk: bool,
    is_write_back: bool,
}

impl ObservedVolume {
    fn of(id: DiskId, here: &ObservedPool) -> Self {
        let open = here.open.range((id, WriteGrant { epoch: Epoch(0), host: None })..);
        let open = open.take_while(|(of, _)| *of == id).map(|(_, promise)| *promise).collect();
        let forgotten = WriteGrant { epoch: here.forgotten, host: None };
        let promise = here.grants.get(&id).copied();
        let is_write_back = here.write_back.contains(&id);
        let has_disk = here.is_unmounted || here.disks.contains(&id);
        Self { grant: promise, forgotten, open, has_disk, is_write_back }
    }

    /// Returns the action for a stored grant whose export is gone. Revoking the grant makes the controller restart
    /// the VM, whose file systems then recover as after a power failure.
    const fn reopen(&self, held: WriteGrant) -> PoolAction {
        if self.is_write_back {
            PoolAction::Grant(WriteGrant { host: None, ..held })
        } else {
            PoolAction::Open(held)
        }
    }

    /// Whether a VM is to use a disk that was never granted here, and that neither exists nor will be created.
    fn is_missing(&self, id: DiskId, wanted: &VolumePlan, plan: &PoolPlan) -> bool {
        let is_wanted = !wanted.erase && wanted.promise.host.is_some();
        is_wanted
            && !self.has_disk
            && self.grant.is_none()
            && wanted.template.is_none()
            && !plan.tasks.values().any(|task| matches!(task, Task::Create { disk, .. } if disk.id == id))
    }

    /// Returns the actions that bring the volume into the desired state `wanted`. Returns none if `wanted`
    /// has an older write grant than the stored one.
    fn actions_for(&self, wanted: &VolumePlan) -> Vec<PoolAction> {
        let grant = wanted.promise;
        let is_new = grant.supersedes(&self.grant.unwrap_or(self.forgotten));
        if !is_new && self.grant != Some(grant) {
            return Vec::new();
        }
        let beside = wanted.beside.filter(|beside| beside.epoch > grant.epoch);
        let unwanted = self.open.iter().copied().filter(|open| *open != grant && Some(*open) != beside);
        // Close standby exports first. Once the next grant is stored, they would look like exports of earlier
        // grants.
        let (standby, earlier): (Vec<_>, Vec<_>) = unwanted.partition(|open| self.is_standby(open));
        let mut acts: Vec<_> = standby.into_iter().map(PoolAction::Close).collect();
        if !self.has_disk && !wanted.erase && self.grant.is_none() {
            // A disk without a template is created by a task.
            let Some(template) = wanted.template else { return acts };
            acts.push(PoolAction::Create { template, disk_mib: wanted.disk_mib });
        }
        if is_new && (self.has_disk || !wanted.erase) {
            acts.push(PoolAction::Grant(grant));
        }
        acts.extend(earlier.into_iter().map(PoolAction::Close));
        if grant.host.is_some() && !self.open.contains(&grant) {
            acts.push(if is_new { PoolAction::Open(grant) } else { self.reopen(grant) });
        }
        acts.extend(beside.filter(|beside| !self.open.contains(beside)).map(PoolAction::OpenStandby));
        if wanted.erase && self.has_disk {
            acts.push(PoolAction::Erase);
        }
        acts
    }

    /// Whether the volume export for the write grant `open` is a standby export, used by the paused VM at the
    /// destination of a live migration. Such an export has a higher epoch than the volume's stored write
    /// grant.
    fn is_standby(&self, open: &WriteGrant) -> bool {
        self.grant.is_some_and(|held| open.epoch > held.epoch)
    }

    /// Returns the actions for a volume that exists in the pool but is missing from the pool's desired state.
    fn actions_if_unplanned(&self) -> Vec<PoolAction> {
        match self.grant {
            _ if !self.has_disk => Vec::from([PoolAction::Forget]),
            Some(held) if held.host.is_some() && !self.open.contains(&held) => Vec::from([self.reopen(held)]),
            _ => self
                .open
                .iter()
                .copied()
                .filter(|open| self.is_standby(open))
                .map(PoolAction::Close)
                .collect(),
        }
    }

    fn report(&self, wanted: Option<&VolumePlan>) -> Option<VolumeReport> {
        if !self.has_disk
            && let Some(wanted) = wanted.filter(|wanted| wanted.erase)
        {
            return Some(VolumeReport { promise: wanted.promise, state: VolumeState::Erased, beside: None });
        }
        // A volume with no stored write grant is reported only if the requested grant is refused as too old,
        // or if its disk is missing.
        let is_refused = wanted.is_some_and(|wanted| !wanted.promise.supersedes(&self.forgotten));
        // Nothing can write to a missing disk, so it counts as closed. Otherwise its VM could never be fenced.
        let is_void = |wanted: &&VolumePlan| {
            !self.has_disk && wanted.template.is_none() && wanted.promise.host.is_none()
        };
        let void = wanted.filter(is_void).map(|wanted| wanted.promise);
        let held = self.grant.or(is_refused.then_some(self.forgotten)).or(void)?;
        // While the export of an earlier grant is still open, report that grant.
        let earlier = self.open.iter().find(|open| **open != held && !self.is_standby(open));
        let promise = *earlier.unwrap_or(&held);
        let state = if self.open.contains(&promise) { VolumeState::Open } else { VolumeState::Closed };
        Some(VolumeReport {
            promise,
            state,
            beside: self.open.iter().copied().find(|open| self.is_standby(open)),
        })
    }
}
