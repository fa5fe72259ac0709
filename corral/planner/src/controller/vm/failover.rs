//! Failover of VMs whose root volume is in a pool.
//!
//! Failover needs no proof that the old guest has stopped. The next start has a higher epoch, and the pool closes the volume to
//! all lower epochs before it opens it again. The lost host powers off the old guest when it returns.

use alloc::format;

use corral_model::{
    DesiredState, EventKind, HostId, TargetState, Transaction, VmAllocation, VolumeReport, VolumeState,
    WriteGrant,
};

use super::planner::{DeployedVm, VmPlanner, has_ended};
use crate::controller::host;

impl VmPlanner<'_, '_> {
    /// Plans recovery for a VM whose disk is in a storage pool. Reacts to unexpected running instances of the
    /// VM, to the pool's status reports, and to the loss of the VM's host. Returns `true` if the VM needs no
    /// further planning in this round.
    pub(super) fn supervise_pooled(&mut self, vm: DeployedVm<'_>) -> bool {
        if let Some(stray) = self.strays.get(&vm.id).copied() {
            if stray.epoch > vm.allocation.epoch {
                self.adopt(vm, stray.host, stray.epoch);
                return true;
            }
            if vm.allocation.host != Some(stray.host) {
                let eviction = self.evict(Transaction::default(), stray.host, vm, vm.allocation.epoch);
                self.push_unless_empty(vm, eviction);
            }
        }
        let Some(host) = vm.allocation.host else { return true };
        match vm.allocation.wanted {
            TargetState::Running => self.keep_running(vm, host),
            TargetState::Stopped | TargetState::Destroyed
                if !self.world.is_off(vm.id) && host::is_lost(self.round, host) =>
            {
                // The guest cannot be asked to shut down. Revoking its write grant makes it harmless.
                let power_off = self.set_desired_state(Transaction::default(), vm, DesiredState::PowerOff);
                self.push_unless_empty(vm, power_off);
                true
            }
            _ => false,
        }
    }

    fn keep_running(&mut self, vm: DeployedVm<'_>, host: HostId) -> bool {
        let wanted = WriteGrant { epoch: vm.allocation.epoch, host: Some(host) };
        match self.world.root_volume_report(vm.id) {
            Some(VolumeReport { promise, state: VolumeState::Failed(reason), .. }) if *promise == wanted => {
                self.retry_start(vm, reason);
                return true;
            }
            // The pool has a later grant than the allocation, so the cluster state was restored from a backup.
            Some(VolumeReport { promise, state, .. })
                if *promise != wanted
                    && !wanted.supersedes(promise)
                    && !matches!(state, VolumeState::Failed(_)) =>
            {
                self.restart_anywhere(vm);
                return true;
            }
            _ => {}
        }
        if host::is_lost(self.round, host) {
            self.fail_over(vm, host);
            return true;
        }
        // The VM is being rebooted: start it again once the guest has shut down.
        if self.desired_state(vm) == Some(DesiredState::ShutDown) {
            if has_ended(self.world, vm.id) {
                self.restart_anywhere(vm);
            }
            return true;
        }
        host::is_in_maintenance(self.world, host) && self.drain(vm, host)
    }

    fn fail_over(&mut self, vm: DeployedVm<'_>, lost: HostId) {
        if vm.spec.restart {
            return self.restart_anywhere(vm);
        }
        let name = host::name(self.world, lost);
        self.give_up(
            vm,
            format!("its host {name} was lost, and its service offering does not enable automatic restarts"),
        );
    }

    /// Restarts the VM on the best available host, with a higher epoch (start number). Does nothing while the
    /// VM's storage pool is unreachable or no host has enough capacity.
    fn restart_anywhere(&mut self, vm: DeployedVm<'_>) {
        if self.check_volume(vm).is_err() {
            return;
        }
        let Ok(host) = self.find_host(vm, None, None) else { return };
        let epoch = self.next_epoch(vm.id, vm.allocation.epoch, vm.allocation.pool);
        let mut allocation = VmAllocation { host: Some(host), epoch, remark: None, ..vm.copy_allocation() };
        if vm.allocation.host.is_some_and(|old| host::is_lost(self.round, old)) {
            allocation.history = self.history_with(vm, EventKind::Restarted, "its host was lost");
        }
        let transaction = self.reallocate(vm, &allocation, DesiredState::Run { abrupt: false });
        self.round.push(transaction);
    }
}
