//! The losses that fast failover may add. They follow from the injected faults, and not from the servers' reaction.
//!
//! There are two causes. A leader that has gone silent may be replaced. And a member that is cut off from a quorum
//! loses its lease, so it must hold its replies and may later close its connections.

use std::time::Duration;

use super::client::PAUSE_MAX;
use super::faults::{Effect, LEADER, SYNC_LIMIT, TimedFault};
use super::losses::{Disconnection, Wait};
use super::plan::{ClientPlan, Plan, Workload};
use crate::network::DIAL_TIMEOUT;
use crate::time::Time;

const RESOLUTION: Duration = Duration::from_millis(10);

const TIMEOUT: Duration = Duration::from_millis(500);

/// The shortest silence that may cause an election: the timeout, less the gap between two heartbeats.
const SILENCE_MIN: Duration = Duration::from_millis(400);

/// No member closes connections sooner after it has lost contact.
const SHEDDING_AFTER: Duration = Duration::from_secs(2);

/// Heartbeats over the election connection renew a lease for this long after the quorum connection has stalled.
const RELAY_TIME: Duration = Duration::from_secs(2);

/// Writes must resume within this time after the leader has gone silent.
pub(super) const RESUME_WITHIN: Duration = Duration::from_secs(2);

/// A leader hands over if its disk has hung for this long.
const DISK_HUNG_AFTER: Duration = Duration::from_secs(5);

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
    /// Whether the old leader's disk keeps it from following the new one.
    has_hung_disk: bool,
}

/// The exceptions of one run.
#[derive(Debug)]
pub(super) struct Exceptions {
    voters: usize,
    pub(super) replacements: Vec<Replacement>,
    /// For each rank, the times from the start of a lease that cannot be renewed until the next lease.
    unconfirmed: Vec<Vec<Span>>,
    /// The times in which a member has lost its link and keeps its clients, with its rank.
    rejoins: Vec<(usize, Span)>,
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

    /// Returns whether a partition blocks only the messages to `member`.
    fn can_send(&self, member: usize) -> bool {
        self.active.iter().any(|effect| matches!(effect, Effect::Block(directions) if directions.iter().all(|(from, _)| *from != member)))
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
        // Votes, the connection, discovery, synchronization and the claims of the sessions.
        let rejoin = plan.links.round_trip() * 8 + plan.transfer_time();
        // A second covers the timeout and the election, unless the members must first notice a dead connection.
        let must_redial = plan.faults.iter().any(|fault| fault.effect == Effect::DeadElectionConnections);
        let failover =
            if must_redial { RESUME_WITHIN + plan.transfer_time() } else { Duration::from_secs(1) + rejoin };
        let replacement = |from, leader, is_possible, elects| Replacement {
            span: Span { from, until: from + failover },
            leader,
            is_possible,
            elects,
            has_hung_disk: false,
        };

        let (mut replacements, mut rejoins) = (Vec::new(), Vec::new());
        for fault in &plan.faults {
            match fault.effect {
                Effect::Reset(rank) => {
                    let write = plan.links.round_trip() * 2;
                    rejoins.push((rank, Span { from: fault.from, until: fault.from + rejoin + write }));
                }
                Effect::Transfer(_) => replacements.push(replacement(fault.from, LEADER, true, false)),
                Effect::HungDisk(LEADER) if fault.until.since(fault.from) >= DISK_HUNG_AFTER => {
                    let transfer = replacement(fault.from + DISK_HUNG_AFTER, LEADER, true, false);
                    replacements.push(Replacement { has_hung_disk: true, ..transfer });
                }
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
            } else if at(silence.from).can_send(leader) {
                // The leader first waits for its own timeout, and then reports that it is cut off.
                found.span.until = found.span.until + TIMEOUT;
            }
            replacements.push(found);
        }

        // A connection attempt from before the end of a partition must first time out.
        let is_partitioned = plan.faults.iter().any(|fault| matches!(fault.effect, Effect::Block(_)));
        let redial = if is_partitioned { DIAL_TIMEOUT.1 } else { Duration::ZERO };
        let unconfirmed = |member| {
            let mut found: Vec<_> = replacements.iter().map(|replacement| replacement.span).collect();
            for cut in spans(plan.end, |time| at(time).is_cut_off(member, leader)) {
                let has_missed_election =
                    replacements.iter().any(|it| it.elects && cut.contains(it.span.from));
                let must_join = has_missed_election || cut.len() + lease_age >= SYNC_LIMIT;
                found.push(Span {
                    until: cut.until + if must_join { failover + redial } else { lease_age },
                    ..cut
                });
            }
            merge(found.into_iter().map(|span| Span { from: span.from - lease_age, ..span }).collect())
        };
        let unconfirmed = (0..voters).map(unconfirmed).collect();
        Self { voters, replacements, unconfirmed, rejoins }
    }

    /// Returns whether a client's connection may end at that time.
    pub(super) fn allows_disconnection(&self, client: &ClientPlan, lost: &Disconnection) -> bool {
        let patience = (client.timeout / 4).max(SHEDDING_AFTER);
        let is_shed = |span: &Span| Span { from: span.from + patience, ..*span }.contains(lost.at);
        // No election keeps a write of a local session or of the old leader, or a local session without a lease.
        let writes = matches!(client.workload, Workload::Writer | Workload::Bulk { .. });
        let is_in_doubt = |it: &Replacement| {
            let own = self.unconfirmed[lost.member].iter().find(|span| span.contains(it.span.from));
            own.filter(|span| span.contains(lost.at)).is_some_and(|span| {
                lost.member == it.leader && (writes || it.has_hung_disk)
                    || client.is_local && (writes || span.from + client.timeout / 4 <= lost.at)
            })
        };
        self.unconfirmed[lost.member].iter().any(is_shed) || self.replacements.iter().any(is_in_doubt)
    }

    /// Returns the times in which a client may have to wait. `lost` are its allowed disconnections.
    pub(super) fn allowed_waits(&self, client: &ClientPlan, member: usize, lost: &[Time]) -> Vec<Span> {
        let held = |span: &Span| Span { from: span.from + client.timeout / 4, ..*span };
        let mut allowed: Vec<_> = self.unconfirmed[member].iter().map(held).collect();
        if client.workload == Workload::Writer {
            allowed.extend(self.replacements.iter().map(|replacement| replacement.span));
            allowed.extend(self.rejoins.iter().filter(|(rank, _)| *rank == member).map(|(_, span)| *span));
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
        let timeout = client.timeout;
        let mut until = death + timeout;
        // A session expires at the tick after its timeout, and a tick is at most half of a timeout.
        let is_open_at = |span: &Span, until: Time| span.from <= until + timeout / 2;
        let mut leaderless: Vec<_> = self.unconfirmed[LEADER].iter().map(|span| (*span, false)).collect();
        leaderless.retain(|(span, _)| !self.replacements.iter().any(|it| span.contains(it.span.from)));
        leaderless.extend(self.replacements.iter().map(|replacement| (replacement.span, true)));
        leaderless.sort_by_key(|(span, _)| span.from);
        for (span, is_replaced) in leaderless {
            if is_open_at(&span, until) {
                // A new leader starts all timeouts again. A leader without a lease only stops them.
                until = match is_replaced || span.len() >= SYNC_LIMIT {
                    true => until.max(span.until + timeout),
                    false => until + span.len().saturating_sub(timeout / 4),
                };
            }
        }
        // A member that is cut off may still vouch for the session, so the leader waits for it. If the member
        // returns in that time, the client's last activity counts from the arrival of its report.
        let usual = until;
        for span in self.unconfirmed[client.home].iter().filter(|span| is_open_at(span, usual)) {
            let vouched = usual.max(span.from + RELAY_TIME + timeout);
            until = until.max(if span.until <= vouched { span.until + timeout } else { vouched });
        }
        (until > death + timeout).then_some(until)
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
