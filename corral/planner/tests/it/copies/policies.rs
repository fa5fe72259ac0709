//! Scheduled snapshots and their retention.

use corral_model::{
    DomainId, Quota, Resource as _, SnapshotCommand, SnapshotId, SnapshotPolicy, SnapshotPolicyId,
    SnapshotState, Transaction, VolumeId, path,
};
use corral_planner::controller;
use corral_planner::quota::Holder;
use serde_json::json;

use super::KINDS;
use super::cloud::{Cloud, HOUR_MS};
use crate::simulation::ZONE;

const POLICY: SnapshotPolicyId = SnapshotPolicyId::from_bytes([7; 16]);

/// Creates a cloud with a running VM whose root volume has an hourly policy that keeps two snapshots.
pub(super) fn scheduled() -> (Cloud, VolumeId) {
    let mut cloud = Cloud::new(0);
    let volume = VolumeId::root_of(cloud.deploy(KINDS[1]));
    let policy = json!({
        "volume": volume, "interval": "hourly", "minute": 15, "hour": 0, "day": 0, "time_zone": "UTC", "keep": 2,
        "next_ms": 0,
    });
    cloud.commit(&Transaction::default().create(SnapshotPolicy::path(ZONE, POLICY), &policy));
    cloud.settle();
    (cloud, volume)
}

fn next_ms(cloud: &Cloud) -> i64 {
    cloud.world().snapshot_policies[&POLICY].next_ms
}

/// Returns the policy's snapshots, the oldest first, each with whether it is complete.
fn taken(cloud: &Cloud) -> Vec<(SnapshotId, bool)> {
    let snapshots = &cloud.world().snapshots;
    let mut all: Vec<_> = snapshots.specs().filter(|(_, spec)| spec.interval.is_some()).collect();
    all.sort_by_key(|(_, spec)| spec.created_ms);
    let is_ready = |id| snapshots.status(id).is_some_and(|it| it.state == SnapshotState::Ready);
    all.into_iter().map(|(id, _)| (id, is_ready(id))).collect()
}

/// Advances to the policy's next time, and runs until the cloud is idle.
pub(super) fn take_next(cloud: &mut Cloud, fails: bool) {
    cloud.now_ms = next_ms(cloud);
    (0..3).for_each(|_| cloud.control_with_stale_cache());
    for _ in 0..3 {
        cloud.agents.values_mut().for_each(|agent| agent.fails = fails);
        cloud.step();
    }
    cloud.settle();
    cloud.assert_tidy();
}

#[test]
fn policy_keeps_its_newest_snapshots_and_all_manual_ones() {
    let (mut cloud, volume) = scheduled();
    assert_eq!((taken(&cloud), next_ms(&cloud) % HOUR_MS), (Vec::new(), 15 * 60_000));
    let idle = controller::plan_without(cloud.world(), cloud.now_ms, &controller::Exclusions::default());
    assert_eq!((idle.transactions, idle.wake_ms), (Vec::new(), Some(next_ms(&cloud))));
    let (manual, _) = cloud.snapshot(volume);
    let mut all = Vec::new();
    for count in 1..=5_usize {
        take_next(&mut cloud, false);
        all.extend(taken(&cloud).pop());
        assert_eq!(taken(&cloud), all[count.saturating_sub(2)..]);
    }
    assert!(cloud.world().snapshots.contains_key(&manual));
    cloud.assert_nothing_remains_after_deletion();
}

#[test]
fn scheduled_snapshot_is_skipped_with_an_event_at_the_quota() {
    let (mut cloud, volume) = scheduled();
    let account = cloud.world().volume(volume).unwrap().account;
    let owner = json!({ "name": "ada", "domain": DomainId::ROOT, "role": "user", "created_ms": 0 });
    let quota = Quota::path(ZONE, Holder::Account(account).id());
    let limited = Transaction::default().create(path::account(account), &owner);
    cloud.commit(&limited.create(quota, &json!({ "limits": { "snapshot": 1 } })));
    (0..2).for_each(|_| take_next(&mut cloud, false));
    assert_eq!(taken(&cloud).len(), 1);
    let events = cloud.world().events.values();
    let is_refused =
        events.map(|event| event.failure.as_ref().is_some_and(|text| text.contains("quota of snapshots")));
    assert!(is_refused.eq([false, true]));
}

#[test]
fn failed_snapshots_never_displace_good_ones() {
    let (mut cloud, _) = scheduled();
    (0..2).for_each(|_| take_next(&mut cloud, false));
    let good = taken(&cloud);
    for _ in 0..3 {
        take_next(&mut cloud, true);
        assert!(matches!(taken(&cloud)[..], [a, b, (_, false)] if [a, b] == good[..]), "{:?}", taken(&cloud));
    }
    take_next(&mut cloud, false);
    assert!(matches!(taken(&cloud)[..], [b, (_, true)] if b == good[1]));
}

#[test]
fn lower_limit_deletes_nothing_until_a_new_snapshot_has_succeeded() {
    let (mut cloud, _) = scheduled();
    (0..2).for_each(|_| take_next(&mut cloud, false));
    let (good, known) = (taken(&cloud), cloud.world().snapshot_policies[&POLICY].clone());
    let saved = SnapshotPolicy { keep: 1, next_ms: 0, latest: None, ..known.record.clone() };
    cloud.commit(&Transaction::default().set(SnapshotPolicy::path(ZONE, POLICY), &known, &saved));
    cloud.settle();
    assert_eq!(taken(&cloud), good);
    take_next(&mut cloud, true);
    assert_eq!(taken(&cloud)[..2], good);
    take_next(&mut cloud, false);
    assert!(matches!(taken(&cloud)[..], [new @ (_, true)] if !good.contains(&new)));
}

#[test]
fn missed_times_give_one_snapshot() {
    let (mut cloud, _) = scheduled();
    cloud.now_ms = next_ms(&cloud) + 10 * HOUR_MS;
    cloud.settle();
    assert_eq!((taken(&cloud).len(), next_ms(&cloud)), (1, cloud.now_ms + HOUR_MS));
}

#[test]
fn times_are_skipped_while_a_snapshot_is_unfinished() {
    let (mut cloud, _) = scheduled();
    cloud.agents.values_mut().for_each(|agent| agent.is_slow = true);
    for _ in 0..3 {
        cloud.now_ms = next_ms(&cloud);
        while cloud.step() {}
    }
    cloud.settle();
    assert!(matches!(taken(&cloud)[..], [(_, true)]));
}

#[test]
fn policy_recovers_from_a_clock_that_was_far_ahead() {
    let (mut cloud, _) = scheduled();
    let right_ms = next_ms(&cloud);
    cloud.now_ms += 1000 * HOUR_MS;
    cloud.settle();
    cloud.now_ms = right_ms + 1;
    cloud.settle();
    assert_eq!(next_ms(&cloud), right_ms + HOUR_MS);
}

#[test]
fn retention_does_not_count_a_snapshot_that_a_user_has_just_deleted() {
    let (mut cloud, _) = scheduled();
    (0..2).for_each(|_| take_next(&mut cloud, false));
    cloud.now_ms = next_ms(&cloud);
    while taken(&cloud).iter().filter(|(_, is_ready)| *is_ready).count() < 3 {
        cloud.step();
    }
    let (before, stale) = (taken(&cloud), controller::plan(cloud.world(), cloud.now_ms));
    cloud.submit(before[2].0, &SnapshotCommand::Delete);
    cloud.control();
    assert!(cloud.ensemble.commit(&stale[0]).is_err());
    cloud.settle();
    assert_eq!(taken(&cloud), before[..2]);
}
