//! Snapshot policies, which request snapshots when they are due and delete the oldest ones.

use alloc::collections::BTreeMap;
use alloc::format;
use alloc::vec::Vec;

use corral_model::{
    Interval, Job, JobId, LogEntry, Resource as _, Sequence, Snapshot, SnapshotId, SnapshotPolicy,
    SnapshotPolicyId, SnapshotState, Transaction, Versioned, VolumeCommand, VolumeId, VolumeSpec, derive_id,
    is_misdated, path,
};

use super::checks::{SnapshotsInUse, check_snapshot};
use super::records;
use crate::controller::calendar::{self, Recurrence};
use crate::controller::quota;
use crate::controller::round::Round;
use crate::controller::survey;
use crate::quota::{Amounts, Refusal, ResourceType, admit_growth, written_by};

pub(super) fn plan(round: &mut Round<'_>, in_use: &SnapshotsInUse) {
    let world = round.world;
    if world.snapshot_policies.is_empty() {
        return;
    }
    let mut taken: BTreeMap<(VolumeId, Interval), Vec<(Sequence, SnapshotId)>> = BTreeMap::new();
    for (id, snapshot) in world.snapshots.specs() {
        if let Some(interval) = snapshot.interval {
            let position = records::snapshot_position(world, id, snapshot);
            taken.entry((snapshot.volume, interval)).or_default().push((position, id));
        }
    }
    for (id, policy) in world.snapshot_policies.specs() {
        if round.is_excluded(id) {
            continue;
        }
        let mut taken = taken.remove(&(policy.volume, policy.interval)).unwrap_or_default();
        taken.sort_unstable();
        let newest_first: Vec<_> = taken.into_iter().rev().map(|(_, snapshot)| snapshot).collect();
        // A time that is too far ahead was computed with a wrong clock.
        let is_plausible = policy.next_ms - round.now_ms <= calendar::longest_gap_ms(policy.interval);
        if world.volume(policy.volume).is_none() {
            remove(round, id, policy);
        } else if is_plausible && round.is_before(policy.next_ms) {
            prune(round, id, policy, &newest_first, in_use);
        } else {
            let is_pending = |&id: &SnapshotId| {
                world.snapshots.status(id).is_none_or(|it| it.state == SnapshotState::Creating)
            };
            let is_due = is_plausible && policy.next_ms != 0 && !newest_first.iter().any(is_pending);
            advance(round, id, policy, is_due);
        }
        round.end_decision_about(id);
    }
}

/// Deletes the policy of a volume that was expunged. Its snapshots stay.
fn remove(round: &mut Round<'_>, id: SnapshotPolicyId, policy: &Versioned<SnapshotPolicy>) {
    let removal = Transaction::default()
        .check_absent(VolumeSpec::path(round.zone, policy.volume))
        .check_absent(path::vm(round.zone, policy.volume.vm_if_root()))
        .delete_unchanged(SnapshotPolicy::path(round.zone, id), policy);
    round.push(removal);
}

/// Sets the policy's next time, and requests a snapshot if one `is_due`. The next time is in the future, so any
/// number of missed times gives one snapshot.
fn advance(round: &mut Round<'_>, id: SnapshotPolicyId, policy: &Versioned<SnapshotPolicy>, is_due: bool) {
    let (world, zone) = (round.world, round.zone);
    let next_ms = calendar::next_time(Recurrence::of_policy(policy), round.now_ms, round.utc_offset);
    let ids = |at_ms: i64| -> (JobId, SnapshotId) {
        let job: JobId = derive_id(id, at_ms.unsigned_abs());
        // Tasks and disks of the job take the low numbers.
        (job, derive_id(job, u64::MAX))
    };
    let (job, snapshot) = ids(policy.next_ms);
    // A clock that was ahead has used this time early, which must not cost the snapshot that is due.
    let used_ms = (world.jobs.get(&job).map(|it| it.created_ms))
        .or_else(|| world.snapshots.spec(snapshot).map(|it| it.created_ms));
    let was_early = used_ms.is_some_and(|used_ms| is_misdated(used_ms, round.now_ms));
    let (job, snapshot) = if was_early { ids(round.now_ms + 1) } else { (job, snapshot) };
    // A time repeats if the clock was set back.
    let is_new = !world.jobs.contains_key(&job) && !world.snapshots.contains_key(&snapshot);
    let can_be_taken = is_due && is_new && check_snapshot(world, policy.volume).is_ok();
    let volume =
        world.volume(policy.volume).filter(|volume| can_be_taken && !world.is_suspended(volume.account));
    let verdict = volume.map(|volume| {
        let growth = [(ResourceType::Snapshot, 1), (ResourceType::SecondaryStorage, volume.size_mib)];
        quota::admit(round, volume.account, Amounts::new(&growth))
    });
    if verdict == Some(Err(Refusal::Stale)) {
        return;
    }
    let latest = if verdict == Some(Ok(())) { Some(snapshot) } else { policy.latest };
    let advanced = SnapshotPolicy { next_ms, latest, ..policy.record.clone() };
    round.push(Transaction::default().set(SnapshotPolicy::path(zone, id), policy, &advanced));
    let Some(volume) = volume else { return };
    let spec = records::describe(world, &volume, round.now_ms);
    let description = format!("taking a scheduled snapshot of the volume {}", spec.volume_name);
    let event = LogEntry::new(job.into(), round.now_ms, "SNAPSHOT.CREATE", volume.account, description);
    if let Some(Err(Refusal::Exceeded(text))) = verdict {
        let event = LogEntry { failure: Some(text), ..event.about("Volume", volume.api_id, None) };
        return round.push(event.add_to(zone, Transaction::default()));
    }
    let name = format!("{}_{}", spec.volume_name, calendar::timestamp(round.now_ms));
    let mut spec = Snapshot { name, interval: Some(policy.interval), ..spec };
    spec.notes.tags.clone_from(&policy.notes.tags);
    // The quota of cluster state never prevents a scheduled snapshot, so it must bound the tags instead.
    if !spec.notes.tags.is_empty() {
        let tagged = Transaction::default().create(Snapshot::path(zone, snapshot), &spec);
        if let Err(text) = admit_growth(world, &written_by(&tagged), &tagged) {
            spec.notes.tags.clear();
            let (id, action) = (derive_id(job, u64::MAX - 1), format!("tagging the snapshot {}", spec.name));
            let refusal = LogEntry::new(id, round.now_ms, "CREATE_TAGS", volume.account, action);
            let refusal =
                LogEntry { failure: Some(text), ..refusal.about("Snapshot", snapshot.into(), None) };
            round.push(refusal.add_to(zone, Transaction::default()));
        }
    }
    let request = Job::new(volume.id, &VolumeCommand::Snapshot(snapshot), volume.account, None, round.now_ms);
    let created = Transaction::default().create(Snapshot::path(zone, snapshot), &spec);
    let created = created.create(request.znode(zone, job), &request);
    round.push(event.about("Snapshot", snapshot.into(), None).add_to(zone, created));
    quota::push_claims(round);
}

/// Deletes the oldest snapshot that the policy no longer keeps. Only complete snapshots count as kept, so a
/// failed one never displaces a good one. A failed snapshot stays visible until the next attempt has ended.
fn prune(
    round: &mut Round<'_>,
    id: SnapshotPolicyId,
    policy: &Versioned<SnapshotPolicy>,
    newest_first: &[SnapshotId],
    in_use: &SnapshotsInUse,
) {
    let (world, zone) = (round.world, round.zone);
    let latest = policy.latest.and_then(|snapshot| world.snapshots.status(snapshot));
    let has_succeeded = latest.is_some_and(|latest| latest.state == SnapshotState::Ready);
    let (mut kept, mut surplus, mut is_latest) = (Vec::new(), None, true);
    for &snapshot in newest_first {
        let Some(allocation) = world.snapshots.status(snapshot) else { continue };
        match allocation.state {
            SnapshotState::Creating => continue,
            SnapshotState::Failed(_) if survey::is_missing(world, snapshot) => continue,
            SnapshotState::Ready if kept.len() < policy.keep.max(1) as usize => {
                kept.push((snapshot, allocation))
            }
            SnapshotState::Ready if !has_succeeded => {}
            SnapshotState::Failed(_) if is_latest => {}
            _ if in_use.contains_key(&snapshot) || !allocation.readers.is_empty() => {}
            SnapshotState::Ready | SnapshotState::Failed(_) => surplus = Some(snapshot),
        }
        is_latest = false;
    }
    let Some(surplus) = surplus.filter(|_| !round.expiry.is_suspended()) else { return };
    if !records::claim(round, kept.iter().map(|&(snapshot, _)| snapshot).chain([surplus])) {
        return;
    }
    // A user may have deleted one of the newer snapshots, or changed the policy.
    let mut unchanged = Transaction::default().check(SnapshotPolicy::path(zone, id), policy);
    for (snapshot, allocation) in kept {
        unchanged = unchanged.check(Snapshot::status_path(zone, snapshot), allocation);
    }
    let removal = records::delete(round, unchanged, surplus);
    round.push(removal);
}
