//! One election round: the votes received so far and the timers for waiting on more.

use alloc::collections::{BTreeMap, BTreeSet};
use core::time::Duration;

use zabra_proto::ServerState;
use zabra_types::{Now, ServerId};

use super::vote::{CastVote, Vote};
use crate::{Membership, Options};

/// The votes and timers of a server that is in an election (LOOKING state). Corresponds to the local
/// variables of ZooKeeper's `lookForLeader`.
#[derive(Debug)]
pub(super) struct Round {
    /// This server's current vote.
    pub(super) proposal: Vote,
    /// Whether this server's vote has changed since it was last broadcast.
    pub(super) needs_broadcast: bool,
    /// The latest vote of each server that is still voting in this election round or that finished its
    /// election in this round (ZooKeeper's `recvset`).
    pub(super) votes: BTreeMap<ServerId, CastVote>,
    /// The latest vote of each server that is already following or leading, from any round (`outofelection`).
    pub(super) settled: BTreeMap<ServerId, CastVote>,
    /// The time at which this server entered the current election.
    pub(super) begun: Now,
    /// The delay before this server's vote is resent.
    resend_after: Duration,
    resend_at: Now,
    /// The time at which the election ends with this server's current vote as the winner, unless a better
    /// vote arrives first. `None` while that vote has no quorum.
    finalize_at: Option<Now>,
}

impl Round {
    pub(super) fn new(proposal: Vote, now: Now, options: &Options) -> Self {
        Self {
            proposal,
            needs_broadcast: false,
            votes: BTreeMap::new(),
            settled: BTreeMap::new(),
            begun: now,
            resend_after: options.notification_min,
            resend_at: now + options.notification_min,
            finalize_at: None,
        }
    }

    /// Records that this server's vote has just been broadcast, and schedules the next resend.
    pub(super) fn mark_broadcast(&mut self, now: Now) {
        self.needs_broadcast = false;
        self.resend_at = now + self.resend_after;
    }

    /// Doubles the delay before this server resends its vote, up to the maximum. Called after a broadcast of
    /// the vote had no effect.
    pub(super) fn back_off(&mut self, options: &Options) {
        self.resend_after = self.resend_after.saturating_mul(2).min(options.notification_max);
    }

    /// Resets the delay for resending this server's vote to the minimum. Called after a new vote or a new
    /// connection, when a resend is likely to succeed. ZooKeeper never resets this delay, so it keeps
    /// resending slowly after a long period without a quorum.
    pub(super) fn reset_backoff(&mut self, now: Now, options: &Options) {
        self.resend_after = options.notification_min;
        self.resend_at = self.resend_at.min(now + self.resend_after);
    }

    pub(super) fn next_deadline(&self) -> Now {
        self.finalize_at.map_or(self.resend_at, |at| at.min(self.resend_at))
    }

    pub(super) fn resend_due(&self, now: Now) -> bool {
        self.resend_at <= now
    }

    pub(super) fn finalize_due(&self, now: Now) -> bool {
        self.finalize_at.is_some_and(|at| at <= now)
    }

    pub(super) fn is_finalizing(&self) -> bool {
        self.finalize_at.is_some()
    }

    /// Starts the timer during which the election waits for better votes, unless the timer is already
    /// running. Called once this server's vote has a quorum.
    pub(super) fn finalize(&mut self, now: Now, options: &Options) {
        self.finalize_at.get_or_insert(now + options.finalize_wait);
    }

    /// Cancels the wait for better votes, because this server's vote lost its quorum or a better one arrived.
    pub(super) fn reopen(&mut self) {
        self.finalize_at = None;
    }

    /// Returns the servers that cast the same vote as this server in this election round, omitting the server
    /// `without` if one is given.
    pub(super) fn supporters(&self, without: Option<ServerId>) -> BTreeSet<ServerId> {
        let mut supporters = agreeing(&self.votes, &CastVote::looking(self.proposal));
        if let Some(server) = without {
            supporters.remove(&server);
        }
        supporters
    }

    /// Returns whether `server` has voted in this election round, either for the same candidate as this
    /// server or for a candidate that cannot be elected.
    pub(super) fn has_agreed(&self, server: ServerId, membership: &Membership) -> bool {
        self.votes.get(&server).is_some_and(|cast| {
            cast.vote.leader == self.proposal.leader || !membership.is_electable(cast.vote.leader)
        })
    }
}

/// Returns the servers whose votes agree with `cast`.
pub(super) fn agreeing(votes: &BTreeMap<ServerId, CastVote>, cast: &CastVote) -> BTreeSet<ServerId> {
    votes.iter().filter(|(_, other)| cast.agrees(other)).map(|(server, _)| *server).collect()
}

/// Returns whether `leader` itself reports that it is leading (`checkLeader`). Without this check, servers
/// would keep electing a dead leader whose failure others have not noticed yet.
pub(super) fn reports_leading(votes: &BTreeMap<ServerId, CastVote>, leader: ServerId) -> bool {
    votes.get(&leader).is_some_and(|cast| cast.state == ServerState::Leading)
}
