//! Handles the connect request, which creates or renews a session.

use std::sync::Arc;
use std::time::{Duration, Instant};

use tracing::{debug, info};
use zabra_node::{Admission, ConnectOutcome, DeclineReason, ServingRole, SessionRefused};
use zabra_proto::{ConnectRequest, Reader};
use zabra_types::{SessionId, SessionPassword};

use super::closed::Closed;
use super::memory::admits_session;
use crate::apply::sessions::{close_previous_connection, send_connect_response};
use crate::state::Core;
use crate::state::conns::{Conn, Connections};
use crate::state::serving::{Origin, ServingState, Waiter};
use crate::stats::ServerStats;
use crate::submit;

/// The usual upper bound on the duration of a leader election. New clients wait up to this long for a leader.
const EXPECTED_ELECTION_TIME: Duration = Duration::from_millis(500);

/// The stage of a connection's life cycle.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Stage {
    /// Waiting for a connect request or a four-letter word.
    AwaitingConnect,
    /// Waiting for the session to be created or revalidated.
    EstablishingSession,
    /// Serving requests.
    Serving,
    /// Closing once all output is sent.
    Closing,
}

/// Returns how long to delay a new client's connect request in the hope that a leader is elected. Returns
/// `None` if there is a leader, or if the election has already taken too long.
///
/// ZooKeeper rejects clients immediately. They then try the other servers, which have no leader either, and
/// some sleep for up to a second between attempts, although an election takes a fraction of that.
pub(super) fn leader_expected_within(core: &Core) -> Option<Duration> {
    if !core.lifecycle.is_closed() {
        return None;
    }
    let ServingRole::Looking(since) = *core.serving_state.lock().serving.role() else { return None };
    let wait = EXPECTED_ELECTION_TIME.saturating_sub(core.clock.now().since(since));
    (!wait.is_zero()).then_some(wait)
}

/// Handles the first frame of a connection. The checks run in the same order as in
/// `ZooKeeperServer.processConnectRequest`.
pub(super) fn connect(core: &Core, conn: &Arc<Conn>, frame: &[u8]) -> Result<Stage, Closed> {
    let mut reader = Reader::with_limit(frame, core.rules.field_limit());
    let request = ConnectRequest::decode(&mut reader)
        .map_err(|error| Closed::ProtocolError(format!("the connect request cannot be read: {error}")))?;
    let password = request.password.and_then(|bytes| bytes.try_into().ok());
    let password =
        password.map(|bytes| conn.convert_password(request.session, SessionPassword::from_bytes(bytes)));
    let request = ConnectRequest { password: password.as_ref().map(|it| &it.as_bytes()[..]), ..request };
    if !core.lifecycle.is_running() {
        return Err(Closed::ByServer);
    }
    if core.is_member() && request.session != SessionId::NONE {
        // A stale request would move the session here, and so close the client's current connection.
        conn.abort_if_client_closed();
    }
    core.stats.connection_request_count.increment();
    core.stats.packets_received.increment();
    conn.outbox().stats.received += 1;
    let kind = match request.session {
        SessionId::NONE if core.config.sessions.local_enabled => Admission::Local,
        SessionId::NONE => Admission::Global,
        _ => Admission::Renew,
    };
    if !core.admission.admit_connection(&core.stats, &core.clock, kind) {
        core.stats.connection_rejected.increment();
        return Err(Closed::ByServer);
    }
    if request.session == SessionId::NONE && !admits_session(core, conn) {
        core.memory.refused.increment();
        debug!(client = %conn.remote(), "refusing a new session, because memory is nearly full");
        return Err(Closed::ByServer);
    }
    let mut serving_state = core.serving_state.lock();
    // The client may have left. A server that lost its role in the meantime has also closed this connection.
    if conn.is_aborted() {
        return Err(Closed::ByServer);
    }
    let wait = |newcomer| {
        let origin = Origin::Connect { conn: Arc::clone(conn), newcomer };
        Waiter::enter(&core.stats, &core.admission, origin, Instant::now(), &[])
    };
    let now = core.clock.now();
    let ServingState { serving, member } = &mut *serving_state;
    let tree = core.db.tree.read();
    let at = core.rules.context(&tree).with_peer(member.as_ref().map(|member| &member.peer));
    let connected = serving.connect(&at, now, conn.id(), &request, wait);
    drop(tree);
    let stage = apply_connect_outcome(&core.stats, &core.conns, conn, &request, connected);
    submit::release_and_notify(core, serving_state);
    stage
}

/// Applies the decision on a connect request: sends the connect response, waits for the session to be
/// established, or closes the connection. Returns the connection's next stage.
fn apply_connect_outcome(
    stats: &ServerStats,
    conns: &Connections,
    conn: &Conn,
    request: &ConnectRequest<'_>,
    connected: ConnectOutcome,
) -> Result<Stage, Closed> {
    let (client, session, seen) = (conn.remote(), request.session, request.last_zxid_seen);
    match connected {
        ConnectOutcome::Accepted { response, former } => {
            if session != SessionId::NONE {
                stats.connection_revalidate_count.increment();
            }
            close_previous_connection(conns, conn, former);
            send_connect_response(stats, conn, &response);
            Ok(Stage::Serving)
        }
        ConnectOutcome::Waits { former } => {
            former.into_iter().for_each(|former| close_previous_connection(conns, conn, Some(former)));
            Ok(Stage::EstablishingSession)
        }
        ConnectOutcome::Refused { response, why } => {
            match why {
                SessionRefused::ClientAhead(ours) => info!(
                    %client, %session, %seen, %ours,
                    "ending the session of a client that has seen transactions this server has lost; the client can create a new session"
                ),
                why => info!(%session, %client, ?why, "refusing to renew a session"),
            }
            send_connect_response(stats, conn, &response);
            Ok(Stage::Closing)
        }
        ConnectOutcome::Declined(why) => {
            match why {
                DeclineReason::ClientAhead(ours) => info!(
                    %client, %seen, %ours,
                    "refusing a client that has seen a later transaction than ours; it must try another server"
                ),
                why => debug!(%client, ?why, "refusing a client"),
            }
            Err(Closed::ByServer)
        }
    }
}
