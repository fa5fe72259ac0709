//! Per-connection information for the four-letter words and admin commands.

use std::net::SocketAddr;

use zabra_types::SessionId;

use crate::state::conns::{ClientPortKind, Conn, ConnStats, Connections};

/// A point-in-time view of one client connection.
#[derive(Clone, Debug)]
pub(crate) struct ClientView {
    /// The client's address.
    pub(crate) remote: SocketAddr,
    /// The port that the client connected to.
    pub(crate) port: ClientPortKind,
    /// The socket's interest set, as in Java NIO: 1 for read, 4 for write.
    pub(crate) interest_ops: u8,
    /// Number of requests awaiting a response.
    pub(crate) outstanding: usize,
    /// The session id, or [`SessionId::NONE`] before a session is established.
    pub(crate) session: SessionId,
    /// The negotiated timeout of the session.
    pub(crate) timeout_ms: i32,
    /// The connection's counters.
    pub(crate) stats: ConnStats,
}

impl ClientView {
    /// Captures the current state of a connection.
    pub(crate) fn of(conn: &Conn) -> Self {
        let outbox = conn.outbox();
        Self {
            remote: conn.remote(),
            port: conn.port(),
            interest_ops: match (outbox.closing, outbox.has_unsent()) {
                (true, _) => 0,
                (false, false) => 1,
                (false, true) => 5,
            },
            outstanding: outbox.gate.len(),
            session: conn.session(),
            timeout_ms: conn.timeout_ms(),
            stats: outbox.stats.clone(),
        }
    }

    /// Returns the minimum reply latency in milliseconds, or 0 before the first reply.
    pub(crate) fn min_latency_ms(&self) -> u64 {
        if self.stats.replies == 0 { 0 } else { self.stats.min_latency_ms }
    }

    /// Returns the mean reply latency in whole milliseconds.
    pub(crate) fn avg_latency_ms(&self) -> u64 {
        self.stats.total_latency_ms.checked_div(self.stats.replies).unwrap_or(0)
    }
}

/// Returns a view of every client connection.
pub(crate) fn clients(conns: &Connections) -> Vec<ClientView> {
    conns.all().iter().map(|conn| ClientView::of(conn)).collect()
}
