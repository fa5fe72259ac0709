//! A learner's side of the heartbeats, from which it gets its lease.

use core::time::Duration;

use zabra_proto::{Beat, BeatReply, HandOverCause, Heartbeat, QuorumPacket, Signal};
use zabra_types::{Epoch, Now};

use super::{LeaderLink, Transition, TransitionResult};
use crate::context::Context;
use crate::delay::Delay;
use crate::reach::Pulse;
use crate::{CloseReason, FailoverEvent, Lease, Output, StoreOp, Ticket};

/// A learner's state for the heartbeats of one leader.
#[derive(Debug, Default)]
pub(super) struct Heartbeats {
    /// The newest heartbeat, from either connection.
    last: Option<Beat>,
    /// Whether the leader was cut off at the last pulse.
    was_cut_off: bool,
    /// The leader's times of the first and the latest heartbeat on the link.
    on_link: Option<(Now, Now)>,
    /// The time of the last reply on the link.
    replied: Now,
    /// The age of the latest lease on the link when it arrived.
    lease_age: Duration,
    /// The time of the last heartbeat on the link before the leader's last request for the active sessions.
    asked: Now,
    reported: Now,
    /// The write that must complete before this follower may take over, and the time of its start.
    trial: Option<(Ticket, Now)>,
}

impl Heartbeats {
    pub(super) fn handle_packet(
        &mut self,
        ctx: &mut Context<'_>,
        line: &LeaderLink,
        epoch: Epoch,
        packet: &QuorumPacket,
    ) -> TransitionResult {
        match Heartbeat::decode(packet) {
            Ok(Some(Heartbeat::Beat(beat))) => {
                self.on_link = Some((self.on_link.map_or(beat.sent, |(first, _)| first), beat.sent));
                self.lease_age = beat.lease.map_or(Duration::ZERO, |since| ctx.now.since(since));
                self.reply_on_link(ctx, line);
                self.adopt(ctx, beat);
            }
            Ok(Some(Heartbeat::Prepare)) => {
                // A new leader begins with the same write.
                let op = StoreOp::AcceptedEpoch(ctx.state.accepted_epoch);
                self.trial = self.trial.or_else(|| Some((ctx.store(op), ctx.now)));
            }
            Ok(Some(Heartbeat::HandOver)) if ctx.membership.is_electable(ctx.options.id) => {
                let members = ctx.membership.committed().servers.keys().filter(|id| **id != ctx.options.id);
                ctx.out.extend(members.map(|to| Output::Signal { to: *to, signal: Signal::TakeOver(epoch) }));
                ctx.state.health.transferred = Some(ctx.now);
                ctx.out
                    .push(Output::Failover(FailoverEvent::HandOver(ctx.options.id, HandOverCause::Unknown)));
                return Ok(Transition::TakeOver);
            }
            Ok(Some(message @ Heartbeat::Successor(to, cause))) => {
                ctx.out.push(Output::Failover(FailoverEvent::HandOver(to, cause)));
                if to == ctx.options.id {
                    // This server's `TakeOver` can overtake the leader's message, so the cause must precede it too.
                    let signal = Signal::Heartbeat(epoch, message);
                    let members = ctx.membership.committed().servers.keys().filter(|id| **id != to);
                    ctx.out.extend(members.map(|member| Output::Signal { to: *member, signal }));
                }
            }
            Ok(None) => {}
            _ => return Err(CloseReason::Malformed("the leader sent an invalid HEARTBEAT packet")),
        }
        Ok(Transition::Stay)
    }

    /// Handles a heartbeat that has come over the election connection, because the link is busy.
    pub(super) fn handle_bypass(
        &mut self,
        ctx: &mut Context<'_>,
        line: &LeaderLink,
        epoch: Epoch,
        beat: Beat,
    ) {
        // An older one belongs to an earlier link, and its lease may refer to the clock of an earlier process.
        if self.on_link.is_some_and(|(first, _)| first <= beat.sent) {
            let reply = Heartbeat::Reply(self.reply(ctx, beat.sent));
            ctx.out.push(Output::Signal { to: line.leader, signal: Signal::Heartbeat(epoch, reply) });
            self.adopt(ctx, beat);
        }
    }

    pub(super) fn handle_stored(&mut self, ctx: &mut Context<'_>, line: &LeaderLink, ticket: Ticket) {
        if self.trial.take_if(|(trial, _)| *trial == ticket).is_some() {
            ctx.send_packet(line.link, Heartbeat::Ready.to_packet());
        }
    }

    fn reply(&self, ctx: &Context<'_>, answers: Now) -> BeatReply {
        let health = &ctx.state.health;
        let is_stuck =
            self.trial.is_some_and(|(_, since)| ctx.now.since(since) >= health.hold_time(ctx.options));
        BeatReply {
            sent: ctx.now,
            answers,
            reported: self.reported,
            quorum_delay: health.quorum_delay(ctx.membership, ctx.options.id, Delay::smoothed),
            is_healthy: ctx.is_healthy() && !is_stuck,
            data_limit: health.data_limit,
        }
    }

    fn reply_on_link(&mut self, ctx: &mut Context<'_>, line: &LeaderLink) {
        if let Some((_, latest)) = self.on_link {
            self.replied = ctx.now;
            ctx.send_packet(line.link, Heartbeat::Reply(self.reply(ctx, latest)).to_packet());
        }
    }

    fn adopt(&mut self, ctx: &mut Context<'_>, beat: Beat) {
        if self.last.is_some_and(|last| last.sent > beat.sent) {
            return;
        }
        self.last = Some(beat);
        if beat.is_mixed {
            return ctx.state.health.fall_back(ctx.out);
        }
        let lease = beat.lease.map(|since| since.min(ctx.now));
        let health = &mut ctx.state.health;
        // The leader counts missing answers as delay, which must not postpone its own replacement.
        if !beat.is_cut_off {
            health.round_trip = beat.round_trip;
        }
        health.logged_by_all = Some(beat.logged_by_all);
        health.shared_data_limit = beat.data_limit;
        health.set_lease(lease.map_or(Lease::None, Lease::Since), ctx.out);
        ctx.keep_clients();
    }

    /// Records that the leader has asked for the active sessions.
    pub(super) fn note_ping(&mut self) {
        // A later heartbeat from the election connection may have overtaken sessions that the leader has sent here.
        self.asked = self.on_link.map_or(self.asked, |(_, latest)| latest);
    }

    /// Records that the active sessions have been sent.
    pub(super) fn note_ping_reply(&mut self) {
        self.reported = self.asked;
    }

    /// Returns whether a voter exchanges no heartbeats, so that ZooKeeper's timing applies.
    pub(super) fn is_mixed(&self) -> bool {
        self.last.is_some_and(|beat| beat.is_mixed)
    }

    /// Returns whether the leader says that it hears no quorum, or not this learner.
    pub(super) fn is_cut_off(&self) -> bool {
        self.last.is_some_and(|beat| beat.is_cut_off)
    }

    /// Returns whether the leader has been cut off since the last pulse. The cause of a newer report may be a pause
    /// of this learner, which must not count as the leader's silence.
    pub(super) fn stays_cut_off(&self) -> bool {
        self.was_cut_off && self.is_cut_off()
    }

    pub(super) fn handle_pulse(&mut self, ctx: &mut Context<'_>, line: &LeaderLink, pulse: Pulse) {
        let beat = self.last.unwrap_or_default();
        self.was_cut_off = beat.is_cut_off;
        if beat.is_mixed {
            return ctx.state.health.stop_probes();
        }
        // While a large proposal arrives, this learner would otherwise have nothing to send, and look dead.
        if self.replied < pulse.previous && line.last_received >= pulse.previous {
            self.reply_on_link(ctx, line);
        }
        ctx.probe_if(beat.wants_probes && ctx.membership.is_voter(ctx.options.id), pulse);
        ctx.state.health.watch_lag(self.lease_age, pulse);
        ctx.state.health.watch_others(beat.has_healthy_quorum, pulse);
    }
}
