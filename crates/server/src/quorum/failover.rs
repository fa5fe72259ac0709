//! Leader transfers, and the log messages and actions for the other events of fast failover.

use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use tokio::time::{Instant, sleep};
use tracing::{info, warn};
use zabra_types::ServerId;
use zabra_zab::{FailoverEvent, Role, TransferCause, TransferError, Trouble};

use super::{requests, role_log};
use crate::state::Core;
use crate::state::ensemble::Ensemble;
use crate::state::serving::ServingState;
use crate::stats::millis;

const POLL_INTERVAL: Duration = Duration::from_millis(2);

/// The reason why the chosen follower has not become the leader.
#[derive(Debug, thiserror::Error)]
pub(crate) enum TransferFailure {
    #[error("{0}")]
    Refused(TransferError),
    #[error(
        "server {0} did not catch up, so this server remains the leader; check the disk and network of server {0}"
    )]
    Abandoned(ServerId),
    #[error("server {0} was elected instead; try again")]
    OtherLeader(ServerId),
    #[error("the transfer has not finished in time; check the ensemble with zabra status")]
    TimedOut,
}

/// Waits until this server follows `to`, to which it has started to hand over.
pub(super) async fn wait_for_successor(
    core: &Core,
    to: ServerId,
    timeout: Duration,
) -> Result<(), TransferFailure> {
    let deadline = Instant::now() + timeout;
    while Instant::now() < deadline {
        let state = core
            .serving_state
            .lock()
            .member
            .as_ref()
            .map(|member| (member.peer.role(), member.peer.transfer_target()));
        match state {
            Some((Role::Following { leader, .. }, _)) if leader == to => return Ok(()),
            Some((Role::Following { leader, .. }, _)) => return Err(TransferFailure::OtherLeader(leader)),
            Some((Role::Leading(_), None)) => return Err(TransferFailure::Abandoned(to)),
            _ => sleep(POLL_INTERVAL).await,
        }
    }
    Err(TransferFailure::TimedOut)
}

/// Starts or stops sending clients to other members, and logs it.
pub(super) fn shed(
    core: &Core,
    ensemble: &Ensemble,
    serving_state: &mut ServingState,
    trouble: Option<Trouble>,
) {
    *ensemble.trouble.lock() = trouble;
    requests::set_trouble(core, serving_state, trouble);
    let Some(trouble) = trouble else {
        return info!("this server no longer sends its clients to other members");
    };
    warn!(
        connections = core.conns.len(),
        "this server sends its clients to other members, because {trouble}"
    );
    if serving_state.serving.is_read_only() {
        warn!("serving read-only clients (readonlymode.enabled)");
    }
}

pub(super) fn report_event(ensemble: &Ensemble, event: FailoverEvent) {
    let leader = match ensemble.role() {
        Role::Synchronizing(leader) => Some(leader.get()),
        _ => ensemble.leader().map(ServerId::get),
    };
    match event {
        FailoverEvent::Switched(is_on) => {
            ensemble.has_fast_failover.store(is_on, Relaxed);
            match is_on {
                true => info!("fast failover is on"),
                false => info!(
                    "fast failover is off, because a voter runs ZooKeeper, or has failover.timeout=off or oraclePath"
                ),
            }
        }
        FailoverEvent::Suspected(silence) => {
            warn!(leader, silent_ms = millis(silence), "no contact with the leader; asking the other voters")
        }
        FailoverEvent::Deposed => {
            warn!(leader, "a quorum has no contact with the leader; starting an election")
        }
        FailoverEvent::TimeoutRaised(timeout) => {
            info!(
                timeout_ms = millis(timeout),
                "the leader was silent but alive; raising the failover timeout"
            )
        }
        FailoverEvent::TransferStarted(to, TransferCause::Requested) => {
            info!(%to, "transferring the leadership")
        }
        FailoverEvent::TransferStarted(to, TransferCause::Trouble(trouble)) => {
            warn!(%to, "this server transfers the leadership, because {trouble}")
        }
        FailoverEvent::TransferStarted(to, TransferCause::Network { leader, follower }) => warn!(
            %to, own_round_trip_ms = millis(leader), other_round_trip_ms = millis(follower),
            "transferring the leadership to a voter that reaches a quorum much faster; check this server's network"
        ),
        FailoverEvent::HandOver(to, cause) => role_log::note_hand_over(ensemble, to, cause),
        FailoverEvent::SteppedDown(cause) => role_log::note_step_down(ensemble, cause),
        FailoverEvent::TransferAbandoned(to) => {
            warn!(%to, "the follower did not catch up, so this server remains the leader")
        }
    }
}
