//! The queue of webhook messages: what enters it, what is sent next, and what leaves it.
//!
//! The queue is part of the cluster state, so another process continues where a failed one stopped. A message is
//! sent at least once. The messages about one cause reach each webhook in order.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::format;
use alloc::vec::Vec;

use corral_model::{
    Alert, AlertEvent, AlertId, Delivery, DeliveryFailure, DeliveryId, DeliveryState, Resource as _, Target,
    Transaction, Webhook, WebhookId, World, ZoneId, derive_id,
};

use super::kinds::WEBHOOK_FAILING;
use super::scan::{Scan, clause};
use crate::expiry::Expiry;

/// The delay after the first failed attempt, in milliseconds. It doubles with each further one.
const BACKOFF_MIN_MS: i64 = 2_000;
const BACKOFF_MAX_MS: i64 = 5 * 60 * 1000;

/// How long a message is retried, and how long its record is kept afterwards, in milliseconds: a day each.
const RETRIED_MS: i64 = 24 * 60 * 60 * 1000;

/// The maximum number of messages that are kept for each webhook.
const DELIVERIES_MAX: usize = 1000;

/// The number of failed attempts after which a webhook counts as failing.
const FAILING_ATTEMPTS: u32 = 5;

/// Builds the transactions that add messages to the queue.
#[derive(Debug)]
pub struct Outbox<'a> {
    world: &'a World,
    zone: ZoneId,
    now_ms: i64,
    sequence: u64,
}

impl<'a> Outbox<'a> {
    /// Prepares to add messages behind those in `world`.
    pub fn new(world: &'a World, zone: ZoneId, now_ms: i64) -> Self {
        let sequence = world.deliveries.values().map(|delivery| delivery.sequence).max().unwrap_or(0);
        Self { world, zone, now_ms, sequence }
    }

    /// Returns a transaction that queues a message for every webhook. A failing webhook is not told about itself.
    pub fn announce(&mut self, event: AlertEvent, id: AlertId, alert: &Alert) -> Transaction {
        let subject = alert.resource.as_ref().and_then(Target::id::<WebhookId>);
        let webhooks = self.world.webhooks.keys().filter(|&&webhook| Some(webhook) != subject);
        let writes = webhooks.flat_map(|&webhook| self.queue(webhook, event, id, alert).1.writes);
        Transaction { writes: writes.collect() }
    }

    /// Returns the id of a message to one webhook, and the transaction that queues the message.
    pub fn queue(
        &mut self,
        webhook: WebhookId,
        event: AlertEvent,
        alert_id: AlertId,
        alert: &Alert,
    ) -> (DeliveryId, Transaction) {
        self.sequence += 1;
        let receiver = u128::from_be_bytes(*webhook.as_bytes()) as u64;
        let id = derive_id(derive_id::<DeliveryId>(alert_id, receiver >> 1), event as u64);
        let delivery = Delivery {
            webhook,
            event,
            alert_id,
            alert: alert.clone(),
            sequence: self.sequence,
            created_ms: self.now_ms,
            state: DeliveryState::Pending,
            attempts: 0,
            attempted_ms: 0,
            failure: None,
        };
        (id, Transaction::default().create(Delivery::path(self.zone, id), &delivery))
    }
}

/// The messages to send.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Due {
    /// The next message of each webhook that can be sent now.
    pub now: BTreeMap<WebhookId, DeliveryId>,
    /// The earliest time at which a waiting message is retried.
    pub wake_ms: Option<i64>,
}

/// Returns the earliest time of the next attempt of a pending message.
pub fn next_attempt_ms(delivery: &Delivery) -> i64 {
    match delivery.attempts.checked_sub(1) {
        None => delivery.created_ms,
        Some(retries) => delivery.attempted_ms + BACKOFF_MAX_MS.min(BACKOFF_MIN_MS << retries.min(20)),
    }
}

/// Chooses the messages to send now.
///
/// A message that was rejected holds up only later messages about the same cause. A message that met an outage holds
/// up all later messages of its webhook, so that a dead receiver gets one request for each backoff period.
pub fn due(world: &World, now_ms: i64) -> Due {
    let is_pending = |it: &Delivery| {
        it.state == DeliveryState::Pending
            && world.webhooks.get(&it.webhook).is_some_and(|webhook| webhook.suspension().is_none())
    };
    let mut pending: Vec<_> = world.deliveries.specs().filter(|(_, it)| is_pending(it)).collect();
    // Tests go first, because an administrator is waiting for them.
    pending.sort_unstable_by_key(|(id, it)| (it.event != AlertEvent::Test, it.sequence, *id));
    let (mut due, mut decided, mut causes) = (Due::default(), BTreeSet::new(), BTreeSet::new());
    for (id, delivery) in pending {
        let (webhook, alert) = (delivery.webhook, &delivery.alert);
        let subject = alert.resource.as_ref().map_or_else(|| delivery.alert_id.into(), Target::uuid);
        if decided.contains(&webhook) || !causes.insert((webhook, &alert.kind, subject)) {
            continue;
        }
        let at_ms = next_attempt_ms(delivery);
        // The times may come from another host's clock, which can be ahead.
        if delivery.attempts == 0 || at_ms <= now_ms || at_ms > now_ms + BACKOFF_MAX_MS {
            due.now.insert(webhook, id);
            decided.insert(webhook);
            continue;
        }
        due.wake_ms = Some(due.wake_ms.map_or(at_ms, |wake_ms| wake_ms.min(at_ms)));
        decided.extend(delivery.failure.as_ref().filter(|failure| failure.is_outage).map(|_| webhook));
    }
    due
}

/// Returns the record of a message after an attempt to send it. A test is attempted only once.
pub fn after_attempt(delivery: &Delivery, result: Result<(), DeliveryFailure>, now_ms: i64) -> Delivery {
    let is_last = delivery.event == AlertEvent::Test || now_ms - delivery.created_ms >= RETRIED_MS;
    let state = match result {
        Ok(()) => DeliveryState::Delivered,
        Err(_) if is_last => DeliveryState::Failed,
        Err(_) => DeliveryState::Pending,
    };
    let attempts = delivery.attempts.saturating_add(1);
    Delivery { state, attempts, attempted_ms: now_ms, failure: result.err(), ..delivery.clone() }
}

/// Returns the transactions that delete the messages of removed webhooks, old messages, and those beyond
/// [`DELIVERIES_MAX`]. Pending messages are the last to go.
pub(super) fn prune(world: &World, zone: ZoneId, expiry: Expiry<'_>) -> Vec<Transaction> {
    let mut all: Vec<_> = world.deliveries.specs().collect();
    all.sort_unstable_by_key(|(id, it)| (it.state == DeliveryState::Pending, it.sequence, *id));
    let mut counts: BTreeMap<WebhookId, usize> = BTreeMap::new();
    let deletions = all.into_iter().rev().filter_map(|(id, delivery)| {
        let deletion = || Transaction::default().delete(Delivery::path(zone, id));
        if !world.webhooks.contains_key(&delivery.webhook) {
            return Some(deletion().check_absent(Webhook::path(zone, delivery.webhook)));
        }
        let count = counts.entry(delivery.webhook).or_default();
        *count += 1;
        let is_old =
            delivery.state != DeliveryState::Pending && expiry.has_passed(delivery.attempted_ms, RETRIED_MS);
        (is_old || *count > DELIVERIES_MAX).then(deletion)
    });
    deletions.collect()
}

pub(super) fn failing_webhooks(scan: &mut Scan<'_>) {
    let world = scan.world;
    for (id, webhook) in world.webhooks.specs() {
        let all = || world.deliveries.values().filter(|it| it.webhook == id && it.attempts > 0);
        let retried =
            all().filter(|it| it.state == DeliveryState::Pending && it.attempts >= FAILING_ATTEMPTS);
        // A webhook whose messages were all given up is failing until it accepts one.
        let finished = all().filter(|it| match it.state {
            DeliveryState::Pending => false,
            DeliveryState::Delivered => true,
            DeliveryState::Failed => it.event != AlertEvent::Test,
        });
        let worst =
            retried.min_by_key(|it| it.sequence).or_else(|| finished.max_by_key(|it| it.attempted_ms));
        if let Some(failure) = worst.and_then(|delivery| delivery.failure.as_ref()) {
            let name = &webhook.name;
            scan.found(
                &WEBHOOK_FAILING,
                id,
                format!("Webhook {name} does not accept alerts: {}.", clause(&failure.text)),
                format!("Check the receiver, then run `corral alerts webhook test {name}`."),
            );
        }
    }
}
