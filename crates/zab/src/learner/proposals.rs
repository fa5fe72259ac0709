//! Tracks a learner's commit point and the acknowledgements it still has to send.

use alloc::collections::VecDeque;

use zabra_proto::PacketKind;
use zabra_types::{Epoch, Zxid};

use super::{LeaderLink, LearnerKind};
use crate::CloseReason;
use crate::context::Context;

/// The proposals from the leader that are not yet committed or not yet acknowledged.
#[derive(Debug)]
pub(super) struct ProposalTracker {
    epoch: Epoch,
    kind: LearnerKind,
    committed: Zxid,
    /// Received but uncommitted proposals, in order.
    pending: VecDeque<Zxid>,
    /// The proposals that this learner must acknowledge once they are flushed. Each gets its own ACK, because
    /// a ZooKeeper leader disconnects a learner that skips a proposal.
    unacknowledged: VecDeque<Zxid>,
}

impl ProposalTracker {
    /// Creates a tracker with everything up to `committed` already committed.
    pub(super) fn begin(epoch: Epoch, kind: LearnerKind, committed: Zxid) -> Self {
        Self { epoch, kind, committed, pending: VecDeque::new(), unacknowledged: VecDeque::new() }
    }

    /// Moves the tracked proposals into a new tracker for the broadcast phase, leaving this one empty.
    pub(super) fn hand_over(&mut self) -> Self {
        core::mem::replace(self, Self::begin(self.epoch, self.kind, self.committed))
    }

    /// Returns the leader's epoch.
    pub(super) fn epoch(&self) -> Epoch {
        self.epoch
    }

    /// Returns the last committed zxid.
    pub(super) fn committed(&self) -> Zxid {
        self.committed
    }

    /// Records the next proposal as pending.
    pub(super) fn propose(&mut self, zxid: Zxid) {
        self.pending.push_back(zxid);
    }

    /// Handles a COMMIT, which must be for the oldest pending transaction unless it is a duplicate.
    pub(super) fn commit(&mut self, zxid: Zxid) -> Result<(), CloseReason> {
        if zxid <= self.committed {
            return Ok(());
        }
        if self.pending.front() != Some(&zxid) {
            return Err(CloseReason::UnexpectedCommit(zxid));
        }
        self.pending.pop_front();
        self.committed = zxid;
        Ok(())
    }

    /// Queues an ACK for a received proposal, even if the proposal is a duplicate. Proposals from earlier
    /// epochs get no ACK, because the leader does not expect one.
    pub(super) fn queue_ack(&mut self, zxid: Zxid) {
        if self.kind == LearnerKind::Follower && zxid.epoch() == self.epoch {
            self.unacknowledged.push_back(zxid);
        }
    }

    /// Queues an ACK for every pending proposal.
    pub(super) fn queue_pending_acks(&mut self) {
        if self.kind == LearnerKind::Follower {
            self.unacknowledged.extend(&self.pending);
        }
    }

    /// Drops the queued ACKs for committed proposals, except the last. Only a Zabra leader accepts that one in
    /// place of the others.
    pub(super) fn merge_committed_acks(&mut self) {
        while self.unacknowledged.get(1).is_some_and(|next| *next <= self.committed) {
            self.unacknowledged.pop_front();
        }
    }

    /// Sends the queued ACKs for proposals that have been flushed.
    pub(super) fn acknowledge(&mut self, ctx: &mut Context<'_>, line: &LeaderLink) {
        // The start of an epoch is never logged, so treat it as flushed.
        let flushed = ctx.state.flushed.max(Zxid::new(self.epoch, 0));
        while let Some(zxid) = self.unacknowledged.front().copied().filter(|zxid| *zxid <= flushed) {
            self.unacknowledged.pop_front();
            ctx.send(line.link, PacketKind::Ack, zxid);
        }
    }

    /// Panics if the state is inconsistent. `last` is the last zxid received.
    pub(super) fn check(&self, last: Zxid) {
        assert!(
            self.pending.iter().is_sorted() && self.pending.front().is_none_or(|next| *next > self.committed)
        );
        assert_eq!(
            self.pending.back().copied().unwrap_or(self.committed),
            last,
            "every received transaction must be either committed or pending"
        );
        assert!(self.unacknowledged.iter().all(|zxid| *zxid <= last || zxid.counter() == 0));
    }
}
