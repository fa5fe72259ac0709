//! The current VM snapshot of each VM, and the parent of each VM snapshot, as CloudStack defines them.
//!
//! VM snapshots do not depend on each other, but scripts use these relations to choose the ones to delete. A snapshot
//! descends from the previous one of its VM, unless a [`Revert`] lies between them. Only reverts are stored, so the result
//! is also right after a controller of an earlier release has taken or deleted a snapshot.

use alloc::collections::BTreeSet;

use corral_model::{Lookup, Revert, SnapshotState, VmAllocation, VmId, VmSnapshotId, VolumeId, World};

/// How many reverts a VM remembers. Snapshots from before the oldest one descend from each other in the order of time.
const REVERTS_MAX: usize = 32;

/// An index of VM snapshots by VM and time.
#[derive(Debug)]
pub struct VmSnapshotTree<'w> {
    world: &'w World,
    snapshots: BTreeSet<(VmId, i64, VmSnapshotId)>,
}

impl<'w> VmSnapshotTree<'w> {
    /// Indexes the VM snapshots of `vm`.
    pub fn new(world: &'w World, vm: VmId) -> Self {
        let specs = world.vm_snapshots.find(Lookup::related(vm));
        Self { world, snapshots: specs.map(|(id, spec)| (spec.vm, spec.created_ms, id)).collect() }
    }

    /// Returns the usable snapshot that was last taken or reverted to, or else its nearest usable ancestor.
    ///
    /// Without one, the newest usable snapshot is current, so that deleting all others never leaves the VM with none.
    pub fn current(&self, vm: VmId) -> Option<VmSnapshotId> {
        self.base(vm, i64::MAX).or_else(|| self.newest_usable(vm, i64::MAX)).map(|(_, id)| id)
    }

    /// Returns the nearest usable ancestor of the snapshot of `vm` that was requested at `created_ms`.
    pub fn parent(&self, vm: VmId, created_ms: i64) -> Option<VmSnapshotId> {
        self.base(vm, created_ms).map(|(_, id)| id)
    }

    /// Returns the time for a new snapshot of `vm`. It follows the VM's history, even if another host's clock was ahead.
    pub fn next_ms(&self, vm: VmId, now_ms: i64) -> i64 {
        let newest = self.before(vm, i64::MAX).next().map(|(ms, _)| ms);
        let latest = newest.max(self.reverts(vm).last().map(|revert| revert.after_ms));
        latest.map_or(now_ms, |ms| now_ms.max(ms.saturating_add(1)))
    }

    /// Returns the time of the snapshot from which the disks of `vm` descend.
    pub(super) fn base_ms(&self, vm: VmId) -> Option<i64> {
        self.base(vm, i64::MAX).map(|(ms, _)| ms)
    }

    /// Records in `allocation` that the disks of `vm` now descend from the snapshot with the time `to_ms`.
    pub(super) fn add_revert(&self, vm: VmId, allocation: &mut VmAllocation, to_ms: i64) {
        // A snapshot without a status is queued behind this job.
        let newest = self.before(vm, i64::MAX).find(|&(_, id)| self.world.vm_snapshots.status(id).is_some());
        let (after_ms, reverts) = (newest.map_or(to_ms, |(ms, _)| ms.max(to_ms)), &mut allocation.reverts);
        reverts.retain(|earlier| earlier.after_ms < after_ms);
        reverts.extend((to_ms < after_ms).then_some(Revert { after_ms, to_ms }));
        reverts.drain(..reverts.len().saturating_sub(REVERTS_MAX));
    }

    /// Returns the usable snapshot from which the disks of `vm` descended just before `at_ms`.
    fn base(&self, vm: VmId, mut at_ms: i64) -> Option<(i64, VmSnapshotId)> {
        let mut found = self.newest_usable(vm, at_ms);
        for revert in self.reverts(vm).iter().rev() {
            if revert.after_ms < at_ms && found.is_none_or(|(ms, _)| ms <= revert.after_ms) {
                at_ms = revert.to_ms;
                found = self.newest_usable(vm, at_ms.saturating_add(1));
            }
        }
        found
    }

    fn newest_usable(&self, vm: VmId, before_ms: i64) -> Option<(i64, VmSnapshotId)> {
        let world = self.world;
        self.before(vm, before_ms).find(|&(_, id)| {
            let ready = world.vm_snapshots.status(id).filter(|it| it.state == SnapshotState::Ready);
            ready.and_then(|it| it.parts.get(&VolumeId::root_of(vm))).is_some_and(|&root| {
                !world.snapshots.status(root).is_some_and(|it| matches!(it.state, SnapshotState::Failed(_)))
            })
        })
    }

    /// Iterates over the snapshots of `vm` from before `before_ms`, the newest first.
    fn before(&self, vm: VmId, before_ms: i64) -> impl Iterator<Item = (i64, VmSnapshotId)> {
        let bound = |ms| (vm, ms, VmSnapshotId::from_bytes([0; 16]));
        self.snapshots.range(bound(i64::MIN)..bound(before_ms)).rev().map(|&(_, ms, id)| (ms, id))
    }

    fn reverts(&self, vm: VmId) -> &'w [Revert] {
        self.world.vms.status(vm).map_or(&[], |allocation| &allocation.reverts)
    }
}
