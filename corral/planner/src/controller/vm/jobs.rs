//! Runs the jobs of VMs. A job begins when it reaches the front of its VM's queue, and finishes when the host
//! or storage pool reports the result.

use alloc::boxed::Box;
use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;

use corral_model::{
    DesiredState, Epoch, EventKind, Failure, FailureKind, GuestState, HostId, Interruption, JobOutcome,
    MigrationState, ROOT_DEVICE, RemovedVm, Resource as _, Seed, StartCause, TargetState, Transaction, Vm,
    VmAllocation, VmCommand, VmEvents, VmId, VmState, VolumeAllocation, VolumeCommand, VolumeLocation,
    VolumeSpec, VolumeState, World, ZoneId, path,
};

use super::interrupted::owed_start;
use super::nics::with_nics;
use super::planner::{DeployedVm, Location, NEVER_STARTED, VmJob, VmPlanner, has_ended};
use crate::controller::{garbage, host, nic, sources, timeline, volume};
use crate::virtualization;

/// Orders the removal of the bitmaps of a VM's backups. The planner of backups supplies it, because that one builds on this one.
pub(in crate::controller) type BitmapRelease = fn(&World, ZoneId, VmId) -> Transaction;

impl VmPlanner<'_, '_> {
    /// Runs the deploy job of a new VM: allocates its addresses and, if it is to be started, chooses its
    /// host. Any other job on a VM that was never deployed fails.
    pub(super) fn deploy(&mut self, job: &VmJob<'_>, spec: &Vm) {
        let (id, zone) = (job.target, self.round.zone);
        let (allocation_path, name_path) =
            (path::allocation(zone, id), path::name(zone, spec.account, &spec.name));
        let unallocated = Transaction::default().check_absent(allocation_path.clone());
        let VmCommand::Deploy { start, host } = job.command else {
            let text = "the VM was never deployed".into();
            return job.finish(self.round, unallocated, Some(Failure::new(FailureKind::Refused, text)));
        };
        // A job from a backup may have started the VM before, on a host that has yet to report.
        if timeline::check(self.world, spec.created_ms).is_err() {
            return;
        }
        let (nics, guard) = match nic::allocate(self.round, id, spec, &[]) {
            Ok(allocated) => allocated,
            Err(nic::Refusal { failure, guard, .. }) => {
                self.round.push(guard);
                let removal = unallocated.delete(name_path).delete(path::vm(zone, id));
                return job.finish(self.round, removal, Some(failure));
            }
        };
        let stopped = VmAllocation {
            disks: Vec::new(),
            has_new_root: false,
            volume_job: None,
            fencing: None,
            system_user: self.system_user(id, spec, None),
            hides_nesting: !virtualization::may_nest(self.world, spec.account),
            wanted: TargetState::Stopped,
            host: None,
            pool: None,
            epoch: NEVER_STARTED,
            lease: nics[0].lease,
            failures: 0,
            failed_ms: 0,
            nameless: false,
            is_released: false,
            is_exempt: false,
            lost_host: None,
            remark: None,
            migration: None,
            live_move: None,
            history: VmEvents::default(),
            nics: Vec::new(),
            secondary_addresses: Vec::new(),
            drain: None,
            displacement: None,
            adoption: None,
            reverts: Vec::new(),
            pending_start: None,
            interrupted_by: None,
        };
        let stopped = with_nics(stopped, spec, nics);
        let restore = spec.restoring_from.map(VolumeCommand::RestoreVm);
        if let Some(command) = restore.or(spec.cloning_from.map(VolumeCommand::CloneVm)) {
            return self.request_restore(job, guard.create(allocation_path, &stopped), &command);
        }
        // An instance that already runs is adopted in the next round.
        let is_restored = timeline::restored_ms(self.world).is_some_and(|it| spec.created_ms < it);
        if !start || is_restored && self.strays.contains_key(&id) {
            return job.finish(self.round, guard.create(allocation_path, &stopped), None);
        }
        let location = self.find_location(id, spec, (host, job.record.area), 0);
        match location.and_then(|location| self.admit(id, spec, location)) {
            // The job goes on in `begin_job` once the volumes are attached.
            Ok(_) if self.queue.deploying.contains_key(&id) => {
                let created = job.check(self.round, guard.create(allocation_path, &stopped));
                self.round.push(created);
            }
            Ok(Location { host, pool }) => {
                let epoch = self.next_epoch(id, NEVER_STARTED, pool);
                let mut running =
                    VmAllocation { wanted: TargetState::Running, host: Some(host), pool, epoch, ..stopped };
                let guard = self.place_root(guard, id, spec, &mut running);
                let created = guard.create(allocation_path, &running);
                let transaction =
                    self.assign(created, id, spec, &running, DesiredState::Run { abrupt: false });
                job.begin(self.round, transaction, epoch);
            }
            Err(text) => {
                // The name is released, so that the user can repeat the deployment with the same name.
                let refused = self.failed(id, stopped, text.clone());
                let addresses = if refused.is_released { Transaction::default() } else { guard };
                let transaction = addresses.create(allocation_path, &refused).delete(name_path);
                job.finish(self.round, transaction, Some(Failure::new(FailureKind::NoRoom, text)));
            }
        }
    }

    /// Prepares `allocation` for the VM's first root disk. The transaction fails if a Ceph pool was removed, which no
    /// plan's version would show.
    fn place_root(
        &mut self,
        transaction: Transaction,
        id: VmId,
        spec: &Vm,
        allocation: &mut VmAllocation,
    ) -> Transaction {
        self.add_root(id, spec, allocation);
        match allocation.pool.filter(|&pool| self.world.is_ceph(pool)) {
            Some(pool) => self.round.check_location(transaction, VolumeLocation::Pool(pool)),
            None => transaction,
        }
    }

    /// Handles a job that is queued behind a volume job. Only a command that powers off the VM goes first.
    pub(super) fn overtake_or_wait(&mut self, job: &VmJob<'_>, vm: DeployedVm<'_>) {
        match job.command {
            VmCommand::Stop { forced: true } | VmCommand::Destroy { expunge: true } => {
                self.begin_job(job, vm)
            }
            _ if !is_power_off_queued(job) => self.supervise(vm),
            VmCommand::Stop { .. } | VmCommand::Destroy { .. } => self.begin_job(job, vm),
            _ => {
                let text = "the command was waiting for a job on one of the VM's volumes, and was abandoned in favor of a later command to power off the VM";
                self.fail(job, vm, FailureKind::Refused, text.into());
            }
        }
    }

    /// Begins a job, or finishes it immediately if the VM's state does not allow the command or already
    /// satisfies it.
    pub(super) fn begin_job(&mut self, job: &VmJob<'_>, vm: DeployedVm<'_>) {
        let is_needed = match job.command {
            VmCommand::Destroy { expunge: true } | VmCommand::Expunge => {
                sources::check_expunge(self.world, vm.id)
            }
            VmCommand::Restore(_) => sources::check_not_cloned(self.world, vm.id),
            _ => Ok(()),
        };
        if let Err(text) = is_needed {
            return self.fail(job, vm, FailureKind::Refused, text);
        }
        let stops = matches!(
            job.command,
            VmCommand::Stop { .. }
                | VmCommand::Reboot { .. }
                | VmCommand::Restore(_)
                | VmCommand::Destroy { .. }
        );
        if stops && self.drains_before_stop(job, vm) {
            return;
        }
        match (job.command, VmState::of(self.world, vm.id)) {
            (VmCommand::Deploy { .. }, _) if vm.spec.awaits_disks() => self.await_restore(job, vm),
            (VmCommand::Deploy { start: false, .. }, VmState::Stopped) => self.succeed(job, vm),
            (VmCommand::Start { .. }, VmState::Stopped) if job.record.is_for_down => self.resume(job, vm),
            (VmCommand::Start { host }, VmState::Starting)
                if !job.record.is_for_down && owed_start(self.world, vm).is_some() =>
            {
                self.start(job, vm, host)
            }
            (VmCommand::Start { host } | VmCommand::Deploy { start: true, host }, VmState::Stopped) => {
                self.start(job, vm, host)
            }
            (VmCommand::MigrateWithVolumes { host }, VmState::Running) => {
                self.begin_migration_with_volumes(job, vm, host)
            }
            (VmCommand::Migrate { host }, VmState::Running) => self.begin_migration_job(job, vm, host),
            // The VM is still paused on the destination of a live migration, so it cannot shut down yet.
            // Leave the job waiting.
            (
                VmCommand::Migrate { .. }
                | VmCommand::MigrateWithVolumes { .. }
                | VmCommand::Reboot { .. }
                | VmCommand::Restore { .. }
                | VmCommand::UpdateNics
                | VmCommand::Stop { forced: false }
                | VmCommand::Destroy { expunge: false },
                VmState::Migrating,
            ) => self.supervise(vm),
            (VmCommand::ChangeCd(change), _) => self.change_cd(job, vm, change),
            (VmCommand::AddAddress(request), _) => self.add_address(job, vm, request),
            (VmCommand::RemoveAddress(id), _) => self.remove_address(job, vm, id),
            (VmCommand::UpdateNics, _) => self.begin_nic_update(job, vm),
            (VmCommand::Reboot { forced }, VmState::Running) => self.reboot(job, vm, forced),
            (VmCommand::Restore(restore), VmState::Running | VmState::Stopped) => {
                self.begin_restore(job, vm, restore)
            }
            (VmCommand::Stop { forced }, VmState::Running | VmState::Starting | VmState::Migrating) => {
                let desired = if forced { DesiredState::PowerOff } else { self.gentlest_stop(vm) };
                self.stop(job, vm, TargetState::Stopped, desired);
            }
            (VmCommand::Stop { .. }, _)
                if !job.record.is_for_down && vm.allocation.interruption().is_some() =>
            {
                let stopped = VmAllocation { interrupted_by: None, remark: None, ..vm.copy_allocation() };
                let for_good = self.set_allocation(vm, &stopped);
                job.finish(self.round, for_good, None);
            }
            (VmCommand::Stop { .. }, VmState::Stopping | VmState::Stopped)
            | (VmCommand::Destroy { expunge: false }, VmState::Destroyed) => self.succeed(job, vm),
            (VmCommand::Destroy { expunge: true }, _)
            | (VmCommand::Expunge, VmState::Destroyed | VmState::Error | VmState::Expunging) => {
                self.stop(job, vm, TargetState::Expunged, DesiredState::Erase);
            }
            (VmCommand::Destroy { expunge: false }, state) if state != VmState::Expunging => {
                self.stop(job, vm, TargetState::Destroyed, self.gentlest_stop(vm));
            }
            (VmCommand::Recover, VmState::Destroyed) => self.recover(job, vm),
            (command, state) => self.fail(
                job,
                vm,
                FailureKind::Refused,
                format!("the VM's state is {state}; {}", remedy(command)),
            ),
        }
    }

    /// Advances a VM job that is in progress. Finishes the job once the VM's host or storage pool has
    /// reported the outcome.
    pub(super) fn continue_job(&mut self, job: &VmJob<'_>, vm: DeployedVm<'_>, release: BitmapRelease) {
        if let VmCommand::Restore(restore) = job.command
            && job.record.begun == Some(restore.epoch)
        {
            return self.continue_restore(job, vm, restore);
        }
        if is_overruled(job.command, vm.allocation.wanted) {
            let remark =
                vm.allocation.remark.clone().filter(|_| vm.allocation.wanted == TargetState::Stopped);
            let text = remark.unwrap_or_else(|| {
                "another command changed the VM's state before this command finished".into()
            });
            return self.fail(job, vm, FailureKind::Host, text);
        }
        let reported = self.world.guest_report(vm.id).filter(|guest| guest.epoch == vm.allocation.epoch);
        let reported = reported.map(|guest| &guest.state);
        match job.command {
            VmCommand::Migrate { .. } => self.await_migration(job, vm, reported),
            VmCommand::MigrateWithVolumes { .. } => self.continue_migration_with_volumes(job, vm),
            VmCommand::Deploy { .. }
            | VmCommand::Start { .. }
            | VmCommand::Reboot { .. }
            | VmCommand::Restore { .. } => {
                self.await_start(job, vm, reported);
            }
            VmCommand::Destroy { expunge: true } | VmCommand::Expunge => {
                self.await_erasure(job, vm, reported, release)
            }
            VmCommand::Stop { .. } | VmCommand::Destroy { expunge: false } | VmCommand::Recover => {
                self.await_stop(job, vm)
            }
            VmCommand::AddAddress(_) | VmCommand::RemoveAddress(_) => self.begin_job(job, vm),
            VmCommand::UpdateNics => self.await_nics(job, vm),
            VmCommand::Restart => self.continue_restart(job, vm, reported),
            VmCommand::ChangeCd(change) => self.change_cd(job, vm, change),
        }
    }

    /// Finishes a job whose VM does not exist. The transaction checks that the VM's znode is absent, in case
    /// the cache is merely stale.
    pub(super) fn finish_without_vm(&mut self, job: &VmJob<'_>) {
        let removes = matches!(job.command, VmCommand::Destroy { .. } | VmCommand::Expunge);
        let text = "the VM no longer exists".into();
        let failure = (!removes).then_some(Failure::new(FailureKind::Refused, text));
        let is_gone = Transaction::default().check_absent(path::vm(self.round.zone, job.target));
        job.finish(self.round, is_gone, failure);
    }

    pub(super) fn start(&mut self, job: &VmJob<'_>, vm: DeployedVm<'_>, only: Option<HostId>) {
        if vm.spec.awaits_disks() {
            return self.refuse_unrestored(job, vm);
        }
        if self.awaits_storage_host(vm) {
            return self.supervise(vm);
        }
        let location = match (vm.allocation.host, vm.allocation.pool) {
            (Some(host), _) if vm.allocation.is_tied_to_host() && only.is_some_and(|only| only != host) => {
                return self.fail(
                    job,
                    vm,
                    FailureKind::Refused,
                    format!(
                        "the VM can start only on host {}, which holds its disk locally",
                        host::name(self.world, host)
                    ),
                );
            }
            (None, None) if vm.allocation.epoch != NEVER_STARTED => {
                let text = "the host that held the VM's disk was removed; restore a backup of the VM, or deploy a new one";
                return self.fail(job, vm, FailureKind::Refused, text.into());
            }
            (None, None) => self.find_location(vm.id, vm.spec, (only, job.record.area), 0),
            (_, pool) => self.check_volume(vm).and_then(|()| {
                let host = self
                    .find_host_in(vm, (only, job.record.area), None)
                    .map_err(|refusals| refusals.explain())?;
                Ok(Location { host, pool })
            }),
        };
        // A restore starts a VM that was running before.
        let is_restart = matches!(job.command, VmCommand::Restore(_));
        match location.and_then(|it| if is_restart { Ok(it) } else { self.admit(vm.id, vm.spec, it) }) {
            Ok(location) => self.run_new_epoch(job, vm, Some(location), DesiredState::Run { abrupt: false }),
            Err(text) => self.fail(job, vm, FailureKind::NoRoom, text),
        }
    }

    /// Returns whether a storage host that went back would take a start for an automatic restart, because it has not seen
    /// the stop yet.
    pub(super) fn awaits_storage_host(&self, vm: DeployedVm<'_>) -> bool {
        vm.allocation.all_disks(vm.id, vm.spec).iter().any(|it| volume::went_back(self.world, it))
            && self.check_volume(vm).is_ok()
    }

    fn reboot(&mut self, job: &VmJob<'_>, vm: DeployedVm<'_>, forced: bool) {
        if let Err(text) = self.check_volume(vm) {
            return self.fail(job, vm, FailureKind::Unavailable, text);
        }
        if forced || vm.allocation.pools().next().is_none() {
            if let Some(Err(reason)) = vm.allocation.host.map(|host| self.check_isolation(vm, host)) {
                let text = format!("the VM cannot start again on its host, which {reason}");
                return self.fail(job, vm, FailureKind::Refused, text);
            }
            let location = vm.allocation.host.map(|host| Location { host, pool: vm.allocation.pool });
            return self.run_new_epoch(job, vm, location, DesiredState::Run { abrupt: forced });
        }
        if let Err(Failure { kind, text, .. }) = self.check_restart_possible(vm) {
            return self.fail(job, vm, kind, text);
        }
        // Starting a new epoch now would cut off the guest's disk access while it shuts down. `keep_running`
        // starts the new epoch once the guest is off.
        let shut_down = self.shut_down_for_restart(vm);
        let next = self.next_epoch(vm.id, vm.allocation.epoch, vm.allocation.pool);
        job.begin(self.round, shut_down, next);
    }

    /// Returns a transaction that shuts down a VM's guest OS. The VM's target state stays `Running`, so the
    /// controller starts the VM again afterwards.
    pub(super) fn shut_down_for_restart(&mut self, vm: DeployedVm<'_>) -> Transaction {
        self.set_desired_state(self.check_allocation(vm), vm, DesiredState::ShutDown)
    }

    fn run_new_epoch(
        &mut self,
        job: &VmJob<'_>,
        vm: DeployedVm<'_>,
        location: Option<Location>,
        desired: DesiredState,
    ) {
        let (transaction, epoch) = self.new_epoch(vm, location, desired);
        job.begin(self.round, transaction, epoch);
    }

    /// Returns the transaction that starts a new instance of the VM, and the epoch of that instance.
    pub(super) fn new_epoch(
        &mut self,
        vm: DeployedVm<'_>,
        location: Option<Location>,
        desired: DesiredState,
    ) -> (Transaction, Epoch) {
        let pool = location.and_then(|location| location.pool);
        let mut allocation = VmAllocation {
            wanted: TargetState::Running,
            host: location.map(|location| location.host),
            pool,
            epoch: self.next_epoch(vm.id, vm.allocation.epoch, pool),
            failures: 0,
            remark: None,
            pending_start: None,
            interrupted_by: None,
            ..vm.copy_allocation()
        };
        if vm.allocation.root_disk(vm.id).is_none() {
            let checks = self.place_root(Transaction::default(), vm.id, vm.spec, &mut allocation);
            self.round.push(checks);
        }
        (self.reallocate(vm, &allocation, desired), allocation.epoch)
    }

    fn stop(&mut self, job: &VmJob<'_>, vm: DeployedVm<'_>, wanted: TargetState, desired: DesiredState) {
        let is_resumable = job.record.is_for_down && self.world.is_upgrade_complete();
        let allocation = VmAllocation {
            wanted,
            remark: None,
            pending_start: None,
            interrupted_by: is_resumable.then_some(Interruption::Down),
            ..vm.copy_allocation()
        };
        let transaction = self.reallocate(vm, &allocation, desired);
        job.begin(self.round, transaction, allocation.epoch);
    }

    fn begin_migration_job(&mut self, job: &VmJob<'_>, vm: DeployedVm<'_>, only: Option<HostId>) {
        if vm.allocation.is_tied_to_host() {
            let text = "the VM has a disk that is local to its host; move the volume to a storage pool, or migrate the VM and its disks";
            let (hint, unchanged) =
                (Some("migrateVirtualMachineWithVolume".into()), self.check_allocation(vm));
            let failure = Failure { kind: FailureKind::Refused, text: text.into(), hint };
            return job.finish(self.round, unchanged, Some(failure));
        }
        if only == vm.allocation.host {
            return self.fail(job, vm, FailureKind::Refused, "the VM already runs on that host".into());
        }
        let destination = self.find_destination(vm, only);
        if destination.is_ok() && self.drains_before_migration(vm, None) {
            return;
        }
        match destination.map(|host| self.begin_migration(vm, host)) {
            Ok(Some(to)) => job.begin(self.round, Transaction::default(), to.epoch),
            Ok(None) => self.supervise(vm),
            Err(text) => {
                let kind = if only.is_some() { FailureKind::Unavailable } else { FailureKind::Host };
                self.fail(job, vm, kind, text);
            }
        }
    }

    /// Checks the progress of a job that starts a VM. The job succeeds once the VM is running. It fails if
    /// the start is stuck, and other jobs or the user who asked for it would wait without a message. `reported` is the
    /// state that the host reports for the VM's latest start.
    pub(super) fn await_start(&mut self, job: &VmJob<'_>, vm: DeployedVm<'_>, reported: Option<&GuestState>) {
        // During a reboot, the old epoch still runs while it shuts down.
        let has_new_epoch = job.record.begun.is_none_or(|begun| vm.allocation.epoch >= begun);
        // A failed deployment would leave a VM that its client does not know of, so that job waits.
        let was_refused_late = matches!(job.command, VmCommand::Start { .. } | VmCommand::Reboot { .. })
            && !job.record.is_for_down
            && has_new_epoch
            && owed_start(self.world, vm) == Some(StartCause::Unready);
        let must_not_wait = was_refused_late || !job.queued.is_empty() || self.queue.awaited.contains(&vm.id);
        if reported == Some(&GuestState::Running) && has_new_epoch {
            let is_reboot = job.command == VmCommand::Reboot { forced: false };
            let recorded = self.record_timeout(vm, EventKind::Restarted, |_| is_reboot);
            job.finish(self.round, recorded, None);
        } else if is_power_off_queued(job) && self.is_stalled(vm) {
            let text = "the host made no progress on this command, so the command was abandoned in favor of a later command to power off the VM";
            self.fail(job, vm, FailureKind::Host, text.into());
        } else if let Some(text) = must_not_wait.then(|| self.start_obstacle(vm)).flatten() {
            // The VM still starts once the obstacle is gone, unless the next job stops it.
            self.fail(job, vm, FailureKind::NoRoom, text);
        } else if !has_new_epoch && matches!(self.desired_state(vm), Some(DesiredState::Run { .. })) {
            // After a restore from a backup, the controller has adopted a running instance of the VM. It must
            // still shut down to complete the reboot.
            let shut_down = self.shut_down_for_restart(vm);
            self.round.push(shut_down);
        } else {
            self.supervise(vm);
        }
    }

    pub(super) fn await_stop(&mut self, job: &VmJob<'_>, vm: DeployedVm<'_>) {
        if self.world.is_presumed_off(vm.id) {
            let mut release = self.release_capacity(vm);
            let recorded = self.record_timeout(vm, EventKind::Stopped, |epoch| epoch == vm.allocation.epoch);
            release.writes.extend(recorded.writes);
            job.finish(self.round, release, None);
        } else if is_power_off_queued(job) && self.desired_state(vm) == Some(DesiredState::ShutDown) {
            let power_off = self.set_desired_state(self.check_allocation(vm), vm, DesiredState::PowerOff);
            self.round.push(power_off);
        } else {
            self.supervise(vm);
        }
    }

    /// Returns a transaction that adds an event if the VM's host reports a shutdown that timed out, and `is_meant`
    /// accepts its epoch. Otherwise the transaction only checks the VM's allocation.
    pub(super) fn record_timeout(
        &self,
        vm: DeployedVm<'_>,
        kind: EventKind,
        is_meant: impl FnOnce(Epoch) -> bool,
    ) -> Transaction {
        if !self.timed_out(vm).is_some_and(is_meant) {
            return self.check_allocation(vm);
        }
        let text = "the guest did not shut down within vm.shutdown.timeout, so its power was cut";
        let history = self.history_with(vm, kind, text);
        self.set_allocation(vm, &VmAllocation { history, ..vm.copy_allocation() })
    }

    /// Returns the epoch of the VM's latest instance that ignored a shutdown.
    pub(super) fn timed_out(&self, vm: DeployedVm<'_>) -> Option<Epoch> {
        self.world.hosts.status(vm.allocation.host?)?.timed_out.get(&vm.id).copied()
    }

    fn await_erasure(
        &mut self,
        job: &VmJob<'_>,
        vm: DeployedVm<'_>,
        reported: Option<&GuestState>,
        release: BitmapRelease,
    ) {
        let volume = self.world.root_volume_report(vm.id);
        let is_erased = match vm.allocation.pool {
            Some(pool) if self.world.is_ceph(pool) => true,
            Some(_) => volume.is_some_and(|volume| volume.state == VolumeState::Erased),
            None => vm.allocation.host.is_none() || reported == Some(&GuestState::Erased),
        };
        let root_epoch = vm.allocation.disks.first().map_or(vm.allocation.epoch, |root| root.epoch);
        if is_erased {
            if vm.allocation.volume_job.is_none()
                && (vm.allocation.disks.is_empty() || self.world.is_off(vm.id))
            {
                self.delete_records(job, vm, release);
            }
        } else if let Some(volume) = volume.filter(|volume| volume.promise.epoch > root_epoch) {
            // The cluster state was restored from a backup, and the pool ignores requests with an outdated
            // epoch. Repeat the erase request with the pool's epoch.
            let allocation = VmAllocation { epoch: volume.promise.epoch, ..vm.copy_allocation() };
            let erase = self.reallocate(vm, &allocation, DesiredState::Erase);
            self.round.push(erase);
        }
    }

    fn await_migration(&mut self, job: &VmJob<'_>, vm: DeployedVm<'_>, reported: Option<&GuestState>) {
        let text = match (vm.allocation.migration.as_ref().map(|last| &last.state), reported) {
            (Some(MigrationState::CalledOff(reason)), _) => format!("the migration was cancelled: {reason}"),
            _ if !vm.allocation.has_migrated() => {
                "the VM was lost on the destination host and is restarting from its disk".into()
            }
            (_, Some(GuestState::Running)) => return self.succeed(job, vm),
            _ => return self.supervise(vm),
        };
        self.fail(job, vm, FailureKind::Host, text);
    }

    /// Whether the VM's host reports that the VM makes no progress.
    fn is_stalled(&self, vm: DeployedVm<'_>) -> bool {
        let report = vm.allocation.host.and_then(|host| self.world.hosts.status(host));
        report.is_some_and(|report| report.troubles.contains_key(&vm.id))
    }

    /// Returns an error if there is no host on which the VM could be started again after it is stopped.
    pub(super) fn check_restart_possible(&self, vm: DeployedVm<'_>) -> Result<(), Failure> {
        self.find_host(vm, None, None).map(drop).map_err(|refusals| {
            Failure::new(
                FailureKind::NoRoom,
                format!(
                    "the VM was not stopped, because starting it again would fail: {}",
                    refusals.explain()
                ),
            )
        })
    }

    /// Returns the reason why a VM that needs a restart cannot be started, such as a lack of capacity.
    /// Returns `None` if nothing prevents a restart, or if the current start attempt may still succeed.
    fn start_obstacle(&mut self, vm: DeployedVm<'_>) -> Option<String> {
        self.owed_start_obstacle(vm).or_else(|| self.restart_obstacle(vm))
    }

    /// Like [`start_obstacle`](Self::start_obstacle), for a VM that is owed no start.
    pub(super) fn restart_obstacle(&self, vm: DeployedVm<'_>) -> Option<String> {
        let host = vm.allocation.host?;
        if !host::is_lost(self.round, host) && !has_ended(self.world, vm.id) {
            return None;
        }
        if vm.allocation.pools().next().is_none() {
            let refusal = self.check_isolation(vm, host).err().filter(|_| host::is_alive(self.world, host));
            return refusal.map(|reason| format!("the VM cannot start again on its host, which {reason}"));
        }
        let no_host = || self.find_host(vm, None, None).err().map(|refusals| refusals.explain());
        self.check_volume(vm).err().or_else(no_host)
    }

    /// Detaches the data volumes of a VM that is being expunged, and releases its root disk. Returns `None` if the
    /// cache does not have the volumes' records yet.
    fn release_disks(&mut self, vm: DeployedVm<'_>) -> Option<Transaction> {
        let (world, zone, epoch) = (self.world, self.round.zone, vm.allocation.highest_epoch());
        let mut transaction = self.check_allocation(vm);
        for attached in vm.allocation.disks.iter().filter(|attached| attached.device != ROOT_DEVICE) {
            let stored = world.data_volumes.status(attached.volume)?;
            let detached = VolumeAllocation {
                attachment: None,
                epoch: epoch.max(stored.epoch),
                ..stored.record.clone()
            };
            transaction = transaction.set(VolumeSpec::status_path(zone, attached.volume), stored, &detached);
        }
        if let Some(fencing) = &vm.allocation.fencing {
            transaction = volume::withdraw_closing(self.round, transaction, fencing);
        }
        let root = vm.root_volume();
        Some(match root.disk {
            Some(disk)
                if !vm.allocation.disks.is_empty()
                    && volume::storage_host(world, disk.location).is_none() =>
            {
                garbage::discard(self.round, transaction, disk, root.size_mib, epoch)
            }
            _ => volume::forget(self.round, transaction, &root),
        })
    }

    /// Deletes all records of a VM that is off, and whose root volume was erased or can be discarded.
    fn delete_records(&mut self, job: &VmJob<'_>, vm: DeployedVm<'_>, release: BitmapRelease) {
        let zone = self.round.zone;
        // The VM's data volumes outlive it, and would keep the bitmaps.
        let cleanups = release(self.world, zone, vm.id);
        if !cleanups.writes.is_empty() && self.round.has_outdated(&cleanups) {
            return;
        }
        let Some(mut transaction) = self.release_disks(vm) else { return };
        transaction.writes.extend(cleanups.writes);
        // If the host has not confirmed that the VM stopped, keep the VM assigned to it, so that the host
        // powers off the old instance when it reconnects.
        if let Some(host) = vm.allocation.host
            && (vm.allocation.pool.is_none() || has_ended(self.world, vm.id))
        {
            transaction = self.unassign(transaction, host, vm.id);
        }
        if !vm.allocation.nameless {
            transaction = transaction.delete(path::name(zone, vm.spec.account, &vm.spec.name));
        }
        let transaction = transaction.delete(path::allocation(zone, vm.id)).delete(path::vm(zone, vm.id));
        // Leave the cloud-init data out of the job's result, because it may contain secrets.
        let remains =
            RemovedVm { vm: Vm { seed: Seed::default(), ..vm.spec.clone() }, place: vm.copy_allocation() };
        let outcome =
            JobOutcome { at_ms: self.round.now_ms, failure: None, remains: Some(Box::new(remains)) };
        job.finish_with(self.round, transaction, outcome);
    }

    /// Marks a job as succeeded. The write takes effect only if the VM's allocation record has not changed
    /// since it was read.
    pub(super) fn succeed(&mut self, job: &VmJob<'_>, vm: DeployedVm<'_>) {
        let unchanged = self.check_allocation(vm);
        job.finish(self.round, unchanged, None);
    }

    /// Marks a job as failed. The write takes effect only if the VM's allocation record has not changed since
    /// it was read.
    pub(super) fn fail(&mut self, job: &VmJob<'_>, vm: DeployedVm<'_>, kind: FailureKind, text: String) {
        let unchanged = self.check_allocation(vm);
        job.finish(self.round, unchanged, Some(Failure::new(kind, text)));
    }
}

/// Returns whether a job that powers off the VM is queued behind `job`.
fn is_power_off_queued(job: &VmJob<'_>) -> bool {
    job.queued.iter().any(|command| {
        matches!(command, VmCommand::Stop { forced: true } | VmCommand::Destroy { expunge: true })
    })
}

/// Returns whether a running VM command can no longer complete because it conflicts with `wanted`, the VM's
/// new target state.
///
/// Jobs run in order, but a later job can reach a controller's cache before an earlier one.
const fn is_overruled(command: VmCommand, wanted: TargetState) -> bool {
    match command {
        VmCommand::Deploy { .. }
        | VmCommand::Start { .. }
        | VmCommand::Reboot { .. }
        | VmCommand::Restore { .. }
        | VmCommand::Migrate { .. }
        | VmCommand::MigrateWithVolumes { .. } => !matches!(wanted, TargetState::Running),
        VmCommand::Stop { .. } => matches!(wanted, TargetState::Running),
        VmCommand::Destroy { expunge: false } => {
            matches!(wanted, TargetState::Running | TargetState::Stopped)
        }
        VmCommand::Destroy { expunge: true } | VmCommand::Expunge => !matches!(wanted, TargetState::Expunged),
        VmCommand::Recover
        | VmCommand::Restart
        | VmCommand::UpdateNics
        | VmCommand::ChangeCd(_)
        | VmCommand::AddAddress(_)
        | VmCommand::RemoveAddress(_) => false,
    }
}

/// Returns the advice shown when the VM's current state does not allow `command`.
const fn remedy(command: VmCommand) -> &'static str {
    match command {
        VmCommand::Deploy { .. } => "it is already deployed",
        VmCommand::Start { .. } => "only a stopped VM can be started",
        VmCommand::Stop { .. } => "only a running VM can be stopped",
        VmCommand::Reboot { .. } => "only a running VM can be rebooted",
        VmCommand::Restore { .. } => "only a running or stopped VM can be restored",
        VmCommand::Migrate { .. } => {
            "only a running VM can be migrated, unless `corral move --with-disks` moves its local volumes"
        }
        VmCommand::MigrateWithVolumes { .. } => "only a running VM can be migrated",
        VmCommand::Destroy { .. } => "it is already being deleted",
        VmCommand::Recover => "only a destroyed VM can be recovered",
        VmCommand::UpdateNics
        | VmCommand::Restart
        | VmCommand::ChangeCd(_)
        | VmCommand::AddAddress(_)
        | VmCommand::RemoveAddress(_) => "try again later",
        VmCommand::Expunge => "destroy it first",
    }
}
