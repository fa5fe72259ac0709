//! Submits writes and `sync` requests. Each is either rejected, or left waiting for a commit.
//!
//! A prepared write goes on to the log or the leader at the end of its batch, in [`crate::submit`].

use std::sync::Arc;
use std::time::Instant;

use zabra_auth::ip_identity;
use zabra_node::{ClientRequest, GateToken, Proposal, QueuedRead, WriteOutcome, WriteOutline};
use zabra_proto::{OpCode, Reader, Request};
use zabra_types::{Xid, Zxid};

use super::batch::{Batch, Flow, queue_bare_error};
use super::closed::Closed;
use crate::apply::reads::Replies;
use crate::audit::PendingAudit;
use crate::state::Core;
use crate::state::conns::{Conn, RESERVED_LEN_MAX};
use crate::state::serving::{Origin, ServingState, Waiter};
use crate::stats::{ServerStats, millis};

impl Batch<'_> {
    /// Turns a write into a transaction, locally or by forwarding it to the leader.
    pub(super) fn write(&mut self, xid: Xid, op: OpCode, body: &[u8]) -> Result<Flow, Closed> {
        let core = self.core;
        let len = u32::try_from(body.len()).unwrap_or(u32::MAX);
        if !core.admission.admits_large(&core.stats, len) {
            return Err(refuse_large(&core.stats));
        }
        let Self { conn, held, identities, is_full, received, .. } = self;
        let (serving_state, tree, time) = held.serving_state(core);
        // The connection is aborted if this server lost its role or the session moved to another connection.
        // Writes from this connection must not be accepted after that.
        if conn.is_aborted() {
            return Err(Closed::ByServer);
        }
        let start =
            (op == OpCode::CloseSession && serving_state.serving.prepares_writes()).then(Instant::now);
        let request = ClientRequest { session: conn.session(), xid, op, body, identities };
        let wait = |proposal: Option<&Proposal>| {
            if let (Some(feed), Some(proposal)) = (&core.feed, proposal) {
                let caller = || core.security.callers.of(request.session);
                feed.actors.lock().record(request.session, proposal.header.zxid, identities, caller);
            }
            let audited = pending_audit(core, conn, &request).map(Box::new);
            let outline =
                op.is_extension().then(|| Box::new(WriteOutline::new(op, body, core.rules.field_limit())));
            let token = push_write(core, conn, body.len(), is_full);
            let origin = Origin::Request { conn: Arc::clone(conn), xid, op, token, audited, outline };
            Waiter::enter(
                &core.stats,
                &core.admission,
                origin,
                *received,
                proposal.map_or(body, |proposal| &proposal.payload),
            )
        };
        let ServingState { serving, member } = serving_state;
        let at = core.rules.context_at(tree, time).with_peer(member.as_ref().map(|member| &member.peer));
        let written = serving.write(&at, &request, wait);
        if let Some(start) = start {
            core.stats.close_session_prep_time.record(millis(start.elapsed()));
        }
        self.handle_write_outcome(written, xid, op, body)
    }

    /// Acts on the immediate outcome of a write or `sync`, and replies if the result is already known.
    #[inline]
    fn handle_write_outcome(
        &mut self,
        written: WriteOutcome,
        xid: Xid,
        op: OpCode,
        body: &[u8],
    ) -> Result<Flow, Closed> {
        match written {
            WriteOutcome::Waits => {}
            WriteOutcome::Refused(error) => {
                self.audit_refusal(xid, op, body);
                self.refuse_in_order(op, xid, error);
            }
            WriteOutcome::RefusedEagerly(error) => {
                self.audit_refusal(xid, op, body);
                // ZooKeeper sends this reply immediately, but clients treat an out-of-order reply as a protocol error.
                queue_bare_error(&mut self.conn.outbox(), xid, Zxid::ZERO, error);
            }
            WriteOutcome::Closed => self.reply_session_closed(xid),
            WriteOutcome::Dropped => return Ok(Flow::Close),
            WriteOutcome::NoLeader => return Err(Closed::ByServer),
        }
        Ok(if op == OpCode::CloseSession { Flow::Close } else { Flow::Next })
    }

    /// Handles a `sync` request on an ensemble member. The client gets its reply once this server has applied
    /// every transaction that the leader proposed before the `sync`.
    pub(super) fn sync(&mut self, xid: Xid, body: &[u8]) -> Result<Flow, Closed> {
        let op = OpCode::Sync;
        if Request::decode(op, &mut Reader::with_limit(body, self.core.rules.field_limit())).is_err() {
            return Ok(self.read(xid, op, body));
        }
        let Self { core, conn, held, identities, is_full, received, .. } = self;
        let (serving_state, ..) = held.serving_state(core);
        if conn.is_aborted() {
            return Err(Closed::ByServer);
        }
        let request = ClientRequest { session: conn.session(), xid, op, body, identities };
        let written = serving_state.serving.sync(&request, || {
            let token = push_write(core, conn, body.len(), is_full);
            let read = QueuedRead { xid, op, body: body.into(), identities: Arc::clone(identities) };
            let origin = Origin::Sync { conn: Arc::clone(conn), token, read: Box::new(read) };
            Waiter::enter(&core.stats, &core.admission, origin, *received, body)
        });
        self.handle_write_outcome(written, xid, op, body)
    }

    /// Replies to a request that closed a local session.
    fn reply_session_closed(&mut self, xid: Xid) {
        let Self { core, conn, held, tally, .. } = self;
        let tree = held.tree(&core.db);
        let mut outbox = conn.outbox();
        if outbox.gate.is_waiting() {
            outbox.gate.push_local_session_close(xid);
            outbox.closing = true;
        } else {
            Replies { core, tally, conn, outbox: &mut outbox, tree }.confirm_local_session_close(xid);
        }
    }

    pub(super) fn audit_refusal(&mut self, xid: Xid, op: OpCode, body: &[u8]) {
        let (session, identities) = (self.conn.session(), &self.identities);
        let request = ClientRequest { session, xid, op, body, identities };
        let audited = pending_audit(self.core, self.conn, &request);
        self.lines.extend(audited.map(|audited| audited.rejection_line()));
    }
}

/// Counts a large request that was not admitted, and returns the reason for closing its connection.
#[cold]
pub(super) fn refuse_large(stats: &ServerStats) -> Closed {
    stats.large_requests_rejected.increment();
    Closed::ProtocolError("too many large requests are in flight (largeRequestMaxBytes)".to_owned())
}

/// Records that a write or `sync` of `request_len` bytes is in flight on the connection. Sets `is_full` to
/// `true` if the connection has reached its limit, so that its next request must wait.
fn push_write(core: &Core, conn: &Conn, request_len: usize, is_full: &mut bool) -> GateToken {
    let mut outbox = conn.outbox();
    let token = outbox.push_write(request_len);
    if core.memory.is_congested(&core.stats) {
        // The reservation ends when this connection's writes have completed.
        outbox.reserve_reply(RESERVED_LEN_MAX);
    }
    *is_full = outbox.is_full();
    token
}

/// Returns the pending audit record for a write, or `None` if it is not audited.
fn pending_audit(core: &Core, conn: &Conn, request: &ClientRequest<'_>) -> Option<PendingAudit> {
    if !core.live.audits() {
        return None;
    }
    let Some(caller) = core.security.callers.of(request.session) else {
        return PendingAudit::new(request, conn.remote().ip(), &core.rules.schemes, core.rules.field_limit());
    };
    // The audit line's `user` field also lists the `ip` identity, so replace that with the HTTP client's
    // address too.
    let logins = request.identities.iter().filter(|identity| identity.scheme != "ip").cloned();
    let identities: Vec<_> = std::iter::once(ip_identity(caller)).chain(logins).collect();
    let request = ClientRequest { identities: &identities, ..*request };
    PendingAudit::new(&request, caller, &core.rules.schemes, core.rules.field_limit())
}
