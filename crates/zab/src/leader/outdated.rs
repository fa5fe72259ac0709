//! Refuses learners that run a release of Zabra before 0.1.5, as long as the quorum does not depend on them.
//!
//! A refused learner waits on its link until `initLimit`, and only then is the link closed. If a voter fails
//! meanwhile, the leader synchronizes that learner at once and keeps its role. Closing at once would leave the learner
//! in its pause between retries, which outlasts a leader without a quorum, and would flood both logs.
//!
//! A learner that has been let in stays. Otherwise each restart of another voter would make it catch up again.

use zabra_types::Zxid;

use super::{Leader, Learner, Phase};
use crate::context::Context;
use crate::{LinkId, Output};

/// The quorum is in doubt if an answer or a commit is overdue by more than this many half ticks.
const OVERDUE_BEATS: u64 = 2;

/// The last committed zxid, and the half tick at which it last advanced or no proposal was waiting.
#[derive(Debug, Default)]
pub(super) struct CommitProgress {
    committed: Zxid,
    beat: u64,
}

impl Leader {
    /// Refuses the learner, whose history ends at `last`, if it is outdated and not needed. Returns whether it did.
    pub(super) fn refuse_if_outdated(&mut self, ctx: &mut Context<'_>, link: LinkId, last: Zxid) -> bool {
        let is_refused = self.learners.get(&link).is_some_and(|learner| learner.is_outdated)
            && self.established().is_some()
            && self.has_supported_quorum(ctx);
        if is_refused && let Some(learner) = self.learners.get_mut(&link) {
            learner.enter(Phase::Refused { last }, self.beats.count());
            ctx.out.push(Output::Outdated { server: learner.server, is_refused });
        }
        is_refused
    }

    /// Synchronizes the refused learners if the other voters no longer form a quorum.
    pub(super) fn admit_refused_if_needed(&mut self, ctx: &mut Context<'_>) {
        let (beat, committed) = (self.beats.count(), self.broadcast.committed());
        if committed != self.admission.progress.committed || committed == ctx.state.history.last() {
            self.admission.progress = CommitProgress { committed, beat };
        }
        let refused = self.links_in(|phase| matches!(phase, Phase::Refused { .. }));
        if refused.is_empty() || self.retired.is_some() || self.has_supported_quorum(ctx) {
            return;
        }
        for link in refused {
            if let Some(learner) = self.learners.get_mut(&link)
                && let Phase::Refused { last } = learner.phase
            {
                // The wait must not count against the time that the learner has to synchronize.
                learner.connected_at = beat;
                learner.enter(Phase::Promised { last }, beat);
                self.synchronize(ctx, link, last);
            }
        }
    }

    /// Returns whether the healthy voters form a quorum without any outdated one. An outdated voter does not count,
    /// because it is the next to be restarted in a rolling upgrade.
    fn has_supported_quorum(&self, ctx: &Context<'_>) -> bool {
        let is_overdue = |since: u64| self.beats.count() - since > OVERDUE_BEATS;
        let timeout = ctx.state.health.timeout(ctx.options);
        let counts = |learner: &Learner| {
            learner.is_active()
                && !learner.is_outdated
                && !is_overdue(learner.last_activity)
                && learner.contact.as_ref().is_none_or(|contact| contact.is_healthy(timeout))
        };
        let follows = |voter| self.learners.values().any(|it| it.follower() == Some(voter) && counts(it));
        // A voter whose disk hangs, which may be this one, still answers.
        !is_overdue(self.admission.progress.beat)
            && ctx.membership.is_quorum_of(|voter| voter == ctx.options.id || follows(voter))
    }
}
