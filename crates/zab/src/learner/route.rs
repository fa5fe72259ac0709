//! Chooses the server that a learner connects to (`QuorumPeer.findLearnerMaster`).
//!
//! If followers serve observers, an observer tries them one by one in random order. ZooKeeper does so
//! forever. Zabra falls back to the leader if there is no follower, or if none has served the observer for
//! `syncLimit` ticks.

use alloc::vec::Vec;
use core::time::Duration;

use zabra_types::{Now, ServerId};

use super::{LearnerKind, sync_limit};
use crate::context::Context;
use crate::rng::SplitMix64;

/// The list of followers (observer masters) that an observer tries to connect to instead of the leader, and
/// the observer's current position in that list.
#[derive(Debug)]
pub(crate) struct Route {
    /// The followers to try. Empty if the learner connects directly to the leader.
    masters: Vec<ServerId>,
    /// The index of the follower being tried.
    turn: usize,
    /// The time after which the observer stops cycling through the followers and connects to the leader
    /// instead.
    until: Now,
    /// A random delay before this observer connects or retries, shorter than `observer.reconnectDelayMs`.
    delay: Duration,
}

impl Route {
    pub(crate) fn choose(
        ctx: &Context<'_>,
        leader: ServerId,
        kind: LearnerKind,
        chance: &mut SplitMix64,
    ) -> Self {
        let (options, observes) = (ctx.options, kind == LearnerKind::Observer);
        let mut masters = Vec::new();
        if observes && options.observer_masters {
            masters.extend(ctx.membership.committed().voters().filter(|voter| *voter != leader));
            masters.sort_by_cached_key(|_| chance.number());
        }
        let limit = options.observer_reconnect_delay;
        let delay = if observes && !limit.is_zero() { chance.below(limit) } else { Duration::ZERO };
        Self { masters, turn: 0, until: ctx.now + sync_limit(options), delay }
    }

    /// Returns the follower to connect to, or `None` for the leader.
    pub(super) fn master(&self) -> Option<ServerId> {
        self.masters.get(self.turn).copied()
    }

    /// Returns the delay before the first attempt.
    pub(super) fn first_pause(&self) -> Duration {
        if self.masters.is_empty() { self.delay } else { Duration::ZERO }
    }

    /// Selects the next server for this observer to connect to, and returns the delay before the attempt.
    pub(super) fn advance(&mut self, ctx: &Context<'_>) -> Duration {
        self.turn += 1;
        if self.turn < self.masters.len() {
            return Duration::ZERO;
        }
        self.turn = 0;
        if ctx.now >= self.until {
            self.masters.clear();
        }
        ctx.options.connect_retry + self.delay
    }
}
