//! Simulated disks that track their writers, and simulated storage pools.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use corral_model::{Disk, DiskId, HostId, JobId, PoolId, VmId, VolumeLocation, World, WriteGrant};
use corral_planner::pool::{ObservedPool, PoolAction, admit};

use crate::storage::{ModelTasks, Storage};

/// A number that identifies one run of a VM. Numbers are assigned in start order, and a migrated VM gets a
/// new one when it resumes. A disk that is attached later gets a number of its own.
pub(crate) type Boot = u64;

/// The location of a disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum DiskLocation {
    Host(HostId),
    Pool(PoolId),
}

/// The test oracle that detects disk corruption. It tracks the writes that reach each disk, without relying
/// on Corral's epochs, write grants or cluster state. A disk is identified by its id, converted to a `VmId`.
#[derive(Default)]
pub(crate) struct Oracle {
    pub(crate) storage: Storage,
    latest: BTreeMap<(DiskLocation, VmId), Boot>,
    /// The number of writes that each disk has accepted. Each guest keeps its own count, and a mismatch means
    /// that its memory is out of date with the disk.
    pub(crate) write_counts: BTreeMap<(DiskLocation, VmId), u64>,
    /// The number of VMs that resumed after a live migration.
    pub(crate) migrations: usize,
    /// The restore jobs that replaced a disk, each with the last VM instance that wrote to the old disk.
    pub(crate) restorations: BTreeMap<JobId, Option<Boot>>,
    /// A disk that was found corrupted, if any. That happens when a VM instance writes after a newer instance
    /// did, or writes based on memory that is older than the disk's contents.
    pub(crate) corrupted: Option<(DiskLocation, VmId)>,
}

impl Oracle {
    /// Records that a restore job replaced a VM's disk. The oracle allows the same job to replace the disk
    /// again only until a guest writes to the new disk. A guest that used the old disk must never resume.
    pub(crate) fn replace(&mut self, at: DiskLocation, vm: VmId, job: JobId) {
        let writer = self.latest.get(&(at, vm)).copied();
        if *self.restorations.entry(job).or_insert(writer) != writer {
            self.corrupted = Some((at, vm));
        }
        *self.write_counts.entry((at, vm)).or_default() += 1;
    }

    pub(crate) fn write(&mut self, at: DiskLocation, vm: VmId, boot: Boot) {
        let latest = self.latest.entry((at, vm)).or_default();
        if boot < *latest {
            self.corrupted = Some((at, vm));
        }
        *latest = boot.max(*latest);
    }
}

/// The safety rules that hosts and storage pools must follow. A test can disable each one, and the oracle
/// must then detect corruption.
#[derive(Clone, Copy)]
pub(crate) struct Rules {
    /// Whether a storage pool closes the volume exports of earlier VM instances when it accepts a new write
    /// grant.
    pub(crate) closes: bool,
    /// Whether a storage pool completes or drops the in-flight writes of a closed export before it opens the
    /// next export.
    pub(crate) awaits: bool,
    /// Whether a storage pool syncs a write grant (fencing token) to disk before the grant takes effect.
    pub(crate) syncs: bool,
    /// Whether a migrated VM stays paused on the destination until the controller hands it over to that host.
    pub(crate) pauses: bool,
    /// Whether a live migration counts as successful only after the VM has stopped on the source host. If
    /// false, the VM's arrival on the destination host is enough.
    pub(crate) confirms: bool,
}

impl Rules {
    pub(crate) const ALL: Self =
        Self { closes: true, awaits: true, syncs: true, pauses: true, confirms: true };
}

/// A simulated storage pool. Its decisions come from the real planner.
pub(crate) struct ModelPool {
    rules: Rules,
    observed: ObservedPool,
    pub(crate) tasks: ModelTasks,
    /// The write grants that survive a power failure.
    synced: BTreeMap<DiskId, WriteGrant>,
    /// Volume exports that the pool reports as closed but that still accept writes. Used only when a test
    /// disables the rule that exports are closed.
    leaks: BTreeSet<(DiskId, WriteGrant)>,
    /// Writes that were sent and have not reached the disk.
    in_flight: Vec<(DiskId, WriteGrant, Boot)>,
    /// The agent's cached cluster state.
    pub(crate) view: Arc<World>,
    pub(crate) is_partitioned: bool,
}

impl ModelPool {
    pub(crate) fn new(rules: Rules) -> Self {
        Self {
            rules,
            observed: ObservedPool::default(),
            tasks: ModelTasks::default(),
            synced: BTreeMap::new(),
            leaks: BTreeSet::new(),
            in_flight: Vec::new(),
            view: Arc::default(),
            is_partitioned: false,
        }
    }

    pub(crate) fn is_open(&self, volume: DiskId, promise: WriteGrant) -> bool {
        self.observed.open.contains(&(volume, promise))
    }

    /// Queues a write by the VM instance `boot` through the volume's export for the write grant `promise`.
    /// Returns whether that export accepted the write.
    pub(crate) fn send(&mut self, volume: DiskId, promise: WriteGrant, boot: Boot) -> bool {
        let is_open = self.is_open(volume, promise) || self.leaks.contains(&(volume, promise));
        if is_open {
            self.in_flight.push((volume, promise, boot));
        }
        is_open
    }

    /// Applies some of the in-flight writes to the disk, in random order.
    pub(crate) fn flush_some_writes(&mut self, id: PoolId, rng: &mut fastrand::Rng, oracle: &mut Oracle) {
        for _ in 0..rng.usize(..=self.in_flight.len()) {
            let (volume, _, boot) = self.in_flight.swap_remove(rng.usize(..self.in_flight.len()));
            oracle.write(DiskLocation::Pool(id), volume.vm_if_root(), boot);
        }
    }

    /// Completes the in-flight writes to a disk, as QEMU does before it releases the disk.
    pub(crate) fn drain(&mut self, id: PoolId, disk: DiskId, oracle: &mut Oracle) {
        for (_, _, boot) in self.in_flight.extract_if(.., |(of, ..)| *of == disk) {
            oracle.write(DiskLocation::Pool(id), disk.vm_if_root(), boot);
        }
    }

    /// Simulates a power failure and restart.
    pub(crate) fn fail(&mut self) {
        self.observed.open.clear();
        self.leaks.clear();
        self.observed.failures.clear();
        self.observed.restored.clear();
        self.in_flight.clear();
        self.observed.grants.clone_from(&self.synced);
    }

    /// Runs one step of the agent, which may crash partway. Returns its report and whether it had actions to
    /// perform.
    pub(crate) fn step(
        &mut self,
        id: PoolId,
        rng: &mut fastrand::Rng,
        oracle: &mut Oracle,
        is_fault_free: bool,
    ) -> (corral_model::PoolReport, bool) {
        let plan = self.view.pools[&id].plan.as_ref().expect("the plan was created during setup");
        let is_slow = || !is_fault_free && rng.bool();
        let has_worked = self.tasks.step(&plan.tasks, &mut oracle.storage, is_slow, |_, _| false);
        let here = oracle.storage.images.keys().filter(|disk| disk.location == VolumeLocation::Pool(id));
        self.observed.disks = here.map(|disk| disk.id).collect();
        let mut decision = admit(plan, &self.observed);
        decision.report.tasks.clone_from(&self.tasks.reports);
        let acted = has_worked || !decision.actions.is_empty();
        let mut failed = BTreeSet::new();
        for (volume, act) in decision.actions {
            if !is_fault_free && rng.u8(0..20) == 0 {
                break;
            }
            if failed.contains(&volume) {
                continue;
            }
            if !is_fault_free
                && matches!(act, PoolAction::Create { .. } | PoolAction::Open(_))
                && rng.u8(0..30) == 0
            {
                let promise = self.view.pools[&id].plan.as_ref().and_then(|plan| plan.volumes.get(&volume));
                self.observed.failures.extend(
                    promise.map(|planned| (volume, (planned.promise, "injected failure".to_owned()))),
                );
                failed.insert(volume);
                continue;
            }
            self.act(id, volume, act, oracle);
        }
        (decision.report, acted)
    }

    fn act(&mut self, id: PoolId, volume: DiskId, act: PoolAction, oracle: &mut Oracle) {
        let disk = Disk { id: volume, location: VolumeLocation::Pool(id) };
        match act {
            PoolAction::Create { disk_mib, .. } => {
                oracle.storage.clone_template(disk, disk_mib);
                assert!(self.observed.disks.insert(volume), "the volume already has a disk")
            }
            PoolAction::Grant(promise) => {
                let before = self.observed.grants.insert(volume, promise);
                assert!(
                    before.is_none_or(|before| promise.supersedes(&before)),
                    "a write grant was replaced by an older one"
                );
                if self.rules.syncs {
                    self.synced.insert(volume, promise);
                }
            }
            PoolAction::Close(promise) => {
                self.observed.open.remove(&(volume, promise));
                if !self.rules.closes {
                    self.leaks.insert((volume, promise));
                }
                if self.rules.awaits {
                    let is_its = |of: &DiskId, by: &WriteGrant| *of == volume && *by == promise;
                    for (volume, _, boot) in self.in_flight.extract_if(.., |(of, by, _)| is_its(of, by)) {
                        oracle.write(DiskLocation::Pool(id), volume.vm_if_root(), boot);
                    }
                }
            }
            PoolAction::Open(promise) | PoolAction::OpenStandby(promise) => {
                self.observed.open.insert((volume, promise));
            }
            PoolAction::Restore(order) => {
                assert!(
                    self.observed.open.iter().all(|(of, _)| *of != volume),
                    "the volume is still exported"
                );
                self.observed.disks.insert(volume);
                oracle.storage.reset(disk, order.disk_mib);
                self.observed.restored.insert(volume, order.result(None));
                oracle.replace(DiskLocation::Pool(id), volume.vm_if_root(), order.job);
            }
            PoolAction::Erase => {
                oracle.storage.delete(disk);
                assert!(self.observed.disks.remove(&volume), "the volume has no disk");
            }
            PoolAction::Forget => {
                let promise = self.observed.grants.remove(&volume).expect("the volume has a write grant");
                self.observed.forgotten = self.observed.forgotten.max(promise.epoch);
                self.synced.remove(&volume);
            }
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.observed.disks.is_empty() && self.observed.grants.is_empty() && self.observed.open.is_empty()
    }
}
