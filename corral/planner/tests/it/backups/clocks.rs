//! Backups under a wrong clock.

use corral_model::{
    BackupCommand, BackupId, HostId, RepositoryCommand, RepositoryTask, Transaction, VmId, path,
};
use corral_planner::clocks::lag_ms;
use corral_planner::controller::alerts::{self, Timers};
use corral_planner::controller::backups;
use serde_json::json;

use super::alerts::kinds;
use super::cloud::{Cloud, HOUR_MS, MINUTE_MS, REPOSITORY, removes};
use super::schedules::hourly;
use crate::clocks::YEAR_MS;

/// Sets the clock of a running controller.
fn shift(cloud: &mut Cloud, by_ms: i64) {
    cloud.now_ms += by_ms;
    let world = cloud.ensemble.snapshot();
    cloud.exclusions.note_absent_hosts(&world, cloud.now_ms);
}

fn newest_first(cloud: &Cloud, vm: VmId) -> Vec<BackupId> {
    backups::catalog(cloud.world())[&vm].iter().map(|entry| entry.id).collect()
}

// Test tags: slow
#[test]
fn schedule_replaces_its_misdated_backups_without_an_alert() {
    for jump_ms in [YEAR_MS, 5 * HOUR_MS, -YEAR_MS] {
        let (mut cloud, vm) = hourly(1);
        cloud.pass(2 * HOUR_MS);
        shift(&mut cloud, jump_ms);
        cloud.pass(2 * HOUR_MS);
        shift(&mut cloud, -jump_ms);
        for _ in 0..8 {
            cloud.pass(HOUR_MS);
            let latest = cloud.world().backup_schedules.values().next().unwrap().latest;
            assert_eq!(newest_first(&cloud, vm).first().copied(), latest);
        }
        assert_eq!((cloud.ready().len(), kinds(&mut cloud)), (1, Vec::new()), "{jump_ms}");
    }
}

#[test]
fn backup_follows_those_that_a_restored_state_has_forgotten() {
    let mut cloud = Cloud::new(1);
    let vm = cloud.deploy(100);
    let (first, saved) = (cloud.back_up(vm), cloud.ensemble.clone());
    cloud.now_ms += YEAR_MS;
    let misdated = cloud.back_up(vm);
    cloud.now_ms -= YEAR_MS;
    cloud.restore_state(&saved);
    let last = cloud.back_up(vm);
    assert_eq!(newest_first(&cloud, vm), [last, first]);
    cloud.run(REPOSITORY, &RepositoryCommand::Sync).unwrap();
    assert_eq!(newest_first(&cloud, vm), [last, misdated, first]);

    let mut other = Cloud::empty(2, 2, cloud.restic.clone());
    other.add_repository(json!({})).unwrap();
    assert_eq!(newest_first(&other, vm), [last, misdated, first]);
}

#[test]
fn manifest_has_no_sequence_with_a_right_clock_or_during_the_upgrade() {
    let mut cloud = Cloud::new(1);
    let vm = cloud.deploy(100);
    let first = cloud.back_up(vm);
    cloud.now_ms += YEAR_MS;
    let misdated = cloud.back_up(vm);
    cloud.now_ms -= YEAR_MS;
    let previous = json!({"layout": corral_model::Cloud::PREVIOUS_LAYOUT, "zone": cloud.zone});
    cloud.commit(&Transaction::default().overwrite(path::CLOUD.into(), &previous));
    let last = cloud.back_up(vm);
    assert_eq!(newest_first(&cloud, vm), [last, misdated, first]);
    assert!(cloud.restic.borrow().manifests.values().all(|manifest| manifest.sequence.is_none()));
}

#[test]
fn failures_after_a_misdated_success_raise_alerts() {
    let mut cloud = Cloud::new(1);
    let (vm, verify) = (cloud.deploy(100), BackupCommand::Verify { boot: None });
    cloud.now_ms += YEAR_MS;
    let misdated = cloud.back_up(vm);
    cloud.run(misdated, &verify).unwrap();
    cloud.now_ms -= YEAR_MS;
    let defective = cloud.back_up(vm);
    cloud.restic.borrow_mut().defective.insert(defective);
    cloud.run(defective, &verify).unwrap_err();
    cloud.fails = |_, task| matches!(task, RepositoryTask::Upload { .. });
    cloud.request_backup(vm, false);
    cloud.pass(30 * MINUTE_MS);
    assert_eq!(kinds(&mut cloud), ["backup-failed", "restore-test-failed"]);
}

#[test]
fn retention_waits_only_while_the_controllers_own_clock_is_in_doubt() {
    for (leads_ms, waits) in [(&[YEAR_MS, 0, 0][..], true), (&[0, YEAR_MS], true), (&[0, 0, YEAR_MS], false)]
    {
        let (mut cloud, _) = hourly(1);
        cloud.compare_clocks(leads_ms);
        cloud.pass(3 * HOUR_MS);
        assert_eq!((cloud.ready().len(), cloud.count(removes) == 0), (if waits { 3 } else { 1 }, waits));
        cloud.compare_clocks(&[0; 3]);
        cloud.settle();
        assert_eq!(cloud.ready().len(), 1);
    }
}

#[test]
fn wrong_clock_has_an_alert_until_it_is_corrected() {
    let (mut cloud, mut timers) = (Cloud::new(1), Timers::default());
    let expected = "The clock of host m2 is 365 days behind the clocks of most hosts.";
    for (lead_ms, summary) in [(0, None), (-YEAR_MS, Some(expected)), (MINUTE_MS, None)] {
        cloud.compare_clocks(&[0, 0, lead_ms]);
        for _ in 0..2 {
            cloud.now_ms += MINUTE_MS;
            alerts::plan(cloud.world(), cloud.now_ms, &mut timers)
                .transactions
                .iter()
                .for_each(|it| cloud.commit(it));
        }
        let alert = cloud.world().alerts.values().find(|it| it.is_active() && it.kind == "clock-wrong");
        assert_eq!(alert.map(|it| it.summary.as_str()), summary);
        assert_eq!(lag_ms(cloud.world(), HostId::from_bytes([102; 16])), (-lead_ms).max(0));
    }
}

#[test]
fn events_and_jobs_expire_by_the_uptime() {
    let (mut cloud, vm) = hourly(0);
    cloud.note_uptime();
    let job = cloud.request_backup(vm, false).1;
    cloud.pass(HOUR_MS);
    cloud.note_uptime();
    let event = *cloud.world().events.keys().next().unwrap();
    let remains = |cloud: &mut Cloud| {
        cloud.settle();
        [cloud.world().jobs.contains_key(&job), cloud.world().events.contains_key(&event)]
    };
    cloud.now_ms += YEAR_MS;
    assert_eq!(remains(&mut cloud), [true, true]);
    cloud.stay_up(25 * 60);
    assert_eq!(remains(&mut cloud), [false, true]);
    cloud.now_ms -= YEAR_MS;
    cloud.stay_up(8 * 24 * 60);
    assert_eq!(remains(&mut cloud), [false, false]);
    assert!(cloud.world().events.values().all(|it| it.at_ms <= cloud.now_ms), "misdated events expire too");
}
