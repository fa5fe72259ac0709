//! Default schedules, which back up all VMs of the cloud or of an owner.
//!
//! Test tags: slow

use std::collections::BTreeSet;

use corral_model::RepositoryTask::{Expire, Upload};
use corral_model::{
    AccountId, BackupAssignment, BackupId, BackupOffering, BackupScheduleId, DefaultSchedule, Interval,
    RepositoryCommand, Resource as _, ScheduleRemoval, Transaction, Vm, VmCommand, VmId, path,
};
use corral_planner::controller::backups::{catalog, check_offering_removal};
use serde_json::{Value, json};

use super::alerts::kinds;
use super::cloud::{Cloud, HOUR_MS, MINUTE_MS, OFFERING, REPOSITORY};
use super::schedules::set_quota;

impl Cloud {
    /// Starts a VM that has no backup offering.
    fn deploy_plain(&mut self) -> VmId {
        let vm = self.deploy(100);
        self.commit(&Transaction::default().delete(BackupAssignment::path(self.zone, vm)));
        vm
    }

    /// Creates a default schedule for the start of each hour, with the further or other fields in `changes`.
    fn add_default(&mut self, account: Option<AccountId>, changes: Value) -> BackupScheduleId {
        let mut schedule = json!({
            "account": account, "offering": OFFERING, "series": BackupScheduleId::from_bytes(self.new_id()),
            "interval": "hourly", "minute": 0, "hour": 0, "day": 1, "time_zone": "UTC", "spread_minutes": 0, "keep": 0,
            "saved_ms": self.now_ms, "next_ms": 0,
        });
        schedule.as_object_mut().unwrap().extend(changes.as_object().unwrap().clone());
        let schedule: DefaultSchedule = serde_json::from_value(schedule).unwrap();
        let id = DefaultSchedule::id_of(account, schedule.settings.interval);
        self.commit(&Transaction::default().create(DefaultSchedule::path(self.zone, id), &schedule));
        self.settle();
        id
    }

    fn change_default(&mut self, id: BackupScheduleId, change: impl FnOnce(&mut DefaultSchedule)) {
        let mut schedule = self.world().default_schedules[&id].record.clone();
        change(&mut schedule);
        self.commit(&Transaction::default().overwrite(DefaultSchedule::path(self.zone, id), &schedule));
    }

    fn remove_default(&mut self, id: BackupScheduleId) {
        self.change_default(id, |it| it.removal = Some(ScheduleRemoval::default()));
    }

    fn set_opt_out(&mut self, id: VmId, is_out: bool) {
        let vm = Vm { skips_default_backups: is_out, ..self.world().vms.spec(id).unwrap().record.clone() };
        self.commit(&Transaction::default().overwrite(path::vm(self.zone, id), &vm));
    }

    /// Returns the times at which a VM's ready backups were requested, the oldest first.
    fn times(&self, vm: VmId) -> Vec<i64> {
        let all = catalog(self.world()).remove(&vm).unwrap_or_default();
        all.iter().rev().filter(|it| it.is_ready()).map(|it| it.spec.created_ms).collect()
    }

    fn ready_set(&self) -> BTreeSet<BackupId> {
        self.ready().into_iter().collect()
    }
}

/// Returns a cloud at ten minutes past an hour, with an hourly schedule for all, and VMs that were created after it.
fn covered<const N: usize>(changes: Value) -> (Cloud, BackupScheduleId, [VmId; N]) {
    let mut cloud = Cloud::new(1);
    let id = cloud.add_default(None, changes);
    let mut vms = [(); N].map(|()| cloud.deploy_plain());
    vms.sort();
    (cloud, id, vms)
}

#[test]
fn later_vms_get_backups_and_retention_and_no_lasting_record() {
    let (mut cloud, _, [vm, _]) = covered(json!({"keep": 3}));
    let counts = [(); 7].map(|()| {
        cloud.pass(HOUR_MS);
        cloud.assert_records_match_repository();
        let world = cloud.world();
        assert!(world.backup_turns.is_empty() && world.backup_schedules.is_empty());
        assert!(world.backup_assignments.is_empty());
        cloud.times(vm).len()
    });
    assert_eq!((counts, cloud.ready().len()), ([1, 2, 3, 4, 5, 3, 4], 8));
    assert_eq!(kinds(&mut cloud), [""; 0]);
}

#[test]
fn stopped_vm_is_backed_up_and_destroyed_vm_is_not() {
    let (mut cloud, _, [stopped, destroyed]) = covered(json!({}));
    for vm in [stopped, destroyed] {
        cloud.run(vm, &VmCommand::Destroy { expunge: false }).unwrap();
    }
    cloud.run(stopped, &VmCommand::Recover).unwrap();
    cloud.pass(3 * HOUR_MS);
    assert_eq!([stopped, destroyed].map(|it| cloud.times(it).len()), [3, 0]);
    assert_eq!(kinds(&mut cloud), [""; 0]);
}

#[test]
fn each_vm_has_its_own_time_within_the_spread_in_every_sweep() {
    let (mut cloud, id, vms) = covered::<12>(json!({"spread_minutes": 40}));
    let schedule = cloud.world().default_schedules[&id].record.clone();
    cloud.pass(2 * HOUR_MS + 35 * MINUTE_MS);
    for vm in vms {
        let delays =
            cloud.times(vm).into_iter().map(|at_ms| at_ms - schedule.next_ms - schedule.offset_ms(vm));
        assert_eq!(delays.map(|it| it / 1000).collect::<Vec<_>>(), [0, 3600]);
    }
    let minutes: BTreeSet<_> = vms.iter().map(|&vm| schedule.offset_ms(vm) / MINUTE_MS).collect();
    assert!(minutes.len() > 6 && minutes.last() < Some(&40), "{minutes:?}");
}

#[test]
fn outage_or_clock_change_in_a_sweep_skips_no_vm_and_starts_no_burst() {
    for jump_ms in [30 * HOUR_MS, -30 * HOUR_MS] {
        let (mut cloud, id, vms) = covered::<12>(json!({"spread_minutes": 40}));
        cloud.pass(HOUR_MS);
        let before = cloud.ready().len();
        assert!((1..10).contains(&before), "{before}");
        cloud.now_ms += jump_ms;
        cloud.settle();
        assert_eq!(cloud.ready().len(), before + 1);
        let began_ms = cloud.world().default_schedules[&id].sweep.unwrap().began_ms;
        cloud.pass(began_ms + 40 * MINUTE_MS - cloud.now_ms);
        assert!(vms.iter().all(|&vm| !cloud.times(vm).is_empty()));
    }
}

#[test]
fn hanging_backups_keep_no_other_vm_from_its_turn() {
    let (mut cloud, _, vms) = covered::<6>(json!({"spread_minutes": 5}));
    cloud.withholds = |task| matches!(task, Upload { .. });
    cloud.pass(HOUR_MS);
    assert!(cloud.ready().is_empty());
    assert!(catalog(cloud.world()).keys().eq(&vms));
}

#[test]
fn most_specific_schedule_applies_for_each_interval() {
    let (mut cloud, _, [own, inheriting]) = covered(json!({}));
    let minutes =
        |cloud: &Cloud, vm| cloud.times(vm).iter().map(|it| it / MINUTE_MS % 60).collect::<Vec<_>>();
    cloud.add_default(Some(cloud.admin), json!({"minute": 20}));
    let of_account = cloud.add_default(Some(cloud.user), json!({"minute": 30}));
    let assignment = BackupAssignment { offering: OFFERING };
    cloud.commit(&Transaction::default().create(BackupAssignment::path(cloud.zone, own), &assignment));
    cloud.schedule(own, Interval::Hourly, 0, Value::Null);
    cloud.pass(HOUR_MS);
    assert_eq!([own, inheriting].map(|vm| minutes(&cloud, vm)), [[0], [30]]);

    cloud.remove_default(of_account);
    let hour = (cloud.now_ms / HOUR_MS) % 24;
    cloud.add_default(None, json!({"interval": "daily", "hour": hour, "minute": 45}));
    cloud.pass(HOUR_MS);
    assert_eq!([own, inheriting].map(|vm| minutes(&cloud, vm)), [[0, 45, 0], [30, 45, 0]]);
    let restic = cloud.restic.borrow();
    let mut daily = restic.manifests.values().filter(|it| it.schedule.unwrap().1 == Interval::Daily);
    assert!(daily.all(|it| it.parents().is_empty()), "a daily backup must keep no hourly one alive");
}

#[test]
fn no_change_of_the_applying_schedule_deletes_a_backup() {
    let changes: [fn(&mut Cloud, BackupScheduleId, VmId); 5] = [
        |cloud, _, vm| cloud.set_opt_out(vm, true),
        |cloud, id, _| cloud.remove_default(id),
        |cloud, _, _| _ = cloud.add_default(Some(cloud.user), json!({"keep": 1})),
        |cloud, id, _| {
            cloud.remove_default(id);
            cloud.settle();
            cloud.add_default(None, json!({"keep": 1}));
        },
        |cloud, _, vm| {
            let assignment = BackupAssignment { offering: OFFERING };
            cloud.commit(&Transaction::default().create(BackupAssignment::path(cloud.zone, vm), &assignment));
            cloud.schedule(vm, Interval::Hourly, 1, Value::Null);
        },
    ];
    for (change, added) in changes.into_iter().zip([0, 0, 1, 1, 1]) {
        let (mut cloud, id, [vm]) = covered(json!({"keep": 5}));
        cloud.pass(4 * HOUR_MS);
        let earlier = cloud.ready_set();
        change(&mut cloud, id, vm);
        cloud.pass(4 * HOUR_MS);
        assert!(cloud.ready_set().is_superset(&earlier));
        assert_eq!((earlier.len(), cloud.ready().len()), (4, 4 + added));
        assert_eq!(kinds(&mut cloud), [""; 0]);
    }
}

#[test]
fn default_schedule_deletes_no_backup_of_a_vms_former_schedule() {
    let mut cloud = Cloud::new(1);
    let vm = cloud.deploy(100);
    cloud.schedule(vm, Interval::Hourly, 5, Value::Null);
    cloud.add_default(None, json!({"keep": 1}));
    cloud.pass(3 * HOUR_MS);
    let earlier = cloud.ready_set();
    cloud.commit(&Transaction::default().delete(BackupAssignment::path(cloud.zone, vm)));
    cloud.pass(3 * HOUR_MS);
    assert!(cloud.ready_set().is_superset(&earlier));
    assert_eq!((earlier.len(), cloud.ready().len()), (3, 4));
}

#[test]
fn pending_retention_follows_an_opt_out_and_a_higher_number() {
    for opts_out in [true, false] {
        let (mut cloud, id, [vm]) = covered(json!({"keep": 1}));
        cloud.fails = |_, task| matches!(task, Expire { .. });
        cloud.pass(2 * HOUR_MS);
        assert_eq!((cloud.ready().len(), cloud.world().backup_turns.len()), (2, 1));
        if opts_out {
            cloud.set_opt_out(vm, true);
        } else {
            cloud.change_default(id, |it| it.settings.keep = 2);
        }
        cloud.fails = |_, _| false;
        cloud.now_ms += 40 * MINUTE_MS;
        cloud.run(REPOSITORY, &RepositoryCommand::Expire).unwrap();
        assert_eq!((cloud.ready().len(), cloud.world().backup_turns.len()), (2, 0));
    }
}

#[test]
fn one_alert_names_the_overdue_vms_except_those_that_opted_out() {
    let (mut cloud, _, vms) = covered::<3>(json!({}));
    let name = |cloud: &Cloud, vm| cloud.world().vms.spec(vm).unwrap().name.clone();
    let mut names = [vms[0], vms[1]].map(|vm| name(&cloud, vm));
    names.sort();
    cloud.set_opt_out(vms[2], true);
    cloud.fails = |_, task| matches!(task, Upload { .. });
    cloud.pass(HOUR_MS);
    assert_eq!(kinds(&mut cloud), ["backup-failed"; 2]);
    cloud.pass(HOUR_MS + 5 * MINUTE_MS);
    assert_eq!(kinds(&mut cloud), ["backup-failed", "backup-failed", "backup-overdue"]);
    let alert = cloud.world().alerts.values().find(|it| it.kind == "backup-overdue").unwrap();
    assert!(alert.summary.ends_with(&format!(": {}.", names.join(", "))), "{}", alert.summary);
    cloud.fails = |_, _| false;
    cloud.pass(HOUR_MS);
    assert_eq!(kinds(&mut cloud), [""; 0]);
}

#[test]
fn new_vm_under_an_old_schedule_is_not_overdue() {
    let (mut cloud, _, [id]) = covered(json!({"saved_ms": 0}));
    assert_eq!(kinds(&mut cloud), ["backup-overdue"], "the VM is as old as the schedule");
    let vm = Vm { created_ms: cloud.now_ms, ..cloud.world().vms.spec(id).unwrap().record.clone() };
    cloud.commit(&Transaction::default().overwrite(path::vm(cloud.zone, id), &vm));
    assert_eq!(kinds(&mut cloud), [""; 0]);
}

#[test]
fn owners_quota_refuses_a_backup_with_an_alert() {
    let (mut cloud, _, vms) = covered::<3>(json!({}));
    set_quota(&mut cloud, &json!({"backup": 2}));
    cloud.pass(HOUR_MS);
    assert_eq!((cloud.ready().len(), kinds(&mut cloud)), (2, vec!["backup-failed".to_owned()]));
    let refused = vms.into_iter().find(|&vm| cloud.times(vm).is_empty()).unwrap();
    cloud.set_opt_out(refused, true);
    cloud.settle();
    assert!(kinds(&mut cloud).is_empty() && cloud.world().backup_turns.is_empty());
}

#[test]
fn restore_tests_follow_the_first_backup_and_then_their_interval() {
    let (mut cloud, _, []) = covered(json!({"verify": {"interval": "daily"}}));
    cloud.pass(2 * HOUR_MS);
    let vm = cloud.deploy_plain();
    cloud.pass(24 * HOUR_MS);
    let all = catalog(cloud.world()).remove(&vm).unwrap();
    let tested = all.iter().rev().enumerate().filter(|(_, it)| it.verification().is_some());
    assert_eq!(tested.map(|(hour, _)| hour).collect::<Vec<_>>(), [0, 22]);
    assert!(cloud.world().backup_turns.is_empty());
}

#[test]
fn repair_takes_a_backup_of_a_covered_vm_that_later_expires() {
    let (mut cloud, _, [_]) = covered(json!({"keep": 1}));
    cloud.pass(HOUR_MS);
    cloud.run(REPOSITORY, &RepositoryCommand::Repair).unwrap();
    let repairs = |cloud: &Cloud| cloud.world().backups.specs().filter(|it| it.1.is_from_repair()).count();
    assert_eq!(repairs(&cloud), 1);
    cloud.pass(HOUR_MS);
    assert_eq!((repairs(&cloud), cloud.ready().len()), (0, 1));
}

#[test]
fn schedule_goes_with_its_offering_or_its_account_and_releases_the_bitmaps() {
    let (mut cloud, id, vms) = covered::<7>(json!({}));
    cloud.pass(HOUR_MS);
    assert!(check_offering_removal(cloud.world(), OFFERING).unwrap_err().contains("default backup schedule"));
    cloud.add_default(Some(AccountId::from_bytes([99; 16])), json!({}));
    assert!(cloud.world().default_schedules.keys().eq([&id]));
    cloud.commit(&Transaction::default().delete(BackupOffering::path(cloud.zone, OFFERING)));
    while cloud.control() {}
    assert!(cloud.world().default_schedules.is_empty());
    assert_eq!((cloud.world().bitmap_cleanups.len(), cloud.ready().len()), (vms.len(), vms.len()));
}

#[test]
fn restored_state_repeats_a_sweep_and_deletes_no_newer_backup() {
    let (mut cloud, _, [_, _]) = covered(json!({"keep": 1}));
    cloud.pass(HOUR_MS);
    let saved = cloud.ensemble.clone();
    cloud.pass(HOUR_MS);
    let newer = cloud.ready_set();
    cloud.restore_state(&saved);
    cloud.pass(30 * MINUTE_MS);
    assert!(cloud.ready_set().is_superset(&newer));
    assert_eq!((newer.len(), cloud.ready().len()), (2, 4));
}

#[test]
fn stale_caches_give_each_vm_one_backup_in_a_sweep() {
    for seed in 0..4 {
        let mut cloud = Cloud::new(seed);
        cloud.add_default(None, json!({"keep": 1}));
        let vms = [(); 3].map(|()| cloud.deploy_plain());
        for _ in 0..3 {
            cloud.stale = cloud.ensemble.clone();
            cloud.now_ms += HOUR_MS;
            let began_ms = cloud.now_ms;
            for _ in 0..60 {
                cloud.control_with_stale_cache();
                cloud.step_agents();
                cloud.now_ms += 1;
            }
            cloud.pass(5 * MINUTE_MS);
            for vm in vms {
                assert!(matches!(cloud.times(vm)[..], [at_ms] if at_ms >= began_ms), "seed {seed}");
            }
        }
    }
}
