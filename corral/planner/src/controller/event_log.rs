//! Keeps the event log within its limits of age and size.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;

use corral_model::released_text::network_timeout;
use corral_model::{
    AccountId, Job, JobId, LogEntry, LogEntryId, Resource as _, Scope, Transaction, World, settings,
};

use super::round::Round;
use crate::expiry::Expiry;

const DAY_MS: i64 = 24 * 60 * 60 * 1000;

/// The maximum number of entries that one round deletes.
const PRUNED_MAX: usize = 500;

/// Deletes expired and surplus entries. Takes constant time if there are none.
pub(super) fn plan(round: &mut Round<'_>) {
    // A round that has other work may be handling a failover.
    if !round.is_idle() && round.world.events.len() < 2 * capacity(round.world) {
        return;
    }
    for id in prunable(round.world, round.now_ms) {
        if !round.is_excluded(id) {
            round.push(Transaction::default().delete(LogEntry::path(round.zone, id)));
            round.end_decision_about(id);
        }
    }
}

fn capacity(world: &World) -> usize {
    world.setting(&settings::EVENT_PURGE_COUNT, Scope::Cloud) as usize
}

/// Returns a function that says whether an event with a given time has expired.
pub fn has_event_expired(world: &World, now_ms: i64) -> impl Fn(i64) -> bool + Copy {
    let expiry = Expiry::new(world, now_ms);
    let kept_ms = world.setting(&settings::EVENT_PURGE_DELAY, Scope::Cloud) as i64 * DAY_MS;
    move |at_ms| expiry.has_passed(at_ms, kept_ms)
}

fn prunable(world: &World, now_ms: i64) -> Vec<LogEntryId> {
    let (has_expired, times) =
        (has_event_expired(world, now_ms), || world.events.iter().map(|(&id, entry)| (id, entry.at_ms)));
    let oldest = times().take_while(|&(_, at_ms)| at_ms <= now_ms && has_expired(at_ms));
    // The entries from a clock that was ahead are at the end of the log.
    let misdated = times().rev().take_while(|&(_, at_ms)| at_ms > now_ms && has_expired(at_ms));
    let expired: Vec<_> = oldest.chain(misdated).take(PRUNED_MAX).map(|(id, _)| id).collect();
    let capacity = capacity(world);
    if !expired.is_empty() || world.events.len() <= capacity {
        return expired;
    }
    // The account that made the most changes loses its oldest entries, so that it cannot push out those of others.
    let mut by_actor: BTreeMap<Option<AccountId>, Vec<LogEntryId>> = BTreeMap::new();
    for (&id, entry) in world.events.iter().rev() {
        by_actor.entry(entry.actor.as_ref().and_then(|actor| Some(actor.ids?.1))).or_default().push(id);
    }
    // Deleting a hundredth more makes this scan rare.
    let surplus = (world.events.len() - capacity + capacity / 100).min(PRUNED_MAX);
    (0..surplus).filter_map(|_| by_actor.values_mut().max_by_key(|ids| ids.len())?.pop()).collect()
}

/// Returns the transaction that copies the failure of an expiring job into the job's entry.
pub(super) fn keep_failure(round: &Round<'_>, id: JobId, job: &Job) -> Transaction {
    let failure = job.outcome.as_ref().and_then(|outcome| outcome.failure.as_ref());
    let key = LogEntryId::of(job.created_ms, id.into());
    let known = round.world.events.get(&key).filter(|entry| !entry.is_deleted);
    let Some((failure, known)) = failure.zip(known) else { return Transaction::default() };
    let text = network_timeout(job, failure).unwrap_or(&failure.text);
    let entry = LogEntry { failure: Some(text.into()), ..known.record.clone() };
    Transaction::default().set(LogEntry::path(round.zone, key), known, &entry)
}

#[cfg(test)]
mod tests {
    use alloc::string::String;

    use corral_model::{Actor, Versioned};
    use uuid::Uuid;

    use super::*;

    fn log(world: &mut World, actor: u8, times: core::ops::Range<i64>) {
        let id = Uuid::from_bytes([actor; 16]);
        for at_ms in times {
            let mut entry = LogEntry::new(id, at_ms, "VM.STOP", id.into(), String::new());
            entry.actor = Some(Actor { name: String::new(), ids: Some((id.into(), id.into())) });
            world.events.insert(entry.key(), Versioned::new(entry, 0));
        }
    }

    #[test]
    fn only_entries_older_than_the_retention_period_are_pruned() {
        let mut world = World::default();
        log(&mut world, 1, 1..11);
        assert!(prunable(&world, 7 * DAY_MS + 1).is_empty());
        assert!(prunable(&world, 7 * DAY_MS + 4).iter().map(|id| world.events[id].at_ms).eq(1..4));
    }

    #[test]
    fn busiest_account_loses_its_oldest_entries_when_the_log_is_full() {
        let mut world = World::default();
        world.override_setting(&settings::EVENT_PURGE_COUNT, Scope::Cloud, "1000");
        log(&mut world, 1, 0..10);
        log(&mut world, 2, 100..1090);
        assert!(prunable(&world, 0).is_empty());
        log(&mut world, 2, 1090..1095);
        assert!(prunable(&world, 0).iter().map(|id| world.events[id].at_ms).eq(100..115));
    }
}
