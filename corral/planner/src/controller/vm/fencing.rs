//! Completes the stop of a VM with listed disks whose host is lost.
//!
//! The VM counts as off once it can write to none of its disks. A storage host confirms that by itself. A Ceph
//! pool has no agent, so another host closes the disks there.

use alloc::vec::Vec;

use corral_model::{
    Agent, DesiredState, Disk, Fencing, TargetState, Task, TaskId, TaskReport, Transaction, VmAllocation,
    VolumeLocation, derive_id,
};

use super::adoption::is_stopped_by_user;
use super::planner::{DeployedVm, VmPlanner};
use crate::controller::{host, task, timeline, volume};
use crate::health;

/// The delay before another attempt to close Ceph disks, in milliseconds.
const RETRY_MS: i64 = 5_000;

impl VmPlanner<'_, '_> {
    /// Takes the next step in fencing the VM, if it needs that. Returns whether anything was planned.
    pub(super) fn continue_fencing(&mut self, vm: DeployedVm<'_>) -> bool {
        let (world, allocation) = (self.world, vm.allocation);
        if allocation.disks.is_empty() {
            return false;
        }
        let before = allocation.fencing.clone().unwrap_or_default();
        let idle = Fencing { closer: None, disks: Vec::new(), ..before.clone() };
        if !self.needs_fencing(vm) {
            return before.closer.is_some() && self.set_fencing(vm, &before, idle);
        }
        let disks = || allocation.disks.iter().map(|attached| attached.disk);
        let on_ceph: Vec<_> =
            disks().filter(|disk| disk.location.pool().is_some_and(|it| world.is_ceph(it))).collect();
        if !on_ceph.is_empty() {
            let Some(closer) = before.closer.map(Agent::Host) else {
                return !self.round.is_before(before.retry_ms) && self.begin_closing(vm, &before, on_ceph);
            };
            let reports = || {
                before
                    .disks
                    .iter()
                    .map(|&disk| task::report(world, closer, volume::closing_task(disk, &before)))
            };
            let failure = reports().find_map(|report| match report {
                Some(TaskReport::Failed(reason)) => Some(reason.clone()),
                _ => None,
            });
            if failure.is_some() {
                // The closer reports a higher epoch in the register only while it has the task.
                let epoch = self.next_epoch(vm.id, allocation.epoch, allocation.pool);
                let retry_ms = self.round.now_ms + RETRY_MS;
                return self.set_fencing(vm, &before, Fencing { epoch, retry_ms, failure, ..idle });
            }
            if on_ceph.iter().any(|disk| !before.disks.contains(disk)) {
                return self.set_fencing(vm, &before, idle);
            }
            if !reports().all(|report| matches!(report, Some(TaskReport::Done(_)))) {
                if task::is_lost(self.round, closer) {
                    return self.set_fencing(vm, &before, idle);
                }
                let again = self.assign_closing(Transaction::default(), &before);
                let is_planned = !again.writes.is_empty();
                self.push_unless_empty(vm, again);
                return is_planned;
            }
        }
        let mut exported =
            allocation.disks.iter().filter(|it| volume::storage_host(world, it.disk.location).is_some());
        exported.all(|attached| volume::is_closed(world, attached.disk, attached.epoch))
            && self.set_fencing(vm, &before, Fencing { is_complete: true, failure: None, ..idle })
    }

    /// Returns whether only fencing can complete the VM's stop. A local disk cannot be fenced, but a disk on a
    /// removed host no longer matters.
    fn needs_fencing(&self, vm: DeployedVm<'_>) -> bool {
        let is_local =
            |location| matches!(location, VolumeLocation::Host(host) if self.world.hosts.contains_key(&host));
        vm.allocation.wanted != TargetState::Running
            && !self.world.is_off(vm.id)
            && vm.allocation.host.is_some_and(|host| host::is_lost(self.round, host))
            && !matches!(self.desired_state(vm), Some(DesiredState::Run { .. } | DesiredState::ShutDown))
            && !vm.allocation.disks.iter().any(|attached| is_local(attached.disk.location))
            && !self.is_stop_from_backup(vm)
    }

    /// Returns whether only the restored state asks for the stop, while an absent host may run a later instance.
    fn is_stop_from_backup(&self, vm: DeployedVm<'_>) -> bool {
        timeline::check(self.world, vm.spec.created_ms).is_err() && !is_stopped_by_user(self.world, vm.id)
    }

    fn begin_closing(&mut self, vm: DeployedVm<'_>, before: &Fencing, disks: Vec<Disk>) -> bool {
        let epoch = self.next_epoch(vm.id, vm.allocation.epoch, vm.allocation.pool);
        let seed = u128::from_be_bytes(*derive_id::<TaskId>(vm.id, epoch.0).as_bytes());
        let is_reachable = disks.iter().all(|disk| health::outage(self.world, disk.location).is_none());
        let Ok(Agent::Host(closer)) = task::choose_agent(self.round, disks[0].location, seed) else {
            return false;
        };
        is_reachable
            && self.set_fencing(vm, before, Fencing { epoch, closer: Some(closer), disks, ..before.clone() })
    }

    fn assign_closing(&mut self, transaction: Transaction, fencing: &Fencing) -> Transaction {
        let Some(closer) = fencing.closer.map(Agent::Host) else { return transaction };
        fencing.disks.iter().fold(transaction, |all, &disk| {
            task::assign(
                self.round,
                all,
                closer,
                volume::closing_task(disk, fencing),
                &Task::Close { disk, epoch: fencing.epoch },
            )
        })
    }

    /// Replaces the record of the fencing together with its tasks. Always returns `true`.
    fn set_fencing(&mut self, vm: DeployedVm<'_>, before: &Fencing, after: Fencing) -> bool {
        let written =
            self.set_allocation(vm, &VmAllocation { fencing: Some(after.clone()), ..vm.copy_allocation() });
        let withdrawn = volume::withdraw_closing(self.round, written, before);
        let transaction = self.assign_closing(withdrawn, &after);
        self.round.push(transaction);
        true
    }
}
