//! The state of one batch of requests, and the replies that need no transaction: reads and errors.

use std::sync::Arc;
use std::time::Instant;

use parking_lot::MutexGuard;
use zabra_net::sasl::IncomingLogin;
use zabra_node::{ClientRequest, QueuedRead};
use zabra_proto::{OpCode, begin_frame, end_frame, put_reply_header};
use zabra_types::{Identity, KeeperError, Xid, Zxid};

use super::locks::BatchLocks;
use crate::apply::reads::{self, LazyWatchLock, Replies};
use crate::audit;
use crate::state::Core;
use crate::state::conns::{Conn, Outbox, RESERVATION_LEN_MIN};
use crate::stats::Tally;

/// The number of nodes that listings may visit before the batch ends and releases the tree. A filtered or paged
/// listing can visit many nodes for a short reply, so the limit on unsent replies does not bound its work.
const BATCH_VISITS_MAX: usize = 8192;

/// A connection's SASL exchange, or `None` before it starts. Each connection has at most one.
pub(super) type Login = Option<Box<IncomingLogin>>;

/// The state for handling one batch of requests. A batch consists of the requests that are in a connection's
/// input buffer when its task wakes up.
pub(super) struct Batch<'a> {
    pub(super) core: &'a Core,
    pub(super) conn: &'a Arc<Conn>,
    pub(super) login: &'a mut Login,
    pub(super) identities: Arc<[Identity]>,
    pub(super) received: Instant,
    /// Whether the throttler delayed these requests for longer than `throttled_op_wait_time`. If so, they are
    /// rejected with `ThrottledOp`.
    pub(super) waited_too_long: bool,
    /// The connection's output buffer, which stays locked during a run of reads. Any other request unlocks it
    /// first.
    pub(super) outbox: Option<MutexGuard<'a, Outbox>>,
    pub(super) held: BatchLocks<'a>,
    /// Whether the next request must wait, because the client is not reading its replies or has too many
    /// requests in flight.
    pub(super) is_full: bool,
    pub(super) packets: u64,
    /// The number of reads that were answered immediately.
    pub(super) reads: u64,
    /// The number of nodes that listings have visited.
    pub(super) visited: usize,
    pub(super) tally: Tally<'a>,
    /// Audit lines for requests that never became transactions. They are written after the locks are
    /// released.
    pub(super) lines: Vec<audit::Line>,
}

/// The action to take after handling one request.
pub(super) enum Flow {
    /// Continue with the next request.
    Next,
    /// Close the connection once all earlier requests are answered.
    Close,
}

impl Batch<'_> {
    /// Runs a read immediately if the session has no earlier request pending. Otherwise queues it until the
    /// earlier requests have completed.
    pub(super) fn read(&mut self, xid: Xid, op: OpCode, body: &[u8]) -> Flow {
        let Self { core, conn, held, .. } = self;
        // Lock the tree before the connection's output buffer, so that no write can be applied between
        // deciding whether the read must wait and reading the tree.
        let tree = held.tree(&core.db);
        let outbox = &mut **self.outbox.get_or_insert_with(|| conn.outbox());
        if outbox.gate.is_waiting() {
            let identities = Arc::clone(&self.identities);
            let reply_len = reads::expected_len(tree, op, body);
            outbox.push_read(QueuedRead { xid, op, body: body.into(), identities }, reply_len);
        } else {
            let request =
                ClientRequest { session: conn.session(), xid, op, body, identities: &self.identities };
            let tally = &mut self.tally;
            let mut replies = Replies { core, tally, conn, outbox, tree };
            let visited = replies.reply_to_read(&request, &mut LazyWatchLock(&core.db.watches));
            self.reads += 1;
            if visited > 0 {
                self.visited += visited;
                self.is_full = self.visited >= BATCH_VISITS_MAX || outbox.is_full();
                return Flow::Next;
            }
        }
        self.is_full = outbox.is_full();
        Flow::Next
    }

    /// Sends an error reply for a request without creating a transaction. The reply follows those of all
    /// earlier requests.
    pub(super) fn refuse_in_order(&mut self, op: OpCode, xid: Xid, error: KeeperError) {
        let Self { core, conn, held, tally, .. } = self;
        let tree = held.tree(&core.db);
        let mut outbox = conn.outbox();
        refuse(Replies { core, tally, conn, outbox: &mut outbox, tree }, op, xid, error);
        self.is_full = outbox.is_full();
    }

    /// Sends an error reply immediately, without waiting for the replies to earlier requests, and then closes
    /// the connection.
    pub(super) fn refuse_now(&self, xid: Xid, error: KeeperError) -> Flow {
        let mut outbox = self.conn.outbox();
        put_bare_reply(&mut outbox.bytes, xid, Zxid::ZERO, Some(error));
        outbox.gate.clear();
        outbox.closing = true;
        Flow::Close
    }
}

/// Sends an error reply for a request without creating a transaction. If earlier requests are pending, the
/// reply is queued behind them.
pub(super) fn refuse(mut replies: Replies<'_, '_>, op: OpCode, xid: Xid, error: KeeperError) {
    let outbox = &mut *replies.outbox;
    if outbox.gate.is_waiting() {
        outbox.reserve_reply(RESERVATION_LEN_MIN);
        outbox.gate.push_refusal(xid, op, error);
    } else {
        replies.refuse(op, xid, error);
    }
}

/// Sends an error reply that has only a header, after the replies to earlier requests.
pub(super) fn queue_bare_error(outbox: &mut Outbox, xid: Xid, zxid: Zxid, error: KeeperError) {
    if outbox.gate.is_waiting() {
        let mut reply = Vec::new();
        put_bare_reply(&mut reply, xid, zxid, Some(error));
        outbox.gate.push_reply(reply);
    } else {
        put_bare_reply(&mut outbox.bytes, xid, zxid, Some(error));
    }
}

pub(super) fn put_bare_reply(out: &mut Vec<u8>, xid: Xid, zxid: Zxid, error: Option<KeeperError>) {
    let frame = begin_frame(out);
    put_reply_header(out, xid, zxid, error);
    end_frame(out, frame);
}
