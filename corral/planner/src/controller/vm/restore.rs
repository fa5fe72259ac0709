//! The restore job, which gives a VM a new root volume and keeps its name and address.
//!
//! The VM is powered off. Then its host or pool replaces the volume and reports the result. A VM that was running starts again.

use alloc::format;

use corral_model::{
    DesiredState, DiskId, Failure, FailureKind, Restoration, Restore, Restored, Size, TargetState,
    Transaction, Vm, VmAllocation, VmCommand, VolumeLocation, path,
};

use super::planner::{DeployedVm, VmJob, VmPlanner};
use crate::controller::host;
use crate::controller::volume::{self, PooledVolume};

impl VmPlanner<'_, '_> {
    /// Begins a restore job by powering off the VM. Fails the job instead if the VM's disk cannot be
    /// replaced.
    pub(super) fn begin_restore(&mut self, job: &VmJob<'_>, vm: DeployedVm<'_>, restore: Restore) {
        if let Err(Failure { kind, text }) = self.check_restore(vm, restore) {
            return self.fail(job, vm, kind, text);
        }
        let command =
            VmCommand::Restore(Restore { start: vm.allocation.wanted == TargetState::Running, ..restore });
        let stopped = VmAllocation { wanted: TargetState::Stopped, remark: None, ..vm.copy_allocation() };
        // The space for the new volume is reserved now, so that no other VM takes it.
        let size = Size { disk_mib: restore.disk_mib.max(vm.spec.size.disk_mib), ..vm.spec.size };
        let grown = Vm { size, ..vm.spec.clone() };
        let power_off = self.reallocate(DeployedVm { spec: &grown, ..vm }, &stopped, DesiredState::PowerOff);
        job.begin_as(self.round, power_off, restore.epoch, &command);
    }

    /// Keeps requesting the disk replacement until the host or storage pool reports the result, then
    /// completes the restore job.
    pub(super) fn continue_restore(&mut self, job: &VmJob<'_>, vm: DeployedVm<'_>, restore: Restore) {
        let Restore { template, disk_mib, epoch, start } = restore;
        if vm.allocation.epoch != epoch || vm.allocation.wanted != TargetState::Stopped {
            return self.fail(
                job,
                vm,
                FailureKind::Refused,
                "another command changed the VM's state before this command finished".into(),
            );
        }
        let order = Restoration { job: job.id, template, disk_mib };
        let Some(restored) = self.restoration_result(vm, order) else {
            return self.order_restoration(job, vm, order);
        };
        let Some(stored) = self.world.vms.spec(vm.id) else { return };
        if let Some(reason) = restored.failure {
            self.withdraw_order(vm);
            return self.fail(
                job,
                vm,
                FailureKind::Host,
                format!("the disk was not replaced, and the VM is stopped: {reason}"),
            );
        }
        let spec = Vm { template, size: Size { disk_mib, ..stored.size }, ..stored.record.clone() };
        let vm = DeployedVm { spec: &spec, ..vm };
        let update = self.check_allocation(vm).set(path::vm(self.round.zone, vm.id), stored, &spec);
        self.round.push(update);
        self.withdraw_order(vm);
        if start { self.start(job, vm, None) } else { self.succeed(job, vm) }
    }

    /// Returns the result that the volume's host or storage pool reports for a disk replacement. Succeeds at
    /// once for a VM that never ran, because it has no volume yet.
    fn restoration_result(&self, vm: DeployedVm<'_>, order: Restoration) -> Option<Restored> {
        let root = vm.root_volume();
        let result = match root.location() {
            Some(VolumeLocation::Pool(pool)) => self.world.pools.status(pool)?.restored.get(&root.disk?.id),
            Some(VolumeLocation::Host(host)) => self.world.hosts.status(host)?.restored.get(&vm.id),
            None if volume::reporting_pool(self.world, DiskId::root_of(vm.id)).is_some() => {
                return Some(order.outdated());
            }
            None => return Some(order.result(None)),
        };
        result.filter(|result| result.job == order.job).cloned()
    }

    /// Asks the volume's host or storage pool to replace the VM's disk, unless this has already been
    /// requested.
    fn order_restoration(&mut self, job: &VmJob<'_>, vm: DeployedVm<'_>, order: Restoration) {
        let root = vm.root_volume();
        let transaction = match root.location() {
            Some(VolumeLocation::Pool(_)) => {
                let Some(volume) = PooledVolume::find(self.round, &root) else { return };
                volume.restore(self.round, order)
            }
            Some(VolumeLocation::Host(host)) => {
                self.round.change_host(Transaction::default(), host, |plan| {
                    plan.guests.entry(vm.id).and_modify(|guest| {
                        guest.restoration = Some(order);
                        guest.granted.disk_mib = guest.granted.disk_mib.max(order.disk_mib);
                    });
                })
            }
            None => return,
        };
        if !transaction.writes.is_empty() {
            self.push_unless_empty(vm, job.check(self.round, transaction));
        }
    }

    /// Withdraws the request to replace the disk, by rewriting the VM's desired state on its host and storage
    /// pool.
    fn withdraw_order(&mut self, vm: DeployedVm<'_>) {
        let power_off = self.set_desired_state(self.check_allocation(vm), vm, DesiredState::PowerOff);
        self.round.push(power_off);
    }

    fn check_restore(&self, vm: DeployedVm<'_>, restore: Restore) -> Result<(), Failure> {
        let failure = |kind| move |text| Failure { kind, text };
        let root = vm.root_volume();
        if vm.allocation.epoch != restore.epoch {
            return Err(failure(FailureKind::Refused)(
                "the VM was started or migrated after the restore was requested; try again".into(),
            ));
        }
        if let Some(VolumeLocation::Host(host)) = root.location()
            && !host::is_alive(self.world, host)
        {
            let name = host::name(self.world, host);
            return Err(failure(FailureKind::Unavailable)(format!(
                "the VM's disk is on {name}, which is unreachable"
            )));
        }
        self.check_volume(vm).map_err(failure(FailureKind::Unavailable))?;
        if vm.allocation.wanted == TargetState::Running {
            self.check_restart_possible(vm)?;
        }
        volume::check_room(self.round, &root, restore.disk_mib).map_err(failure(FailureKind::NoRoom))
    }
}
