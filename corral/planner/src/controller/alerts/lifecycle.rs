//! Turns the findings of a scan into raised, updated, cleared and deleted alerts.

use alloc::collections::BTreeMap;
use alloc::string::String;
use alloc::vec::Vec;
use core::cmp::Reverse;
use core::mem::take;

use corral_model::{
    Alert, AlertEvent, AlertId, Resource as _, Scope, Transaction, Write, derive_id, settings,
};

use super::kinds::{MANUAL, RETIRED, type_name};
use super::outbox::{self, Outbox};
use super::progress::Backlog;
use super::scan::{Finding, Key, Scan};
use crate::controller::{Exclusions, Plan};

const DAY_MS: i64 = 24 * 60 * 60 * 1000;

/// The maximum number of active alerts of one kind.
const ACTIVE_MAX: usize = 200;

/// The maximum number of cleared alerts that are kept.
const CLEARED_MAX: usize = 1000;

/// The size in bytes at which a transaction is closed, well below the server's request limit of 1 MB.
const BATCH_BYTES: usize = 300_000;

/// The times that the alerter remembers between scans.
#[derive(Clone, Debug, Default)]
pub struct Timers {
    causes: Causes,
    /// When the alerter first saw each host without a session.
    pub(super) hosts: Exclusions,
    /// The controller's pending decisions. The alerter samples them before each scan.
    pub backlog: Backlog,
}

/// For each alert that is about to be raised or cleared, the time at which its cause appeared or disappeared.
type Causes = BTreeMap<(Key, Change), i64>;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Change {
    Raise,
    Clear,
}

struct Planner<'s, 'w> {
    scan: &'s Scan<'w>,
    /// The timers of the previous scan. Those that this scan does not use again are dropped.
    earlier: Causes,
    timers: &'s mut Causes,
    outbox: Outbox<'w>,
    plan: Plan,
    /// The size of the last transaction in `plan`.
    bytes: usize,
}

pub(super) fn plan(scan: &Scan<'_>, timers: &mut Timers) -> Plan {
    let outbox = Outbox::new(scan.world, scan.round.zone, scan.round.now_ms);
    let timers = &mut timers.causes;
    let mut planner =
        Planner { scan, earlier: take(timers), timers, outbox, plan: Plan::default(), bytes: 0 };
    planner.clear_absent();
    planner.raise_present();
    planner.prune();
    for transaction in outbox::prune(scan.world, scan.round.zone, scan.round.expiry) {
        planner.push(transaction);
    }
    planner.plan
}

impl Planner<'_, '_> {
    fn raise_present(&mut self) {
        let scan = self.scan;
        let mut counts: BTreeMap<&str, usize> = BTreeMap::new();
        scan.active.keys().for_each(|(kind, _)| *counts.entry(kind).or_default() += 1);
        for (key, finding) in &scan.findings {
            let count = counts.entry(key.0).or_default();
            if let Some(&(_, id)) = scan.active.get(key) {
                self.update(id, finding);
            } else if *count < ACTIVE_MAX && self.has_lasted(key, Change::Raise, finding.kind.raise_s) {
                *count += 1;
                self.raise(key, finding);
            }
        }
    }

    fn clear_absent(&mut self) {
        let scan = self.scan;
        for (key, &(kind, id)) in &scan.active {
            let is_absent = !scan.findings.contains_key(key) && !scan.unknown.contains(key);
            if is_absent && self.has_lasted(key, Change::Clear, kind.clear_s) {
                self.clear(id);
            }
        }
        // A manual alert has no cause that could disappear.
        let is_over =
            |alert: &Alert| !alert.needs_attention() || scan.round.now_ms - alert.raised_ms > DAY_MS;
        let manual = scan.world.alerts.specs().filter(|(_, alert)| alert.kind == MANUAL && alert.is_active());
        let over = manual.filter(|(_, alert)| is_over(alert)).map(|(id, _)| id);
        let retired =
            scan.world.alerts.specs().filter(|(_, it)| it.is_active() && RETIRED.contains(&&*it.kind));
        over.chain(retired.map(|(id, _)| id))
            .chain(scan.duplicates.iter().copied())
            .for_each(|id| self.clear(id));
    }

    /// Keeps the timer of a change running, and returns whether it has run for `seconds`.
    fn has_lasted(&mut self, key: &Key, change: Change, seconds: i64) -> bool {
        let (now_ms, key) = (self.scan.round.now_ms, (key.clone(), change));
        let since_ms = self.earlier.get(&key).map_or(now_ms, |&since_ms| since_ms.min(now_ms));
        self.timers.insert(key, since_ms);
        let due_ms = since_ms + seconds * 1000;
        if now_ms < due_ms {
            self.plan.wake_ms = Some(self.plan.wake_ms.map_or(due_ms, |wake_ms| wake_ms.min(due_ms)));
        }
        now_ms >= due_ms
    }

    fn raise(&mut self, (_, resource): &Key, Finding { kind, summary, advice }: &Finding) {
        let (zone, now_ms) = (self.scan.round.zone, self.scan.round.now_ms);
        let at_time: AlertId = derive_id(resource.uuid(), now_ms.unsigned_abs());
        let id = kind.name.bytes().fold(at_time, |id, byte| derive_id(id, u64::from(byte)));
        let alert = Alert {
            kind: kind.name.into(),
            code: kind.code,
            name: type_name(kind.code).map_or_default(String::from),
            severity: kind.severity,
            resource: Some(resource.clone()),
            summary: summary.clone(),
            advice: advice.clone(),
            raised_ms: now_ms,
            cleared_ms: None,
            is_archived: false,
            is_deleted: false,
        };
        let announced = self.outbox.announce(AlertEvent::Raised, id, &alert);
        self.push(announced.create(Alert::path(zone, id), &alert));
    }

    fn update(&mut self, id: AlertId, Finding { summary, advice, .. }: &Finding) {
        let stored = &self.scan.world.alerts[&id];
        if stored.summary != *summary || stored.advice != *advice {
            let alert = Alert { summary: summary.clone(), advice: advice.clone(), ..stored.record.clone() };
            self.push(Transaction::default().set(Alert::path(self.scan.round.zone, id), stored, &alert));
        }
    }

    fn clear(&mut self, id: AlertId) {
        let stored = &self.scan.world.alerts[&id];
        let alert = Alert { cleared_ms: Some(self.scan.round.now_ms), ..stored.record.clone() };
        let announced = self.outbox.announce(AlertEvent::Cleared, id, &alert);
        self.push(announced.set(Alert::path(self.scan.round.zone, id), stored, &alert));
    }

    fn prune(&mut self) {
        let (world, round) = (self.scan.world, &self.scan.round);
        let days = world.setting(&settings::ALERT_PURGE_DELAY, Scope::Cloud);
        let kept_ms = days as i64 * DAY_MS;
        let cleared = world.alerts.specs().filter_map(|(id, alert)| Some((alert.cleared_ms?, id, alert)));
        let mut cleared: Vec<_> = cleared.collect();
        cleared.sort_unstable_by_key(|&(cleared_ms, id, _)| Reverse((cleared_ms, id)));
        for (index, (cleared_ms, id, alert)) in cleared.into_iter().enumerate() {
            if alert.is_deleted || index >= CLEARED_MAX || round.expiry.has_passed(cleared_ms, kept_ms) {
                self.push(Transaction::default().delete(Alert::path(round.zone, id)));
            }
        }
    }

    /// Adds the writes of one decision to the plan. They stay in one transaction.
    fn push(&mut self, decision: Transaction) {
        let size = |write: &Write| match write {
            Write::Create { path, data } | Write::Set { path, data, .. } => path.len() + data.len(),
            other => other.path().len(),
        };
        let bytes: usize = decision.writes.iter().map(size).sum();
        match self.plan.transactions.last_mut().filter(|_| self.bytes < BATCH_BYTES) {
            Some(batch) => {
                batch.writes.extend(decision.writes);
                self.bytes += bytes;
            }
            None => {
                self.plan.transactions.push(decision);
                self.bytes = bytes;
            }
        }
    }
}
