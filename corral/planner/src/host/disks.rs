//! The host agent's decisions about the disks of its VMs: whether a VM may use them, and which ones to attach
//! or detach.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::string::String;
use alloc::vec::Vec;

use corral_model::{
    AttachedDisk, Disk, DiskId, Epoch, GuestDisks, HostId, HostPlan, MigrationRole, PoolId, ROOT_DEVICE,
    VmId, VolumeId, VolumeLocation, VolumeReport, VolumeState, World, WriteGrant,
};

/// Whether a VM instance may write to a disk, or to all of its disks. The variants are ordered from the most to
/// the least access.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum VolumeAccess {
    /// This VM instance may write to the volume.
    Open,
    /// This VM instance is the destination of a live migration. It may connect to the volume but must stay
    /// paused.
    Standby,
    /// The storage pool has not yet reported whether this VM instance has write access or is fenced off.
    Unknown,
    /// This VM instance is fenced off and can never write again. The volume belongs to a newer instance or to
    /// none.
    Fenced,
}

impl VolumeAccess {
    fn of(report: &VolumeReport, wanted: WriteGrant) -> Self {
        if report.promise == wanted {
            return if report.state == VolumeState::Open { Self::Open } else { Self::Unknown };
        }
        if report.beside == Some(wanted) {
            return Self::Standby;
        }
        // A write grant that the pool failed to apply does not fence off earlier epochs.
        let is_applied = !matches!(report.state, VolumeState::Failed(_));
        if is_applied && !wanted.supersedes(&report.promise) { Self::Fenced } else { Self::Unknown }
    }
}

/// A disk that a running VM has open.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct OpenDisk {
    /// The volume whose data the disk holds.
    pub volume: VolumeId,
    /// The disk's id.
    pub disk: DiskId,
    /// The epoch with which the disk was opened.
    pub epoch: Epoch,
    /// The disk's location, if the hypervisor knows it. An NBD export does not name its pool.
    pub location: Option<VolumeLocation>,
}

impl From<AttachedDisk> for OpenDisk {
    fn from(AttachedDisk { volume, disk, epoch, .. }: AttachedDisk) -> Self {
        Self { volume, disk: disk.id, epoch, location: Some(disk.location) }
    }
}

/// The disks of a running VM, by device number.
pub type OpenDisks = BTreeMap<u8, OpenDisk>;

/// The state of the disks of a host's running VMs.
#[derive(Clone, Debug, Default)]
pub struct ObservedDisks {
    /// The disks of each running VM. A VM without an entry is assumed to have the disks in the plan.
    pub open: BTreeMap<VmId, OpenDisks>,
    /// The running VMs that have a Ceph disk open.
    pub on_ceph: BTreeSet<VmId>,
    /// The disks that each VM is opening or closing.
    pub attaching: BTreeMap<VmId, BTreeSet<DiskId>>,
    /// The reason why the latest attempt to attach or detach a disk failed.
    pub failures: BTreeMap<VmId, BTreeMap<DiskId, String>>,
    /// The size in MiB of each disk that a held or unassigned VM has open.
    pub sizes: BTreeMap<DiskId, u64>,
    /// The Ceph disks from which those VMs were fenced, each with an epoch that outranks the VM.
    pub fenced: BTreeMap<(VmId, DiskId), Epoch>,
    /// The disks in the plan that their VM may write to.
    pub granted: BTreeSet<(VmId, DiskId)>,
}

/// Returns the disks that a VM must have on `host`, the root disk first. The list is empty if `plan` does not
/// contain the VM.
pub fn planned_disks(plan: &HostPlan, host: HostId, vm: VmId) -> Vec<AttachedDisk> {
    let Some(assignment) = plan.guests.get(&vm) else { return Vec::new() };
    plan.storage.disks.get(&vm).cloned().unwrap_or_else(|| {
        let location = assignment.pool.map_or(VolumeLocation::Host(host), VolumeLocation::Pool);
        Vec::from([AttachedDisk {
            volume: VolumeId::root_of(vm),
            device: ROOT_DEVICE,
            disk: Disk { id: DiskId::root_of(vm), location },
            size_mib: assignment.granted.disk_mib,
            epoch: assignment.epoch,
        }])
    })
}

/// Iterates over the storage hosts whose disks a host's VMs may have open. A pool may occur more than once.
pub fn storage_hosts_in_use(plan: &HostPlan) -> impl Iterator<Item = PoolId> {
    let active = plan.guests.iter().filter(|(_, guest)| guest.needs_network());
    let pools = active.flat_map(|(vm, guest)| {
        let target = plan.storage.mirrors.get(vm).map(|mirror| &mirror.to);
        let disks = plan.storage.disks.get(vm).into_iter().flatten().chain(target);
        disks.filter_map(|attached| attached.disk.location.pool()).chain(guest.pool)
    });
    pools.filter(|pool| !plan.storage.probes.contains(pool))
}

/// Returns the access to a storage host's disk with `epoch`, or `None` if the pool does not report the disk.
fn grant(world: &World, host: HostId, pool: PoolId, disk: DiskId, epoch: Epoch) -> Option<VolumeAccess> {
    let report = world.pools.status(pool)?.volumes.get(&disk)?;
    Some(VolumeAccess::of(report, WriteGrant { epoch, host: Some(host) }))
}

impl ObservedDisks {
    /// Sets the location of each open disk that a storage host reports.
    pub(super) fn locate(&mut self, world: &World) {
        for open in self.open.values_mut().flat_map(OpenDisks::values_mut) {
            let holds = |pool: &&PoolId| {
                world.pools.status(**pool).is_some_and(|report| report.volumes.contains_key(&open.disk))
            };
            let pool = || world.pools.keys().find(holds).copied().map(VolumeLocation::Pool);
            open.location = open.location.or_else(pool);
        }
    }

    /// Records which planned disks a VM may write to, and returns the least access among the disks that the
    /// assigned instance needs. If that instance is running, it needs only the disks that it has open.
    pub(super) fn grant(
        &mut self,
        world: &World,
        host: HostId,
        plan: &HostPlan,
        vm: VmId,
        is_running: bool,
    ) -> VolumeAccess {
        let is_incoming = plan.guests.get(&vm).is_some_and(|it| it.duty == Some(MigrationRole::Receive));
        // Local and Ceph disks need no grant. The agent fences a Ceph disk when it opens the disk.
        let best = if is_incoming { VolumeAccess::Standby } else { VolumeAccess::Open };
        let mut least = VolumeAccess::Open;
        for planned in planned_disks(plan, host, vm) {
            let access = |epoch| match planned.disk.location {
                VolumeLocation::Host(holder) if holder == host => best,
                VolumeLocation::Host(_) => VolumeAccess::Unknown,
                VolumeLocation::Pool(pool) if plan.storage.probes.contains(&pool) => best,
                VolumeLocation::Pool(pool) => {
                    grant(world, host, pool, planned.disk.id, epoch).unwrap_or(VolumeAccess::Unknown)
                }
            };
            if access(planned.epoch) == VolumeAccess::Open {
                self.granted.insert((vm, planned.disk.id));
            }
            let needed = match self.open.get(&vm).filter(|_| is_running) {
                Some(open) => open.values().find(|open| open.disk == planned.disk.id).map(|open| open.epoch),
                None => Some(planned.epoch),
            };
            least = needed.map_or(least, |epoch| least.max(access(epoch)));
        }
        least
    }

    /// Returns whether a storage host lets a VM that is not in the plan write to one of its disks.
    pub(super) fn is_stray_granted(&self, world: &World, host: HostId, vm: VmId, epoch: Epoch) -> bool {
        let is_open = |disk, epoch| {
            world.pools.keys().any(|&pool| grant(world, host, pool, disk, epoch) == Some(VolumeAccess::Open))
        };
        is_open(DiskId::root_of(vm), epoch) || self.of(vm).any(|open| is_open(open.disk, open.epoch))
    }

    fn of(&self, vm: VmId) -> impl Iterator<Item = &OpenDisk> {
        self.open.get(&vm).into_iter().flat_map(OpenDisks::values)
    }

    /// Returns whether `vm` may open a disk, because no other VM on this host is using it.
    fn is_free(&self, vm: VmId, disk: DiskId) -> bool {
        let has = |other: &VmId| self.of(*other).any(|open| open.disk == disk);
        !self.open.keys().any(|other| *other != vm && has(other))
            && !self.attaching.iter().any(|(other, disks)| *other != vm && disks.contains(&disk))
    }

    /// Returns whether a VM that is about to start may open all its disks.
    pub(super) fn are_free(&self, plan: &HostPlan, vm: VmId) -> bool {
        plan.storage.disks.get(&vm).into_iter().flatten().all(|planned| self.is_free(vm, planned.disk.id))
    }

    /// Returns the next change that brings a running VM's data disks in line with the plan. A change that has
    /// failed comes last, so that it does not hold up the others.
    pub(super) fn next_change(&self, plan: &HostPlan, vm: VmId) -> Option<DiskChange> {
        let failed = self.failures.get(&vm);
        let possible = self.changes(plan, vm).filter(|change| match *change {
            DiskChange::Attach(AttachedDisk { device, disk, .. }) => {
                self.open.get(&vm).is_some_and(|open| !open.contains_key(&device))
                    && self.granted.contains(&(vm, disk.id))
                    && self.is_free(vm, disk.id)
            }
            DiskChange::Detach(_) => true,
        });
        possible.min_by_key(|change| failed.is_some_and(|failed| failed.contains_key(&change.disk())))
    }

    /// Returns the differences between a VM's data volumes and the plan. A volume that has another disk than
    /// the planned one is being moved, and does not count.
    fn changes<'a>(&'a self, plan: &'a HostPlan, vm: VmId) -> impl Iterator<Item = DiskChange> + 'a {
        let planned = plan.storage.disks.get(&vm).map_or(&[][..], Vec::as_slice);
        let is_same = |device, open: &OpenDisk, planned: &AttachedDisk| {
            planned.device == device && planned.volume == open.volume
        };
        self.open.get(&vm).into_iter().flat_map(move |open| {
            let obsolete = open.iter().filter(move |&(&device, open)| {
                device != ROOT_DEVICE && !planned.iter().any(|planned| is_same(device, open, planned))
            });
            let missing = planned.iter().filter(move |planned| {
                planned.device != ROOT_DEVICE && !open.values().any(|open| open.volume == planned.volume)
            });
            let obsolete = obsolete.map(|(_, open)| DiskChange::Detach(open.disk));
            obsolete.chain(missing.copied().map(DiskChange::Attach))
        })
    }

    /// Returns the report on the disks of a running VM, or `None` if it has only its original root disk and the
    /// plan lists no disks for it. `next` is the disk that the agent is about to attach.
    pub(super) fn report(
        &self,
        plan: &HostPlan,
        vm: VmId,
        epoch: Epoch,
        next: Option<DiskId>,
    ) -> Option<GuestDisks> {
        let root = self.open.get(&vm)?.get(&ROOT_DEVICE);
        let mut attaching = self.attaching.get(&vm).cloned().unwrap_or_default();
        let usable = self.of(vm).filter(|open| !attaching.contains(&open.disk));
        let open = usable.map(|open| (open.disk, open.epoch)).collect();
        attaching.extend(next);
        let mut failures = self.failures.get(&vm).cloned().unwrap_or_default();
        failures.retain(|disk, _| self.changes(plan, vm).any(|change| change.disk() == *disk));
        let is_original = |open: &OpenDisk| open.disk == DiskId::root_of(vm);
        let is_needed = plan.storage.disks.contains_key(&vm)
            || !attaching.is_empty()
            || !self.of(vm).all(is_original)
            || self.on_ceph.contains(&vm);
        let root = root.and_then(|root| Some(Disk { id: root.disk, location: root.location? }));
        is_needed.then_some(GuestDisks { epoch, open, root, attaching, failures })
    }
}

/// A change to the data disks of a running VM.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum DiskChange {
    Attach(AttachedDisk),
    Detach(DiskId),
}

impl DiskChange {
    const fn disk(self) -> DiskId {
        match self {
            Self::Attach(attached) => attached.disk.id,
            Self::Detach(disk) => disk,
        }
    }
}
