//! Pauses between failed attempts to join the same leader.
//!
//! A leader refuses some learners every time, such as a removed server that has promised a later epoch. Each election then leads
//! straight back to that leader, and without a pause both servers would spin and flood their logs.

use core::time::Duration;

use zabra_types::ServerId;

use crate::election::Vote;

/// Sets the first retry delay for joining a leader to `tickTime / 2^HALVINGS`. Each further failure doubles
/// the delay, up to one tick.
const HALVINGS: u32 = 4;

/// The number of consecutive failures to join one leader.
#[derive(Debug, Default)]
pub(super) struct Retry {
    /// The leader that this server last tried to join, with its election round and epoch. The retry delay
    /// applies only while an election gives this same result, so that failover to a new leader is not slowed
    /// down.
    target: Option<(ServerId, i64, i64)>,
    failures: u32,
}

impl Retry {
    /// Records an attempt to join the leader in `vote` and returns the delay before it. The attempt counts as
    /// failed until [`Self::reset`] is called. The first retry is immediate, because a single broken
    /// connection is common.
    pub(super) fn attempt(&mut self, vote: Vote, tick: Duration) -> Duration {
        let target = Some((vote.leader, vote.election_epoch, vote.peer_epoch));
        self.failures = if self.target == target { self.failures.saturating_add(1) } else { 0 };
        self.target = target;
        match self.failures.checked_sub(2) {
            None => Duration::ZERO,
            Some(doublings) => tick / (1 << HALVINGS.saturating_sub(doublings)),
        }
    }

    /// Clears the failure count once this server has an established role.
    pub(super) fn reset(&mut self) {
        *self = Self::default();
    }
}
