//! Requests that wait for a transaction or for the leader.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Instant;

use zabra_node::{ConnectingClient, GateToken, QueuedRead, WriteOutline};
use zabra_proto::OpCode;
use zabra_types::Xid;

use crate::audit::PendingAudit;
use crate::state::admission::AdmissionControl;
use crate::state::conns::Conn;
use crate::state::memory::SMALL_WRITE_LEN;
use crate::stats::ServerStats;

/// The client connection and request to reply to, for a request that cannot be answered immediately.
#[derive(Debug)]
pub(crate) enum Origin {
    /// A client's write.
    Request {
        /// The connection that sent the request.
        conn: Arc<Conn>,
        /// The request's xid.
        xid: Xid,
        /// The requested operation.
        op: OpCode,
        /// Identifies the request in the connection's ordering queue, which holds back later requests until
        /// this one completes.
        token: GateToken,
        /// The pending audit record, if the request is audited.
        audited: Option<Box<PendingAudit>>,
        /// The parts of the request, if the reply cannot be built from the transaction alone.
        outline: Option<Box<WriteOutline>>,
    },
    /// A client's request for a new session, or for a session whose end a quorum has yet to confirm.
    Connect {
        /// The connection that sent the request.
        conn: Arc<Conn>,
        /// The session parameters negotiated with the client.
        newcomer: ConnectingClient,
    },
    /// A client's `sync`. It is completed by the leader's response, not by a transaction.
    Sync {
        /// The connection that sent the request.
        conn: Arc<Conn>,
        /// Identifies the request in the connection's ordering queue, which holds back later requests until
        /// this one completes.
        token: GateToken,
        /// The request, which is answered like a read once the sync completes.
        read: Box<QueuedRead>,
    },
}

/// An in-flight request.
#[derive(Debug)]
pub(crate) struct Waiter {
    /// The recipient of the reply.
    pub(crate) origin: Origin,
    /// The time the request arrived.
    pub(crate) received: Instant,
    /// The number of bytes that this request counts towards `largeRequestMaxBytes`, or 0 if it is not a large
    /// request.
    pub(crate) large_bytes: i64,
    /// The length of the request in bytes, or 0 if it is small.
    long_bytes: i64,
}

impl Waiter {
    /// Returns the connection that sent the request.
    pub(crate) fn conn(&self) -> &Arc<Conn> {
        let (Origin::Request { conn, .. } | Origin::Connect { conn, .. } | Origin::Sync { conn, .. }) =
            &self.origin;
        conn
    }

    /// Creates a waiter and counts the request as outstanding.
    pub(crate) fn enter(
        stats: &ServerStats,
        admission: &AdmissionControl,
        origin: Origin,
        received: Instant,
        payload: &[u8],
    ) -> Self {
        let large_bytes = admission.large_share(payload);
        stats.outstanding.fetch_add(1, Relaxed);
        if large_bytes > 0 {
            stats.large_bytes.fetch_add(large_bytes, Relaxed);
        }
        let long_bytes = i64::try_from(payload.len()).ok().filter(|&len| len > SMALL_WRITE_LEN).unwrap_or(0);
        if long_bytes > 0 {
            stats.long_write_bytes.fetch_add(long_bytes, Relaxed);
        }
        Self { origin, received, large_bytes, long_bytes }
    }

    /// Stops counting the request as outstanding, whether or not it gets a reply. Returns its origin and
    /// arrival time.
    pub(crate) fn leave(self, stats: &ServerStats) -> (Origin, Instant) {
        stats.outstanding.fetch_sub(1, Relaxed);
        if self.large_bytes > 0 {
            stats.large_bytes.fetch_sub(self.large_bytes, Relaxed);
        }
        if self.long_bytes > 0 {
            stats.long_write_bytes.fetch_sub(self.long_bytes, Relaxed);
        }
        (self.origin, self.received)
    }
}
