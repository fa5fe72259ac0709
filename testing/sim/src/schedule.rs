//! The event queue, and the random number generator that is the source of all nondeterminism.

use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::time::Duration;

use zabra_testkit::Rng;

use crate::Time;
use crate::endpoint::{ConnId, Side};
use crate::fault::Fault;

/// A scheduled event.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Event {
    /// A connection request reaches the remote machine.
    ConnectRequest(ConnId),
    /// The oldest in-flight message or close event reaches this side of a connection.
    Arrive(ConnId, Side),
    /// A message, or a part of one, has left this server's uplink.
    Transmit(usize),
    /// A server process wakes up to check whether any of its timers has expired.
    Wake { server: usize, boot: u64 },
    /// A server's log thread finishes its current batch.
    LogDone { server: usize, boot: u64, job: u64 },
    /// A server sends the next part of a log range or snapshot to a learner over the quorum connection
    /// `link`.
    TransferStep { server: usize, boot: u64, link: u64 },
    /// A leader finishes searching its on-disk transaction log for the zxid from which to synchronize a
    /// learner.
    LogSearchDone { server: usize, boot: u64, ticket: u64 },
    /// The quorum oracle's response reaches a server.
    Oracle { server: usize, boot: u64, ticket: u64, grants: bool },
    /// A client takes its next action.
    Client { client: usize, turn: u64 },
    /// A server starts.
    Start { server: usize, boot: u64 },
    /// A paused process resumes.
    Resume { server: usize, stop: u64 },
    /// The next fault is injected.
    Fault,
    /// Restarts server `back` and crashes server `gone`. This is the second step of the fault
    /// `FaultKind::LeaderCrashDuringSync`.
    Changeover { back: usize, gone: usize },
    /// A temporary fault is healed.
    End(Fault),
}

/// The queue of future events, ordered by time. Simultaneous events run in the order in which they were
/// scheduled.
#[derive(Debug)]
pub(crate) struct Schedule {
    now: Time,
    events: BinaryHeap<Reverse<ScheduledEvent>>,
    planned: u64,
    /// The source of every random choice in the simulation.
    pub(crate) rng: Rng,
}

#[derive(Debug)]
struct ScheduledEvent {
    time: Time,
    number: u64,
    event: Event,
}

impl Schedule {
    pub(crate) fn new(rng: Rng) -> Self {
        Self { now: Time::ZERO, events: BinaryHeap::new(), planned: 0, rng }
    }

    /// Returns the current simulated time.
    pub(crate) fn now(&self) -> Time {
        self.now
    }

    /// Schedules an event at `time`, or now if that is in the past.
    pub(crate) fn at(&mut self, time: Time, event: Event) {
        self.planned += 1;
        let time = time.max(self.now);
        self.events.push(Reverse(ScheduledEvent { time, number: self.planned, event }));
    }

    /// Schedules an event after `delay`.
    pub(crate) fn after(&mut self, delay: Duration, event: Event) {
        self.at(self.now + delay, event);
    }

    /// Removes the next event and advances the clock to its time.
    pub(crate) fn next(&mut self) -> Option<Event> {
        let Reverse(ScheduledEvent { time, event, .. }) = self.events.pop()?;
        self.now = time;
        Some(event)
    }

    /// Returns a random duration in `from..to`.
    pub(crate) fn between(&mut self, from: Duration, to: Duration) -> Duration {
        between(&mut self.rng, from, to)
    }
}

/// Returns a random duration in `from..to`.
pub(crate) fn between(rng: &mut Rng, from: Duration, to: Duration) -> Duration {
    let span = to.saturating_sub(from).as_micros() as usize;
    from + Duration::from_micros(rng.below(span) as u64)
}

impl PartialEq for ScheduledEvent {
    fn eq(&self, other: &Self) -> bool {
        (self.time, self.number) == (other.time, other.number)
    }
}

impl Eq for ScheduledEvent {}

impl PartialOrd for ScheduledEvent {
    fn partial_cmp(&self, other: &Self) -> Option<std::cmp::Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for ScheduledEvent {
    fn cmp(&self, other: &Self) -> std::cmp::Ordering {
        (self.time, self.number).cmp(&(other.time, other.number))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn simulated_events_are_returned_in_time_order_and_advance_the_clock() {
        let mut schedule = Schedule::new(Rng::new(1));
        let wake = |server| Event::Wake { server, boot: 0 };
        schedule.after(Duration::from_micros(20), wake(3));
        schedule.after(Duration::from_micros(10), wake(1));
        schedule.after(Duration::from_micros(10), wake(2));
        assert_eq!(schedule.next(), Some(wake(1)));
        assert_eq!(schedule.now(), Time::from_micros(10));
        schedule.at(Time::ZERO, wake(9));
        assert_eq!(schedule.next(), Some(wake(2)));
        assert_eq!(schedule.next(), Some(wake(9)), "an event scheduled in the past runs now");
        assert_eq!(schedule.next(), Some(wake(3)));
        assert_eq!((schedule.next(), schedule.now()), (None, Time::from_micros(20)));
    }
}
