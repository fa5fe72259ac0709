//! Backups and restores with a fault at each of their steps, and random mixtures of them.
//!
//! Test tags: slow
#![expect(clippy::print_stdout, reason = "the output of a failed test names the failed case")]

use corral_model::{
    Agent, BackupCommand, BackupId, JobId, VmCommand, VmId, VolumeCommand, VolumeId, VolumeLocation,
    VolumeOrigin,
};

use super::cloud::{Cloud, in_backup};
use super::{KINDS, START, STOP};

/// A cloud with a running VM that has two backups.
#[derive(Clone)]
struct Stage {
    cloud: Cloud,
    vm: VmId,
    root: VolumeId,
    backup: BackupId,
}

impl Stage {
    fn new(locations: &[VolumeLocation]) -> Self {
        let mut cloud = Cloud::with_backups();
        let vm = cloud.deploy_with_volumes(locations);
        let [_, backup] = [(); 2].map(|()| cloud.back_up(vm));
        Self { cloud, vm, root: VolumeId::root_of(vm), backup }
    }

    /// Asserts that nothing is left over, and that the VM can still run and be backed up.
    fn assert_healthy(&mut self) {
        self.cloud.settle();
        self.cloud.assert_tidy();
        if self.cloud.world().vms.contains_key(&self.vm) {
            self.cloud.submit(self.vm, &START);
            let next = self.cloud.back_up(self.vm);
            self.cloud.assert_bitmaps(self.vm, next);
        }
    }
}

type Request = fn(&mut Stage) -> JobId;

const REQUESTS: &[(&str, Request)] = &[
    ("back up a running VM", |it| it.cloud.request_backup(it.vm, |_| {}).1),
    ("back up a stopped VM", |it| {
        it.cloud.run(it.vm, &STOP);
        it.cloud.request_backup(it.vm, |_| {}).1
    }),
    ("restore a VM", |it| {
        it.cloud.run(it.vm, &STOP);
        it.cloud.submit(it.root, &VolumeCommand::RestoreVm(it.backup))
    }),
    ("restore a new VM", |it| {
        let location = it.cloud.world().volume(it.root).unwrap().location().unwrap();
        it.cloud.restore_as_new_vm(it.backup, location, true).1
    }),
    ("snapshot a running VM", |it| it.cloud.snapshot_vm(it.vm).1),
];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Fault {
    ControllerChanges,
    AgentsRestart,
    TasksFail,
    VmIsRestarted,
    /// The agents that have tasks are lost for long enough that jobs give up. Their tasks finish late.
    BusyAgentsAreLost,
    VmsAreExpunged,
}

const FAULTS: [Fault; 6] = [
    Fault::ControllerChanges,
    Fault::AgentsRestart,
    Fault::TasksFail,
    Fault::VmIsRestarted,
    Fault::BusyAgentsAreLost,
    Fault::VmsAreExpunged,
];

fn inject(Stage { cloud, vm, .. }: &mut Stage, fault: Fault) {
    match fault {
        Fault::ControllerChanges => (0..4).for_each(|_| cloud.control_with_stale_cache()),
        Fault::AgentsRestart => cloud.agents.values_mut().for_each(|agent| agent.restart()),
        Fault::TasksFail => {
            cloud.agents.values_mut().for_each(|agent| agent.fails = true);
            cloud.step_agents();
        }
        Fault::VmIsRestarted => {
            cloud.submit(*vm, &VmCommand::Stop { forced: true });
            cloud.submit(*vm, &START);
        }
        Fault::BusyAgentsAreLost => cloud.lose_busy_agents(*vm),
        Fault::VmsAreExpunged => {
            for &vm in cloud.ensemble.snapshot().vms.keys() {
                cloud.submit(vm, &VmCommand::Destroy { expunge: true });
            }
        }
    }
}

/// Runs each job once for each fault and step. `ZABRA_TEST_ROUNDS=20` runs all of these combinations, and the default is
/// a twentieth of them.
fn sweep(locations: &[VolumeLocation]) {
    let (start, mut rng) = (Stage::new(locations), fastrand::Rng::with_seed(1));
    for &(name, request) in REQUESTS {
        let mut stage = start.clone();
        let job = request(&mut stage);
        for step in 0.. {
            for fault in FAULTS.into_iter().filter(|_| rng.usize(..20) < zabra_testkit::rounds(1)) {
                println!("{name}: {fault:?} at step {step}");
                let mut faulted = stage.clone();
                inject(&mut faulted, fault);
                faulted.cloud.settle();
                let is_repeated = name.starts_with("back up")
                    && matches!(fault, Fault::AgentsRestart | Fault::TasksFail | Fault::VmIsRestarted);
                if is_repeated || fault == Fault::ControllerChanges {
                    assert_eq!(faulted.cloud.failure(job), None);
                }
                faulted.assert_healthy();
            }
            if !stage.cloud.step() {
                break;
            }
        }
        println!("{name}: without faults");
        stage.cloud.complete(job);
        stage.assert_healthy();
        stage.cloud.assert_nothing_remains_after_deletion();
    }
}

// Test tags: suite=sweeps
#[test]
fn backups_of_local_disks_survive_a_fault_at_any_step() {
    sweep(&[KINDS[0], KINDS[0]]);
}

// Test tags: suite=sweeps
#[test]
fn backups_on_a_storage_host_survive_a_fault_at_any_step() {
    sweep(&[KINDS[1], KINDS[1]]);
}

// Test tags: suite=sweeps
#[test]
fn backups_on_mixed_storage_survive_a_fault_at_any_step() {
    sweep(&[KINDS[2], KINDS[1], KINDS[2]]);
}

#[test]
fn backup_job_from_a_restored_cluster_state_does_not_break_later_increments() {
    let Stage { mut cloud, vm, .. } = Stage::new(&[KINDS[0], KINDS[2]]);
    let (_, job) = cloud.request_backup(vm, |_| {});
    let mut states = Vec::new();
    while cloud.world().jobs[&job].outcome.is_none() {
        states.push(cloud.ensemble.clone());
        cloud.step();
    }
    for (step, state) in states.iter().enumerate().step_by(3) {
        println!("the state of step {step}");
        let mut cloud = cloud.clone();
        cloud.restore_state_only(state);
        cloud.settle();
        let next = cloud.back_up(vm);
        cloud.assert_bitmaps(vm, next);
    }
}

fn submit_random_job(cloud: &mut Cloud, vm: VmId) {
    let backups: Vec<_> = cloud.storage.captures.manifests.keys().copied().collect();
    let (root, to) = (VolumeId::root_of(vm), KINDS[cloud.rng.usize(..KINDS.len())]);
    match (cloud.rng.u8(0..14), cloud.rng.choice(backups)) {
        (0 | 1, _) => cloud.submit(vm, &START),
        (2 | 3, _) => cloud.submit(vm, &VmCommand::Stop { forced: true }),
        (4, Some(id)) => cloud.submit(root, &VolumeCommand::RestoreVm(id)),
        (5, Some(id)) => cloud.restore_as_new_vm(id, to, true).1,
        (6, Some(id)) => cloud.create_volume(VolumeOrigin::Backup(in_backup(id, root)), to, None).1,
        (7 | 8, Some(id)) => cloud.submit(id, &BackupCommand::Delete),
        (9, _) => cloud.snapshot_vm(vm).1,
        _ => cloud.request_backup(vm, |_| {}).1,
    };
}

#[test]
fn concurrent_backups_and_restores_with_random_faults_lose_no_data() {
    let stages = [&KINDS[..], &KINDS[1..], &KINDS[2..]].map(Stage::new);
    for seed in 0..zabra_testkit::rounds(6) {
        println!("seed {seed}");
        let mut stage = stages[seed % stages.len()].clone();
        let (cloud, vm) = (&mut stage.cloud, stage.vm);
        cloud.rng.seed(1 + seed as u64);
        cloud.storage.captures.has_guest_agent = seed % 2 == 0;
        let agents: Vec<Agent> = cloud.agents.keys().copied().collect();
        for _ in 0..400 {
            let agent = agents[cloud.rng.usize(..agents.len())];
            match cloud.rng.u8(0..200) {
                0..7 => submit_random_job(cloud, vm),
                7..9 => cloud.cut(agent),
                9..17 => cloud.heal(),
                17..21 => cloud.agents.get_mut(&agent).unwrap().fails = true,
                21..23 => cloud.agents.get_mut(&agent).unwrap().is_slow = true,
                23..26 => cloud.agents.get_mut(&agent).unwrap().restart(),
                26..28 => cloud.storage.captures.is_hung = true,
                28..36 => cloud.now_ms += 20_000,
                36..60 => cloud.control_with_stale_cache(),
                60..110 => drop(cloud.control()),
                _ => drop(cloud.step_agents()),
            }
        }
        stage.assert_healthy();
        stage.cloud.assert_nothing_remains_after_deletion();
    }
}
