//! VMs whose deployment has failed. They stay in the state `Error`, but hold no name, address or quota.

use alloc::string::String;
use alloc::vec::Vec;

use corral_model::{TargetState, VmAllocation, VmId, path};

use super::nics::with_nics;
use super::planner::{DeployedVm, NEVER_STARTED, VmJob, VmPlanner};
use crate::controller::nic;

impl VmPlanner<'_, '_> {
    /// Returns the allocation of a VM that could not be deployed. The caller must release its name.
    pub(super) fn failed(&self, id: VmId, allocation: VmAllocation, reason: String) -> VmAllocation {
        let failed =
            VmAllocation { wanted: TargetState::Refused, nameless: true, remark: Some(reason), ..allocation };
        if self.may_release(id, &failed) { released(failed) } else { failed }
    }

    /// Releases a deployment that has failed before the cloud's upgrade was complete. Returns whether it did.
    pub(super) fn release_failed_deployment(&mut self, vm: DeployedVm<'_>) -> bool {
        let is_due = self.may_release(vm.id, vm.allocation);
        if is_due {
            let changed = self.set_allocation(vm, &released(vm.copy_allocation()));
            self.round.push(changed);
        }
        is_due
    }

    fn may_release(&self, id: VmId, allocation: &VmAllocation) -> bool {
        let has_failed = allocation.wanted == TargetState::Refused && allocation.nameless;
        // After a restore of the cluster state, a host may run a VM that the records call failed.
        let never_had_a_disk = || {
            allocation.highest_epoch() == NEVER_STARTED
                && allocation.root_disk(id).is_none()
                && allocation.disks.is_empty()
                && !self.strays.contains_key(&id)
        };
        has_failed && !allocation.is_released && self.world.is_upgrade_complete() && never_had_a_disk()
    }

    /// Turns a destroyed VM into a stopped one. A failed deployment gets addresses again.
    pub(super) fn recover(&mut self, job: &VmJob<'_>, vm: DeployedVm<'_>) {
        let mut stopped =
            VmAllocation { wanted: TargetState::Stopped, is_released: false, ..vm.copy_allocation() };
        if vm.allocation.is_released {
            match nic::allocate(self.round, vm.id, vm.spec, &[]) {
                Ok((nics, reserved)) => {
                    let spec = self.world.vms.spec(vm.id);
                    self.round.push(reserved.check_same(path::vm(self.round.zone, vm.id), spec));
                    stopped = with_nics(stopped, vm.spec, nics);
                }
                Err(nic::Refusal { failure, guard, .. }) => {
                    self.round.push(guard);
                    return self.fail(job, vm, failure.kind, failure.text);
                }
            }
        }
        let recovered = self.set_allocation(vm, &stopped);
        job.finish(self.round, recovered, None);
    }
}

fn released(allocation: VmAllocation) -> VmAllocation {
    VmAllocation { is_released: true, nics: Vec::new(), secondary_addresses: Vec::new(), ..allocation }
}
