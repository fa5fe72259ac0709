//! Every command that has several steps, with a fault at each step.
//!
//! A command is one transaction of the API, and nothing here acts for the client afterwards.
#![expect(clippy::print_stdout, reason = "the output of a failed test names the failed case")]

use corral_model::{
    BackupId, Disk, DomainId, Host, Job, JobId, Quota, Resource as _, Restart, RestartStage, Size, Sizing,
    SnapshotId, Transaction, VmCommand, VmId, VmSnapshot, VmSnapshotId, VmState, VolumeCommand, VolumeId,
    VolumeLocation, path,
};
use corral_planner::controller::Replaced;
use corral_planner::quota::{Holder, ResourceType, Usage};
use serde_json::json;

use super::cloud::{CAPACITY_MIB, Cloud, HOSTS, SIZE_MIB};
use super::{KINDS, START, STOP};
use crate::simulation::{ACCOUNT, ZONE};

macro_rules! actions {
    ($($action:ident),+) => {
        /// A user's action that takes several steps.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        enum Action { $($action),+ }

        const ACTIONS: &[Action] = &[$(Action::$action),+];
    };
}

actions!(Scale, Grow, ScaleAndGrow, Revert, RevertVm, Restore, Undo, CloneVm);

impl Action {
    /// Returns the action that ends with `job`. The matches are exhaustive, so that a new command must be classified.
    fn of(cloud: &Cloud, job: &Job) -> Option<Self> {
        use {VmCommand as Vm, VolumeCommand as Volume};
        let (id, command) = job.decode::<VmCommand>()?;
        let restart = match command {
            Vm::Restart => job.restart.as_ref()?,
            Vm::Deploy { .. } => return cloud.world().vms.spec(id)?.cloning_from.map(|_| Self::CloneVm),
            // These jobs start no other job. The simulations of the life cycle inject faults into them.
            Vm::Start { .. }
            | Vm::Stop { .. }
            | Vm::Reboot { .. }
            | Vm::Restore(_)
            | Vm::Migrate { .. }
            | Vm::MigrateWithVolumes { .. }
            | Vm::Destroy { .. }
            | Vm::Recover
            | Vm::Expunge
            | Vm::UpdateNics
            | Vm::ChangeCd(_)
            | Vm::AddAddress(_)
            | Vm::RemoveAddress(_) => return None,
        };
        let Some(part) = restart.volume_job else { return Some(Self::Scale) };
        match cloud.world().jobs[&part].decode::<VolumeCommand>()?.1 {
            Volume::Resize { .. } if restart.size.is_some() => Some(Self::ScaleAndGrow),
            Volume::Resize { .. } => Some(Self::Grow),
            Volume::Revert(_) => Some(Self::Revert),
            Volume::RevertVm(_) => Some(Self::RevertVm),
            Volume::RestoreVm(_) => Some(Self::Restore),
            Volume::Undo(_) => Some(Self::Undo),
            // No VM is stopped for these.
            Volume::Create { .. }
            | Volume::Attach { .. }
            | Volume::Detach
            | Volume::Snapshot(_)
            | Volume::Move { .. }
            | Volume::MakeTemplate(_)
            | Volume::Extract { .. }
            | Volume::SnapshotVm(_)
            | Volume::BackUpVm(_)
            | Volume::CloneVm(_)
            | Volume::Destroy { .. }
            | Volume::Recover
            | Volume::Adopt(_)
            | Volume::ImportRoot(_) => None,
        }
    }
}

/// A cloud with a running VM that has a data volume, snapshots, a backup, and a revert to undo.
#[derive(Clone)]
struct Stage {
    cloud: Cloud,
    location: VolumeLocation,
    vm: VmId,
    of_root: SnapshotId,
    of_vm: VmSnapshotId,
    backup: BackupId,
}

impl Stage {
    fn new(location: VolumeLocation) -> Self {
        let mut cloud = Cloud::with_backups();
        let vm = cloud.deploy_with_volumes(&[location, KINDS[1]]);
        let (backup, root) = (cloud.back_up(vm), VolumeId::root_of(vm));
        cloud.run(vm, &STOP);
        let ((of_root, _), (of_vm, job)) = (cloud.snapshot(root), cloud.snapshot_vm(vm));
        cloud.complete(job);
        cloud.run(root, &VolumeCommand::Revert(of_root));
        cloud.run(vm, &START);
        Self { cloud, location, vm, of_root, of_vm, backup }
    }

    fn request(&mut self, action: Action) -> JobId {
        let grow = VolumeCommand::Resize { size_mib: 2 * SIZE_MIB, offering: None };
        let (memory_mib, command) = match action {
            Action::Scale => (Some(200), None),
            Action::Grow => (None, Some(grow)),
            Action::ScaleAndGrow => (Some(200), Some(grow)),
            Action::Revert => (None, Some(VolumeCommand::Revert(self.of_root))),
            Action::RevertVm => (None, Some(VolumeCommand::RevertVm(self.of_vm))),
            Action::Restore => (None, Some(VolumeCommand::RestoreVm(self.backup))),
            Action::Undo => {
                (None, Some(VolumeCommand::Undo(Replaced::all(self.cloud.world()).map(|it| it.id).collect())))
            }
            Action::CloneVm => return self.clone_vm(),
        };
        self.restart(memory_mib, command)
    }

    fn restart(&mut self, memory_mib: Option<u32>, command: Option<VolumeCommand>) -> JobId {
        let (cloud, mut records) = (&mut self.cloud, Transaction::default());
        let spec = cloud.world().vms.spec(self.vm).unwrap();
        let size = memory_mib.map(|memory_mib| Sizing {
            offering: spec.offering,
            size: Size { memory_mib, ..spec.size },
            restart: None,
            labels: spec.labels.clone(),
            disk_rates: spec.disk_rates,
            network_rate: None,
        });
        let [id, part] = [(); 2].map(|()| JobId::from_bytes(cloud.new_id()));
        let mut job = cloud.new_job(self.vm, &VmCommand::Restart);
        let volume_job = command.as_ref().map(|_| part);
        job.restart =
            Some(Restart { volume_job, size, may_stop: true, start: true, ..Restart::default() }.into());
        if let Some(command) = command {
            let mut job = cloud.new_job(VolumeId::root_of(self.vm), &command);
            job.part_of = Some(id);
            records = records.create(job.znode(ZONE, part), &job);
        }
        cloud.commit(&records.create(job.znode(ZONE, id), &job));
        id
    }

    fn clone_vm(&mut self) -> JobId {
        let id = VmSnapshotId::from_bytes(self.cloud.new_id());
        let (clone, job) = self.cloud.clone_vm(id, self.location);
        let spec = json!({"name": "", "account": ACCOUNT, "vm": self.vm, "for_clone": clone, "created_ms": self.cloud.now_ms});
        let created = Transaction::default().create(VmSnapshot::path(ZONE, id), &spec);
        self.cloud.submit_with(created, VolumeId::root_of(self.vm), &VolumeCommand::SnapshotVm(id));
        job
    }

    /// Returns the VM's memory and disks, the size of its root volume, and the number of VMs that have disks.
    fn state(&self) -> (u32, Vec<Disk>, u64, usize) {
        let vms = &self.cloud.world().vms;
        let (spec, allocation) = (vms.spec(self.vm).unwrap(), vms.status(self.vm).unwrap());
        let disks = allocation.all_disks(self.vm, spec).iter().map(|it| it.disk).collect();
        (
            spec.size.memory_mib,
            disks,
            spec.size.disk_mib,
            vms.specs().filter(|(_, it)| !it.awaits_disks()).count(),
        )
    }

    fn power(&self) -> VmState {
        VmState::of(self.cloud.world(), self.vm)
    }

    fn progress(&self, job: JobId) -> Option<&Restart> {
        self.cloud.world().jobs[&job].restart.as_deref()
    }

    fn run_until(&mut self, job: JobId, stage: RestartStage) {
        while self.progress(job).unwrap().stage != stage {
            assert!(self.cloud.step(), "{:?}", self.cloud.world().jobs[&job]);
        }
    }

    fn drain_host(&mut self) {
        let host = self.cloud.world().hosts.spec(HOSTS[0]).unwrap();
        let draining = Host { maintenance: true, ..host.record.clone() };
        self.cloud.commit(&Transaction::default().set(path::host(ZONE, HOSTS[0]), host, &draining));
    }

    /// Asserts that a job fails with `reason`, and that the VM's instance keeps running.
    #[track_caller]
    fn assert_refused(mut self, job: JobId, reason: &str) {
        let epoch = |it: &Self| it.cloud.world().vms.status(it.vm).unwrap().epoch;
        let before = (self.state(), epoch(&self), VmState::Running);
        self.cloud.settle();
        let text = self.cloud.failure(job).unwrap().text;
        assert!(text.contains(reason), "{text}");
        assert_eq!((self.state(), epoch(&self), self.power()), before);
        self.cloud.assert_tidy();
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Fault {
    ControllerChanges,
    TasksFail,
    BusyAgentsAreLost,
    /// Every start fails until the job has begun to roll back.
    StartsFail,
    UserStops,
    SourceIsExpunged,
}

fn inject(stage: &mut Stage, job: JobId, fault: Fault) {
    let cloud = &mut stage.cloud;
    match fault {
        Fault::ControllerChanges => (0..4).for_each(|_| cloud.control_with_stale_cache()),
        Fault::TasksFail => {
            cloud.agents.values_mut().for_each(|agent| agent.fails = true);
            cloud.step_agents();
        }
        Fault::BusyAgentsAreLost => cloud.lose_busy_agents(stage.vm),
        Fault::StartsFail => {
            cloud.agents.values_mut().for_each(|agent| agent.fails_starts = true);
            while stage.progress(job).is_none_or(|it| it.failure.is_none()) && stage.cloud.step() {}
            stage.cloud.agents.values_mut().for_each(|agent| agent.fails_starts = false);
        }
        Fault::UserStops => {
            let forced = cloud.rng.bool();
            cloud.submit(stage.vm, &VmCommand::Stop { forced });
        }
        Fault::SourceIsExpunged => drop(cloud.submit(stage.vm, &VmCommand::Destroy { expunge: true })),
    }
}

fn sweep(prepared: &Stage, action: Action) {
    let (mut stage, old) = (prepared.clone(), prepared.state());
    let job = stage.request(action);
    assert_eq!(Action::of(&stage.cloud, &stage.cloud.world().jobs[&job]), Some(action));
    let mut faults =
        vec![Fault::ControllerChanges, Fault::TasksFail, Fault::BusyAgentsAreLost, Fault::UserStops];
    faults.push(if action == Action::CloneVm { Fault::SourceIsExpunged } else { Fault::StartsFail });
    let mut healthy = stage.clone();
    healthy.cloud.complete(job);
    let (new, mut failures) = (healthy.state(), 0);
    assert_ne!(new, old);
    for step in 0.. {
        for &fault in &faults {
            println!("{action:?} in {:?}: {fault:?} at step {step}", stage.location);
            let mut faulted = stage.clone();
            inject(&mut faulted, job, fault);
            faulted.cloud.settle();
            faulted.cloud.assert_tidy();
            let (world, failure) = (faulted.cloud.world(), faulted.cloud.failure(job));
            assert!(world.vm_snapshots.specs().all(|(_, it)| it.for_clone.is_none()));
            if fault == Fault::SourceIsExpunged {
                assert_eq!(failure, None, "the source or the clone must survive");
                continue;
            }
            let power = if fault == Fault::UserStops { VmState::Stopped } else { VmState::Running };
            assert_eq!(faulted.power(), power, "{failure:?}");
            let (mut state, Some(failure)) = (faulted.state(), failure) else {
                let state = faulted.state();
                // A copy that is repeated gets another id.
                assert_eq!(
                    (state.0, state.1 == old.1, state.2, state.3),
                    (new.0, new.1 == old.1, new.2, new.3)
                );
                continue;
            };
            assert_ne!(fault, Fault::ControllerChanges, "{failure:?}");
            failures += 1;
            // A volume never shrinks, so the job reports a growth that stays.
            if state.2 != old.2 {
                assert!(
                    failure.text.contains("larger root volume") || failure.text.contains("changed volumes"),
                    "{failure:?}"
                );
                state.2 = old.2;
            } else if faulted.progress(job).is_some_and(|it| it.was_running) {
                assert!(failure.text.starts_with("the VM is running again and unchanged: "), "{failure:?}");
            }
            // A complete clone stays even if it cannot start.
            assert!(state == old || action == Action::CloneVm && state == new, "{state:?}: {failure:?}");
        }
        stage.cloud.step();
        if stage.cloud.world().jobs[&job].outcome.is_some() {
            break;
        }
    }
    assert!(failures > 0, "no fault has failed {action:?}");
    assert_eq!(healthy.power(), VmState::Running);
    healthy.cloud.assert_nothing_remains_after_deletion();
}

/// The actions take turns among the kinds of storage. `ZABRA_TEST_ROUNDS=3` runs each on every kind.
// Test tags: slow
#[test]
fn action_leaves_the_old_or_the_new_state_after_a_fault_at_any_step() {
    let stages = KINDS.map(Stage::new);
    for round in 0..zabra_testkit::rounds(1).min(stages.len()) {
        for (number, &action) in ACTIONS.iter().enumerate() {
            sweep(&stages[(number + round) % stages.len()], action);
        }
    }
}

#[test]
fn known_obstacle_fails_a_restart_before_the_stop() {
    let prepared = Stage::new(KINDS[0]);
    let refuses = |reason: &str, request: &dyn Fn(&mut Stage) -> JobId| {
        let mut stage = prepared.clone();
        let job = request(&mut stage);
        stage.assert_refused(job, reason);
    };
    refuses("too little free memory", &|it| it.restart(Some(9000), None));
    let huge = VolumeCommand::Resize { size_mib: 100 * CAPACITY_MIB, offering: None };
    refuses("has only", &|it| it.restart(Some(200), Some(huge.clone())));
    let missing = VolumeCommand::RestoreVm(BackupId::from_bytes([9; 16]));
    refuses("the backup no longer exists", &|it| it.restart(None, Some(missing.clone())));
    for &action in ACTIONS.iter().filter(|&&it| it != Action::CloneVm) {
        refuses("a host that is in maintenance", &|it| {
            it.drain_host();
            it.request(action)
        });
    }
    refuses("quota", &|it| {
        // The restore would create the detached volume again.
        let data = it.cloud.world().data_volumes.keys().copied().next().unwrap();
        it.cloud.run(data, &VolumeCommand::Detach);
        let account = json!({"name": "a", "domain": DomainId::ROOT, "role": "user", "standing": "enabled", "created_ms": 0});
        let quota = Quota { limits: [("volume".into(), 2)].into(), ..Quota::default() };
        let records = Transaction::default().create(path::account(ACCOUNT), &account);
        it.cloud.commit(&records.create(Quota::path(ZONE, Holder::Account(ACCOUNT).id()), &quota));
        it.request(Action::Restore)
    });
}

#[test]
fn vm_keeps_its_place_while_it_is_stopped_for_a_change() {
    let mut prepared = Stage::new(KINDS[0]);
    // The VM has 100 MiB, and each VM needs 128 MiB besides its own.
    let free_mib = corral_planner::capacity(prepared.cloud.world(), HOSTS[0]).memory_mib - 100 - 2 * 128;
    let deploy = |stage: &mut Stage, memory_mib: u64| {
        let size = json!({"size": {"cpus": 1, "mhz": 100, "memory_mib": memory_mib, "disk_mib": SIZE_MIB}});
        stage.cloud.request_vm(KINDS[0], true, size).1
    };
    let mut stage = prepared.clone();
    let job = stage.request(Action::Restore);
    stage.run_until(job, RestartStage::Changing);
    let rival = deploy(&mut stage, free_mib + 1);
    stage.cloud.step();
    assert!(stage.cloud.failure(rival).is_some());
    stage.drain_host();
    stage.cloud.complete(job);
    assert_eq!(stage.power(), VmState::Running);

    // The room for a larger size is not reserved, so the VM returns with its old size.
    let job = prepared.request(Action::Scale);
    let usage = Usage::new(prepared.cloud.world(), prepared.cloud.now_ms).of(Holder::Account(ACCOUNT));
    assert_eq!(usage[ResourceType::Memory], 200);
    prepared.cloud.step();
    let rival = deploy(&mut prepared, free_mib);
    prepared.cloud.complete(rival);
    let text = prepared.cloud.failure(job).unwrap().text;
    assert!(text.starts_with("the VM is running again and unchanged") && text.contains("memory"), "{text}");
    assert_eq!((prepared.state().0, prepared.power()), (100, VmState::Running));
}

#[test]
fn restart_records_an_ignored_shutdown_and_starts_no_stopped_vm() {
    let mut stage = Stage::new(KINDS[0]);
    for ignores in [false, true] {
        stage.cloud.agents.values_mut().for_each(|agent| agent.ignores_shutdowns = ignores);
        let job = stage.request(Action::Revert);
        stage.cloud.complete(job);
        assert_eq!(stage.progress(job).unwrap().was_powered_off, ignores);
    }
    stage.cloud.run(stage.vm, &STOP);
    let job = stage.request(Action::ScaleAndGrow);
    stage.cloud.complete(job);
    assert_eq!((stage.state().0, stage.state().2, stage.power()), (200, 2 * SIZE_MIB, VmState::Stopped));
    assert!(!stage.progress(job).unwrap().was_powered_off);
}
