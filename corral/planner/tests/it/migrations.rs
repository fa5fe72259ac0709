//! Live migration on request, for maintenance and for load balancing.

use corral_model::{EventKind, Placement, VmCommand, VmState};
use corral_planner::controller;

use crate::cloud::{Cloud, Fault};
use crate::disks::Rules;
use crate::{busy_cloud, random_step_with_outages, settled, simulate};

/// Performs one random step with frequent migrations. Faults are rare enough for migrations to reach their
/// late stages.
fn random_step_with_migrations(cloud: &mut Cloud) {
    match cloud.rng.u8(0..40) {
        0..3 => cloud.submit_random_migration(),
        3 => cloud.fault(Fault::AgentRestarts),
        4 => cloud.fault(Fault::PartitionsHeal),
        5 => cloud.take_backup(),
        6..14 => {
            cloud.refresh_view_partly();
            cloud.control_with_an_old_view();
        }
        14..24 => drop(cloud.step_agents(false)),
        _ => return random_step_with_outages(cloud),
    }
    cloud.write();
}

// Test tags: slow
#[test]
fn vm_memory_and_disk_stay_consistent_when_migrations_are_interrupted() {
    let (runs, mut migrations) = (zabra_testkit::rounds(30), 0);
    for seed in 0..runs as u64 {
        let mut cloud = busy_cloud(seed, Rules::ALL);
        simulate(&mut cloud, seed, random_step_with_migrations);
        assert_eq!(cloud.runs_twice(), None, "seed {seed}: a second instance of a VM still runs");
        migrations += cloud.oracle.migrations;
    }
    assert!(migrations >= runs, "only {migrations} migrations completed");
}

#[test]
fn simulation_detects_disk_corruption_if_a_migration_safety_rule_is_disabled() {
    for (rules, left_out) in [
        (Rules { pauses: false, ..Rules::ALL }, "VMs arrive paused"),
        (Rules { confirms: false, ..Rules::ALL }, "the handover waits until the VM has left the source"),
    ] {
        let is_corrupted = |seed| {
            let mut cloud = busy_cloud(seed, rules);
            (0..200).any(|_| {
                random_step_with_migrations(&mut cloud);
                cloud.oracle.corrupted.is_some()
            })
        };
        assert!(
            (0..1000).any(is_corrupted),
            "the simulation found no corruption with this rule disabled: {left_out}"
        );
    }
}

#[test]
fn migration_to_lost_host_fails_and_can_be_retried() {
    let mut cloud = settled(2, 1);
    let vm = *cloud.world().vms.keys().next().unwrap();
    let home = cloud.hosts_of(vm)[0];
    let failure = |cloud: &Cloud, job| cloud.world().jobs[&job].outcome.clone().unwrap().failure;
    let epoch = |cloud: &Cloud| cloud.world().guest_report(vm).unwrap().epoch;
    let (before, job) = (epoch(&cloud), cloud.submit(vm, &VmCommand::Migrate { host: None }));
    cloud.run_for(1);
    assert_eq!(VmState::of(cloud.world(), vm), VmState::Migrating);
    cloud.partition_host(1 - home);
    cloud.run_for(5);
    assert_eq!(
        failure(&cloud, job).unwrap().text,
        "the migration was cancelled: the destination host became unreachable"
    );
    cloud.settle();
    assert_eq!((cloud.hosts_of(vm), epoch(&cloud)), (vec![home], before));

    let job = cloud.submit(vm, &VmCommand::Migrate { host: None });
    cloud.settle();
    assert_eq!(
        (failure(&cloud, job), cloud.hosts_of(vm), cloud.oracle.migrations),
        (None, vec![1 - home], 1)
    );
}

#[test]
fn migration_waits_five_minutes_if_the_agent_on_the_destination_host_is_stopped() {
    let mut cloud = settled(2, 1);
    let vm = *cloud.world().vms.keys().next().unwrap();
    let home = cloud.hosts_of(vm)[0];
    cloud.submit(vm, &VmCommand::Migrate { host: None });
    cloud.run_for(1);
    cloud.stop_agent(1 - home);
    let since_ms = cloud.world().vms[&vm].status.as_ref().unwrap().migration.as_ref().unwrap().since_ms;
    let waits = |minutes: i64| controller::plan(cloud.world(), since_ms + minutes * 60_000).is_empty();
    assert_eq!([waits(4), waits(6)], [true, false]);
}

#[test]
fn failed_migration_does_not_block_draining_other_vms() {
    let mut cloud = settled(2, 2);
    cloud.put_into_maintenance(&[1]);
    cloud.settle();
    cloud.put_into_maintenance(&[0]);
    cloud.hosts.values_mut().nth(1).unwrap().next_start_fails = true;
    let stayed = |cloud: &Cloud| cloud.hosts.values().next().unwrap().running.len();
    cloud.run_for(60);
    assert_eq!(stayed(&cloud), 1);
    cloud.advance_time(61_000);
    cloud.settle();
    assert_eq!(stayed(&cloud), 0, "the failed migration should be retried");
}

#[test]
fn request_to_stop_a_migrating_vm_waits_until_the_vm_is_running_again() {
    let mut cloud = settled(2, 1);
    let vm = *cloud.world().vms.keys().next().unwrap();
    cloud.put_into_maintenance(&cloud.hosts_of(vm));
    cloud.run_for(1);
    cloud.submit(vm, &VmCommand::Stop { forced: false });
    let mut states = Vec::new();
    for _ in 0..50 {
        states.push(VmState::of(cloud.world(), vm));
        cloud.run_for(1);
    }
    states.dedup();
    assert_eq!(states[..2], [VmState::Migrating, VmState::Running]);
    cloud.settle();
    assert_eq!(VmState::of(cloud.world(), vm), VmState::Stopped);
}

#[test]
fn vms_are_rebalanced_across_hosts_only_if_the_zone_enables_balancing() {
    let mut cloud = settled(2, 3);
    cloud.put_into_maintenance(&[0]);
    cloud.settle();
    cloud.put_into_maintenance(&[]);
    let later = |cloud: &mut Cloud| {
        cloud.advance_time(2 * 60 * 60 * 1000);
        cloud.settle();
        cloud.hosts.values().next().unwrap().running.len()
    };
    assert_eq!(later(&mut cloud), 0);
    cloud.set_placement(Placement { balance: true, ..Placement::default() });
    assert!(matches!(later(&mut cloud), 1 | 2));
    later(&mut cloud);
    let migrations = cloud.oracle.migrations;
    later(&mut cloud);
    assert_eq!(cloud.oracle.migrations, migrations, "VMs keep migrating back and forth");
}

#[test]
fn vm_history_omits_migrations_and_reboots_that_a_user_requested() {
    let mut cloud = settled(2, 1);
    let vm = *cloud.world().vms.keys().next().unwrap();
    let history = |cloud: &Cloud| {
        let place = cloud.world().vms[&vm].status.as_ref().unwrap();
        place.history.recent(0).map(|event| event.kind).collect::<Vec<_>>()
    };
    for command in [VmCommand::Migrate { host: None }, VmCommand::Reboot { forced: false }] {
        cloud.submit(vm, &command);
        cloud.settle();
    }
    assert_eq!(history(&cloud), []);

    cloud.put_into_maintenance(&cloud.hosts_of(vm));
    cloud.settle();
    assert_eq!(history(&cloud), [EventKind::Migrated]);

    cloud.put_into_maintenance(&[]);
    cloud.partition_host(cloud.hosts_of(vm)[0]);
    cloud.run_for(20);
    assert_eq!(history(&cloud), [EventKind::Migrated, EventKind::Restarted]);
}
