//! The active membership and any pending reconfiguration.

use alloc::collections::BTreeSet;
use alloc::sync::Arc;

use zabra_types::{Members, ServerId, Zxid};

use crate::Durable;

/// A server's view of the ensemble's members. The peer owns it, and other code reads it through
/// [`crate::Peer::membership`].
///
/// While a reconfiguration is pending, the servers of both the old and the new membership take part, and
/// every decision needs a quorum of each (`SyncedLearnerTracker`).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Membership {
    committed: Arc<Members>,
    proposed: Option<Arc<Members>>,
}

impl From<Members> for Membership {
    fn from(committed: Members) -> Self {
        Self::new(Arc::new(committed), None)
    }
}

impl Membership {
    /// Creates a membership from the active members (`quorumVerifier`) and the most recently proposed members
    /// (`lastSeenQuorumVerifier`). The proposed members count as a pending reconfiguration only if their
    /// version is higher than the active version.
    pub fn new(committed: Arc<Members>, proposed: Option<Arc<Members>>) -> Self {
        let proposed = proposed.filter(|proposed| proposed.version > committed.version);
        Self { committed, proposed }
    }

    /// Returns the membership that server `own` should use at startup, based on this stored membership and on
    /// the recovered log and epochs in `durable`.
    ///
    /// A reconfiguration is persisted before its transaction is logged, so a crash can leave one that this
    /// server never acknowledged. It is dropped unless the server logged the transaction or synchronized with
    /// a later leader. The caller must then also remove it from disk, or it would look pending once the log
    /// has passed its zxid.
    #[must_use]
    pub fn at_start(self, own: ServerId, durable: &Durable) -> Self {
        let is_pending = self.change().is_some_and(|change| {
            let is_acknowledged = change <= durable.last_zxid || change.epoch() < durable.current_epoch;
            // A server that joins through this change appears only in the proposed membership.
            let is_needed = !self.committed.servers.contains_key(&own);
            change.counter() == 0 || is_acknowledged || is_needed
        });
        Self { proposed: self.proposed.filter(|_| is_pending), ..self }
    }

    /// Returns the active members.
    pub fn committed(&self) -> &Arc<Members> {
        &self.committed
    }

    /// Returns the members proposed by a pending reconfiguration.
    pub fn proposed(&self) -> Option<&Arc<Members>> {
        self.proposed.as_ref()
    }

    /// Returns the proposed members if a reconfiguration is pending, and otherwise the active ones.
    pub fn latest(&self) -> &Arc<Members> {
        self.proposed.as_ref().unwrap_or(&self.committed)
    }

    /// Returns the zxid of the pending reconfiguration, if any. The proposed members become active when that
    /// transaction is committed.
    pub(crate) fn change(&self) -> Option<Zxid> {
        self.proposed.as_ref().map(|proposed| Zxid::from_raw(proposed.version))
    }

    /// Returns whether the servers for which `has` returns true form a quorum that can commit `zxid`. A
    /// transaction that precedes the pending reconfiguration needs only a quorum of the active members.
    pub(crate) fn can_commit(&self, zxid: Zxid, has: impl Fn(ServerId) -> bool) -> bool {
        let is_before = self.change().is_some_and(|change| zxid < change);
        if is_before { self.committed.is_quorum_of(has) } else { self.is_quorum_of(has) }
    }

    /// Returns whether `server` is a voter in the active or the proposed membership.
    pub fn is_voter(&self, server: ServerId) -> bool {
        self.any(|members| members.is_voter(server))
    }

    /// Returns whether `server` is in the active or the proposed membership.
    pub fn contains(&self, server: ServerId) -> bool {
        self.any(|members| members.contains(server))
    }

    /// Returns whether `server` may be elected.
    pub fn is_electable(&self, server: ServerId) -> bool {
        self.any(|members| members.is_electable(server))
    }

    /// Returns the voters of the active and the proposed membership.
    pub fn voters(&self) -> BTreeSet<ServerId> {
        let proposed = self.proposed.iter().flat_map(|members| members.voters());
        self.committed.voters().chain(proposed).collect()
    }

    /// Returns whether the voters among `servers` form a quorum.
    pub fn is_quorum(&self, servers: &BTreeSet<ServerId>) -> bool {
        self.is_quorum_of(|server| servers.contains(&server))
    }

    /// Returns whether the voters for which `contains` returns true form a quorum.
    pub fn is_quorum_of(&self, contains: impl Fn(ServerId) -> bool) -> bool {
        self.committed.is_quorum_of(&contains)
            && self.proposed.as_ref().is_none_or(|proposed| proposed.is_quorum_of(&contains))
    }

    /// Returns whether the active membership has exactly two voters and no hierarchical quorum groups. In
    /// that case, a quorum requires both voters.
    pub(crate) fn is_pair(&self) -> bool {
        self.committed.groups.is_empty() && self.committed.voters().count() == 2
    }

    /// Returns whether the servers for which `has` returns true form a quorum, assuming that the quorum
    /// oracle (`oraclePath`) lets one of two voters act alone. If a pending reconfiguration changes the
    /// voters, a real quorum of the new voters is still required.
    pub(crate) fn is_quorum_with_oracle(&self, has: impl Fn(ServerId) -> bool) -> bool {
        let agrees = |members: &Members| {
            members.is_quorum_of(&has)
                || self.is_pair()
                    && members.voters().eq(self.committed.voters())
                    && members.voters().any(&has)
        };
        agrees(&self.committed) && self.proposed.as_deref().is_none_or(agrees)
    }

    /// Returns whether `servers` form a quorum of either the active or the proposed membership. One of the
    /// two is enough for finding an existing leader, because that leader knows the current membership.
    pub(crate) fn is_quorum_of_any(&self, servers: &BTreeSet<ServerId>) -> bool {
        self.any(|members| members.is_quorum(servers))
    }

    fn any(&self, holds: impl Fn(&Members) -> bool) -> bool {
        holds(&self.committed) || self.proposed.as_ref().is_some_and(|proposed| holds(proposed))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{id, members};
    use zabra_types::Epoch;

    fn ids(ids: impl IntoIterator<Item = i64>) -> BTreeSet<ServerId> {
        ids.into_iter().map(id).collect()
    }

    #[test]
    fn pending_reconfiguration_requires_a_quorum_of_both_the_old_and_the_new_members() {
        let proposed = Arc::new(Members { version: 7, ..members(3..=5, [2]) });
        let changing = Membership::new(Arc::new(members(1..=3, [])), Some(Arc::clone(&proposed)));
        for (servers, decides) in
            [(ids([1, 2]), false), (ids([4, 5]), false), (ids([2, 3, 4]), true), (ids([1, 2, 4, 5]), true)]
        {
            assert_eq!(changing.is_quorum(&servers), decides, "{servers:?}");
        }
        assert_eq!(changing.voters(), ids(1..=5));
        assert!(changing.is_voter(id(2)) && changing.is_electable(id(5)) && !changing.contains(id(6)));

        let done = Membership::new(Arc::clone(&proposed), Some(proposed));
        assert_eq!(done.proposed(), None, "the proposed membership is already active");
        assert!(done.is_quorum(&ids([4, 5])) && !done.is_voter(id(2)) && done.contains(id(2)));
    }

    #[test]
    fn restarted_server_keeps_a_pending_reconfiguration_that_it_had_acknowledged() {
        let zxid = |epoch, counter| Zxid::new(Epoch::new(epoch), counter);
        let proposed = Members { version: zxid(1, 9).raw(), ..members(1..=5, []) };
        let written = Membership::new(Arc::new(members(1..=3, [])), Some(Arc::new(proposed)));
        for (own, epoch, last_zxid, is_kept) in [
            (2, 1, zxid(1, 8), false),
            (2, 1, zxid(1, 9), true),
            // A ZooKeeper leader completes a change even if it is in no server's log.
            (2, 2, zxid(1, 8), true),
            (4, 1, zxid(1, 8), true),
        ] {
            let durable =
                Durable { accepted_epoch: Epoch::new(2), current_epoch: Epoch::new(epoch), last_zxid };
            let begun = written.clone().at_start(id(own), &durable);
            assert_eq!(begun.proposed().is_some(), is_kept, "server {own} with {durable:?}");
        }
    }
}
