//! Sends a learner the transactions that it missed until it acknowledged NEWLEADER.
//!
//! That ACK takes long if the learner has to write a snapshot, or if NEWLEADER waits behind a large DIFF. Proposals
//! that were forwarded meanwhile would fill the learner's memory, because their COMMITs follow UPTODATE. The leader
//! therefore sends nothing until NEWLEADER is acknowledged, and then sends the missed transactions before UPTODATE.
//! The learner neither serves clients nor counts towards a quorum until then.

use alloc::vec::Vec;

use zabra_proto::{PacketKind, QuorumPacket};

use super::learner::{BroadcastProgress, CatchUp, Syncing};
use super::synchronization::{exclusive_end, is_far_behind};
use super::{Leader, Learner, Phase};
use crate::context::Context;
use crate::{CloseReason, LinkId, Output};

impl Leader {
    /// Sends the next part of the on-disk log, or the rest from memory once that rest is small.
    pub(super) fn catch_up(&mut self, ctx: &mut Context<'_>, link: LinkId, mut progress: CatchUp) {
        let (sent, logged) = (progress.sent, self.last_sendable_from_log(ctx));
        let is_in_memory = sent >= ctx.state.history.floor();
        if is_in_memory && !is_far_behind(ctx, sent, logged) {
            return self.finish_catch_up(ctx, link, progress);
        }
        progress.transfers.record(sent, logged);
        // A log transfer has only plain COMMITs, which do not activate a membership.
        let has_missed_change =
            self.broadcast.changes().last_key_value().is_some_and(|(change, _)| *change > sent);
        if is_in_memory && (has_missed_change || progress.transfers.is_falling_behind()) {
            return self.finish_catch_up(ctx, link, progress);
        }
        if has_missed_change {
            return self.close(ctx, link, CloseReason::MissedReconfiguration);
        }
        let Some(learner) = self.learners.get_mut(&link) else { return };
        learner.enter(Phase::CatchingUp(CatchUp { sent: logged, ..progress }), self.beats.count());
        ctx.out.push(Output::SendLog { link, after: sent, before: exclusive_end(logged) });
    }

    /// Disconnects the learners that receive the log more slowly than it grows, if waiting does harm. No log is
    /// purged while they synchronize, and a ZooKeeper learner keeps all of it in memory.
    pub(super) fn close_falling_behind(&mut self, ctx: &mut Context<'_>) {
        let (floor, committed) = (ctx.state.history.floor(), self.broadcast.committed());
        let is_outpaced = |learner: &Learner| match learner.phase {
            Phase::Syncing(Syncing { sending: Some(sent), transfers, .. })
            | Phase::CatchingUp(CatchUp { sent, transfers, .. }) => {
                ctx.state.health.is_space_scarce && sent < floor && transfers.is_setback(sent, committed)
                    || !learner.replaces_log && transfers.is_falling_behind()
            }
            _ => false,
        };
        let outpaced: Vec<_> =
            self.learners.iter().filter(|(_, it)| is_outpaced(it)).map(|(link, _)| *link).collect();
        for link in outpaced {
            self.close(ctx, link, CloseReason::FallingBehind);
        }
    }

    /// Sends the remaining transactions from memory, as if they had been forwarded all along, and then UPTODATE.
    fn finish_catch_up(
        &mut self,
        ctx: &mut Context<'_>,
        link: LinkId,
        CatchUp { mode, base, sent, .. }: CatchUp,
    ) {
        let Some(learner) = self.learners.get_mut(&link) else { return };
        let flow = BroadcastProgress { mode, acked: base, last_commit_sent: sent, waiting: None };
        learner.enter(Phase::Acked(flow), self.beats.count());
        if learner.is_observer() {
            learner.notify_committed(ctx, link, (sent, self.broadcast.committed()), self.broadcast.changes());
        } else {
            for entry in ctx.state.history.after_zxid(sent) {
                let packet = QuorumPacket::with_data(PacketKind::Proposal, entry.zxid, entry.payload.clone());
                ctx.out.push(Output::Send { link, packet });
            }
        }
        self.activate(ctx, link);
    }
}
