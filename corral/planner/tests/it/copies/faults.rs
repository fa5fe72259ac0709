//! Every job with a fault at each of its steps, and random mixtures of jobs and faults.
//!
//! Test tags: slow
#![expect(clippy::print_stdout, reason = "the output of a failed test names the failed case")]

use corral_model::{
    Agent, JobId, SnapshotCommand, SnapshotId, VmCommand, VmId, VmSnapshotCommand, VmSnapshotId,
    VolumeCommand, VolumeId, VolumeLocation, VolumeOrigin,
};

use super::agents::Name;
use super::cloud::{ANYWHERE, Cloud, HOSTS, STORAGE_HOSTS};
use super::{KINDS, START, STOP, upload};
use crate::simulation::CEPH;

/// A cloud with a stopped VM that has a data volume, a detached volume, and a snapshot of each volume.
#[derive(Clone)]
struct Stage {
    cloud: Cloud,
    vm: VmId,
    root: VolumeId,
    detached: VolumeId,
    of_root: SnapshotId,
    of_detached: SnapshotId,
    of_vm: VmSnapshotId,
}

impl Stage {
    fn new(location: VolumeLocation) -> Self {
        let mut cloud = Cloud::new(0);
        let vm = cloud.deploy(location);
        let root = VolumeId::root_of(vm);
        let (detached, _) = cloud.create_volume(VolumeOrigin::Blank, location, Some(vm));
        cloud.create_volume(VolumeOrigin::Blank, KINDS[1], Some(vm));
        cloud.settle();
        let [(of_root, _), (of_detached, job)] = [root, detached].map(|volume| cloud.snapshot(volume));
        cloud.complete(job);
        cloud.run(detached, &VolumeCommand::Detach);
        cloud.run(vm, &STOP);
        let (of_vm, job) = cloud.snapshot_vm(vm);
        cloud.complete(job);
        cloud.run(vm, &START);
        cloud.run(vm, &STOP);
        Self { cloud, vm, root, detached, of_root, of_detached, of_vm }
    }
}

const fn move_to(to: VolumeLocation) -> VolumeCommand {
    VolumeCommand::Move { to, offering: Some(ANYWHERE) }
}

type Request = fn(&mut Stage, VolumeLocation) -> JobId;

/// The jobs that take a destination.
const TRANSFERS: &[(&str, Request)] = &[
    ("move a detached volume", |it, to| it.cloud.submit(it.detached, &move_to(to))),
    ("move a root volume", |it, to| it.cloud.submit(it.root, &move_to(to))),
    ("create a volume from a snapshot", |it, to| {
        it.cloud.create_volume(VolumeOrigin::Snapshot(it.of_root), to, None).1
    }),
    ("clone a VM and delete the snapshot", |it, to| {
        let (_, job) = it.cloud.clone_vm(it.of_vm, to);
        it.cloud.submit(it.of_vm, &VmSnapshotCommand::Delete);
        job
    }),
    ("revert a moved volume", |it, to| {
        it.cloud.run(it.detached, &move_to(to));
        it.cloud.submit(it.detached, &VolumeCommand::Revert(it.of_detached))
    }),
    ("undo the revert of a moved volume", |it, to| {
        it.cloud.run(it.detached, &VolumeCommand::Revert(it.of_detached));
        it.cloud.run(it.detached, &move_to(to));
        it.cloud.undo().unwrap()
    }),
];

const OTHERS: &[(&str, Request)] = &[
    ("snapshot a running VM's volume", |it, _| {
        it.cloud.run(it.vm, &START);
        it.cloud.snapshot(it.root).1
    }),
    ("snapshot a stopped VM's volume", |it, _| it.cloud.snapshot(it.root).1),
    ("snapshot a detached volume", |it, _| it.cloud.snapshot(it.detached).1),
    ("delete a snapshot", |it, _| it.cloud.submit(it.of_root, &SnapshotCommand::Delete)),
    ("revert a root volume", |it, _| it.cloud.submit(it.root, &VolumeCommand::Revert(it.of_root))),
    ("revert a detached volume", |it, _| {
        it.cloud.submit(it.detached, &VolumeCommand::Revert(it.of_detached))
    }),
    ("template from a volume", |it, _| it.cloud.make_template(it.root, VolumeCommand::MakeTemplate)),
    ("template from a snapshot", |it, _| it.cloud.make_template(it.of_root, SnapshotCommand::MakeTemplate)),
    ("upload", |it, to| it.cloud.create_volume(upload(), to, None).1),
    ("extract", |it, _| it.cloud.extract(it.root)),
    ("snapshot a VM", |it, _| it.cloud.snapshot_vm(it.vm).1),
    ("revert a VM", |it, _| it.cloud.submit(it.root, &VolumeCommand::RevertVm(it.of_vm))),
    ("undo the revert of a VM", |it, _| {
        it.cloud.run(it.root, &VolumeCommand::RevertVm(it.of_vm));
        it.cloud.undo().unwrap()
    }),
    ("delete a VM snapshot", |it, _| it.cloud.submit(it.of_vm, &VmSnapshotCommand::Delete)),
];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Fault {
    ControllerChanges,
    AgentsRestart,
    TasksFail,
    /// The agents that have tasks are lost for long enough that jobs give up. Their copies finish late.
    BusyAgentsAreLost,
    VmIsExpunged,
}

fn inject(stage: &mut Stage, fault: Fault) {
    let cloud = &mut stage.cloud;
    match fault {
        Fault::ControllerChanges => (0..4).for_each(|_| cloud.control_with_stale_cache()),
        Fault::AgentsRestart => cloud.agents.values_mut().for_each(|agent| agent.restart()),
        Fault::TasksFail => {
            cloud.agents.values_mut().for_each(|agent| agent.fails = true);
            cloud.step_agents();
        }
        Fault::BusyAgentsAreLost => cloud.lose_busy_agents(stage.vm),
        Fault::VmIsExpunged => drop(cloud.submit(stage.vm, &VmCommand::Destroy { expunge: true })),
    }
}

/// Runs a job without faults, and then once for each fault and step. `ZABRA_TEST_ROUNDS=10` runs all of these
/// combinations, and the default is a tenth of them.
fn sweep(stage: &Stage, name: &str, request: Request, to: VolumeLocation, rng: &mut fastrand::Rng) {
    let mut stage = stage.clone();
    println!("{name} from {:?} to {to:?}", stage.cloud.world().volume(stage.root).unwrap().location());
    let job = request(&mut stage, to);
    let faults = [
        Fault::ControllerChanges,
        Fault::AgentsRestart,
        Fault::TasksFail,
        Fault::BusyAgentsAreLost,
        Fault::VmIsExpunged,
    ];
    for step in 0.. {
        for fault in faults.into_iter().filter(|_| rng.usize(..10) < zabra_testkit::rounds(1)) {
            println!("  {fault:?} at step {step}");
            let mut faulted = stage.clone();
            inject(&mut faulted, fault);
            faulted.cloud.settle();
            if matches!(fault, Fault::ControllerChanges | Fault::AgentsRestart) {
                assert_eq!(faulted.cloud.failure(job), None);
            }
            faulted.cloud.assert_tidy();
            faulted.cloud.submit(faulted.vm, &START);
            faulted.cloud.settle();
            assert!(
                fault == Fault::VmIsExpunged || faulted.cloud.agents.values().any(|it| !it.guests.is_empty())
            );
        }
        if !stage.cloud.step() {
            break;
        }
    }
    println!("  without faults");
    stage.cloud.complete(job);
    stage.cloud.assert_tidy();
    stage.cloud.assert_nothing_remains_after_deletion();
}

fn sweep_all(from: VolumeLocation) {
    let (stage, mut rng) = (Stage::new(from), fastrand::Rng::with_seed(1));
    for &(name, request) in OTHERS {
        sweep(&stage, name, request, from, &mut rng);
    }
    let other = match from {
        VolumeLocation::Host(_) => VolumeLocation::Host(HOSTS[1]),
        VolumeLocation::Pool(_) => VolumeLocation::Pool(STORAGE_HOSTS[1]),
    };
    for to in KINDS.into_iter().filter(|&to| to != from).chain([other]) {
        for &(name, request) in TRANSFERS {
            sweep(&stage, name, request, to, &mut rng);
        }
    }
}

#[test]
fn move_of_all_local_volumes_survives_a_fault_at_any_step() {
    let mut stage = Stage::new(KINDS[0]);
    stage.cloud.run(stage.detached, &VolumeCommand::Attach { vm: stage.vm, device: None });
    for seed in 0..5 {
        let request: Request = |it, _| it.cloud.move_together(it.vm, HOSTS[1]);
        sweep(&stage, "move a VM", request, KINDS[0], &mut fastrand::Rng::with_seed(seed));
    }
}

// Test tags: suite=sweeps
#[test]
fn jobs_on_local_disks_survive_a_fault_at_any_step() {
    sweep_all(KINDS[0]);
}

// Test tags: suite=sweeps
#[test]
fn jobs_on_a_storage_host_survive_a_fault_at_any_step() {
    sweep_all(KINDS[1]);
}

// Test tags: suite=sweeps
#[test]
fn jobs_on_ceph_survive_a_fault_at_any_step() {
    sweep_all(KINDS[2]);
}

/// Runs a job to its end, and lets `then` use the volume. Then restores a backup from each step of the job, lets the
/// repeated job succeed or fail, and asserts that the volume's latest contents still exist.
fn assert_survives_backups(mut cloud: Cloud, job: JobId, volume: VolumeId, then: impl FnOnce(&mut Cloud)) {
    let mut backups = Vec::new();
    while cloud.world().jobs[&job].outcome.is_none() {
        backups.push(cloud.ensemble.clone());
        cloud.step();
    }
    cloud.complete(job);
    then(&mut cloud);
    let latest = cloud.contents(volume).unwrap();
    let copies = |cloud: &Cloud| {
        let files = cloud.storage.files.iter();
        files.filter(|((_, name), file)| matches!(name, Name::Disk(_)) && file.contents == latest).count()
    };
    assert_eq!(copies(&cloud), 1);
    for (step, backup) in backups.iter().enumerate() {
        for fails in [false, true] {
            let mut cloud = cloud.clone();
            cloud.restore(backup);
            for _ in 0..30 {
                let is_running = cloud.world().jobs[&job].outcome.is_none();
                cloud.agents.values_mut().for_each(|agent| agent.fails = fails && is_running);
                if !cloud.step() {
                    break;
                }
            }
            assert!(copies(&cloud) > 0, "data was lost with the backup of step {step}; tasks fail: {fails}");
            assert!(!cloud.has_garbage(), "{:?}", cloud.world().garbage);
        }
    }
}

fn start_and_stop(cloud: &mut Cloud, vm: VmId) {
    cloud.run(vm, &START);
    cloud.run(vm, &STOP);
}

#[test]
fn move_from_a_backup_does_not_delete_the_only_copy() {
    for (number, from) in KINDS.into_iter().enumerate() {
        println!("from {from:?}");
        let Stage { mut cloud, detached, .. } = Stage::new(from);
        let job = cloud.submit(detached, &move_to(KINDS[(number + 1) % KINDS.len()]));
        assert_survives_backups(cloud, job, detached, |_| {});
    }
}

#[test]
fn revert_from_a_backup_does_not_delete_the_only_copy() {
    for location in KINDS {
        println!("in {location:?}");
        let Stage { mut cloud, vm, root, of_root, .. } = Stage::new(location);
        let job = cloud.submit(root, &VolumeCommand::Revert(of_root));
        assert_survives_backups(cloud, job, root, |cloud| start_and_stop(cloud, vm));
    }
}

#[test]
fn undo_from_a_backup_does_not_delete_the_only_copy() {
    for location in KINDS {
        println!("in {location:?}");
        let Stage { mut cloud, vm, root, of_root, .. } = Stage::new(location);
        cloud.run(root, &VolumeCommand::Revert(of_root));
        let job = cloud.undo().unwrap();
        assert_survives_backups(cloud, job, root, |cloud| start_and_stop(cloud, vm));
    }
}

#[test]
fn creation_from_a_backup_does_not_delete_a_disk_that_was_used_since() {
    for location in KINDS {
        println!("in {location:?}");
        let Stage { mut cloud, vm, .. } = Stage::new(location);
        let (volume, job) = cloud.create_volume(upload(), location, Some(vm));
        assert_survives_backups(cloud, job, volume, |cloud| start_and_stop(cloud, vm));
    }
}

#[test]
fn new_disk_is_deleted_if_the_vm_is_expunged_during_a_move() {
    let mut stage = Stage::new(KINDS[1]);
    let job = stage.cloud.submit(stage.root, &move_to(KINDS[2]));
    while stage.cloud.world().jobs[&job].outcome.is_none() {
        let mut cloud = stage.cloud.clone();
        cloud.submit(stage.vm, &VmCommand::Destroy { expunge: true });
        cloud.settle();
        cloud.assert_tidy();
        stage.cloud.step();
    }
}

fn submit_random_job(cloud: &mut Cloud, vm: VmId) {
    let world = cloud.ensemble.snapshot();
    let volumes: Vec<_> = world.volumes().collect();
    let snapshots: Vec<_> = world.snapshots.specs().filter(|(_, it)| it.vm_snapshot.is_none()).collect();
    let wholes: Vec<_> = world.vm_snapshots.keys().copied().collect();
    let volume = volumes[cloud.rng.usize(..volumes.len())];
    let to = KINDS[cloud.rng.usize(..KINDS.len())];
    let is_stopped = volume.attached.is_none() || world.is_off(vm);
    match (cloud.rng.u8(0..18), cloud.rng.choice(snapshots), cloud.rng.choice(wholes)) {
        (0, ..) => cloud.submit(vm, &START),
        (1 | 2, ..) => cloud.submit(vm, &VmCommand::Stop { forced: true }),
        (3, Some((id, spec)), _) => cloud.submit(spec.volume, &VolumeCommand::Revert(id)),
        (4 | 5, Some((id, _)), _) => cloud.submit(id, &SnapshotCommand::Delete),
        (6, Some((id, _)), _) => cloud.make_template(id, SnapshotCommand::MakeTemplate),
        (7, Some((id, _)), _) => cloud.create_volume(VolumeOrigin::Snapshot(id), to, None).1,
        (8, ..) => cloud.make_template(volume.id, VolumeCommand::MakeTemplate),
        (9, ..) => cloud.extract(volume.id),
        // These agents do not move the disks of running VMs.
        (10, ..)
            if is_stopped
                && world
                    .jobs
                    .values()
                    .all(|job| job.outcome.is_some() || job.decode::<VmCommand>().is_none()) =>
        {
            cloud.submit(volume.id, &move_to(to))
        }
        (11, ..) => cloud.snapshot_vm(vm).1,
        (12, _, Some(id)) => cloud.submit(VolumeId::root_of(vm), &VolumeCommand::RevertVm(id)),
        (13, _, Some(id)) => cloud.submit(id, &VmSnapshotCommand::Delete),
        (14 | 15, ..) => cloud.undo().unwrap_or_else(|| cloud.submit(vm, &STOP)),
        _ => cloud.snapshot(volume.id).1,
    };
}

#[test]
fn concurrent_jobs_with_random_faults_lose_no_data_and_leave_nothing_behind() {
    let stages = KINDS.map(Stage::new);
    for seed in 0..zabra_testkit::rounds(15) {
        println!("seed {seed}");
        let Stage { mut cloud, vm, .. } = stages[seed % stages.len()].clone();
        cloud.rng.seed(1 + seed as u64);
        let agents: Vec<Agent> = cloud.agents.keys().copied().collect();
        for _ in 0..200 {
            let agent = agents[cloud.rng.usize(..agents.len())];
            match cloud.rng.u8(0..100) {
                0..14 => submit_random_job(&mut cloud, vm),
                14..16 => cloud.cut(agent),
                16..21 => cloud.heal(),
                21..24 => cloud.agents.get_mut(&agent).unwrap().fails = true,
                24..26 => cloud.agents.get_mut(&agent).unwrap().is_slow = true,
                26..28 => cloud.agents.get_mut(&agent).unwrap().restart(),
                28..30 => cloud.now_ms += 70_000,
                30..50 => cloud.control_with_stale_cache(),
                50..70 => drop(cloud.control()),
                _ => drop(cloud.step_agents()),
            }
        }
        cloud.settle();
        cloud.assert_tidy();
        cloud.assert_nothing_remains_after_deletion();
    }
}

#[test]
fn host_that_cannot_use_ceph_shares_its_disk_with_one_that_can() {
    let mut cloud = Cloud::new(0);
    let vm = cloud.deploy(VolumeLocation::Host(HOSTS[2]));
    cloud.run(vm, &STOP);
    cloud.run(VolumeId::root_of(vm), &move_to(VolumeLocation::Pool(CEPH)));
    cloud.run(vm, &START);
    cloud.assert_nothing_remains_after_deletion();
}
