//! Keeps an agent from applying a restored plan to running VMs, and describes those VMs to the controller.

use alloc::vec::Vec;

use corral_model::{Epoch, FoundDisk, FoundGuest, HostPlan, VmId};

use super::{Decision, HostAction, ObservedHost};

/// Removes the actions that would disturb a [held](corral_model::HostStoragePlan::held) VM, and adds the held and the
/// unassigned VMs to the report.
pub(super) fn hold(plan: &HostPlan, observed: &ObservedHost, decision: &mut Decision) {
    let held = &plan.storage.held;
    decision.actions.retain(|action| match action {
        HostAction::ShutDown(vm)
        | HostAction::PowerOff(vm)
        | HostAction::Attach(vm, _)
        | HostAction::Detach(vm, _)
        | HostAction::Start { vm, .. }
        | HostAction::Receive { vm, .. }
        | HostAction::Send { vm, .. } => !held.contains(vm),
        _ => true,
    });
    let report = &mut decision.report;
    // The controller replaces an instance that it finds outranked.
    report
        .storage
        .outranked
        .extend(observed.attached.fenced.iter().map(|(&(_, disk), &epoch)| (disk, epoch)));
    for &vm in held.iter().chain(report.strays.keys()) {
        let is_plugging = observed.attached.attaching.get(&vm).is_some_and(|disks| !disks.is_empty());
        if !is_plugging && !observed.busy.contains(&vm) {
            let guest = observed.guests.get(&vm).filter(|guest| !guest.is_arrival);
            report.storage.found.insert(vm, guest.map(|guest| describe(observed, vm, guest.epoch)));
        }
    }
}

fn describe(observed: &ObservedHost, vm: VmId, epoch: Epoch) -> FoundGuest {
    let open = observed.attached.open.get(&vm).into_iter().flatten();
    let disks = open.map(|(&device, open)| FoundDisk {
        volume: open.volume,
        device,
        id: open.disk,
        location: open.location,
        size_mib: observed.attached.sizes.get(&open.disk).copied().unwrap_or(0),
        epoch: open.epoch,
        is_fenced: observed.attached.fenced.contains_key(&(vm, open.disk)),
    });
    FoundGuest { epoch, disks: Vec::from_iter(disks) }
}
