//! The jobs on repositories, and the deletion of backups.

use std::rc::Rc;

use corral_model::RepositoryTask::{Forget, List, Open, Prune, Publish, Read, SaveState, Upload};
use corral_model::released_text::NO_RESTIC;
use corral_model::{
    AccountCommand, Agent, BackupCommand, BackupId, BackupOffering, BackupRepository, BackupState, DomainId,
    HostId, Interval, RepositoryCommand, RepositoryStatus, RepositoryTask, Resource as _, Transaction,
    VolumeLocation, derive_id, path,
};
use corral_planner::controller::{self, Exclusions};
use serde_json::{Value, json};

use super::alerts::kinds;
use super::cloud::{Cloud, HOSTS, HOUR_MS, MINUTE_MS, OFFERING, REPOSITORY, removes};

pub(super) fn second_cloud(first: &Cloud, spec: Value) -> Cloud {
    let mut second = Cloud::empty(1, 2, Rc::clone(&first.restic));
    second.add_repository(spec).unwrap();
    second
}

/// With `ZABRA_TEST_ROUNDS=5` or more, the repository has over 10,000 backups.
// Test tags: suite=sweeps
#[test]
fn empty_cloud_lists_and_forgets_several_pages_of_backups() {
    let count = ((RepositoryTask::LIST_MAX + 20) * zabra_testkit::rounds(1).min(5)) as u64;
    let mut first = Cloud::new(1);
    let vm = first.deploy(100);
    let original = first.back_up(vm);
    let manifest = first.restic.borrow().manifests[&original].clone();
    let copies = (0..count).map(|number| derive_id::<BackupId>(original, number));
    first
        .restic
        .borrow_mut()
        .manifests
        .extend(copies.map(|id| (id, corral_model::Manifest { id, ..manifest.clone() })));
    let mut second = second_cloud(&first, json!({}));
    second.assert_records_match_repository();
    assert!(second.count(|task| matches!(task, List { after: Some(_) })) > 0);
    assert!(
        second.world().backups.specs().all(|(_, it)| it.account == second.admin),
        "the namesake gets no backups"
    );

    assert!(
        second.run(REPOSITORY, &RepositoryCommand::Remove).unwrap_err().contains("delete the offering first")
    );
    second.commit(&Transaction::default().delete(BackupOffering::path(second.zone, OFFERING)));
    second.run(REPOSITORY, &RepositoryCommand::Remove).unwrap();
    assert!(second.world().backups.is_empty() && second.world().backup_repositories.is_empty());
    assert_eq!(first.restic.borrow().manifests.len() as u64, count + 1);
}

#[test]
fn new_controller_finds_the_backups_that_restored_state_lacks() {
    let mut cloud = Cloud::new(1);
    let vm = cloud.deploy(100);
    let (saved, backup) = (cloud.ensemble.clone(), cloud.back_up(vm));
    cloud.restore_state(&saved);
    cloud.pass(2 * MINUTE_MS);
    assert_eq!(cloud.ready(), [], "no sync is due yet");
    let elected = Exclusions { elected_ms: Some(cloud.now_ms), ..Exclusions::default() };
    for transaction in controller::plan_without(cloud.world(), cloud.now_ms, &elected).transactions {
        cloud.commit(&transaction);
    }
    cloud.settle();
    assert_eq!(
        (cloud.ready(), cloud.world().backups.spec(backup).unwrap().account),
        (vec![backup], cloud.user)
    );
}

#[test]
fn failed_addition_leaves_no_records() {
    let mut first = Cloud::new(1);
    let vm = first.deploy(100);
    let ids: Vec<_> = (0..=RepositoryTask::READ_MAX).map(|_| first.back_up(vm)).collect();
    assert_eq!(first.ready(), ids);
    let mut second = Cloud::empty(1, 2, Rc::clone(&first.restic));
    second.fails = |_, task| matches!(task, Read(ids) if ids.len() == 1);
    assert_eq!(second.add_repository(json!({})), Err("permission denied (on host h0)".into()));
    let world = second.world();
    assert!(
        world.backups.is_empty() && world.backup_repositories.is_empty() && world.backup_offerings.is_empty()
    );
}

#[test]
fn directory_that_is_added_on_a_host_without_restic_is_opened_by_another_host() {
    let mut cloud = Cloud::empty(1, 1, Rc::default());
    let mut facts = json!(cloud.world().hosts[&HOSTS[0]].facts.as_deref());
    facts["storage"]["restic_problem"] = NO_RESTIC.into();
    let origin = RepositoryStatus { host: Some(HOSTS[0]), ..RepositoryStatus::default() };
    cloud.commit(
        &Transaction::default()
            .overwrite(path::facts(cloud.zone, HOSTS[0]), &facts)
            .create(BackupRepository::status_path(cloud.zone, REPOSITORY), &origin),
    );
    assert_eq!(cloud.add_repository(json!({})), Ok(()));
    assert_eq!(cloud.status().host, Some(HOSTS[1]));
}

#[test]
fn read_only_repository_is_never_written() {
    let mut lonely = Cloud::empty(1, 3, Rc::default());
    assert_eq!(
        lonely.add_repository(json!({"is_read_only": true})),
        Err("there is no repository (on host h0)".into())
    );
    let mut first = Cloud::new(1);
    let vm = first.deploy(100);
    let backup = first.back_up(vm);
    let mut second = second_cloud(&first, json!({"is_read_only": true}));
    for command in [RepositoryCommand::Prune, RepositoryCommand::SaveState] {
        assert!(second.run(REPOSITORY, &command).unwrap_err().contains("read-only"));
    }
    assert!(second.run(backup, &BackupCommand::Delete).unwrap_err().contains("read-only"));
    second.pass(26 * HOUR_MS);
    assert_eq!(
        second.count(|task| !matches!(
            task,
            Open { may_create: false, maintenance: None } | List { .. } | Read(_)
        )),
        0
    );
}

#[test]
fn periodic_work_leaves_no_jobs_or_events() {
    let mut cloud = Cloud::new(1);
    cloud.pass(25 * HOUR_MS + 5 * MINUTE_MS);
    assert_eq!(cloud.count(|task| matches!(task, List { .. })), 1 + 25 * 4);
    assert_eq!(cloud.count(|task| matches!(task, SaveState)), 26);
    assert_eq!(cloud.count(removes), 1);
    assert!(cloud.world().jobs.is_empty() && cloud.world().events.is_empty());
}

#[test]
fn unreachable_repository_keeps_its_records() {
    let mut cloud = Cloud::new(1);
    let vm = cloud.deploy(100);
    let backup = cloud.back_up(vm);
    cloud.restic.borrow_mut().is_down = true;
    cloud.log.clear();
    cloud.pass(2 * HOUR_MS);
    assert_eq!(
        (cloud.status().problem.as_deref(), cloud.ready()),
        (Some("connection refused (on host h0)"), vec![backup])
    );
    assert!(cloud.log.len() < 30, "{}", cloud.log.len());
    cloud.restic.borrow_mut().is_down = false;
    cloud.pass(6 * MINUTE_MS);
    assert_eq!(cloud.status().problem, None);
}

#[test]
fn sync_that_hangs_times_out() {
    let mut cloud = Cloud::new(1);
    cloud.withholds = |task| matches!(task, List { .. });
    cloud.pass(46 * MINUTE_MS);
    assert!(cloud.status().problem.as_ref().unwrap().contains("did not answer host h0 within 30 minutes"));
}

#[test]
fn sync_names_the_hosts_whose_mount_hangs_and_continues() {
    let mut cloud = Cloud::new(1);
    let vm = cloud.deploy(100);
    let (saved, backup) = (cloud.ensemble.clone(), cloud.back_up(vm));
    cloud.restore_state(&saved);
    cloud.withholds = |task| matches!(task, Open { .. });
    let sync = cloud.submit(REPOSITORY, &RepositoryCommand::Sync);
    cloud.pass(MINUTE_MS);
    assert_eq!(cloud.outcome(sync), None);
    cloud.pass(MINUTE_MS);
    assert_eq!((cloud.outcome(sync), cloud.ready()), (Some(Ok(())), vec![backup]));
    assert_eq!(cloud.status().unseen_by.len(), HOSTS.len());
    cloud.withholds = |_| false;
    cloud.pass(20 * MINUTE_MS);
    assert!(cloud.status().unseen_by.is_empty());
}

// Test tags: slow
#[test]
fn survey_of_hosts_with_large_plans_takes_several_transactions() {
    let mut cloud = Cloud::new(1);
    let zone = json!({"name": "zone", "network": "10.77.0.0", "prefix": 16});
    cloud.commit(&Transaction::default().overwrite(path::zone(cloud.zone), &zone));
    let large = [50, 51, 52, 53, 54, 55].map(|byte| HostId::from_bytes([byte; 16]));
    for id in large {
        cloud.add_host(id, json!({"cpus": 256, "memory_mib": 1 << 20, "disk_mib": 1 << 24, "storage": {}}));
        cloud.open_session(Agent::Host(id), 0);
    }
    (0..5100).for_each(|_| _ = cloud.request_deployment(100));
    cloud.settle();
    let plans = large.map(|id| cloud.data(&path::plan(cloud.zone, id)).len());
    assert!(plans.iter().sum::<usize>() > 900_000, "{plans:?}");

    cloud.fails = |host, _| !HOSTS.contains(&host);
    assert_eq!(cloud.run(REPOSITORY, &RepositoryCommand::Sync), Ok(()));
    assert_eq!(cloud.status().unseen_by, large.map(VolumeLocation::Host).into());
    cloud.fails = |_, _| false;
    assert_eq!(cloud.run(REPOSITORY, &RepositoryCommand::Sync), Ok(()));
    assert!(cloud.status().unseen_by.is_empty());
}

#[test]
fn periodic_work_moves_to_a_host_that_reaches_the_repository() {
    let mut cloud = Cloud::new(1);
    cloud.fails = |host, _| host == HOSTS[0];
    cloud.pass(20 * MINUTE_MS);
    assert_eq!((cloud.status().host, &cloud.status().problem), (Some(HOSTS[1]), &None));
}

#[test]
fn backup_published_after_the_listing_keeps_its_record() {
    let mut cloud = Cloud::new(1);
    let vm = cloud.deploy(100);
    cloud.withholds = |task| matches!(task, List { .. });
    let sync = cloud.submit(REPOSITORY, &RepositoryCommand::Sync);
    assert_eq!(cloud.outcome(sync), None);
    let backup = cloud.back_up(vm);
    cloud.withholds = |_| false;
    assert_eq!((cloud.outcome(sync), cloud.ready()), (Some(Ok(())), vec![backup]));
}

#[test]
fn backup_that_vanished_loses_its_record_with_a_warning() {
    let mut cloud = Cloud::new(1);
    let vm = cloud.deploy(100);
    let [kept, lost] = [(); 2].map(|()| cloud.back_up(vm));
    cloud.restic.borrow_mut().manifests.remove(&lost);
    cloud.run(REPOSITORY, &RepositoryCommand::Sync).unwrap();
    assert_eq!(cloud.ready(), [kept]);
    assert!(
        cloud.world().events.values().any(|it| it.level.is_some() && it.description.contains("no longer in"))
    );
}

#[test]
fn failed_backup_with_a_manifest_becomes_ready() {
    let mut cloud = Cloud::new(1);
    let vm = cloud.deploy(100);
    cloud.fails = |_, task| matches!(task, Publish(_));
    let (backup, _) = cloud.request_backup(vm, false);
    cloud.pass(2 * MINUTE_MS);
    assert!(matches!(cloud.world().backups.status(backup).unwrap().state, BackupState::Failed(_)));
    let publish = cloud.log.iter().find(|(_, task)| matches!(task, Publish(_))).unwrap();
    cloud.restic.borrow_mut().run((cloud.zone, cloud.now_ms), &publish.1).unwrap();
    cloud.run(REPOSITORY, &RepositoryCommand::Sync).unwrap();
    assert_eq!(cloud.ready(), [backup]);
}

#[test]
fn failed_backups_are_bounded_and_pruned() {
    let mut cloud = Cloud::new(1);
    let vm = cloud.deploy(100);
    cloud.fails = |_, task| matches!(task, Publish(_));
    for _ in 0..5 {
        cloud.request_backup(vm, false);
        cloud.pass(50_000);
    }
    assert_eq!((cloud.world().backups.len(), cloud.restic.borrow().files.len()), (3, 5));
    cloud.pass(10 * MINUTE_MS);
    assert_eq!((cloud.count(removes), cloud.restic.borrow().files.len()), (1, 0));
    cloud.now_ms += 7 * 24 * HOUR_MS;
    cloud.settle();
    assert!(cloud.world().backups.is_empty());
}

#[test]
fn removal_and_upload_wait_for_each_other() {
    let mut cloud = Cloud::new(1);
    let vm = cloud.deploy(100);
    cloud.withholds = |task| matches!(task, Upload { .. } | Prune { .. });
    cloud.request_backup(vm, false);
    cloud.settle();
    let prune = cloud.submit(REPOSITORY, &RepositoryCommand::Prune);
    assert_eq!((cloud.outcome(prune), cloud.count(removes)), (None, 0));
    cloud.withholds = |task| matches!(task, Prune { .. });
    cloud.settle();
    let (_, second) = cloud.request_backup(vm, false);
    assert_eq!((cloud.outcome(second), cloud.count(|task| matches!(task, Upload { .. }))), (None, 1));
    cloud.withholds = |_| false;
    assert_eq!([prune, second].map(|job| cloud.outcome(job)), [Some(Ok(())), Some(Ok(()))]);
}

#[test]
fn removal_that_has_waited_long_delays_new_uploads_for_ten_minutes_at_most() {
    let mut cloud = Cloud::new(1);
    let [slow, other] = [100, 100].map(|mib| cloud.deploy(mib));
    cloud.withholds = |task| matches!(task, Upload { .. });
    cloud.request_backup(slow, false);
    cloud.settle();
    cloud.submit(REPOSITORY, &RepositoryCommand::Prune);
    cloud.pass(51 * MINUTE_MS);
    cloud.request_backup(other, false);
    cloud.pass(8 * MINUTE_MS);
    assert_eq!(cloud.count(|task| matches!(task, Upload { .. })), 1);
    cloud.pass(2 * MINUTE_MS);
    assert_eq!(cloud.count(|task| matches!(task, Upload { .. })), 2);
}

#[test]
fn only_the_pruner_removes_data() {
    let mut cloud = Cloud::empty(1, 1, Rc::default());
    cloud.add_repository(json!({"pruner": HOSTS[1]})).unwrap();
    let vm = cloud.deploy(100);
    cloud.commit(&Transaction::default().delete(path::alive(cloud.zone, HOSTS[1])));
    cloud.run(REPOSITORY, &RepositoryCommand::Sync).unwrap();
    assert!(
        cloud.run(REPOSITORY, &RepositoryCommand::Prune).unwrap_err().contains("only host h1 may remove")
    );
    cloud.commit(&Transaction::default().create(path::alive(cloud.zone, HOSTS[1]), &0));
    cloud.schedule(vm, Interval::Hourly, 1, Value::Null);
    cloud.pass(3 * HOUR_MS);
    let removals: Vec<_> =
        cloud.log.iter().filter(|(_, task)| removes(task)).map(|(host, _)| *host).collect();
    assert!(removals.len() > 2 && removals.iter().all(|&host| host == HOSTS[1]), "{removals:?}");
}

#[test]
fn parent_is_deleted_only_after_its_increment() {
    let mut cloud = Cloud::new(1);
    let vm = cloud.deploy(100);
    let [parent, increment] = [(); 2].map(|()| cloud.back_up(vm));
    assert!(cloud.run(parent, &BackupCommand::Delete).unwrap_err().contains("depends on this backup"));
    let jobs = [parent, increment].map(|id| cloud.submit(id, &BackupCommand::Delete));
    assert_eq!(jobs.map(|job| cloud.outcome(job)), [Some(Ok(())), Some(Ok(()))]);
    assert!(cloud.world().backups.is_empty());
    cloud.pass(6 * MINUTE_MS);
    let restic = cloud.restic.borrow();
    assert_eq!((restic.manifests.len(), restic.files.len(), restic.refusals), (0, 0, 0));
}

#[test]
fn backup_stays_ready_after_a_failed_deletion() {
    let mut cloud = Cloud::new(1);
    let vm = cloud.deploy(100);
    let backup = cloud.back_up(vm);
    cloud.fails = |_, task| matches!(task, Forget(_));
    assert_eq!(cloud.run(backup, &BackupCommand::Delete), Err("permission denied (on host h0)".into()));
    assert_eq!(cloud.ready(), [backup]);
    let next = cloud.back_up(vm);
    assert!(cloud.restic.borrow().manifests[&next].parents().is_empty());
}

#[test]
fn backups_of_a_deleted_account_pass_to_the_root_administrator() {
    let mut cloud = Cloud::new(1);
    let vm = cloud.deploy(100);
    cloud.schedule(vm, Interval::Hourly, 1, Value::Null);
    cloud.pass(HOUR_MS);
    let backups = cloud.ready();
    let marked = json!({
        "name": "ada", "domain": DomainId::ROOT, "role": "user", "standing": "disabled", "is_deleting": true, "created_ms": 0,
    });
    let names = [path::catalog_name("accounts", DomainId::ROOT, "ada"), path::names(cloud.zone, cloud.user)];
    let prepared = names.into_iter().fold(Transaction::default(), |all, path| all.create(path, &0));
    cloud.commit(&prepared.overwrite(path::account(cloud.user), &marked));
    cloud.run(cloud.user, &AccountCommand::Delete).unwrap();
    cloud.pass(2 * HOUR_MS);
    let world = cloud.world();
    assert!(world.vms.is_empty() && world.backup_schedules.is_empty() && world.backup_assignments.is_empty());
    assert_eq!((cloud.ready(), world.backups.spec(backups[0]).unwrap().account), (backups, cloud.admin));
    assert!(
        world.events.values().any(|it| it.owner == cloud.admin && it.description.ends_with("project ada"))
    );
}

#[test]
fn prunes_pause_for_a_week_after_a_backup_has_vanished() {
    let mut cloud = Cloud::new(0);
    let vm = cloud.deploy(512);
    let backup = cloud.back_up(vm);
    cloud.restic.borrow_mut().manifests.remove(&backup);
    let prunes = |cloud: &Cloud| cloud.count(|task| matches!(task, Prune { .. }));
    cloud.pass(6 * 24 * HOUR_MS);
    assert_eq!((cloud.ready().len(), prunes(&cloud)), (0, 0));
    assert_eq!(kinds(&mut cloud), ["backups-vanished"]);
    assert!(cloud.run(REPOSITORY, &RepositoryCommand::Prune).unwrap_err().contains("--discard-vanished"));
    cloud.pass(36 * HOUR_MS);
    assert_eq!((prunes(&cloud), kinds(&mut cloud).len()), (1, 0));
}

#[test]
fn requested_prune_notices_a_backup_that_has_vanished_since_the_last_sync() {
    for has_vanished in [false, true] {
        let mut cloud = Cloud::new(0);
        let [deleted, kept] = [(); 2].map(|()| cloud.deploy(512)).map(|vm| cloud.back_up(vm));
        cloud.run(deleted, &BackupCommand::Delete).unwrap();
        cloud.pass(MINUTE_MS);
        if has_vanished {
            cloud.restic.borrow_mut().manifests.remove(&kept);
        }
        assert_eq!(cloud.run(REPOSITORY, &RepositoryCommand::Prune).is_err(), has_vanished);
        assert_eq!(cloud.count(|task| matches!(task, Prune { .. })), usize::from(!has_vanished));
        assert_eq!(kinds(&mut cloud).len(), usize::from(has_vanished));
    }
}

#[test]
fn hold_on_prunes_ends_when_the_last_vanished_backup_returns() {
    let mut cloud = Cloud::new(0);
    let backups = [(); 2].map(|()| cloud.deploy(512)).map(|vm| cloud.back_up(vm));
    let manifests = backups.map(|id| (id, cloud.restic.borrow_mut().manifests.remove(&id).unwrap()));
    cloud.run(REPOSITORY, &RepositoryCommand::Sync).unwrap();
    for (id, manifest) in manifests {
        assert!(kinds(&mut cloud).contains(&"backups-vanished".into()));
        cloud.restic.borrow_mut().manifests.insert(id, manifest);
        cloud.run(REPOSITORY, &RepositoryCommand::Sync).unwrap();
    }
    assert!(!kinds(&mut cloud).contains(&"backups-vanished".into()));
    cloud.run(REPOSITORY, &RepositoryCommand::Prune).unwrap();
}

#[test]
fn prune_that_is_due_before_the_next_sync_spares_a_vanished_backup() {
    for has_vanished in [false, true] {
        let mut cloud = Cloud::new(0);
        let [deleted, kept] = [(); 2].map(|()| cloud.deploy(512)).map(|vm| cloud.back_up(vm));
        cloud.run(deleted, &BackupCommand::Delete).unwrap();
        if has_vanished {
            cloud.restic.borrow_mut().manifests.remove(&kept);
        }
        cloud.pass(8 * MINUTE_MS);
        assert_eq!(cloud.count(|task| matches!(task, Prune { .. })), usize::from(!has_vanished));
    }
}
