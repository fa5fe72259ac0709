//! Sends a learner the transactions that it missed while it wrote the leader's snapshot to disk.
//!
//! A learner writes the snapshot when it receives NEWLEADER, and can log nothing until it has finished. With a
//! large tree, forwarded proposals would fill the memory of one of the two servers. The leader therefore sends
//! nothing until NEWLEADER is acknowledged, and then sends the missed transactions before UPTODATE. The learner
//! neither serves clients nor counts towards a quorum until then.

use zabra_proto::{PacketKind, QuorumPacket};

use super::learner::{BroadcastProgress, CatchUp};
use super::synchronization::{exclusive_end, is_far_behind};
use super::{Leader, Phase, SyncMode};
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
        let obstacle = if self.broadcast.changes().last_key_value().is_some_and(|(change, _)| *change > sent)
        {
            // A log transfer has only plain COMMITs, which do not activate a membership.
            Some(CloseReason::MissedReconfiguration)
        } else {
            progress.transfers.is_falling_behind().then_some(CloseReason::FallingBehind)
        };
        match obstacle {
            Some(_) if is_in_memory => self.finish_catch_up(ctx, link, progress),
            Some(why) => self.close(ctx, link, why),
            None => {
                let Some(learner) = self.learners.get_mut(&link) else { return };
                let progress = CatchUp { sent: logged, ..progress };
                learner.enter(Phase::CatchingUp(progress), self.beats.count());
                ctx.out.push(Output::SendLog { link, after: sent, before: exclusive_end(logged) });
            }
        }
    }

    /// Sends the remaining transactions from memory, as if they had been forwarded all along, and then UPTODATE.
    fn finish_catch_up(&mut self, ctx: &mut Context<'_>, link: LinkId, CatchUp { base, sent, .. }: CatchUp) {
        let Some(learner) = self.learners.get_mut(&link) else { return };
        let flow =
            BroadcastProgress { mode: SyncMode::Snap, acked: base, last_commit_sent: sent, waiting: None };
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
