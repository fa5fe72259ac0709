//! Simulation tests of the VM lifecycle. The real controller, host and storage pool planners run in a
//! simulated cloud, with random user commands and every fault that Corral claims to survive.
//!
//! Each seed is a different run. `ZABRA_TEST_ROUNDS=100 cargo test --release -p corral-planner --test it`
//! tries a hundred times as many seeds.
#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]

mod alerts;
mod backups;
mod ceph;
mod clocks;
mod cloud;
mod copies;
mod crowded_hosts;
mod disks;
mod ensemble;
mod failed_deployments;
mod guest_disks;
mod host;
mod host_isolation;
mod host_shutdown;
mod maintenance;
mod migrations;
mod moves;
mod networks;
mod partial_rounds;
mod power;
mod quorum;
mod rebalancing;
mod reserve;
mod restorations;
mod settings;
mod simulation;
mod start_order;
mod storage;
mod survival;
mod system_users;
mod transfer;
mod trust;
mod uefi;
mod upgrade;
mod volumes;

use cloud::{Cloud, Fault};
use corral_model::{Placement, TargetState, VmCommand, VmState};
use corral_planner::controller;
use disks::Rules;

/// Performs one random step: a user command, a controller or agent step, or a fault.
fn random_step(cloud: &mut Cloud) {
    match cloud.rng.u8(0..20) {
        0..3 => cloud.deploy(),
        3..7 => cloud.submit_random_command(),
        7 => cloud.fault(Fault::GuestCrashes),
        8 => cloud.fault(Fault::GuestShutsDown),
        9 => cloud.fault(Fault::AgentRestarts),
        10 => cloud.fault(Fault::StartFails),
        11..15 => cloud.control_with_an_old_view(),
        15 => cloud.refresh_view_partly(),
        _ => drop(cloud.step_agents(false)),
    }
    cloud.write();
}

/// Performs one random step in which hosts and storage pools can also fail and return. User commands are
/// rarer, which leaves VMs more time to fail over.
fn random_step_with_outages(cloud: &mut Cloud) {
    match cloud.rng.u8(0..100) {
        0..4 => cloud.deploy(),
        4..8 => cloud.submit_random_command(),
        8..10 => cloud.fault(Fault::GuestCrashes),
        10 => cloud.fault(Fault::GuestShutsDown),
        11 => cloud.fault(Fault::AgentRestarts),
        12 => cloud.fault(Fault::StartFails),
        13..17 => cloud.fault(Fault::HostPartitioned),
        17..22 => cloud.fault(Fault::SessionsExpire),
        22..24 => cloud.fault(Fault::PartitionsHeal),
        24 => cloud.fault(Fault::HostLosesPower),
        25 => cloud.fault(Fault::PoolPartitioned),
        26..28 => cloud.fault(Fault::PoolLosesPower),
        28 => cloud.fault(Fault::BackupIsRestored),
        29 => cloud.take_backup(),
        // Simulate the failure of a machine that holds both the disks and the cluster state.
        30 => [Fault::PoolLosesPower, Fault::BackupIsRestored].into_iter().for_each(|it| cloud.fault(it)),
        31..40 => cloud.refresh_view_partly(),
        40..60 => cloud.control_with_an_old_view(),
        _ => drop(cloud.step_agents(false)),
    }
    cloud.write();
}

/// Creates a cloud with running VMs and takes a backup of it.
fn busy_cloud(seed: u64, rules: Rules) -> Cloud {
    let mut cloud = Cloud::with_pools(seed, 3 + (seed % 2) as u8, 1, rules);
    cloud.set_placement(Placement { balance: true, ..Placement::default() });
    (0..3).for_each(|_| cloud.deploy());
    cloud.settle();
    cloud.take_backup();
    cloud
}

/// Checks that the simulation detects bugs: with znode version checks disabled, a controller with a stale
/// cache must cause some VM to run on two hosts at once.
#[test]
fn vm_can_run_on_two_hosts_if_znode_version_checks_are_disabled() {
    let runs_twice = |seed: &u64| {
        let mut cloud = Cloud::new(*seed, 3);
        cloud.ensemble.checks_versions = false;
        (0..150).any(|_| {
            random_step(&mut cloud);
            cloud.runs_twice().is_some()
        })
    };
    assert!((0..1000).find(runs_twice).is_some(), "the simulation failed to detect a VM that runs twice");
}

/// Checks that the simulation detects bugs: disabling any of the storage pool's fencing rules must let two VM
/// instances write to the same disk.
// Test tags: slow
#[test]
fn disabling_a_fencing_rule_lets_two_hosts_write_to_one_disk() {
    for (rules, left_out) in [
        (Rules { closes: false, ..Rules::ALL }, "earlier exports are closed"),
        (Rules { awaits: false, ..Rules::ALL }, "in-flight requests are awaited"),
        (Rules { syncs: false, ..Rules::ALL }, "write grants are synced"),
    ] {
        let is_corrupted = |seed: &u64| {
            let mut cloud = busy_cloud(*seed, rules);
            (0..200).any(|_| {
                random_step_with_outages(&mut cloud);
                cloud.oracle.corrupted.is_some()
            })
        };
        let seed = (0..1000).find(is_corrupted);

        assert!(seed.is_some(), "the simulation found no corruption with this rule disabled: {left_out}");
    }
}

/// Runs random simulations with local disks. `Cloud::check` asserts the safety invariants after each step.
#[test]
fn vm_never_runs_on_two_hosts_at_once_and_all_jobs_finish() {
    for seed in 0..zabra_testkit::rounds(50) as u64 {
        let mut cloud = Cloud::new(seed, 1 + (seed % 3) as u8);
        simulate(&mut cloud, seed, random_step);
    }
}

#[test]
fn no_two_vm_instances_write_to_the_same_disk_under_all_faults() {
    for seed in 0..zabra_testkit::rounds(50) as u64 {
        let (hosts, pools) = (1 + (seed % 4) as u8, 1 + (seed % 2) as u8);
        let mut cloud = Cloud::with_pools(seed, hosts, pools, Rules::ALL);
        simulate(&mut cloud, seed, random_step_with_outages);
        let twice = cloud.runs_twice().map(|vm| cloud.describe(vm));
        assert_eq!(twice, None, "seed {seed}: a stale instance still runs after its host returned");
    }
}

/// Runs random steps, lets the cloud settle, and asserts that every job has finished and every VM is in its
/// requested state.
fn simulate(cloud: &mut Cloud, seed: u64, step: fn(&mut Cloud)) {
    for _ in 0..150 {
        step(cloud);
        cloud.check();
    }
    cloud.settle();
    for job in cloud.world().jobs.values() {
        assert!(
            job.outcome.is_some(),
            "seed {seed}: a job did not finish: {}",
            job.target
                .id()
                .map_or_else(|| format!("{job:?}\n{}", cloud.describe_all()), |vm| cloud.describe(vm))
        );
    }
    for (&id, entry) in &cloud.world().vms {
        let expected = match entry.status.as_ref().map(|place| place.wanted) {
            Some(TargetState::Running) => Some(VmState::Running),
            Some(TargetState::Stopped) => Some(VmState::Stopped),
            Some(TargetState::Destroyed) => Some(VmState::Destroyed),
            Some(TargetState::Refused) => Some(VmState::Error),
            Some(TargetState::Expunged) | None => None,
        };
        let state = VmState::of(cloud.world(), id);
        // A stopped VM has released its memory, which others may have taken before its turn to start again.
        let is_owed = entry.status.as_ref().is_some_and(|it| it.pending_start.is_some());
        let lacks_room =
            || controller::obstacle(cloud.world(), id, cloud.now_ms).unwrap().contains("too little");
        if state == VmState::Starting && is_owed && lacks_room() {
            continue;
        }
        assert_eq!(Some(state), expected, "seed {seed}: {}", cloud.describe(id));
        let runs = cloud.hosts_of(id).len();
        assert_eq!(runs, usize::from(state == VmState::Running), "seed {seed}: {}", cloud.describe(id));
    }
}

#[test]
fn vm_is_deployed_stopped_started_and_expunged() {
    let mut cloud = Cloud::new(0, 1);
    cloud.deploy();
    cloud.settle();
    let vm = *cloud.world().vms.keys().next().expect("the VM was deployed");
    assert_eq!(VmState::of(cloud.world(), vm), VmState::Running);
    for (command, state) in [
        (VmCommand::Stop { forced: false }, VmState::Stopped),
        (VmCommand::Start { host: None }, VmState::Running),
        (VmCommand::Reboot { forced: false }, VmState::Running),
        (VmCommand::Destroy { expunge: false }, VmState::Destroyed),
        (VmCommand::Recover, VmState::Stopped),
        (VmCommand::Destroy { expunge: false }, VmState::Destroyed),
    ] {
        let job = cloud.submit(vm, &command);
        cloud.settle();
        let outcome = cloud.world().jobs[&job].outcome.clone().expect("the job finished");
        assert_eq!(outcome.failure, None, "{command:?}");
        assert_eq!(VmState::of(cloud.world(), vm), state, "{command:?}");
    }
    cloud.submit(vm, &VmCommand::Expunge);
    cloud.settle();
    assert_eq!(cloud.nodes_about(vm), 0, "the VM's znodes should be deleted");
    assert!(cloud.hosts_are_empty());
}

#[test]
fn deployment_without_an_available_host_fails_with_a_reason_and_frees_the_vm_name() {
    let mut cloud = Cloud::new(0, 1);
    cloud.put_into_maintenance(&[0]);
    cloud.deploy();
    cloud.settle();
    let world = cloud.world();
    let (vm, job) = (*world.vms.keys().next().unwrap(), world.jobs.values().next().unwrap());
    let failure =
        job.outcome.as_ref().and_then(|outcome| outcome.failure.clone()).expect("the deployment fails");
    assert_eq!(failure.text, "no host can accept the VM: 1 host is in maintenance");
    assert_eq!(VmState::of(world, vm), VmState::Error);
    assert_eq!(cloud.names(), 0);
    cloud.submit(vm, &VmCommand::Expunge);
    cloud.settle();
    assert_eq!(cloud.nodes_about(vm), 0);
}

#[test]
fn deploy_without_free_ip_address_fails_and_removes_the_vm() {
    let mut cloud = Cloud::new(0, 1);
    cloud.put_into_maintenance(&[0]);
    for _ in 0..254 {
        cloud.deploy();
    }
    cloud.settle();
    let failures = cloud.world().jobs.values().filter_map(|job| job.outcome.as_ref()?.failure.as_ref());
    assert_eq!(failures.filter(|failure| failure.text.contains("all addresses")).count(), 1);
    assert_eq!(cloud.world().vms.len(), 253);
}

#[test]
fn job_results_are_kept_for_a_day() {
    let mut cloud = Cloud::new(0, 1);
    cloud.deploy();
    cloud.settle();
    cloud.advance_time(23 * 60 * 60 * 1000);
    cloud.settle();
    assert_eq!(cloud.world().jobs.len(), 1);
    cloud.advance_time(2 * 60 * 60 * 1000);
    cloud.settle();
    assert_eq!(cloud.world().jobs.len(), 0);
}

#[test]
fn crashed_vm_is_restarted_unless_it_keeps_crashing() {
    let start = |seed| {
        let mut cloud = Cloud::new(seed, 1);
        cloud.deploy();
        cloud.settle();
        cloud
    };
    let is_restarted =
        |cloud: &Cloud| cloud.world().vms.values().all(|entry| entry.spec.as_ref().unwrap().restart);
    let mut cloud = (0..).map(start).find(is_restarted).expect("half of all VMs have restart enabled");
    let vm = *cloud.world().vms.keys().next().unwrap();
    let mut crash_after = |ms| {
        cloud.advance_time(ms);
        cloud.fault(Fault::GuestCrashes);
        cloud.settle();
        VmState::of(cloud.world(), vm)
    };
    for _ in 0..5 {
        assert_eq!(crash_after(2 * 60 * 60 * 1000), VmState::Running, "old crashes should not count");
    }
    let states = [(); 3].map(|()| crash_after(1000));
    assert_eq!(states, [VmState::Running, VmState::Running, VmState::Stopped], "a VM gets three restarts");
}

#[test]
fn forced_stop_powers_off_vm_whose_shutdown_or_start_hangs() {
    for (command, state) in [
        (VmCommand::Stop { forced: false }, VmState::Stopping),
        (VmCommand::Reboot { forced: true }, VmState::Starting),
    ] {
        let mut cloud = Cloud::new(0, 1);
        cloud.deploy();
        cloud.settle();
        let vm = *cloud.world().vms.keys().next().unwrap();
        cloud.hosts.values_mut().for_each(|host| host.hangs = true);
        cloud.submit(vm, &command);
        cloud.run_for(10);
        assert_eq!(VmState::of(cloud.world(), vm), state);
        assert_eq!(controller::obstacle(cloud.world(), vm, 0).as_deref(), Some("It hangs."));

        cloud.submit(vm, &VmCommand::Stop { forced: true });
        cloud.run_for(10);
        assert_eq!(VmState::of(cloud.world(), vm), VmState::Stopped, "{command:?}");
        assert!(cloud.world().jobs.values().all(|job| job.outcome.is_some()), "{command:?}");
    }
}

/// Creates an idle cloud with one storage pool and the given numbers of hosts and running VMs. All VMs have
/// restart enabled.
fn settled(hosts: u8, vms: usize) -> Cloud {
    let start = |seed| {
        let mut cloud = Cloud::with_pools(seed, hosts, 1, Rules::ALL);
        for _ in 0..vms {
            cloud.deploy();
        }
        cloud.settle();
        cloud
    };
    let is_fine = |cloud: &Cloud| {
        let running = cloud.world().vms.keys().filter(|vm| cloud.hosts_of(**vm).len() == 1).count();
        running == vms && cloud.world().vms.values().all(|entry| entry.spec.as_ref().unwrap().restart)
    };
    (0..).map(start).find(is_fine).expect("half of all VMs have restart enabled")
}

#[test]
fn vms_fail_over_and_old_instances_stop_when_host_returns() {
    let mut cloud = settled(2, 2);
    let homes =
        |cloud: &Cloud| cloud.world().vms.keys().flat_map(|vm| cloud.hosts_of(*vm)).collect::<Vec<_>>();
    cloud.partition_host(0);
    cloud.run_for(20);
    assert!(homes(&cloud).contains(&0), "failover should not wait for the old instance to stop");
    for &vm in cloud.world().vms.keys() {
        assert!(cloud.hosts_of(vm).contains(&1), "{}", cloud.describe(vm));
    }
    cloud.settle();
    assert_eq!(homes(&cloud), [1, 1]);
}

#[test]
fn host_report_from_an_earlier_session_is_ignored() {
    let mut cloud = settled(2, 1);
    let vm = *cloud.world().vms.keys().next().unwrap();
    let home = cloud.hosts_of(vm)[0];
    let plan = |cloud: &Cloud| controller::plan(cloud.world(), 0);
    // Forge a host report that says the VM has stopped, like one from a backup taken before the VM ran.
    cloud.forge_end(vm);
    assert!(!plan(&cloud).is_empty(), "the forged report should trigger a restart");
    cloud.renew_session(home);
    assert!(plan(&cloud).is_empty(), "{:?}", plan(&cloud));
    cloud.settle();
    assert_eq!(cloud.hosts_of(vm), [home], "the VM should have kept running");
}

#[test]
fn graceful_agent_stop_does_not_trigger_failover() {
    for command in [None, Some(VmCommand::Stop { forced: false }), Some(VmCommand::Migrate { host: None })] {
        let mut cloud = settled(2, 1);
        let vm = *cloud.world().vms.keys().next().unwrap();
        let mut stopped_host = cloud.hosts_of(vm)[0];
        if let Some(command) = command {
            cloud.submit(vm, &command);
        }
        if matches!(command, Some(VmCommand::Migrate { .. })) {
            cloud.run_for(1);
            stopped_host = 1 - stopped_host;
        }
        let stale_plan = controller::plan(&cloud.stop_agent(stopped_host), 0);
        assert!(cloud.ensemble.commit(&stale_plan[0]).is_err(), "{command:?}");
    }
}

#[test]
fn stale_vm_instance_is_stopped_even_if_restored_backup_has_no_record_of_the_vm() {
    let mut cloud = settled(2, 1);
    let vm = *cloud.world().vms.keys().next().unwrap();
    let lost = cloud.hosts_of(vm)[0];
    cloud.partition_host(lost);
    cloud.run_for(20);
    cloud.fault(Fault::BackupIsRestored);
    cloud.settle();
    assert_eq!((cloud.world().vms.len(), cloud.hosts_of(vm)), (0, vec![1 - lost]));
}

#[test]
fn vm_runs_on_exactly_one_host_after_removed_host_rejoins() {
    for hosts in [1, 2] {
        let mut cloud = settled(hosts, 1);
        let vm = *cloud.world().vms.keys().next().unwrap();
        cloud.without_host(cloud.hosts_of(vm)[0], Cloud::settle);
        cloud.settle();
        assert_eq!((cloud.hosts_of(vm).len(), VmState::of(cloud.world(), vm)), (1, VmState::Running));
    }
}

#[test]
fn vm_whose_local_disk_was_removed_does_not_start() {
    let mut cloud = Cloud::new(0, 2);
    cloud.deploy();
    cloud.settle();
    let vm = *cloud.world().vms.keys().next().unwrap();
    cloud.without_host(cloud.hosts_of(vm)[0], |cloud| {
        for command in
            [VmCommand::Destroy { expunge: false }, VmCommand::Recover, VmCommand::Start { host: None }]
        {
            cloud.submit(vm, &command);
        }
        cloud.settle();
        assert!(cloud.hosts_of(vm).is_empty());
    });
    cloud.settle();
    cloud.submit(vm, &VmCommand::Start { host: None });
    cloud.settle();
    assert_eq!(cloud.hosts_of(vm).len(), 1, "the VM should start once its host and disk are back");
}

#[test]
fn vm_leaves_the_error_state_when_its_removed_host_returns_with_it() {
    let mut cloud = Cloud::new(0, 2);
    cloud.deploy();
    cloud.settle();
    let vm = *cloud.world().vms.keys().next().unwrap();
    let hosts = cloud.hosts_of(vm);
    cloud.without_host(hosts[0], |cloud| {
        cloud.settle();
        assert_eq!(VmState::of(cloud.world(), vm), VmState::Error);
    });
    cloud.settle();
    assert_eq!(VmState::of(cloud.world(), vm), VmState::Stopped);
    cloud.submit(vm, &VmCommand::Start { host: None });
    cloud.settle();
    assert_eq!(cloud.hosts_of(vm), hosts);
}

#[test]
fn vms_keep_running_during_ensemble_outage() {
    let mut cloud = settled(3, 3);
    let before: Vec<_> = cloud.world().vms.keys().map(|vm| cloud.hosts_of(*vm)).collect();
    (0..3).for_each(|host| cloud.partition_host(host));
    cloud.run_for(50);
    assert_eq!(cloud.world().vms.keys().map(|vm| cloud.hosts_of(*vm)).collect::<Vec<_>>(), before);
}

#[test]
fn host_in_maintenance_is_drained() {
    let mut cloud = settled(2, 3);
    cloud.put_into_maintenance(&[0]);
    cloud.settle();
    for &vm in cloud.world().vms.keys() {
        assert_eq!(cloud.hosts_of(vm), [1], "{}", cloud.describe(vm));
    }
    assert!(cloud.oracle.migrations > 0, "the VMs should have been live-migrated");
    cloud.put_into_maintenance(&[0, 1]);
    cloud.settle();
    for &vm in cloud.world().vms.keys() {
        assert_eq!(cloud.hosts_of(vm), [1], "a VM with no other host should keep running");
        let why = controller::obstacle(cloud.world(), vm, 0).unwrap();
        assert!(
            why.contains(
                "cannot migrate: no host can accept the VM: 1 host already runs the VM, 1 host is in maintenance"
            ),
            "{why}"
        );
    }
}
