//! The leader's side of the heartbeats, from which it derives its own lease and those of its learners.
//!
//! A voter that answers a heartbeat still followed this leader when the heartbeat was sent. Once a quorum has
//! answered, no later leader can have been established before that time.
//!
//! A heartbeat on a link waits behind proposals. While it is overdue, the leader also uses the election connection.
//! That renews the leases, but only data on the link counts as contact.

use alloc::vec::Vec;
use core::cmp::Reverse;
use core::time::Duration;

use zabra_proto::{Beat, BeatReply, Heartbeat, QuorumPacket, Signal};
use zabra_types::{Epoch, Now, ServerId, Zxid};

use super::learner::Contact;
use super::{Leader, Phase};
use crate::context::Context;
use crate::delay::least_for_quorum;
use crate::reach::Pulse;
use crate::role::Verdict;
use crate::{CloseReason, Lease, LinkId, Output, SessionReport};

/// The voters start to measure their network when the leader's round trip to a quorum takes this long.
const SLOW_ROUND_TRIP: Duration = Duration::from_millis(20);

/// How long the voters keep measuring after the last slow round trip.
const PROBING_TIME: Duration = Duration::from_secs(10);

/// The leader's state for heartbeats.
#[derive(Debug, Default)]
pub(super) struct Heartbeats {
    /// The time at which the latest heartbeat that a quorum has answered was sent.
    confirmed: Option<Now>,
    /// How long no quorum has been heard.
    silence: Duration,
    probes_until: Now,
}

impl Leader {
    /// Returns the voters in the broadcast phase that exchange heartbeats.
    pub(super) fn contacts<'a>(
        &'a self,
        ctx: &'a Context<'_>,
    ) -> impl Iterator<Item = (ServerId, &'a Contact)> {
        let voters =
            self.learners.values().filter(|learner| learner.is_active() && learner.votes(ctx.membership));
        voters.filter_map(|learner| learner.server.zip(learner.contact.as_ref()))
    }

    /// Returns whether a connected voter exchanges no heartbeats. The leader may depend on that voter, and would
    /// not know whether it still has a quorum.
    pub(super) fn is_mixed(&self, ctx: &Context<'_>) -> bool {
        self.learners.values().any(|learner| learner.votes(ctx.membership) && learner.contact.is_none())
    }

    /// Sends the heartbeats, and draws the conclusions from missing answers.
    pub(crate) fn handle_pulse(&mut self, ctx: &mut Context<'_>, pulse: Pulse) -> Verdict {
        let hold_time = ctx.state.health.hold_time(ctx.options);
        // The work that has delayed this pulse also delays the answers on the links.
        let is_late = pulse.elapsed >= ctx.options.heartbeat_interval() * 2;
        for learner in self.learners.values_mut().filter(|learner| learner.is_active()) {
            let is_heard = core::mem::take(&mut learner.is_heard);
            if let Some(contact) = &mut learner.contact {
                contact.silence = if is_heard { Duration::ZERO } else { contact.silence + pulse.elapsed };
                contact.delay.sample(pulse.previous);
                let is_overdue = contact.answered_on_link < pulse.previous || is_late;
                // The clients of a learner whose link is dead are better off elsewhere.
                let is_busy = is_overdue && contact.silence < hold_time;
                let bypassed = learner.server.filter(|id| is_busy && ctx.state.health.reach.answers(*id));
                contact.is_bypassed = bypassed.is_some();
                if let Some(server) = bypassed {
                    ctx.watch(server, pulse);
                }
            }
        }
        let own = ctx.options.id;
        let silences: Vec<_> = self.contacts(ctx).map(|(id, contact)| (id, contact.silence)).collect();
        let delays: Vec<_> = self.contacts(ctx).map(|(id, contact)| (id, contact.delay.smoothed())).collect();
        self.heartbeats.silence = match least_for_quorum(ctx.membership, own, &silences) {
            _ if is_alone(ctx) || self.is_mixed(ctx) => Duration::ZERO,
            Some(silence) => silence,
            None => self.heartbeats.silence + pulse.elapsed,
        };
        let round_trip = least_for_quorum(ctx.membership, own, &delays).unwrap_or_default();
        // Missing answers count as delay. They must not extend the timeouts of a leader that is cut off.
        if self.heartbeats.silence.is_zero() {
            ctx.state.health.round_trip = round_trip;
        }
        if round_trip >= SLOW_ROUND_TRIP && !self.is_mixed(ctx) {
            self.heartbeats.probes_until = ctx.now + PROBING_TIME;
        }
        ctx.probe_if(ctx.now < self.heartbeats.probes_until, pulse);
        let has_healthy_quorum = is_quorum_without(ctx, &self.healthy_voters(ctx), Some(own));
        ctx.state.health.watch_others(has_healthy_quorum, pulse);
        self.review_health(ctx);
        self.admit_refused_if_needed(ctx);
        self.send_beats(ctx, |_, _| true);
        self.continue_transfer(ctx, pulse)
    }

    /// Updates the lease and the treatment of this leader's own clients.
    pub(crate) fn review_health(&mut self, ctx: &mut Context<'_>) {
        if !ctx.options.has_heartbeats() || self.established().is_none() {
            return;
        }
        if self.is_mixed(ctx) {
            return ctx.state.health.fall_back(ctx.out);
        }
        let lease = self.heartbeats.confirmed.map_or(Lease::None, Lease::Since);
        ctx.state.health.set_lease(if is_alone(ctx) { Lease::Unlimited } else { lease }, ctx.out);
        ctx.state.health.logged_by_all = Some(self.logged_by_all(ctx));
        ctx.state.health.shared_data_limit = self.lowest_data_limit(ctx);
        ctx.keep_clients();
        ctx.state.health.review(ctx.options, self.heartbeats.silence, ctx.out);
    }

    /// Returns the voters that are known to serve clients well. A voter that has just joined may be in trouble too.
    fn healthy_voters(&self, ctx: &Context<'_>) -> Vec<ServerId> {
        let timeout = ctx.state.health.timeout(ctx.options);
        let followers =
            self.contacts(ctx).filter(|(_, contact)| contact.reply.is_some() && contact.is_healthy(timeout));
        followers.map(|(id, _)| id).chain(ctx.is_healthy().then_some(ctx.options.id)).collect()
    }

    /// Returns the lowest data limit of the healthy voters and the observers. A follower with a hung disk
    /// must not stop the ensemble. A follower that has not answered yet may have set the previous limit.
    fn lowest_data_limit(&self, ctx: &Context<'_>) -> Option<u64> {
        let health = &ctx.state.health;
        let healthy =
            self.contacts(ctx).filter(|(_, contact)| contact.is_healthy(health.timeout(ctx.options)));
        let limits = healthy.filter_map(|(_, contact)| {
            contact.reply.map_or(health.shared_data_limit, |(reply, _)| reply.data_limit)
        });
        let observers = self.learners.values().filter(|learner| !learner.votes(ctx.membership));
        let of_observers = observers.filter_map(|learner| {
            Some(learner.contact.as_ref()?.reply?.0.data_limit?.max(health.observer_data_limit_min?))
        });
        limits.chain(of_observers).chain(health.data_limit).min()
    }

    pub(super) fn logged_by_all(&self, ctx: &Context<'_>) -> Zxid {
        let voters = self.learners.values().filter(|learner| learner.votes(ctx.membership));
        let acked = voters.filter_map(|learner| match &learner.phase {
            Phase::Active(flow) => Some(flow.acked),
            _ => None,
        });
        acked.fold(ctx.state.flushed, Zxid::min)
    }

    fn lease_start(&self, ctx: &Context<'_>) -> Option<Now> {
        if is_alone(ctx) { Some(ctx.now) } else { self.heartbeats.confirmed }
    }

    /// Sends a heartbeat to each learner in the broadcast phase that `is_due` selects.
    pub(super) fn send_beats(&mut self, ctx: &mut Context<'_>, is_due: impl Fn(LinkId, &Contact) -> bool) {
        let Some(epoch) = self.established().filter(|_| self.retired.is_none()) else { return };
        let timeout = ctx.state.health.timeout(ctx.options);
        let confirmed = self.lease_start(ctx);
        let healthy = self.healthy_voters(ctx);
        let common = Beat {
            sent: ctx.now,
            logged_by_all: self.logged_by_all(ctx),
            is_mixed: self.is_mixed(ctx),
            wants_probes: ctx.now < self.heartbeats.probes_until,
            data_limit: ctx.state.health.shared_data_limit,
            ..Beat::default()
        };
        for (link, learner) in self.learners.iter_mut().filter(|(_, learner)| learner.is_active()) {
            let Some(contact) = learner.contact.as_mut().filter(|contact| is_due(*link, contact)) else {
                continue;
            };
            let lease = contact.lease(confirmed);
            contact.granted = contact.granted.max(lease);
            let is_cut_off = contact.silence >= timeout || self.heartbeats.silence >= timeout;
            let has_healthy_quorum = is_quorum_without(ctx, &healthy, learner.server);
            let beat = Beat {
                lease,
                round_trip: contact.delay.smoothed(),
                is_cut_off,
                has_healthy_quorum,
                ..common
            };
            ctx.send_packet(*link, Heartbeat::Beat(beat).to_packet());
            if let Some(to) = learner.server.filter(|_| contact.is_bypassed) {
                ctx.out.push(Output::Signal { to, signal: Signal::Heartbeat(epoch, Heartbeat::Beat(beat)) });
            }
        }
    }

    pub(super) fn handle_heartbeat(
        &mut self,
        ctx: &mut Context<'_>,
        link: LinkId,
        packet: &QuorumPacket,
    ) -> Result<(), CloseReason> {
        match Heartbeat::decode(packet) {
            Ok(Some(Heartbeat::Reply(reply))) if reply.answers <= ctx.now => {
                if let Some(contact) = self.learners.get_mut(&link).and_then(|it| it.contact.as_mut()) {
                    (contact.answered_on_link, contact.reported) =
                        (reply.answers, reply.reported.min(ctx.now));
                }
                self.handle_beat_reply(ctx, link, reply)
            }
            Ok(Some(Heartbeat::Ready)) => self.handle_ready(ctx, link),
            Ok(None) => {}
            _ => {
                return Err(CloseReason::Malformed(
                    "the learner's HEARTBEAT packet does not answer a heartbeat",
                ));
            }
        }
        Ok(())
    }

    /// Handles a reply that has come over the election connection. It may have overtaken reports of active sessions.
    pub(crate) fn handle_bypass(
        &mut self,
        ctx: &mut Context<'_>,
        from: ServerId,
        epoch: Epoch,
        reply: BeatReply,
    ) {
        // A reply to an older heartbeat may carry the clock of the learner's earlier process.
        let is_current = |contact: &Contact| (contact.since..=ctx.now).contains(&reply.answers);
        let found = self.learners.iter().find(|(_, learner)| {
            learner.server == Some(from)
                && learner.is_active()
                && learner.contact.as_ref().is_some_and(is_current)
        });
        if let Some((&link, _)) = found.filter(|_| self.established() == Some(epoch)) {
            self.handle_beat_reply(ctx, link, reply);
        }
    }

    fn handle_beat_reply(&mut self, ctx: &mut Context<'_>, link: LinkId, reply: BeatReply) {
        let Some(contact) = self.learners.get_mut(&link).and_then(|learner| learner.contact.as_mut()) else {
            return;
        };
        // Expiries wait for the reports of a learner with a lease, so the lease of one that is far behind must end.
        let is_far_behind =
            ctx.now.since(contact.answered_on_link) > ctx.options.tick * ctx.options.sync_limit;
        if contact.reply.is_none_or(|(newest, _)| newest.sent <= reply.sent && !is_far_behind) {
            contact.reply = Some((reply, ctx.now));
        }
        if contact.answered < Some(reply.answers) {
            contact.answered = Some(reply.answers);
            contact.delay.note_answer(reply.answers, ctx.now);
        }
        let leased_at = contact.reply.map_or(ctx.now, |(_, arrived)| arrived);
        let report = SessionReport { complete_until: contact.reported, leased_at };
        let answered: Vec<_> =
            self.contacts(ctx).filter_map(|(id, contact)| Some((id, Reverse(contact.answered?)))).collect();
        let confirmed = least_for_quorum(ctx.membership, ctx.options.id, &answered).map(|Reverse(time)| time);
        self.heartbeats.confirmed = self.heartbeats.confirmed.max(confirmed);
        self.review_health(ctx);
        if !self.is_mixed(ctx) {
            ctx.out.push(Output::Reported { link, report });
        }
        // After an election or a pause, clients may be waiting for this lease, and the next pulse may be late too.
        // A prompt reply gains only one interval, so it causes no further heartbeat.
        let (confirmed, gain) = (self.lease_start(ctx), ctx.options.heartbeat_interval() * 2);
        self.send_beats(ctx, |_, contact| contact.lease(confirmed) > contact.granted.map(|it| it + gain));
        self.hand_over_if_caught_up(ctx);
    }
}

fn is_quorum_without(ctx: &Context<'_>, voters: &[ServerId], without: Option<ServerId>) -> bool {
    ctx.membership.is_quorum_of(|voter| Some(voter) != without && voters.contains(&voter))
}

fn is_alone(ctx: &Context<'_>) -> bool {
    ctx.membership.is_quorum_of(|voter| voter == ctx.options.id)
}
