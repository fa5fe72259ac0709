//! A learner's suspicion of a silent leader, in every phase of Zab.
//!
//! One learner's suspicion changes nothing, because the fault may be in its own link. The learner leaves only
//! when a quorum has no contact with the same leader.

use alloc::collections::BTreeSet;
use core::time::Duration;

use zabra_proto::Signal;
use zabra_types::{Epoch, ServerId};

use crate::context::Context;
use crate::reach::Pulse;
use crate::{FailoverEvent, Output};

#[derive(Debug, Default)]
pub(super) struct Suspicion {
    /// Whether the leader's silence has reached the timeout.
    is_overdue: bool,
    is_suspected: bool,
    /// The part of the silence in which no quorum answered either.
    isolated: Duration,
    /// The voters that share the suspicion. Old entries expire, because the voters repeat their answers.
    agreeing: [BTreeSet<ServerId>; 2],
    /// How long the newer of the two sets has been collecting.
    collected: Duration,
}

impl Suspicion {
    /// Judges the leader's silence, and asks the other voters about it. `epoch` is `None` until the leader has
    /// announced it.
    pub(super) fn handle_pulse(
        &mut self,
        ctx: &mut Context<'_>,
        (leader, epoch): (ServerId, Option<Epoch>),
        silence: Duration,
        pulse: Pulse,
    ) {
        let timeout = ctx.state.health.timeout(ctx.options);
        // A failure also inflates the round-trip time, and so the timeout. That must not end the suspicion.
        if silence < timeout && (!self.is_overdue || silence <= pulse.elapsed) {
            *self = Self::default();
            return;
        }
        let own = ctx.options.id;
        for voter in ctx.membership.voters() {
            ctx.watch(voter, pulse);
        }
        if !core::mem::replace(&mut self.is_overdue, true) {
            ctx.out.push(Output::Failover(FailoverEvent::Suspected(silence)));
        } else if !ctx.membership.is_quorum_of(|voter| voter == own || ctx.is_alive(voter)) {
            self.isolated += pulse.elapsed;
        }
        self.is_suspected = silence >= timeout + self.patience(ctx.is_alive(leader), timeout);
        self.collected += pulse.elapsed;
        if !self.is_suspected {
            // The voters that agreed earlier may hear from the leader meanwhile, and would then stay.
            self.agreeing = Default::default();
        } else if self.collected >= timeout / 2 {
            self.agreeing = [BTreeSet::new(), core::mem::take(&mut self.agreeing[0])];
            self.collected = Duration::ZERO;
        }
        if let Some(epoch) = epoch.filter(|_| self.is_suspected) {
            let voters = ctx.membership.voters().into_iter().filter(|voter| *voter != own);
            ctx.out.extend(voters.map(|to| Output::Signal { to, signal: Signal::Suspect(epoch) }));
        }
    }

    /// Returns the silence that is not the leader's fault. After a network failure, the leader may answer a second
    /// later than the others, because TCP repeats a SYN that rarely. If it does answer, TCP's backoff can stall its
    /// link for as long again as the failure lasted.
    fn patience(&self, is_leader_alive: bool, timeout: Duration) -> Duration {
        match self.isolated {
            Duration::ZERO => Duration::ZERO,
            isolated if is_leader_alive => isolated * 2 + timeout * 2,
            isolated => isolated + (isolated / 2).min(timeout * 5 / 2),
        }
    }

    /// Returns whether this learner has lost contact with a quorum, and not only with the leader.
    pub(super) fn is_suspected(&self) -> bool {
        self.is_suspected
    }

    pub(super) fn note_agreement(&mut self, voter: ServerId) {
        if self.is_suspected {
            self.agreeing[0].insert(voter);
        }
    }

    /// Returns whether a quorum shares this learner's suspicion.
    pub(super) fn is_shared(&self, ctx: &Context<'_>) -> bool {
        ctx.membership.is_quorum_of(|voter| {
            voter == ctx.options.id || self.agreeing.iter().any(|voters| voters.contains(&voter))
        })
    }
}
