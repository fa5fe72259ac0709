//! The job that inserts and ejects ISOs.
//!
//! A host reads the VM's spec when it starts or receives the VM. The spec therefore changes only after the running
//! instance has the new medium, and a failed job leaves the spec as it was.

use alloc::format;
use alloc::string::String;

use corral_model::{
    CdChange, CdOrder, Failure, FailureKind, HostId, Transaction, Vm, VmCommand, VmState, path,
};

use super::planner::{DeployedVm, VmJob, VmPlanner};
use crate::controller::host;

impl VmPlanner<'_, '_> {
    /// Begins or advances a job that changes the medium in a CD drive.
    pub(super) fn change_cd(&mut self, job: &VmJob<'_>, vm: DeployedVm<'_>, change: CdChange) {
        if let Some(iso) = change.iso.filter(|iso| !self.world.templates.contains_key(iso)) {
            let is_gone = self.check_allocation(vm).check_absent(path::template(iso));
            let failure = Failure::new(FailureKind::Refused, "the ISO was deleted".into());
            return self.finish_cd_change(job, vm, is_gone, Some(failure));
        }
        match (VmState::of(self.world, vm.id), vm.allocation.host) {
            (VmState::Running, Some(host)) => self.await_cd_change(job, vm, host, change),
            (VmState::Migrating, _) => self.supervise(vm),
            (VmState::Stopped, _) => self.store_cd_change(job, vm, change),
            // An ISO cannot be deleted while it is attached, even to a VM that cannot start.
            (VmState::Destroyed | VmState::Error, _) if change.iso.is_none() => {
                self.store_cd_change(job, vm, change)
            }
            (state, _) => {
                let text =
                    format!("the VM's state is {state}; only a running or stopped VM can change its ISO");
                self.fail_cd_change(job, vm, FailureKind::Refused, text);
            }
        }
    }

    fn await_cd_change(&mut self, job: &VmJob<'_>, vm: DeployedVm<'_>, host: HostId, change: CdChange) {
        let order = CdOrder { job: job.id, epoch: vm.allocation.epoch, change };
        let result = self.world.hosts.status(host).and_then(|report| report.storage.cd_results.get(&vm.id));
        if let Some(result) = result.filter(|result| result.order == order) {
            return match result.failure.clone() {
                Some(text) => self.fail_cd_change(job, vm, FailureKind::Host, text),
                None => self.store_cd_change(job, vm, change),
            };
        }
        let powers_off = |command: &VmCommand| {
            matches!(command, VmCommand::Stop { forced: true } | VmCommand::Destroy { expunge: true })
        };
        let obstacle = if host::is_lost(self.round, host) {
            "the VM's host is down; try again when the host is back, or when the VM runs on another one"
        } else if job.queued.iter().any(powers_off) {
            "the change of the ISO was abandoned in favor of a later command to power off the VM"
        } else {
            let planned =
                self.round.ledger.host_plan(host).and_then(|plan| plan.storage.cd_orders.get(&vm.id));
            if planned == Some(&order) {
                return self.supervise(vm);
            }
            let unchanged = self.check_allocation(vm);
            let ordered = self
                .round
                .change_host(unchanged, host, |plan| _ = plan.storage.cd_orders.insert(vm.id, order));
            return job.begin(self.round, ordered, order.epoch);
        };
        self.fail_cd_change(job, vm, FailureKind::Host, obstacle.into());
    }

    fn store_cd_change(&mut self, job: &VmJob<'_>, vm: DeployedVm<'_>, change: CdChange) {
        let Some(stored) = self.world.vms.spec(vm.id) else { return };
        let spec = Vm { cd: stored.cd.after(change), ..stored.record.clone() };
        let mut transaction = self.check_allocation(vm).set(path::vm(self.round.zone, vm.id), stored, &spec);
        if let Some(iso) = change.iso {
            transaction = transaction.check_exists(path::template(iso));
        }
        self.finish_cd_change(job, vm, transaction, None);
    }

    fn fail_cd_change(&mut self, job: &VmJob<'_>, vm: DeployedVm<'_>, kind: FailureKind, text: String) {
        self.finish_cd_change(job, vm, self.check_allocation(vm), Some(Failure::new(kind, text)));
    }

    /// Ends the job, and withdraws its request from the VM's host.
    fn finish_cd_change(
        &mut self,
        job: &VmJob<'_>,
        vm: DeployedVm<'_>,
        mut transaction: Transaction,
        failure: Option<Failure>,
    ) {
        if let Some(host) = vm.allocation.host.filter(|_| job.record.begun.is_some()) {
            transaction =
                self.round.change_host(transaction, host, |plan| _ = plan.storage.cd_orders.remove(&vm.id));
        }
        job.finish(self.round, transaction, failure);
    }
}
