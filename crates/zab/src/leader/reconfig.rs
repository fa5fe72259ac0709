//! The leader's side of reconfiguration (`Leader.tryToCommit`, `getDesignatedLeader`).

use alloc::sync::Arc;
use alloc::vec::Vec;

use zabra_types::{Endpoint, Members, ServerId, Zxid};

use super::{Leader, Phase, Retired};
use crate::context::Context;

impl Leader {
    /// Commits the reconfiguration `change` and activates its membership. It must have reached a quorum, and
    /// all earlier transactions must be committed.
    pub(super) fn commit_change(&mut self, ctx: &mut Context<'_>, change: Zxid) {
        let Some(members) = ctx.membership.proposed().cloned() else { return };
        let designated = self.designate(ctx, &members);
        self.broadcast.note_change(change, designated);
        self.commit_upto(ctx, change);
        self.activate_members(ctx, members, Some(designated));
    }

    /// Completes a reconfiguration that was pending when this leader was elected. Call this only after a
    /// quorum of both the old and the new membership has synchronized with this leader.
    pub(super) fn complete_change(&mut self, ctx: &mut Context<'_>) {
        if let Some(members) = ctx.membership.proposed().cloned() {
            // Learners activate the membership on UPTODATE, which names no designated leader.
            self.activate_members(ctx, members, None);
        }
    }

    fn activate_members(
        &mut self,
        ctx: &mut Context<'_>,
        members: Arc<Members>,
        designated: Option<ServerId>,
    ) {
        let leader = designated.unwrap_or_else(|| self.designate(ctx, &members));
        ctx.activate_members(members);
        if leader != ctx.options.id {
            self.retired = Some(Retired { since: self.beats.count(), successor: designated });
        }
        self.resend_confirmation_pings(ctx);
    }

    /// Chooses the leader for the new membership: this server if it is still a voter with the same quorum
    /// addresses, otherwise the follower that has acknowledged the most proposals.
    fn designate(&self, ctx: &Context<'_>, members: &Members) -> ServerId {
        let own = ctx.options.id;
        let has_moved = ctx.membership.committed().servers.contains_key(&own)
            && quorum_ports(ctx.membership.committed(), own) != quorum_ports(members, own);
        if members.is_voter(own) && !has_moved {
            return own;
        }
        let candidates = self.learners.values().filter_map(|learner| match &learner.phase {
            Phase::Acked(flow) | Phase::Active(flow) => {
                Some((flow.acked, learner.follower().filter(|server| members.is_electable(*server))?))
            }
            _ => None,
        });
        candidates.max().map_or(own, |(_, server)| server)
    }
}

/// Returns the addresses on which `server` listens for learners.
fn quorum_ports(members: &Members, server: ServerId) -> Vec<Endpoint> {
    let addresses = members.servers.get(&server).map_or(&[][..], |server| &server.addresses);
    let mut ports: Vec<_> =
        addresses.iter().map(|address| Endpoint::new(address.host.clone(), address.quorum_port)).collect();
    ports.sort();
    ports
}
