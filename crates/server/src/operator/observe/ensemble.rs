//! Ensemble state and metrics, as reported to operators.

use zabra_node::ServingRole;
use zabra_types::ServerId;
use zabra_zab::{LearnerPhase, LearnerStatus, Role};

use crate::state::Core;
use crate::state::ensemble::Ensemble;

/// The leader's view of its learners.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Learners {
    /// The status of every connected learner.
    pub(crate) all: Vec<LearnerStatus>,
    /// Number of `sync` requests from the leader's own clients that are still pending.
    pub(crate) pending_syncs: usize,
}

impl Learners {
    /// Returns the followers and observers that have completed Zab's discovery phase, and to which the leader
    /// therefore forwards transactions.
    fn forwarding(&self) -> impl Iterator<Item = &LearnerStatus> {
        self.all.iter().filter(|learner| learner.phase != LearnerPhase::Discovery)
    }

    /// Returns the followers to which the leader forwards transactions.
    pub(crate) fn followers(&self) -> impl Iterator<Item = &LearnerStatus> {
        self.forwarding().filter(|learner| !learner.is_observer)
    }

    /// Returns the observers to which this server forwards transactions.
    pub(crate) fn observers(&self) -> impl Iterator<Item = &LearnerStatus> {
        self.forwarding().filter(|learner| learner.is_observer)
    }
}

/// Returns the learners connected to this server if it is the leader, or the connected observers if it is a
/// follower acting as observer master. Returns `None` otherwise.
pub(crate) fn learners(core: &Core) -> Option<Learners> {
    let serving_state = core.serving_state.lock();
    let member = serving_state.member.as_ref()?;
    let pending_syncs = match (serving_state.serving.role(), member.peer.role()) {
        (ServingRole::Leading(leading), _) => leading.pending_syncs(),
        (_, Role::Following { .. }) if core.config.quorum.observer_master_port.is_some() => 0,
        _ => return None,
    };
    Some(Learners { all: member.peer.learners().collect(), pending_syncs })
}

/// Returns this server's role and Zab phase (`QuorumPeer.getDetailedPeerState`), or `None` if it is
/// standalone.
pub(crate) fn peer_state(ensemble: Option<&Ensemble>) -> Option<&'static str> {
    Some(match ensemble?.role() {
        Role::Looking => "looking",
        Role::PreparingToLead => "leading - discovery",
        Role::Leading(_) => "leading - broadcast",
        Role::Synchronizing(_) => "following - synchronization",
        Role::Following { .. } => "following - broadcast",
        Role::Observing { .. } => "observing - broadcast",
    })
}

/// Returns the leader's id if this server is an observer that is following a leader, and `None` otherwise.
pub(crate) fn observed_leader(ensemble: Option<&Ensemble>) -> Option<ServerId> {
    match ensemble?.role() {
        Role::Observing { leader, .. } => Some(leader),
        _ => None,
    }
}

/// Returns the leader or follower that this observer receives transactions from, or `None` if this server is
/// not observing.
pub(crate) fn observer_master(core: &Core) -> Option<ServerId> {
    observed_leader(core.ensemble.as_ref())?;
    core.serving_state.lock().member.as_ref()?.peer.learner_master()
}
