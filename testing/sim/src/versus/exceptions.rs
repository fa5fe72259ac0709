//! The losses that fast failover may add. They follow from the injected faults, and not from the servers' reaction.
//!
//! There are two causes. A leader that has gone silent may be replaced. And a member that is cut off from a quorum
//! loses its lease, so it must hold its replies and may later close its connections.

use std::time::Duration;

use super::client::PAUSE_MAX;
use super::faults::{Effect, LEADER, SYNC_LIMIT, TimedFault};
use super::losses::{Disconnection, Wait};
use super::plan::{ClientPlan, Plan, Workload};
use crate::time::Time;

const RESOLUTION: Duration = Duration::from_millis(10);

/// The shortest silence that may cause an election: the timeout of 500 ms, less the gap between two heartbeats.
const SILENCE_MIN: Duration = Duration::from_millis(400);

/// No member closes connections sooner after it has lost contact.
const SHEDDING_AFTER: Duration = Duration::from_secs(2);

/// A time span.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Span {
    pub(super) from: Time,
    pub(super) until: Time,
}

impl Span {
    fn len(self) -> Duration {
        self.until.since(self.from)
    }

    fn contains(self, time: Time) -> bool {
        self.from <= time && time <= self.until
    }
}

/// A change of the leader that the schedule justifies.
#[derive(Clone, Copy, Debug)]
pub(super) struct Replacement {
    /// The time from the old leader's silence until a new leader should serve.
    pub(super) span: Span,
    /// The rank of the old leader.
    leader: usize,
    /// Whether a quorum of the other members can elect a leader at once.
    pub(super) is_possible: bool,
    /// Whether it may take an election.
    pub(super) elects: bool,
}

/// The exceptions of one run.
#[derive(Debug)]
pub(super) struct Exceptions {
    voters: usize,
    pub(super) replacements: Vec<Replacement>,
    /// For each rank, the times from the start of a lease that cannot be renewed until the next lease.
    unconfirmed: Vec<Vec<Span>>,
}

/// Which members can exchange messages at one moment.
struct Connectivity<'a> {
    voters: usize,
    active: Vec<&'a Effect>,
}

impl Connectivity<'_> {
    fn runs(&self, member: usize) -> bool {
        let stops = |effect: &&Effect| matches!(effect, Effect::Pause(rank) | Effect::PowerLoss(rank) | Effect::Kill(rank) if *rank == member);
        !self.active.iter().any(stops)
    }

    fn connects(&self, a: usize, b: usize) -> bool {
        let separates = |effect: &&Effect| match effect {
            Effect::Block(directions) => directions.contains(&(a, b)) || directions.contains(&(b, a)),
            Effect::DeadLink(rank) => (a.min(b), a.max(b)) == (LEADER, *rank),
            Effect::LargePacketLoss => a.min(b) == LEADER,
            _ => false,
        };
        self.runs(a) && self.runs(b) && (a == b || !self.active.iter().any(separates))
    }

    fn is_quorum(&self, counts: impl Fn(usize) -> bool) -> bool {
        2 * (0..self.voters).filter(|&member| counts(member)).count() > self.voters
    }

    fn has_quorum(&self, member: usize) -> bool {
        self.is_quorum(|other| self.connects(member, other))
    }

    fn is_cut_off(&self, member: usize, leader: usize) -> bool {
        !self.has_quorum(member) || self.has_quorum(leader) && !self.connects(member, leader)
    }

    /// Returns whether a quorum of running members has no contact with `leader`.
    fn is_silent(&self, leader: usize) -> bool {
        self.is_quorum(|member| self.runs(member) && !self.connects(member, leader))
    }
}

impl Exceptions {
    /// `lost_leader` is the power loss of a new leader, whose time and victim the plan cannot know.
    pub(super) fn new(plan: &Plan, lost_leader: Option<&TimedFault>) -> Self {
        let voters = plan.voters;
        let leader = match lost_leader.map(|fault| &fault.effect) {
            Some(Effect::PowerLoss(rank)) => *rank,
            _ => LEADER,
        };
        let at = |time: Time| {
            let faults = plan.faults.iter().chain(lost_leader);
            let active = faults.filter(|fault| fault.from <= time && time < fault.until);
            Connectivity { voters, active: active.map(|fault| &fault.effect).collect() }
        };
        // A lease is up to two heartbeats and two round trips old when it arrives.
        let lease_age = Duration::from_millis(200) + plan.links.round_trip() * 2;
        // The timeout, an election, and the round trips of discovery, synchronization and the first lease.
        let failover = Duration::from_secs(1) + plan.links.round_trip() * 8 + plan.transfer_time();
        let replacement = |from, leader, is_possible, elects| Replacement {
            span: Span { from, until: from + failover },
            leader,
            is_possible,
            elects,
        };

        let mut replacements = Vec::new();
        for fault in &plan.faults {
            match fault.effect {
                Effect::Transfer(_) => replacements.push(replacement(fault.from, LEADER, true, false)),
                Effect::NextLeaderLost(_) => replacements.push(replacement(fault.from, LEADER, false, false)),
                _ => {}
            }
        }
        let silences = spans(plan.end, |time| at(time).is_silent(leader));
        for silence in silences.into_iter().filter(|silence| silence.len() >= SILENCE_MIN) {
            let is_possible = (0..voters).any(|member| at(silence.from).has_quorum(member));
            let mut found = replacement(silence.from, leader, is_possible, true);
            if !is_possible {
                found.span.until = silence.until + failover;
            }
            replacements.push(found);
        }

        let unconfirmed = |member| {
            let mut found: Vec<_> = replacements.iter().map(|replacement| replacement.span).collect();
            for cut in spans(plan.end, |time| at(time).is_cut_off(member, leader)) {
                let has_missed_election =
                    replacements.iter().any(|it| it.elects && cut.contains(it.span.from));
                let must_join = has_missed_election || cut.len() + lease_age >= SYNC_LIMIT;
                found.push(Span { until: cut.until + if must_join { failover } else { lease_age }, ..cut });
            }
            merge(found.into_iter().map(|span| Span { from: span.from - lease_age, ..span }).collect())
        };
        Self { voters, unconfirmed: (0..voters).map(unconfirmed).collect(), replacements }
    }

    /// Returns whether a client's connection may end at that time.
    pub(super) fn allows_disconnection(&self, client: &ClientPlan, lost: &Disconnection) -> bool {
        let patience = (client.timeout / 4).max(SHEDDING_AFTER);
        let is_shed = |span: &Span| Span { from: span.from + patience, ..*span }.contains(lost.at);
        // No election repeats a write of a local session, or one that the old leader has proposed.
        let writes = matches!(client.workload, Workload::Writer | Workload::Bulk { .. });
        let is_in_doubt = |it: &Replacement| {
            let own = self.unconfirmed[lost.member].iter().find(|span| span.contains(it.span.from));
            (client.is_local || writes && lost.member == it.leader)
                && own.is_some_and(|it| it.contains(lost.at))
        };
        self.unconfirmed[lost.member].iter().any(is_shed) || self.replacements.iter().any(is_in_doubt)
    }

    /// Returns the times in which a client may have to wait. `lost` are its allowed disconnections.
    pub(super) fn allowed_waits(&self, client: &ClientPlan, member: usize, lost: &[Time]) -> Vec<Span> {
        let held = |span: &Span| Span { from: span.from + client.timeout / 4, ..*span };
        let mut allowed: Vec<_> = self.unconfirmed[member].iter().map(held).collect();
        if client.workload == Workload::Writer {
            allowed.extend(self.replacements.iter().map(|replacement| replacement.span));
        }
        // The client may try each member of a minority in vain. A local session also has to be replaced.
        let failures = self.voters as u32 / 2;
        let pauses = PAUSE_MAX * (1 + failures + u32::from(client.is_local));
        let reconnection = pauses + client.timeout * failures / self.voters as u32;
        for &from in lost {
            let has_quorum_again = self.unconfirmed[member].iter().find(|span| span.contains(from));
            allowed
                .push(Span { from, until: has_quorum_again.map_or(from, |span| span.until) + reconnection });
        }
        merge(allowed)
    }

    /// Returns until when the session of a client that dies at `death` may have to stay open, if a fault extends it.
    pub(super) fn extended_session(&self, client: &ClientPlan, death: Time) -> Option<Time> {
        let mut extended: Option<Time> = None;
        let mut extend = |span: &Span, until: Time| {
            // The leader checks sessions once per tick, which is at most half of a timeout.
            if span.from <= extended.unwrap_or(death + client.timeout) + client.timeout / 2 {
                extended = extended.max(Some(until));
            }
        };
        // A member that is cut off may still vouch for the session, so the leader waits for it.
        for span in &self.unconfirmed[client.home] {
            extend(span, span.until.min(span.from + client.timeout * 5 / 4).max(death + client.timeout));
        }
        // A new leader starts all timeouts again, and so does one that was without a lease.
        let replacements = self.replacements.iter().map(|replacement| &replacement.span);
        let without_lease = self.unconfirmed[LEADER]
            .iter()
            .filter(|span| !self.replacements.iter().any(|it| it.is_possible && span.contains(it.span.from)));
        let mut restarts: Vec<_> = replacements.chain(without_lease).collect();
        restarts.sort_by_key(|span| span.from);
        for span in restarts {
            extend(span, span.until + client.timeout);
        }
        extended
    }
}

/// Returns the part of a wait that lies within `spans`, which must not overlap.
pub(super) fn overlap(wait: &Wait, spans: &[Span]) -> Duration {
    spans.iter().map(|span| span.until.min(wait.until).since(span.from.max(wait.from))).sum()
}

/// Returns the spans before `end` in which a condition holds.
fn spans(end: Time, holds: impl Fn(Time) -> bool) -> Vec<Span> {
    let times = (0..).map(|step| Time::ZERO + RESOLUTION * step).take_while(|time| *time < end);
    merge(times.filter(|time| holds(*time)).map(|from| Span { from, until: from + RESOLUTION }).collect())
}

/// Joins the spans that touch each other, and drops the empty ones.
fn merge(mut spans: Vec<Span>) -> Vec<Span> {
    spans.retain(|span| span.from < span.until);
    spans.sort_by_key(|span| span.from);
    spans.dedup_by(|next, kept| {
        let touches = next.from <= kept.until;
        if touches {
            kept.until = kept.until.max(next.until);
        }
        touches
    });
    spans
}

#[cfg(test)]
mod tests {
    use super::super::plan::Links;
    use super::*;

    fn at(millis: u64) -> Time {
        Time::from_micros(millis * 1000)
    }

    /// Returns the exceptions for faults that begin after 10 seconds, among three members.
    fn exceptions(effects: &[Effect], millis: u64) -> Exceptions {
        let fault = |effect: &Effect| TimedFault {
            from: at(10_000),
            until: at(10_000 + millis),
            effect: effect.clone(),
        };
        let faults = effects.iter().map(fault).collect();
        let plan = Plan { voters: 3, links: Links::Fast, clients: Vec::new(), faults, ..Plan::new(0) };
        Exceptions::new(&plan, None)
    }

    fn reader(seconds: u64) -> ClientPlan {
        let timeout = Duration::from_secs(seconds);
        ClientPlan { workload: Workload::Reader, timeout, home: 1, is_local: false, seed: 0 }
    }

    #[test]
    fn only_a_silent_leader_justifies_an_election() {
        assert_eq!(exceptions(&[Effect::Pause(LEADER)], 800).replacements.len(), 1);
        assert!(exceptions(&[Effect::Pause(LEADER)], 200).replacements.is_empty());
        assert!(exceptions(&[Effect::Pause(1), Effect::Pause(2)], 5000).replacements.is_empty());
        assert!(exceptions(&[Effect::Block(vec![(LEADER, 1)])], 5000).replacements.is_empty());
    }

    #[test]
    fn partition_excuses_only_clients_whose_lease_it_outlasts() {
        let exceptions = exceptions(&[Effect::Block(vec![(LEADER, 1)])], 3000);
        let lost = |millis, member| Disconnection { at: at(millis), member, has_expired: false };
        assert!(exceptions.allows_disconnection(&reader(4), &lost(12_000, 1)));
        assert!(!exceptions.allows_disconnection(&reader(4), &lost(11_000, 1)));
        assert!(!exceptions.allows_disconnection(&reader(4), &lost(12_000, 2)));
        assert!(!exceptions.allows_disconnection(&reader(40), &lost(12_000, 1)));
        assert_eq!(
            exceptions.allowed_waits(&reader(4), 1, &[]),
            [Span { from: at(10_800), until: at(13_200) }]
        );
        assert_eq!(exceptions.allowed_waits(&reader(40), 1, &[]), []);
    }

    #[test]
    fn reset_connection_extends_no_session() {
        assert_eq!(exceptions(&[Effect::Reset(1)], 0).extended_session(&reader(4), at(9000)), None);
    }
}
