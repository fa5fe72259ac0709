//! Lets the leader of a two-voter ensemble continue without the other voter when the oracle allows it
//! (`Leader.lead`, `revalidateOutstandingProp`).

use zabra_types::{Epoch, ServerId};

use super::{Leader, Stage};
use crate::context::Context;

impl Leader {
    /// Returns whether this leader, one of two voters, needs the quorum oracle's permission to continue
    /// without `partner`, the other voter. The permission is no longer needed once proposals are forwarded to
    /// the partner. A leader that both voters elected does not use the oracle until its epoch is established.
    pub(crate) fn needs_oracle(&self, ctx: &Context<'_>, partner: ServerId) -> bool {
        let mut learners = self.learners.values();
        let is_there = learners.any(|learner| learner.follower() == Some(partner) && learner.is_forwarding());
        !is_there && (self.established().is_some() || ctx.state.oracle.granted().is_some())
    }

    /// Handles a new permission from the quorum oracle (`oraclePath`) to continue without the other voter.
    /// Commits the proposals and answers the `sync` requests that the permission covers.
    pub(crate) fn handle_granted(&mut self, ctx: &mut Context<'_>) {
        if matches!(self.stage, Stage::Leading { .. }) {
            self.commit(ctx);
            self.conclude_round(ctx);
        }
    }
}

/// Returns the lowest epoch, at or above `least`, that this server may use as a new leader. When leading with
/// the quorum oracle's permission, one of the two voters uses only even epochs and the other only odd ones.
/// This prevents them from assigning the same zxid to different transactions, which would be undetectable, if
/// the oracle wrongly lets both continue.
pub(super) fn own_epoch(ctx: &Context<'_>, least: Epoch) -> Epoch {
    match ctx.state.oracle.granted().and(ctx.partner()) {
        Some(partner) if least.get().is_multiple_of(2) == (ctx.options.id < partner) => {
            Epoch::new(least.get().saturating_add(1))
        }
        _ => least,
    }
}
