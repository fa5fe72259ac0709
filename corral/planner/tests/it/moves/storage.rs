//! Simulated storage whose disks hold the numbers of the writes that have reached them.

use std::collections::{BTreeMap, BTreeSet};

use corral_model::{
    AttachedDisk, Disk, DiskId, DiskReplacements, DiskSource, Epoch, HostId, Original, PoolId, PoolPlan,
    PoolReport, SharedExport, Task, TaskReport, TaskReports, TaskResult, Tasks, VolumeLocation, WriteGrant,
};
use corral_planner::pool::{ObservedPool, PoolAction, admit};

use crate::simulation::CEPH;

pub(super) type Writes = BTreeSet<u64>;

#[derive(Clone, Default)]
pub(super) struct Storage {
    pub(super) disks: BTreeMap<Disk, Writes>,
    /// The disks that accept no more data, as if their file system were full.
    pub(super) full: BTreeSet<Disk>,
    /// The hosts that cannot reach a storage host.
    pub(super) broken_paths: BTreeSet<(HostId, PoolId)>,
    pub(super) storage_hosts: BTreeMap<PoolId, ObservedPool>,
    /// The highest epoch that has claimed each Ceph disk.
    registers: BTreeMap<DiskId, Epoch>,
    /// The Ceph disks with a deletion mark, which outlasts the image.
    deleted: BTreeSet<Disk>,
    exports: BTreeMap<String, Disk>,
    pub(super) replacements: BTreeMap<PoolId, DiskReplacements>,
}

impl Storage {
    /// Returns whether a guest on `host` can write to a disk.
    pub(super) fn accepts(&self, host: HostId, &AttachedDisk { disk, epoch, .. }: &AttachedDisk) -> bool {
        let grant = WriteGrant { epoch, host: Some(host) };
        self.disks.contains_key(&disk)
            && !self.full.contains(&disk)
            && !self.deleted.contains(&disk)
            && match disk.location {
                VolumeLocation::Host(holder) => holder == host,
                VolumeLocation::Pool(CEPH) => self.registers.get(&disk.id).is_none_or(|&it| it <= epoch),
                VolumeLocation::Pool(pool) if self.broken_paths.contains(&(host, pool)) => false,
                VolumeLocation::Pool(pool) => self.storage_hosts[&pool].open.contains(&(disk.id, grant)),
            }
    }

    pub(super) fn replacements(&mut self, pool: PoolId) -> &mut DiskReplacements {
        self.replacements.entry(pool).or_default()
    }

    /// Fences the earlier writers of a Ceph disk.
    pub(super) fn claim(&mut self, disk: Disk, epoch: Epoch) {
        let highest = self.registers.entry(disk.id).or_default();
        *highest = epoch.max(*highest);
    }

    /// Runs the tasks that `reports` does not have yet, and forgets those that are no longer planned.
    pub(super) fn run(&mut self, tasks: &Tasks, reports: &mut TaskReports) {
        reports.retain(|id, _| tasks.contains_key(id));
        for (&id, task) in tasks {
            reports
                .entry(id)
                .or_insert_with(|| self.finish(task).map_or_else(TaskReport::Failed, TaskReport::Done));
        }
    }

    fn finish(&mut self, task: &Task) -> Result<TaskResult, String> {
        let mut result = TaskResult::default();
        match task {
            Task::Create { disk, size_mib, source } => {
                let original = match source {
                    DiskSource::Disk(original) => Some(original),
                    DiskSource::Shared(export) => Some(&self.exports[&export.name]),
                    _ => None,
                };
                let read = |original| self.disks.get(original).cloned().ok_or("the source is missing");
                let writes = original.map(read).transpose()?.unwrap_or_default();
                self.disks.entry(*disk).or_insert(writes);
                result.size_mib = *size_mib;
            }
            Task::Share(Original::Disk(disk)) => {
                self.exports.insert(disk.id.to_string(), *disk);
                result.export =
                    Some(SharedExport { address: "127.0.0.1:1".into(), name: disk.id.to_string() });
            }
            Task::Grow { size_mib, .. } => result.size_mib = *size_mib,
            Task::Close { disk, epoch } => self.claim(*disk, *epoch),
            Task::Find { disk, .. } => {
                result.is_missing = !self.disks.contains_key(disk) || self.deleted.contains(disk)
            }
            Task::Delete(disk) | Task::Discard(disk) => {
                self.disks.remove(disk);
                self.deleted.extend((disk.location == VolumeLocation::Pool(CEPH)).then_some(*disk));
            }
            _ => panic!("these scenarios do not need {task:?}"),
        }
        Ok(result)
    }

    /// Runs one step of a storage host's agent, and returns its report without the tasks.
    pub(super) fn admit(&mut self, pool: PoolId, plan: &PoolPlan) -> PoolReport {
        let (location, observed) = (VolumeLocation::Pool(pool), self.storage_hosts.entry(pool).or_default());
        observed.disks =
            self.disks.keys().filter(|disk| disk.location == location).map(|disk| disk.id).collect();
        let decision = admit(plan, observed);
        for (id, action) in decision.actions {
            match action {
                PoolAction::Create { .. } => self.disks.extend([(Disk { id, location }, Writes::new())]),
                PoolAction::Grant(grant) => observed.grants.extend([(id, grant)]),
                PoolAction::Close(grant) => observed.open.retain(|open| *open != (id, grant)),
                PoolAction::Open(grant) | PoolAction::OpenStandby(grant) => {
                    observed.open.extend([(id, grant)])
                }
                PoolAction::Restore(_) => panic!("these scenarios reinstall no VM"),
                PoolAction::Erase => drop(self.disks.remove(&Disk { id, location })),
                PoolAction::Forget => {
                    let epoch = observed.grants.remove(&id).map_or_default(|grant| grant.epoch);
                    observed.forgotten = observed.forgotten.max(epoch);
                }
            }
        }
        decision.report
    }
}
