//! Responds to connect requests, once this server or the leader has accepted or rejected the session.

use tracing::debug;
use zabra_node::ConnId;
use zabra_proto::{ConnectResponse, begin_frame, end_frame};
use zabra_types::SessionId;

use crate::state::conns::{Conn, Connections};
use crate::stats::ServerStats;

/// The log target for this module. It reuses the target of the connection handshake, so that a log filter for
/// `zabra_server::conn` also matches this module's messages.
const TARGET: &str = "zabra_server::conn::handshake";

/// Closes the session's previous connection.
pub(crate) fn close_previous_connection(conns: &Connections, conn: &Conn, former: Option<ConnId>) {
    if let Some(old) = former.and_then(|old| conns.get(old)) {
        debug!(target: TARGET, old = %old.remote(), new = %conn.remote(), "session moved to a new client connection");
        old.abort();
    }
}

/// Sends the connect response to the client. If the session was accepted, attaches it to the connection.
/// Otherwise, closes the connection.
pub(crate) fn send_connect_response(stats: &ServerStats, conn: &Conn, response: &ConnectResponse) {
    let accepted = response.session != SessionId::NONE;
    let mut outbox = conn.outbox();
    put_connect_response(&mut outbox.bytes, conn, response);
    outbox.stats.sent += 1;
    stats.packets_sent.increment();
    outbox.closing |= !accepted;
    if accepted {
        if response.read_only == Some(true) {
            conn.waive_lease();
        }
        // Attach the session only after the connect response is queued: the connection task starts answering
        // requests as soon as it sees the session.
        conn.attach(response.session, response.timeout_ms);
    }
}

/// Appends a framed connect response for `conn` to `out`.
pub(crate) fn put_connect_response(out: &mut Vec<u8>, conn: &Conn, response: &ConnectResponse) {
    let frame = begin_frame(out);
    let password = conn.convert_password(response.session, response.password);
    ConnectResponse { password, ..*response }.encode(out);
    end_frame(out, frame);
}
