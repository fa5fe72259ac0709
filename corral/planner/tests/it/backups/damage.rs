//! Reading backups back, checks of a repository, and its repair.

use corral_model::RepositoryTask::{Expire, Prune, Upload};
use corral_model::{BackupCommand, Interval, Maintenance, RepositoryCommand, RepositoryTask};
use corral_planner::controller::backups::{defect, is_good};
use serde_json::json;

use super::alerts::kinds;
use super::cloud::{Cloud, HOUR_MS, MINUTE_MS, REPOSITORY};
use super::repositories::second_cloud;
use super::schedules::{hourly, set_quota};

const VERIFY: BackupCommand = BackupCommand::Verify { boot: None };

const fn reads_back(task: &RepositoryTask) -> bool {
    matches!(task.maintenance(), Some(Maintenance::ReadBack(_)))
}

#[test]
fn last_readable_backup_outlives_inherited_damage_until_the_repair() {
    let (mut cloud, _) = hourly(1);
    cloud.pass(2 * HOUR_MS);
    let good = cloud.ready()[0];
    cloud.restic.borrow_mut().has_bad_pack = true;
    cloud.log.clear();
    cloud.pass(8 * HOUR_MS);
    assert_eq!((cloud.ready().len(), cloud.ready()[0]), (9, good));
    assert_eq!(cloud.count(|task| matches!(task, Expire { .. } | Prune { .. })), 0);
    assert!(cloud.ready().iter().all(|&id| !is_good(cloud.world(), id)));
    assert_eq!(kinds(&mut cloud), ["backup-overdue", "backup-repository-damaged"]);
    assert!(cloud.run(REPOSITORY, &RepositoryCommand::Prune).unwrap_err().contains("repo repair vault"));
    cloud.run(good, &VERIFY).unwrap();
    assert!(is_good(cloud.world(), good));

    assert!(cloud.run(REPOSITORY, &RepositoryCommand::Repair).unwrap_err().contains("could not save 8 of"));
    assert_eq!((cloud.ready().len(), cloud.ready()[0]), (10, good));
    cloud.pass(2 * HOUR_MS);
    assert!(cloud.status().lost.is_empty());
    assert_eq!((cloud.ready().len(), kinds(&mut cloud)), (1, vec![]));
}

#[test]
fn backups_of_repairs_displace_none_and_expire_after_the_next_scheduled_one() {
    for keep in [1, 3] {
        let (mut cloud, _) = hourly(keep);
        set_quota(&mut cloud, &json!({"backup": 2 * keep}));
        cloud.pass(i64::from(keep) * HOUR_MS);
        let scheduled = cloud.ready();
        cloud.restic.borrow_mut().incomplete.insert(*scheduled.last().unwrap());
        for _ in 0..4 {
            cloud.run(REPOSITORY, &RepositoryCommand::Repair).unwrap_err();
            cloud.pass(MINUTE_MS);
        }
        let ready = cloud.ready();
        let (earlier, repairs) = ready.split_at(scheduled.len());
        assert_eq!((earlier, repairs.len()), (&scheduled[..], 4));

        cloud.withholds = reads_back;
        cloud.pass(HOUR_MS);
        assert_eq!(cloud.ready().len(), ready.len() + 1, "nothing expires before the read");
        cloud.withholds = |_| false;
        cloud.pass(MINUTE_MS);
        // An increment may build on the last one.
        assert!(repairs[..3].iter().all(|id| !cloud.ready().contains(id)));
        cloud.pass(6 * HOUR_MS);
        assert!(ready.iter().all(|id| !cloud.ready().contains(id)));
    }
}

#[test]
fn repair_replaces_lost_manifests_or_reports_their_backups() {
    let mut cloud = Cloud::new(1);
    let [vm, other] = [100, 100].map(|mib| cloud.deploy(mib));
    let [full, increment, gone] = [vm, vm, other].map(|it| cloud.back_up(it));
    cloud.restic.borrow_mut().has_bad_pack = true;
    cloud.run(REPOSITORY, &RepositoryCommand::Check).unwrap_err();
    cloud.restic.borrow_mut().manifests.clear();
    cloud.restic.borrow_mut().files.remove(&gone);
    cloud.run(REPOSITORY, &RepositoryCommand::Sync).unwrap();
    assert!(defect(cloud.world(), increment).unwrap().contains("lost the manifest"));

    assert!(cloud.run(REPOSITORY, &RepositoryCommand::Repair).unwrap_err().contains("could not save 1 of"));
    assert!(defect(cloud.world(), gone).is_some());
    cloud.run(REPOSITORY, &RepositoryCommand::Sync).unwrap();
    assert!([full, increment].iter().all(|&id| is_good(cloud.world(), id)));
    cloud.assert_records_match_repository();
}

#[test]
fn increment_whose_parent_was_deleted_elsewhere_is_damaged() {
    let mut cloud = Cloud::new(1);
    let vm = cloud.deploy(100);
    let [full, increment] = [(); 2].map(|()| cloud.back_up(vm));
    cloud.restic.borrow_mut().manifests.remove(&full);
    cloud.run(REPOSITORY, &RepositoryCommand::Sync).unwrap();
    assert!(defect(cloud.world(), increment).unwrap().contains("earlier backup"));
    assert!(cloud.run(REPOSITORY, &RepositoryCommand::Repair).unwrap_err().contains("could not save 1 of"));
}

#[test]
fn chain_is_read_back_only_when_an_older_one_can_expire() {
    let (mut cloud, _) = hourly(3);
    let counts = [(); 9].map(|()| {
        cloud.pass(HOUR_MS);
        cloud.count(reads_back)
    });
    assert_eq!(counts, [0, 0, 0, 0, 0, 1, 1, 1, 2]);
}

#[test]
fn retention_continues_if_reading_takes_longer_than_the_interval() {
    let (mut cloud, _) = hourly(1);
    cloud.withholds = reads_back;
    cloud.pass(4 * HOUR_MS);
    let [_, read, ..] = cloud.ready()[..] else { panic!("{:?}", cloud.ready()) };
    cloud.withholds = |_| false;
    cloud.fails = |_, task| reads_back(task);
    cloud.pass(10 * MINUTE_MS);
    assert_eq!((cloud.ready().len(), cloud.ready()[0]), (3, read));
    assert_eq!(kinds(&mut cloud), ["backup-repository-upkeep"]);
}

#[test]
fn daily_checks_read_one_part_after_the_other() {
    let mut cloud = Cloud::new(1);
    cloud.restic.borrow_mut().has_bad_pack = true;
    let states = [(); 3].map(|()| {
        cloud.now_ms += 25 * HOUR_MS;
        cloud.settle();
        cloud.status().damage.is_some()
    });
    assert_eq!(states, [false, false, true]);
    assert!(cloud.run(REPOSITORY, &RepositoryCommand::Check).unwrap_err().contains("is damaged"));
}

#[test]
fn part_that_cannot_be_checked_is_skipped_after_a_few_attempts() {
    const fn reads_first_part(task: &RepositoryTask) -> bool {
        matches!(task.maintenance(), Some(Maintenance::Check { part: 1, .. }))
    }
    let mut cloud = Cloud::new(1);
    cloud.fails = |_, task| reads_first_part(task);
    cloud.now_ms += 25 * HOUR_MS;
    cloud.pass(4 * HOUR_MS);
    assert_eq!((cloud.count(reads_first_part), cloud.status().checked_ms), (3, None));
    assert_eq!(kinds(&mut cloud), ["backup-repository-upkeep"]);
    cloud.now_ms += 24 * HOUR_MS;
    cloud.settle();
    assert_eq!((cloud.count(reads_first_part), cloud.status().checks), (3, 2));
}

#[test]
fn skipped_part_leaves_the_repository_unchecked_until_it_has_been_read() {
    let mut cloud = Cloud::new(1);
    cloud.fails = |_, task| matches!(task.maintenance(), Some(Maintenance::Check { part: 1, .. }));
    cloud.now_ms += 25 * HOUR_MS;
    cloud.pass(HOUR_MS);
    cloud.fails = |_, _| false;
    for day in 0..32 {
        assert!(cloud.status().unchecked.is_some(), "day {day}");
        assert_eq!(kinds(&mut cloud).contains(&"backup-repository-upkeep".into()), day < 31, "day {day}");
        cloud.now_ms += 25 * HOUR_MS;
        cloud.settle();
    }
    assert_eq!((cloud.status().checks, &cloud.status().unchecked), (33, &None));
}

#[test]
fn failed_check_or_repair_leaves_the_repository_unchecked_until_one_passes() {
    for command in [RepositoryCommand::Check, RepositoryCommand::Repair] {
        let mut cloud = Cloud::new(1);
        cloud.fails = |_, task| task.maintenance().is_some();
        cloud.run(REPOSITORY, &command).unwrap_err();
        cloud.fails = |_, _| false;
        cloud.now_ms += 25 * HOUR_MS;
        cloud.settle();
        assert!(cloud.status().unchecked.is_some() && cloud.status().damage.is_none());
        cloud.run(REPOSITORY, &command).unwrap();
        assert_eq!((kinds(&mut cloud), &cloud.status().unchecked), (vec![], &None));
    }
}

#[test]
fn outage_during_a_periodic_check_leaves_no_mark() {
    let mut cloud = Cloud::new(1);
    cloud.now_ms += 24 * HOUR_MS - 2 * MINUTE_MS;
    cloud.settle();
    cloud.restic.borrow_mut().is_down = true;
    cloud.pass(HOUR_MS);
    assert!(cloud.status().unchecked.is_some());
    cloud.restic.borrow_mut().is_down = false;
    cloud.pass(HOUR_MS);
    assert_eq!((cloud.status().checks, &cloud.status().unchecked, &cloud.status().damage), (1, &None, &None));
}

#[test]
fn clean_check_clears_the_damage_of_a_read_only_repository() {
    let first = Cloud::new(1);
    let mut second = second_cloud(&first, json!({"is_read_only": true}));
    second.restic.borrow_mut().has_bad_pack = true;
    assert!(second.run(REPOSITORY, &RepositoryCommand::Check).unwrap_err().contains("repo check vault"));
    second.restic.borrow_mut().has_bad_pack = false;
    second.run(REPOSITORY, &RepositoryCommand::Check).unwrap();
    assert_eq!(second.status().damage, None);
}

#[test]
fn repair_fails_unless_it_has_read_all_data() {
    let mut cloud = Cloud::new(1);
    cloud.restic.borrow_mut().has_bad_pack = true;
    cloud.restic.borrow_mut().stops_early = true;
    assert!(cloud.run(REPOSITORY, &RepositoryCommand::Repair).unwrap_err().contains("read all data"));
    assert!(cloud.status().damage.is_some() && !cloud.restic.borrow().has_bad_pack);
    cloud.run(REPOSITORY, &RepositoryCommand::Repair).unwrap();
}

#[test]
fn backup_that_a_repair_has_completed_loses_its_defect() {
    let mut cloud = Cloud::new(1);
    let vm = cloud.deploy(100);
    let backup = cloud.back_up(vm);
    cloud.restic.borrow_mut().incomplete.insert(backup);
    cloud.run(backup, &VERIFY).unwrap_err();
    cloud.pass(MINUTE_MS);
    cloud.restic.borrow_mut().incomplete.clear();
    cloud.run(REPOSITORY, &RepositoryCommand::Repair).unwrap();
    assert_eq!((defect(cloud.world(), backup), &cloud.status().damage), (None, &None));
}

#[test]
fn backup_whose_read_failed_during_the_repair_is_read_again() {
    let mut cloud = Cloud::new(1);
    let vm = cloud.deploy(100);
    let backup = cloud.back_up(vm);
    cloud.restic.borrow_mut().incomplete.insert(backup);
    cloud.withholds = |task| matches!(task.maintenance(), Some(Maintenance::Check { .. }));
    let job = cloud.submit(REPOSITORY, &RepositoryCommand::Repair);
    cloud.pass(MINUTE_MS);
    cloud.run(backup, &VERIFY).unwrap_err();
    cloud.pass(MINUTE_MS);
    cloud.restic.borrow_mut().incomplete.clear();
    cloud.withholds = |_| false;
    cloud.outcome(job).unwrap().unwrap();
    assert_eq!(defect(cloud.world(), backup), None);
}

#[test]
fn clean_check_of_a_damaged_repository_says_that_the_finding_is_old() {
    let mut cloud = Cloud::new(1);
    for has_bad_pack in [true, false] {
        cloud.restic.borrow_mut().has_bad_pack = has_bad_pack;
        let error = cloud.run(REPOSITORY, &RepositoryCommand::Check).unwrap_err();
        assert_eq!(error.contains("found no damage"), !has_bad_pack, "{error}");
    }
}

#[test]
fn backup_that_a_repair_cannot_save_is_no_new_damage() {
    let mut cloud = Cloud::new(1);
    let vm = cloud.deploy(100);
    let [lost, increment] = [(); 2].map(|()| cloud.back_up(vm));
    cloud.restic.borrow_mut().incomplete.insert(lost);
    cloud.run(increment, &VERIFY).unwrap_err();
    assert_eq!(kinds(&mut cloud), ["backup-repository-damaged", "restore-test-failed"]);
    assert!(cloud.run(REPOSITORY, &RepositoryCommand::Repair).unwrap_err().contains("could not save 2 of"));
    assert_eq!(kinds(&mut cloud), ["backup-repository-upkeep"]);
    assert!([lost, increment].iter().all(|&id| defect(cloud.world(), id).is_some()));
    cloud.run(lost, &VERIFY).unwrap_err();
    cloud.run(REPOSITORY, &RepositoryCommand::Check).unwrap();
    assert!(cloud.run(REPOSITORY, &RepositoryCommand::Prune).unwrap_err().contains("incomplete backups"));
    for id in [increment, lost] {
        cloud.run(id, &BackupCommand::Delete).unwrap();
    }
    cloud.run(REPOSITORY, &RepositoryCommand::Prune).unwrap();
    assert_eq!(kinds(&mut cloud), [""; 0]);
}

#[test]
fn no_alert_advises_a_deletion_while_new_damage_awaits_its_repair() {
    let mut cloud = Cloud::new(1);
    let vm = cloud.deploy(100);
    let lost = cloud.back_up(vm);
    cloud.restic.borrow_mut().incomplete.insert(lost);
    cloud.run(REPOSITORY, &RepositoryCommand::Repair).unwrap_err();
    assert_eq!(kinds(&mut cloud), ["backup-repository-upkeep"]);
    cloud.restic.borrow_mut().has_bad_pack = true;
    cloud.run(REPOSITORY, &RepositoryCommand::Check).unwrap_err();
    cloud.restic.borrow_mut().is_down = true;
    cloud.run(REPOSITORY, &RepositoryCommand::Sync).unwrap_err();
    assert_eq!(kinds(&mut cloud), ["backup-repository-damaged", "backup-repository-down"]);
}

#[test]
fn repair_succeeds_only_after_its_backups_were_read_back() {
    let mut cloud = Cloud::new(1);
    let vm = cloud.deploy(100);
    cloud.back_up(vm);
    cloud.restic.borrow_mut().has_bad_pack = true;
    cloud.fails = |_, task| matches!(task, Upload { .. });
    let job = cloud.submit(REPOSITORY, &RepositoryCommand::Repair);
    cloud.pass(5 * MINUTE_MS);
    assert!(cloud.outcome(job).unwrap().unwrap_err().contains("the full backup of the VM vm0 failed"));

    cloud.fails = |_, _| false;
    cloud.withholds = |task| matches!(task, Upload { .. });
    let job = cloud.submit(REPOSITORY, &RepositoryCommand::Repair);
    cloud.settle();
    let Some((_, Upload { backup, .. })) = cloud.log.last().cloned() else { panic!("{:?}", cloud.log) };
    cloud.restic.borrow_mut().incomplete.insert(backup);
    cloud.withholds = |_| false;
    assert!(cloud.outcome(job).unwrap().unwrap_err().contains("cannot be read"));
    assert!(cloud.status().damage.is_some());
}

#[test]
fn guest_that_never_boots_keeps_a_bounded_number_of_backups() {
    let mut cloud = Cloud::new(1);
    let vm = cloud.deploy(100);
    cloud.schedule(vm, Interval::Hourly, 2, json!({"interval": "hourly", "boot": {"timeout_seconds": 5}}));
    cloud.pass(HOUR_MS);
    let booted = cloud.ready()[0];
    cloud.restic.borrow_mut().is_unbootable = true;
    cloud.pass(8 * HOUR_MS);
    assert_eq!((cloud.ready().len(), cloud.ready()[0], &cloud.status().damage), (3, booted, &None));
    assert_eq!(kinds(&mut cloud), ["backup-overdue", "restore-test-failed"]);
}
