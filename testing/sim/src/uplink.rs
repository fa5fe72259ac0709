//! A machine's limited output rate. The connections that have data to send get equal shares, as TCP flows do, and
//! each sends its messages in order.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use crate::time::Time;

/// The interval at which a receiver notices that more of an incomplete message has arrived.
const PARTIAL_EVERY: Duration = Duration::from_millis(50);

/// A message that an idle uplink sends within this time is not worth an event.
const NEGLIGIBLE: Duration = Duration::from_micros(50);

const MICROS_PER_SECOND: u64 = 1_000_000;

/// The queues of one machine. `K` identifies a connection, and `T` is a message.
#[derive(Debug)]
pub(crate) struct Uplink<K, T> {
    /// The rate in bytes per second.
    rate: u64,
    flows: BTreeMap<K, Flow<T>>,
    updated: Time,
    /// The time of the scheduled call of [`Self::advance`].
    due: Option<Time>,
}

#[derive(Debug)]
struct Flow<T> {
    /// The messages with their sizes in bytes. The queue is never empty.
    queue: VecDeque<(usize, T)>,
    /// How much of the first message has been sent, in millionths of a byte.
    sent: u64,
    is_active: bool,
    last_output: Time,
}

impl<T> Flow<T> {
    /// Returns the unsent part of the first message, in millionths of a byte.
    fn remaining(&self) -> u64 {
        self.queue.front().map_or(0, |(len, _)| (*len as u64 * MICROS_PER_SECOND).saturating_sub(self.sent))
    }
}

impl<K: Copy + Ord, T> Uplink<K, T> {
    pub(crate) fn new(rate: u64) -> Self {
        Self { rate, flows: BTreeMap::new(), updated: Time::ZERO, due: None }
    }

    pub(crate) fn set_rate(&mut self, rate: u64) {
        self.rate = rate;
    }

    /// Returns whether a connection is sending.
    pub(crate) fn is_busy(&self) -> bool {
        self.flows.values().any(|flow| flow.is_active)
    }

    /// Returns whether a message of `len` bytes must be queued instead of leaving at once.
    pub(crate) fn delays(&self, key: K, len: usize) -> bool {
        let micros = len as u64 * MICROS_PER_SECOND / self.rate;
        Duration::from_micros(micros) > NEGLIGIBLE || self.flows.contains_key(&key) || self.is_busy()
    }

    /// Returns the newest queued message of a connection.
    pub(crate) fn last(&self, key: K) -> Option<&T> {
        self.flows.get(&key)?.queue.back().map(|(_, message)| message)
    }

    /// Queues a message. Call [`Self::advance`] afterwards.
    pub(crate) fn push(&mut self, now: Time, key: K, len: usize, message: T) {
        let new = || Flow { queue: VecDeque::new(), sent: 0, is_active: false, last_output: now };
        self.flows.entry(key).or_insert_with(new).queue.push_back((len, message));
    }

    /// Drops the messages of a connection that do not fit into the first `kept` bytes of its queue.
    pub(crate) fn truncate(&mut self, key: K, kept: usize) {
        let Some(flow) = self.flows.get_mut(&key) else { return };
        let mut total = 0;
        flow.queue.retain(|(len, _)| {
            total += len;
            total < kept
        });
        if flow.queue.is_empty() {
            self.flows.remove(&key);
        }
    }

    /// Returns the messages that have left since the last call. `None` stands for a part of a message. From now on,
    /// a connection sends only if `passes` accepts the size of its next message.
    pub(crate) fn advance(&mut self, now: Time, passes: impl Fn(K, usize) -> bool) -> Vec<(K, Option<T>)> {
        let elapsed = now.since(std::mem::replace(&mut self.updated, now)).as_micros() as u64;
        let share = elapsed.saturating_mul(self.rate) / self.active().count().max(1) as u64;
        let mut left = Vec::new();
        self.flows.retain(|&key, flow| {
            if flow.is_active {
                flow.sent = flow.sent.saturating_add(share);
                if flow.remaining() == 0 {
                    left.push((key, flow.queue.pop_front().map(|(_, message)| message)));
                    (flow.sent, flow.last_output) = (0, now);
                } else if now.since(flow.last_output) >= PARTIAL_EVERY {
                    left.push((key, None));
                    flow.last_output = now;
                }
            }
            flow.is_active = flow.queue.front().is_some_and(|(len, _)| passes(key, *len));
            !flow.queue.is_empty()
        });
        left
    }

    /// Returns the time for the next call of [`Self::advance`], unless an earlier one is already scheduled.
    pub(crate) fn next_wake(&mut self, now: Time) -> Option<Time> {
        let count = self.active().count() as u64;
        let ends = |flow: &Flow<T>| {
            let sending = Duration::from_micros((flow.remaining() * count).div_ceil(self.rate));
            (now + sending).min(flow.last_output + PARTIAL_EVERY).max(now)
        };
        let next = self.active().map(ends).min()?;
        let is_scheduled = self.due.is_some_and(|due| now < due && due <= next);
        (!is_scheduled).then(|| *self.due.insert(next))
    }

    /// Returns whether the scheduled call of [`Self::advance`] is due. An earlier one may have replaced it.
    pub(crate) fn take_due(&mut self, now: Time) -> bool {
        self.due.take_if(|due| *due <= now).is_some()
    }

    fn active(&self) -> impl Iterator<Item = &Flow<T>> {
        self.flows.values().filter(|flow| flow.is_active)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Sends messages of the given sizes at 1,000 bytes per second. Returns the connection and the millisecond of
    /// each complete message, and the number of parts.
    fn send(messages: &[(char, usize)], passes: impl Fn(char, usize) -> bool) -> (Vec<(char, u64)>, usize) {
        let mut uplink = Uplink::new(1000);
        for &(key, len) in messages {
            uplink.push(Time::ZERO, key, len, ());
        }
        let (mut complete, mut parts, mut next) = (Vec::new(), 0, Some(Time::ZERO));
        while let Some(now) = next {
            for (key, message) in uplink.advance(now, &passes) {
                match message {
                    Some(()) => complete.push((key, now.micros() / 1000)),
                    None => parts += 1,
                }
            }
            next = uplink.next_wake(now);
        }
        (complete, parts)
    }

    #[test]
    fn connections_share_the_rate_equally() {
        let (complete, _) = send(&[('a', 1000), ('a', 10), ('b', 10)], |_, _| true);
        assert_eq!(complete, [('b', 20), ('a', 1010), ('a', 1020)]);
    }

    #[test]
    fn long_message_arrives_in_parts() {
        assert_eq!(send(&[('a', 220)], |_, _| true), (vec![('a', 220)], 4));
    }

    #[test]
    fn stalled_connection_leaves_its_share_to_the_others() {
        let messages = [('a', 1000), ('a', 10), ('b', 30)];
        assert_eq!(send(&messages, |_, len| len < 100), (vec![('b', 30)], 0));
    }
}
