//! Finds out which members are alive, with probes over the election connections.
//!
//! Those connections exist in every phase of Zab, and no proposals wait in them. A member is probed only while this
//! server depends on an answer, so an ensemble with prompt heartbeats exchanges no probes.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use core::time::Duration;

use zabra_proto::Signal;
use zabra_types::{Now, ServerId};

use crate::Output;

/// Limits the wait between two redials to 16 timeouts.
const DOUBLINGS_MAX: u32 = 4;

/// A member that has been silent for this many timeouts is probed only once per timeout.
const EAGER_TIMEOUTS: u128 = 20;

/// One heartbeat of this server's own timer.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Pulse {
    pub(crate) previous: Now,
    /// The time since the previous pulse, without pauses of this process.
    pub(crate) elapsed: Duration,
}

#[derive(Debug, Default)]
pub(crate) struct Reach(BTreeMap<ServerId, Member>);

#[derive(Debug, Default)]
struct Member {
    /// Whether the member runs Zabra, which answers probes with any configuration. Other members may be silent and healthy.
    answers: bool,
    /// The last pulse at which the member was watched.
    watched: Option<Now>,
    /// Whether a message has arrived since the watch began.
    is_heard: bool,
    silence: Duration,
    /// The part of the silence since the last redial.
    waited: Duration,
    /// The redials since the last completed round trip. Each doubles the wait, so that a slow handshake can finish.
    redials: u32,
}

impl Reach {
    /// Probes a member at this pulse, and redials if it stays silent. A firewall that has lost its state drops the
    /// packets of an established connection, and TCP gives up only after many minutes.
    pub(crate) fn watch(
        &mut self,
        to: ServerId,
        (now, pulse): (Now, Pulse),
        timeout: Duration,
        out: &mut Vec<Output>,
    ) {
        let member = self.0.entry(to).or_default();
        let before = member.silence;
        match member.watched.replace(now) {
            Some(last) if last == now => return,
            Some(last) if last == pulse.previous => {
                member.silence += pulse.elapsed;
                member.waited += pulse.elapsed;
            }
            _ => (member.is_heard, member.silence, member.waited) = (false, Duration::ZERO, Duration::ZERO),
        }
        if member.answers && member.waited >= timeout.saturating_mul(1 << member.redials) {
            (member.waited, member.redials) = (Duration::ZERO, (member.redials + 1).min(DOUBLINGS_MAX));
            out.push(Output::Redial(to));
        }
        // Each probe of a member that is down costs a connection attempt.
        let timeouts = |silence: Duration| silence.as_nanos() / timeout.as_nanos().max(1);
        if timeouts(member.silence) < EAGER_TIMEOUTS || timeouts(member.silence) > timeouts(before) {
            out.push(Output::Signal { to, signal: Signal::Probe(now) });
        }
    }

    /// Records a vote. A member that adds a history record to its votes also answers every probe.
    pub(crate) fn note_vote(&mut self, from: ServerId, has_record: bool) {
        self.0.entry(from).or_default().answers = has_record;
        self.note_message(from, false);
    }

    pub(crate) fn note_message(&mut self, from: ServerId, is_echo: bool) {
        if let Some(member) = self.0.get_mut(&from) {
            (member.is_heard, member.silence, member.waited) = (true, Duration::ZERO, Duration::ZERO);
            member.redials = if is_echo { 0 } else { member.redials };
        }
    }

    pub(crate) fn answers(&self, member: ServerId) -> bool {
        self.0.get(&member).is_some_and(|member| member.answers)
    }

    /// Returns whether this server has redialed the member, and no probe has been answered since.
    pub(crate) fn is_redialed(&self, member: ServerId) -> bool {
        self.0.get(&member).is_some_and(|member| member.redials > 0)
    }

    /// Returns how long a watched member has owed an answer.
    pub(crate) fn silence(&self, member: ServerId) -> Duration {
        self.0.get(&member).filter(|member| member.answers).map_or(Duration::ZERO, |member| member.silence)
    }

    /// Returns whether a watched member has been heard within `timeout`.
    pub(crate) fn is_alive(&self, member: ServerId, timeout: Duration) -> bool {
        self.0.get(&member).is_some_and(|member| member.is_heard && member.silence < timeout)
    }
}
