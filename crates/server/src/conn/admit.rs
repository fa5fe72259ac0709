//! Request dispatch: decides which of a session's requests are answered immediately, become transactions or
//! wait.
//!
//! One call handles all complete frames that the connection has buffered. A read with no earlier request
//! pending is answered directly from the tree. A write is prepared and queued for the log. Any request behind
//! a write waits in the connection's ordering queue (the gate) until that write completes.

use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::MutexGuard;
use tracing::debug;
use zabra_auth::{AuthRejection, ip_identity};
use zabra_config::Config;
use zabra_node::{ClientRequest, GateToken, Proposal, QueuedRead, WriteOutline};
use zabra_proto::{
    FrameError, OpClass, OpCode, Reader, Request, RequestHeader, Txn, TxnType, begin_frame, decode_txn,
    end_frame, put_reply_header, split_frame,
};
use zabra_types::{Identity, KeeperError, Xid, Zxid};

use super::closed::Closed;
use super::dialect;
use super::limited::Allowance;
use super::locks::BatchLocks;
use super::login::Login;
use crate::apply::reads::{self, LazyWatchLock, Replies};
use crate::audit::{self, PendingAudit};
use crate::state::{Conn, Core, Origin, Outbox, RESERVATION_LEN_MIN, RESERVED_LEN_MAX, ServingState, Waiter};
use crate::stats::{ServerStats, Tally, millis, namespace_of};

/// The number of nodes that listings may visit before the batch ends and releases the tree. A filtered or paged
/// listing can visit many nodes for a short reply, so the limit on unsent replies does not bound its work.
const BATCH_VISITS_MAX: usize = 8192;

/// The result of processing a connection's input.
pub(super) struct Handled {
    /// The number of bytes consumed.
    pub(super) used: usize,
    /// The connection task's next action.
    pub(super) next: AfterBatch,
}

/// The connection task's next action after a batch of requests.
pub(super) enum AfterBatch {
    /// Read more requests.
    Read,
    /// Wait until the throttler admits the buffered requests.
    Wait,
    /// Wait until the client has read some replies or the in-flight writes have completed, then handle the
    /// buffered requests.
    Pause,
    /// Wait because of a limit rule, then handle the buffered requests.
    Hold(Hold),
    /// Discard the rest of an oversized request.
    Skip(OversizedRequest),
    /// Close the connection once all earlier requests are answered.
    Close,
}

/// What a request waits for because of a limit rule.
pub(super) enum Hold {
    /// The client is too fast, and must wait for this time.
    Delay(Duration),
    /// The connection's requests in flight must complete, so that its watches or ephemerals can be counted.
    EarlierRequests,
}

/// A request longer than `jute.maxbuffer`. The client gets an error and the connection stays open.
pub(super) struct OversizedRequest {
    /// The number of bytes that still have to be discarded.
    pub(super) remaining: usize,
    xid: Xid,
    op: OpCode,
}

impl OversizedRequest {
    /// The maximum length of an oversized request that is skipped and answered with an error. A longer frame
    /// is treated as garbage, and the connection is closed.
    const LEN_MAX: usize = 256 * 1024 * 1024;
    /// The size of the length, xid and opcode fields, which are needed for the error reply.
    const HEAD_LEN: usize = 12;

    /// Decides how to handle the oversized frame at the start of `bytes`. Returns `None` if the connection
    /// must be closed.
    fn classify(bytes: &[u8], error: &FrameError) -> Option<AfterBatch> {
        let len = usize::try_from(error.len).ok().filter(|&len| len <= Self::LEN_MAX)?;
        let Some(head) = bytes.get(4..Self::HEAD_LEN) else { return Some(AfterBatch::Read) };
        let header = RequestHeader::decode(&mut Reader::new(head)).ok()?;
        let op = OpCode::from_code(header.op)?;
        // Rejecting `SetWatches` would leave the client waiting forever for events that it missed.
        let is_answered = matches!(op.class(), OpClass::Read | OpClass::Write)
            && !matches!(op, OpCode::SetWatches | OpCode::SetWatches2 | OpCode::Ping | OpCode::CloseSession);
        is_answered.then_some(AfterBatch::Skip(Self { remaining: 4 + len, xid: header.xid, op }))
    }

    /// Sends the error reply for an oversized request, after the replies to earlier requests. Call this only
    /// once the whole request has been received. A client that gets a reply while it is still sending the
    /// request treats that as a protocol error.
    pub(super) fn refuse(&self, core: &Core, conn: &Conn) {
        debug!(
            client = %conn.remote(), session = %conn.session(), xid = %self.xid, op = self.op.tag(),
            max = core.rules.limits.frame_len_max, "refusing a request longer than jute.maxbuffer"
        );
        core.stats.malformed_requests.increment();
        core.stats.packets_received.increment();
        let (tree, mut tally) = (core.db.tree.read(), Tally::new(&core.stats, core.clock.now()));
        let mut outbox = conn.outbox();
        outbox.stats.received += 1;
        let replies = Replies { core, tally: &mut tally, conn, outbox: &mut outbox, tree: &tree };
        refuse(replies, self.op, self.xid, KeeperError::MarshallingError);
    }
}

/// Sends an error reply for a request without creating a transaction. If earlier requests are pending, the
/// reply is queued behind them.
fn refuse(mut replies: Replies<'_, '_>, op: OpCode, xid: Xid, error: KeeperError) {
    let outbox = &mut *replies.outbox;
    if outbox.gate.is_waiting() {
        outbox.reserve_reply(RESERVATION_LEN_MIN);
        outbox.gate.push_refusal(xid, op, error);
    } else {
        replies.refuse(op, xid, error);
    }
}

/// Handles the complete request frames at the start of `bytes`, stopping early if the request throttler
/// delays one. `received` is the current time, and `waited` is how long the throttler has already delayed
/// these requests.
pub(super) fn handle_requests(
    core: &Arc<Core>,
    conn: &Arc<Conn>,
    login: &mut Login,
    allowance: &mut Allowance,
    bytes: &[u8],
    received: Instant,
    waited: Duration,
) -> Result<Handled, Closed> {
    if conn.dialect().is_none() {
        dialect::negotiate(core, conn, bytes);
    }
    let mut batch = Batch {
        core,
        conn,
        login,
        identities: conn.identities(),
        received,
        waited_too_long: !waited.is_zero()
            && core.live.config().requests.throttled_op_wait.is_some_and(|limit| waited > limit),
        outbox: None,
        held: BatchLocks::Nothing,
        is_full: false,
        packets: 0,
        reads: 0,
        visited: 0,
        tally: Tally::new(&core.stats, core.clock.at(received)),
        lines: Vec::new(),
    };
    let is_limited = core.limits.is_active() || core.memory.is_full() || core.memory.clients.is_scarce();
    if is_limited {
        // A connection takes its place under a rule as soon as it has a session.
        allowance.refresh(core, conn, batch.identities.len());
    }
    let mut rest = bytes;
    let ended = loop {
        let split = split_frame(rest, core.rules.limits.frame_len_max);
        match split.or_else(|error| dialect::split_long_frame(conn, rest, error)) {
            // The server is shutting down and appends nothing more to the transaction log, so a write would
            // never complete. Close the connection instead.
            Ok(Some(_)) if core.lifecycle.is_shutting_down() => {
                break Ok(Handled { used: bytes.len(), next: AfterBatch::Close });
            }
            Ok(Some(_)) if core.admission.is_throttled(&core.stats, &core.lifecycle) => {
                break Ok(Handled { used: bytes.len() - rest.len(), next: AfterBatch::Wait });
            }
            Ok(Some((frame, behind))) => {
                let flow = if is_limited {
                    match batch.limited_request(allowance, frame) {
                        Ok(flow) => flow,
                        Err(hold) => {
                            break Ok(Handled {
                                used: bytes.len() - rest.len(),
                                next: AfterBatch::Hold(hold),
                            });
                        }
                    }
                } else {
                    batch.request(frame)
                };
                rest = behind;
                batch.packets += 1;
                match flow {
                    Ok(Flow::Next) if batch.is_full => {
                        break Ok(Handled { used: bytes.len() - rest.len(), next: AfterBatch::Pause });
                    }
                    Ok(Flow::Next) => {}
                    Ok(Flow::Close) => break Ok(Handled { used: bytes.len(), next: AfterBatch::Close }),
                    Err(closed) => break Err(closed),
                }
            }
            Ok(None) => {
                break match rest.first_chunk::<4>() {
                    Some(word) if !core.admission.admits_large(&core.stats, u32::from_be_bytes(*word)) => {
                        core.stats.large_requests_rejected.increment();
                        Err(Closed::ProtocolError(
                            "too many large requests are in flight (largeRequestMaxBytes)".to_owned(),
                        ))
                    }
                    _ => Ok(Handled { used: bytes.len() - rest.len(), next: AfterBatch::Read }),
                };
            }
            Err(error) => {
                break match OversizedRequest::classify(rest, &error) {
                    Some(next) => Ok(Handled { used: bytes.len() - rest.len(), next }),
                    None => Err(Closed::ProtocolError(error.to_string())),
                };
            }
        }
    };
    let (packets, latency) = (batch.packets, millis(received.elapsed()));
    let mut outbox = batch.outbox.take().unwrap_or_else(|| conn.outbox());
    outbox.stats.received += packets;
    if batch.reads > 0 {
        // The replies to these reads are sent together, so they have the same latency.
        outbox.stats.record_latency(batch.tally.now, latency, batch.reads);
        batch.tally.reads(latency, batch.reads);
    }
    drop(outbox);
    let lines = std::mem::take(&mut batch.lines);
    batch.held.finish(core);
    drop(batch.tally);
    for line in lines {
        line.write();
    }
    core.stats.packets_received.add(packets);
    core.stats.prep_processor_request_queued.add(packets);
    core.stats.prep_process_time.record_many(latency, packets);
    if core.admission.has_throttler() {
        core.stats.request_throttle_queue_time_ms.record_many(millis(waited), packets);
    }
    ended
}

/// The state for handling one batch of requests. A batch consists of the requests that are in a connection's
/// input buffer when its task wakes up.
pub(super) struct Batch<'a> {
    pub(super) core: &'a Arc<Core>,
    pub(super) conn: &'a Arc<Conn>,
    pub(super) login: &'a mut Login,
    pub(super) identities: Arc<[Identity]>,
    pub(super) received: Instant,
    /// Whether the throttler delayed these requests for longer than `throttled_op_wait_time`. If so, they are
    /// rejected with `ThrottledOp`.
    waited_too_long: bool,
    /// The connection's output buffer, which stays locked during a run of reads. Any other request unlocks it
    /// first.
    pub(super) outbox: Option<MutexGuard<'a, Outbox>>,
    pub(super) held: BatchLocks<'a>,
    /// Whether the next request must wait, because the client is not reading its replies or has too many
    /// requests in flight.
    pub(super) is_full: bool,
    packets: u64,
    /// The number of reads that were answered immediately.
    reads: u64,
    /// The number of nodes that listings have visited.
    visited: usize,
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
    #[inline]
    pub(super) fn request(&mut self, frame: &[u8]) -> Result<Flow, Closed> {
        let mut reader = Reader::with_limit(frame, self.core.rules.field_limit());
        let header = RequestHeader::decode(&mut reader)
            .map_err(|error| Closed::ProtocolError(format!("the request header cannot be read: {error}")))?;
        let body = reader.rest();
        let mut op = OpCode::from_code(header.op);
        if let Some(sent) = op
            && (sent.is_extension() || matches!(sent, OpCode::Multi | OpCode::MultiRead))
        {
            op = self.conn.dialect().and_then(|dialect| dialect.interpret(sent));
        }
        let is_authenticated = self.conn.is_authenticated(&self.identities);
        if let Some(op) = op
            && op.class() == OpClass::Read
            && op != OpCode::Sync
            && is_authenticated
            && !self.waited_too_long
        {
            return Ok(self.read(header.xid, op, body));
        }
        self.outbox = None;
        match op {
            Some(OpCode::Auth) => self.authenticate(header.xid, body),
            Some(OpCode::Sasl) => self.sasl(header.xid, body),
            _ if !is_authenticated => {
                Ok(self.refuse_now(header.xid, KeeperError::SessionClosedRequireSaslAuth))
            }
            Some(op)
                if self.waited_too_long
                    && op.class() != OpClass::Internal
                    && !matches!(op, OpCode::Ping | OpCode::CloseSession) =>
            {
                self.core.stats.throttled_ops.increment();
                self.refuse_in_order(op, header.xid, KeeperError::ThrottledOp);
                Ok(Flow::Next)
            }
            Some(OpCode::Sync) if self.core.is_member() => self.sync(header.xid, body),
            Some(op) => match op.class() {
                OpClass::Read => Ok(self.read(header.xid, op, body)),
                OpClass::Write => self.write(header.xid, op, body),
                OpClass::Internal | OpClass::Immediate => Ok(self.unknown_op(header.xid)),
            },
            None => Ok(self.unknown_op(header.xid)),
        }
    }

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

    /// Turns a write into a transaction, locally or by forwarding it to the leader.
    fn write(&mut self, xid: Xid, op: OpCode, body: &[u8]) -> Result<Flow, Closed> {
        let core = self.core;
        let len = u32::try_from(body.len()).unwrap_or(u32::MAX);
        if !core.admission.admits_large(&core.stats, len) {
            core.stats.large_requests_rejected.increment();
            return Err(Closed::ProtocolError(
                "too many large requests are in flight (largeRequestMaxBytes)".to_owned(),
            ));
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
            if let Some(proposal) = proposal
                && core.rules.options.enforce_quota
            {
                count_quota_refusal(&core.stats, proposal, op, body);
            }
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

    /// Sends an error reply for a request without creating a transaction. The reply follows those of all
    /// earlier requests.
    pub(super) fn refuse_in_order(&mut self, op: OpCode, xid: Xid, error: KeeperError) {
        let Self { core, conn, held, tally, .. } = self;
        let tree = held.tree(&core.db);
        let mut outbox = conn.outbox();
        refuse(Replies { core, tally, conn, outbox: &mut outbox, tree }, op, xid, error);
        self.is_full = outbox.is_full();
    }

    /// Replies to an unknown or server-internal opcode with an error, then closes the connection.
    fn unknown_op(&self, xid: Xid) -> Flow {
        let mut reply = Vec::new();
        put_bare_reply(&mut reply, xid, Zxid::NONE, Some(KeeperError::Unimplemented));
        let mut outbox = self.conn.outbox();
        if outbox.gate.is_waiting() {
            outbox.gate.push_reply(reply);
        } else {
            outbox.bytes.extend_from_slice(&reply);
        }
        outbox.closing = true;
        Flow::Close
    }

    /// Sends an error reply immediately, without waiting for the replies to earlier requests, and then closes
    /// the connection.
    fn refuse_now(&self, xid: Xid, error: KeeperError) -> Flow {
        let mut outbox = self.conn.outbox();
        put_bare_reply(&mut outbox.bytes, xid, Zxid::ZERO, Some(error));
        outbox.gate.clear();
        outbox.closing = true;
        Flow::Close
    }

    /// Handles an auth packet immediately. Its reply may be sent before the replies to earlier requests.
    fn authenticate(&mut self, xid: Xid, body: &[u8]) -> Result<Flow, Closed> {
        let Self { core, conn, .. } = self;
        let mut reader = Reader::with_limit(body, core.rules.field_limit());
        let accepted = match Request::decode(OpCode::Auth, &mut reader) {
            Ok(Request::Auth(auth)) => {
                let scheme = auth.scheme.unwrap_or_default();
                let mut identities = self.identities.to_vec();
                let remote = conn.remote().ip();
                let settings = core.live.settings();
                let providers = &settings.providers;
                let outcome = providers.authenticate(&scheme, auth.auth, remote, &mut identities);
                if core.live.audits() {
                    let session = Some(conn.session());
                    let remote = core.security.callers.of(conn.session()).unwrap_or(remote);
                    // The `digest` scheme accepts any password and derives an identity from it. Only a login
                    // as the super user can fail because of a wrong password.
                    let is_super =
                        identities[self.identities.len()..].iter().any(|identity| identity.is_super());
                    if outcome.is_err()
                        || providers.is_wrong_super_password(&scheme, auth.auth.unwrap_or_default())
                    {
                        self.lines.push(audit::refused_login(
                            session,
                            outcome.is_ok().then_some("super"),
                            remote,
                        ));
                    } else if is_super {
                        self.lines.push(audit::login(session, "super", remote));
                    }
                }
                record_ensemble_auth_metrics(&core.config, &core.stats, &scheme, outcome);
                match outcome {
                    Ok(()) => {
                        conn.set_identities(identities);
                        self.identities = conn.identities();
                        // A reload that has just removed this digest may have looked at the connection too early.
                        if core.live.settings().revokes(&settings, &self.identities) {
                            return Err(Closed::ByServer);
                        }
                        Ok(())
                    }
                    Err(refused) => {
                        debug!(client = %remote, session = %conn.session(), %scheme, %refused, "authentication refused");
                        Err(refused)
                    }
                }
            }
            Ok(_) => Err(AuthRejection::Failed),
            Err(error) => {
                return Err(Closed::ProtocolError(format!("an auth packet cannot be read: {error}")));
            }
        };
        match accepted {
            Ok(()) => {
                put_bare_reply(&mut conn.outbox().bytes, xid, Zxid::ZERO, None);
                Ok(Flow::Next)
            }
            Err(AuthRejection::Failed) => {
                core.stats.auth_failed_count.increment();
                Ok(self.refuse_now(xid, KeeperError::AuthFailed))
            }
            Err(AuthRejection::WrongEnsemble) => Err(Closed::ByServer),
        }
    }
}

/// Records that a write or `sync` of `request_len` bytes is in flight on the connection. Sets `is_full` to
/// `true` if the connection has reached its limit, so that its next request must wait.
pub(super) fn push_write(core: &Core, conn: &Conn, request_len: usize, is_full: &mut bool) -> GateToken {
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
pub(super) fn pending_audit(core: &Core, conn: &Conn, request: &ClientRequest<'_>) -> Option<PendingAudit> {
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

/// Updates the metrics for the `ensemble` authentication scheme.
fn record_ensemble_auth_metrics(
    config: &Config,
    stats: &ServerStats,
    scheme: &str,
    outcome: Result<(), AuthRejection>,
) {
    match outcome {
        Err(AuthRejection::WrongEnsemble) => stats.ensemble_auth_fail.increment(),
        Ok(()) if scheme == "ensemble" && config.access.ensemble_names.is_empty() => {
            stats.ensemble_auth_skip.increment();
        }
        Ok(()) if scheme == "ensemble" => stats.ensemble_auth_success.increment(),
        _ => {}
    }
}

/// Updates the metric for writes that exceed a quota. The metric is keyed by the first component of the
/// write's path. For a multi, the path of its first operation is used.
fn count_quota_refusal(stats: &ServerStats, proposal: &Proposal, op: OpCode, body: &[u8]) {
    /// The size of the header before each operation in a multi: type, done flag and error code.
    const MULTI_HEADER_LEN: usize = 9;
    let is_multi = matches!(op, OpCode::Multi | OpCode::KeeperMulti);
    if !is_multi && proposal.header.kind != TxnType::Error.code() {
        return;
    }
    let is_refused =
        |txn: &Txn<'_>| matches!(txn, Txn::Error { code } if *code == KeeperError::QuotaExceeded.code());
    let refused = match decode_txn(&proposal.payload) {
        Ok((_, Txn::Multi(parts), _)) => parts.iter().any(|part| is_refused(&part.txn)),
        Ok((_, txn, _)) => is_refused(&txn),
        Err(_) => false,
    };
    if !refused {
        return;
    }
    let skipped = if is_multi { MULTI_HEADER_LEN } else { 0 };
    let path = body.get(skipped..).and_then(|rest| Reader::new(rest).text("path").ok().flatten());
    if let Some(namespace) = path.and_then(|path| stats.namespaces.get(namespace_of(path.as_bytes())?)) {
        namespace.quota_exceeded.increment();
    }
}

pub(super) fn put_bare_reply(out: &mut Vec<u8>, xid: Xid, zxid: Zxid, error: Option<KeeperError>) {
    let frame = begin_frame(out);
    put_reply_header(out, xid, zxid, error);
    end_frame(out, frame);
}
