//! Ensemble state and metrics, as reported to operators.

use zabra_node::ServingRole;
use zabra_types::ServerId;
use zabra_zab::{LearnerPhase, LearnerStatus, Role};

use super::metrics::{Metric, Value};
use crate::state::Core;
use crate::stats::millis;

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
pub(crate) fn peer_state(core: &Core) -> Option<&'static str> {
    Some(match core.ensemble.as_ref()?.role() {
        Role::Looking => "looking",
        Role::PreparingToLead => "leading - discovery",
        Role::Leading(_) => "leading - broadcast",
        Role::Synchronizing(_) => "following - synchronization",
        Role::Following { .. } => "following - broadcast",
        Role::Observing { .. } => "observing - broadcast",
    })
}

/// Returns the leader's id if this server is an observer that is following a leader, and `None` otherwise.
pub(crate) fn observed_leader(core: &Core) -> Option<ServerId> {
    match core.ensemble.as_ref()?.role() {
        Role::Observing { leader, .. } => Some(leader),
        _ => None,
    }
}

/// Returns the leader or follower that this observer receives transactions from, or `None` if this server is
/// not observing.
pub(crate) fn observer_master(core: &Core) -> Option<ServerId> {
    observed_leader(core)?;
    core.serving_state.lock().member.as_ref()?.peer.learner_master()
}

/// Returns the ensemble-only gauges that apply to this server's current role.
pub(super) fn gauges(core: &Core) -> Vec<Metric> {
    let Some(ensemble) = &core.ensemble else { return Vec::new() };
    let gauge = |name, value: i64| Metric { name, key: None, value: Value::Integer(value) };
    let count = |name, count: usize| gauge(name, i64::try_from(count).unwrap_or(i64::MAX));
    let mut gauges = vec![count("quorum_size", ensemble.members().voters().count())];
    let current = ensemble.role_since();
    let Some(learners) = learners(core) else { return gauges };
    if !matches!(current.role, Role::Leading(_)) {
        gauges.push(count("synced_observers", learners.observers().count()));
        return gauges;
    }
    let proposals = core.stats.proposal_sizes.read();
    let uptime = millis(core.clock.now().since(current.since));
    gauges.extend([
        count("learners", learners.all.len()),
        count("synced_followers", learners.followers().count()),
        count(
            "synced_non_voting_followers",
            learners.followers().filter(|learner| !learner.is_voter).count(),
        ),
        count("synced_observers", learners.observers().count()),
        count("pending_syncs", learners.pending_syncs),
        gauge("leader_uptime", i64::try_from(uptime).unwrap_or(i64::MAX)),
        gauge("last_proposal_size", proposals.last),
        gauge("max_proposal_size", proposals.max),
        gauge("min_proposal_size", proposals.min),
    ]);
    gauges
}
