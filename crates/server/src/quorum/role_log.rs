//! Logs which servers join, lead and hand over, and why this server's role ends.
//!
//! The outputs that explain the end of a role precede [`Output::Became`](zabra_zab::Output::Became), so the first
//! reason is kept until then. The ports log which members are running, and which ones leave.

use tracing::{error, info, warn};
use zabra_proto::HandOverCause;
use zabra_types::ServerId;
use zabra_zab::{CloseReason, LinkId, Peer, Role, Shortcoming, StepDownCause, SyncMode};

use crate::state::ensemble::Ensemble;
use crate::state::journal::{Journal, RoleEnd};

pub(super) fn note_outdated(server: Option<ServerId>, why: Shortcoming, is_refused: bool) {
    let (server, what, advice) = (server.map(ServerId::get), why.description(), why.advice());
    if is_refused {
        error!(server, "refusing a member that {what}; {advice}");
    } else {
        error!(server, "a member {what}, but the quorum depends on such members; {advice}");
    }
}

/// Logs a leader transfer once, although a learner can hear of it from both the old and the new leader.
pub(super) fn note_hand_over(ensemble: &Ensemble, to: ServerId, cause: HandOverCause) {
    let Some(from) = ensemble.leader() else { return };
    ensemble.role_end.lock().get_or_insert_with(|| {
        let end = RoleEnd::HandOver { from, to, cause };
        info!("{end}");
        end
    });
}

pub(super) fn note_step_down(ensemble: &Ensemble, cause: StepDownCause) {
    ensemble.role_end.lock().get_or_insert(RoleEnd::SteppedDown(cause));
}

/// Keeps the reason for closing a link, if it is the link to the leader.
pub(super) fn note_close(ensemble: &Ensemble, closed: LinkId, why: &CloseReason) {
    if let Role::Following { leader, link, .. } | Role::Observing { leader, link, .. } = ensemble.role()
        && link == closed
    {
        ensemble.role_end.lock().get_or_insert_with(|| RoleEnd::LinkClosed(leader, why.clone()));
    }
}

/// Logs that the learner on `link` gets a snapshot, which can take minutes.
#[cold]
pub(super) fn log_snapshot(peer: &Peer, link: LinkId) {
    let server = peer.learners().find(|learner| learner.link == link).and_then(|learner| learner.server);
    info!(server = server.map(ServerId::get), "sending a snapshot to a member");
}

/// Logs that the learner on `link` has synchronized with this server.
#[cold]
pub(super) fn log_join(peer: &Peer, link: LinkId) {
    let Some(learner) = peer.learners().find(|learner| learner.link == link) else { return };
    let role = match (learner.is_observer, learner.is_voter) {
        (true, _) => "observer",
        (false, true) => "follower",
        (false, false) => "non-voting follower",
    };
    let sync = learner.sync_mode.map(|mode| match mode {
        SyncMode::Diff => "DIFF",
        SyncMode::Trunc => "TRUNC",
        SyncMode::Snap => "SNAP",
    });
    info!(server = learner.server.map(ServerId::get), role, sync, "a member joined");
}

/// Logs a role change, and records it for the console.
pub(super) fn record(ensemble: &Ensemble, journal: &Journal, before: Role, role: Role) {
    let noted = ensemble.role_end.lock().take();
    let end = noted.or_else(|| match before {
        Role::Following { leader, .. } | Role::Observing { leader, .. } => {
            let has_stopped = journal.stopping.lock().contains(&leader);
            Some(if has_stopped { RoleEnd::LeaderStopped(leader) } else { RoleEnd::LinkLost(leader) })
        }
        _ => None,
    });
    match role {
        Role::Looking => log_looking(before, end.as_ref()),
        Role::PreparingToLead => {
            info!("this server was elected; waiting for followers to establish a new epoch")
        }
        Role::Leading(epoch) => info!(server = %ensemble.id(), %epoch, "LEADING"),
        Role::Synchronizing(leader) => info!(%leader, "leader elected; synchronizing with it"),
        Role::Following { leader, epoch, .. } => info!(%leader, %epoch, "FOLLOWING"),
        Role::Observing { leader, epoch, .. } => info!(%leader, %epoch, "OBSERVING"),
    }
    journal.record_role_change(before, role, end);
}

fn log_looking(before: Role, end: Option<&RoleEnd>) {
    match (end, before) {
        (Some(RoleEnd::HandOver { .. }), _) => {}
        (Some(end @ RoleEnd::LeaderStopped(_)), _) => info!("LOOKING: {end}"),
        (Some(end), _) if end.is_reconfiguration() => info!("LOOKING: {end}"),
        (Some(end), _) => warn!("LOOKING: {end}"),
        (None, Role::Synchronizing(leader)) => {
            info!("LOOKING: this server could not sync with server {leader}")
        }
        (None, Role::PreparingToLead) => info!("LOOKING: this server could not establish its epoch"),
        (None, _) => info!("LOOKING for a leader"),
    }
}
