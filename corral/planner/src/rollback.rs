//! The decisions of a storage host whose files are older than its last report, because they were put back from a disk image.
//!
//! The host revokes every write grant that it may have given since, because a guest's memory may be newer than its disk. A
//! revoked grant also keeps the host from creating a missing disk again.

use alloc::collections::{BTreeMap, BTreeSet};

use corral_model::{DiskId, Epoch, PoolPlan, PoolReport, VolumeReport, VolumeState, WriteGrant};

/// The state that a storage host finds on its disks.
#[derive(Clone, Copy, Debug)]
pub struct Found<'a> {
    /// The stored write grants.
    pub grants: &'a BTreeMap<DiskId, WriteGrant>,
    /// The highest epoch of any deleted volume.
    pub forgotten: Epoch,
    /// The volumes whose files exist.
    pub disks: &'a BTreeSet<DiskId>,
    /// Whether the volumes went back. Otherwise only the grants may have, which can be in another file system.
    pub are_disks_older: bool,
}

/// Returns the grants that the host must store before it opens or creates a disk. None of them has a writer.
///
/// The result is empty if `report` is only outdated, as after a restore of the cluster state.
pub fn revocations(found: Found<'_>, plan: &PoolPlan, report: &PoolReport) -> BTreeMap<DiskId, WriteGrant> {
    let is_lost = |id: &DiskId, reported: &VolumeReport| {
        let held = found.grants.get(id).copied().unwrap_or(WriteGrant { epoch: found.forgotten, host: None });
        // A disk that a task has yet to create is reported as closed, although it has no grant.
        let has_existed =
            found.disks.contains(id) || plan.volumes.get(id).is_some_and(|it| it.template.is_some());
        matches!(reported.state, VolumeState::Open | VolumeState::Closed)
            && has_existed
            && reported.promise.supersedes(&held)
    };
    let reported = report.volumes.iter().filter(|(id, it)| found.are_disks_older || is_lost(id, it));
    let stored = found.grants.keys().filter(|_| found.are_disks_older);
    let revoke = |&id: &DiskId| {
        let (reported, planned) = (report.volumes.get(&id), plan.volumes.get(&id));
        let known = [
            found.grants.get(&id).copied(),
            reported.map(|it| it.promise),
            reported.and_then(|it| it.beside),
            // The host may have opened the planned export just before it was lost.
            planned.map(|it| it.promise).filter(|_| found.are_disks_older),
        ];
        Some((id, WriteGrant { epoch: known.into_iter().flatten().map(|it| it.epoch).max()?, host: None }))
    };
    reported.map(|(id, _)| id).chain(stored).filter_map(revoke).collect()
}

#[cfg(test)]
mod tests {
    use corral_model::{HostId, VolumePlan};

    use super::*;
    use crate::pool::{ObservedPool, PoolAction, admit};

    const DISK: DiskId = DiskId::from_bytes([1; 16]);

    fn grant(epoch: u64) -> WriteGrant {
        WriteGrant { epoch: Epoch(epoch), host: Some(HostId::from_bytes([2; 16])) }
    }

    #[test]
    fn disk_that_went_back_is_not_opened_for_a_restart_that_was_planned_meanwhile() {
        let restart = VolumePlan {
            promise: grant(6),
            beside: None,
            disk_mib: 1,
            template: None,
            restoration: None,
            erase: false,
            write_back: None,
        };
        let plan = PoolPlan { volumes: [(DISK, restart)].into(), ..PoolPlan::default() };
        let mut observed = ObservedPool {
            grants: [(DISK, WriteGrant { epoch: Epoch(5), host: None })].into(),
            disks: [DISK].into(),
            went_back: [DISK].into(),
            ..ObservedPool::default()
        };
        let decision = admit(&plan, &observed);
        assert_eq!(decision.actions, []);
        assert!(matches!(decision.report.volumes[&DISK].state, VolumeState::Failed(_)));
        observed.went_back.clear();
        assert!(admit(&plan, &observed).actions.contains(&(DISK, PoolAction::Open(grant(6)))));
    }

    #[test]
    fn grant_is_revoked_only_if_the_host_has_lost_it_or_its_disk_went_back() {
        let volume = VolumeReport { promise: grant(5), state: VolumeState::Open, beside: None };
        let report = PoolReport { volumes: [(DISK, volume)].into(), ..PoolReport::default() };
        for (stored, forgotten, are_disks_older, revoked) in [
            (Some(5), 0, false, None),
            // The cluster state was restored, and the VM has restarted or was deleted since the backup.
            (Some(6), 0, false, None),
            (None, 5, false, None),
            (Some(4), 0, false, Some(5)),
            (None, 4, false, Some(5)),
            (Some(5), 0, true, Some(5)),
            (Some(6), 0, true, Some(6)),
        ] {
            let grants = stored.map(|epoch| (DISK, grant(epoch))).into_iter().collect();
            let found = Found {
                grants: &grants,
                forgotten: Epoch(forgotten),
                disks: &[DISK].into(),
                are_disks_older,
            };
            assert_eq!(
                revocations(found, &PoolPlan::default(), &report).remove(&DISK),
                revoked.map(|epoch| WriteGrant { epoch: Epoch(epoch), host: None }),
                "{found:?}"
            );
        }
    }
}
