//! The deployment of a VM from a backup or a VM snapshot. A volume job creates the disks, and the deploy job waits for it.

use alloc::format;

use corral_model::{Failure, FailureKind, Job, TargetState, Transaction, VolumeCommand, VolumeId, path};

use super::planner::{DeployedVm, VmJob, VmPlanner};
use crate::controller::{job, queue};

impl VmPlanner<'_, '_> {
    /// Creates the job that restores or clones the disks of a new VM, atomically with `transaction`.
    pub(super) fn request_restore(
        &mut self,
        job: &VmJob<'_>,
        transaction: Transaction,
        command: &VolumeCommand,
    ) {
        let root = VolumeId::root_of(job.target);
        let restore =
            Job::new(root, command, job.record.account, job.record.user.clone(), job.record.created_ms);
        let path = restore.znode(self.round.zone, queue::restore_job(job.id));
        let created = job.check(self.round, transaction.create(path, &restore));
        self.round.push(created);
    }

    /// Handles the deploy job of a VM that is not restored yet. If the restore has failed, the VM ends like any
    /// other whose deployment has failed: without a disk, and with its name free for the next attempt.
    pub(super) fn await_restore(&mut self, job: &VmJob<'_>, vm: DeployedVm<'_>) {
        let (zone, id) = (self.round.zone, queue::restore_job(job.id));
        let outcome = self.world.jobs.get(&id).and_then(|restore| restore.outcome.as_ref());
        let (checks, failure) =
            match (outcome.and_then(|it| it.failure.clone()), job::check_gone(self.round, id)) {
                (Some(failure), _) => (Transaction::default(), failure),
                (None, Some(is_gone)) => {
                    (is_gone, Failure::new(FailureKind::Host, "its job was deleted".into()))
                }
                (None, None) => return,
            };
        let done = if vm.spec.cloning_from.is_some() { "cloned" } else { "restored from its backup" };
        let text = format!("the VM could not be {done}: {}", failure.text);
        let mut transaction = checks.check_same(path::vm(zone, vm.id), self.world.vms.spec(vm.id));
        let before = vm.allocation;
        transaction = if before.host.is_none() && before.wanted == TargetState::Stopped && !before.nameless {
            let refused = self.failed(vm.id, vm.copy_allocation(), text.clone());
            let name = path::name(zone, vm.spec.account, &vm.spec.name);
            transaction.set(path::allocation(zone, vm.id), before, &refused).delete(name)
        } else {
            transaction.check(path::allocation(zone, vm.id), before)
        };
        job.finish(self.round, transaction, Some(Failure { text, ..failure }));
    }

    /// Fails a job that would start a VM whose restore has not succeeded.
    pub(super) fn refuse_unrestored(&mut self, job: &VmJob<'_>, vm: DeployedVm<'_>) {
        let (path, spec) = (path::vm(self.round.zone, vm.id), self.world.vms.spec(vm.id));
        self.round.push(Transaction::default().check_same(path, spec));
        let text = if vm.spec.cloning_from.is_some() {
            "the VM has not been cloned, so it has no disks; destroy the VM and clone its source again"
        } else {
            "the VM has not been restored from its backup, so it has no disks; destroy the VM and restore the backup again"
        };
        self.fail(job, vm, FailureKind::Refused, text.into());
    }
}
