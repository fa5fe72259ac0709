//! Measures round-trip times, and finds the value that a quorum reaches.

use core::time::Duration;

use zabra_types::{Now, ServerId};

use crate::Membership;

/// Limits the effect of one long pause on the average.
const SAMPLE_MAX: Duration = Duration::from_secs(2);

/// The smoothed round-trip time to a server that is asked for an answer at every heartbeat.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Delay {
    /// The time at which the latest answered message was sent.
    answered: Now,
    latest: Duration,
    /// The last sample.
    current: Duration,
    smoothed: Duration,
}

impl Delay {
    pub(crate) fn new(now: Now) -> Self {
        Self { answered: now, latest: Duration::ZERO, current: Duration::ZERO, smoothed: Duration::ZERO }
    }

    /// Records the answer to the message that was sent at `sent`.
    pub(crate) fn note_answer(&mut self, sent: Now, now: Now) {
        if (self.answered..=now).contains(&sent) {
            (self.answered, self.latest) = (sent, now.since(sent));
        }
    }

    /// Takes the sample of one heartbeat. A missing answer counts with its age, so a stalled link looks slow
    /// before it recovers.
    pub(crate) fn sample(&mut self, previous_beat: Now) {
        let overdue = previous_beat.since(self.answered);
        self.current = self.latest.max(overdue).min(SAMPLE_MAX);
        self.smoothed = (self.smoothed * 7 + self.current) / 8;
    }

    pub(crate) fn current(&self) -> Duration {
        self.current
    }

    pub(crate) fn smoothed(&self) -> Duration {
        self.smoothed
    }
}

/// Returns the least value such that `own` and the servers whose values do not exceed it form a quorum.
pub(crate) fn least_for_quorum<T: Ord + Copy>(
    membership: &Membership,
    own: ServerId,
    values: &[(ServerId, T)],
) -> Option<T> {
    let is_enough = |limit: &T| {
        membership.is_quorum_of(|voter| {
            voter == own || values.iter().any(|(id, value)| *id == voter && value <= limit)
        })
    };
    values.iter().map(|(_, value)| *value).filter(is_enough).min()
}
