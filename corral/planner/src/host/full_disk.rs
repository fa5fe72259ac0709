//! Keeps VMs from taking the last space of a disk that is overcommitted or also stores the cluster state.

use alloc::vec::Vec;

use corral_model::{HostId, HostPlan, PoolId, VmId, VolumeLocation, World};

use super::{Decision, HostAction, ObservedHost, planned_disks};

/// The report on a VM that waits for space on its host.
pub const PAUSED_BY_FULL_DISK: &str =
    "The VM is paused because the disk of its host is full. The VM resumes when space is freed.";

/// The report on a VM that waits for space on a storage host.
pub const PAUSED_BY_FULL_POOL: &str =
    "The VM is paused because the disk of its storage host is full. The VM resumes when space is freed.";

/// Changes `decision` so that no paused VM resumes while one of its disks is in such a full file system. Returns the
/// affected VMs that the agent must still pause. `is_host_full` applies to local disks, and the reports in `world` to
/// storage hosts. A VM that is migrating is left alone, because its departure can free space.
pub fn hold_writers(
    world: &World,
    (host, is_host_full): (HostId, bool),
    plan: &HostPlan,
    observed: &ObservedHost,
    decision: &mut Decision,
) -> Vec<VmId> {
    let is_pool_full = |pool: PoolId| world.pools.status(pool).is_some_and(|report| report.holds_guests);
    let mut running = Vec::new();
    if !is_host_full && !world.pools.keys().copied().any(is_pool_full) {
        return running;
    }
    for (&vm, guest) in &observed.guests {
        let reason = planned_disks(plan, host, vm).iter().find_map(|attached| match attached.disk.location {
            VolumeLocation::Host(_) => is_host_full.then_some(PAUSED_BY_FULL_DISK),
            VolumeLocation::Pool(pool) => is_pool_full(pool).then_some(PAUSED_BY_FULL_POOL),
        });
        let Some(reason) = reason.filter(|_| !guest.is_arrival && !observed.transfers.contains_key(&vm))
        else {
            continue;
        };
        if !guest.is_stuck {
            running.push(vm);
            continue;
        }
        decision.report.troubles.insert(vm, reason.into());
        decision.actions.retain(|action| *action != HostAction::Resume(vm));
        // A paused guest cannot shut down, so waiting for it would only delay the release of its disk.
        for action in decision.actions.iter_mut().filter(|action| **action == HostAction::ShutDown(vm)) {
            *action = HostAction::PowerOff(vm);
        }
    }
    running
}
