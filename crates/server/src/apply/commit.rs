//! The commit path: applies a committed transaction to the tree, delivers its watch events and replies to the
//! waiting client.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Instant;

use bytes::Bytes;
use parking_lot::MutexGuard;
use tracing::error;
use zabra_node::reply::{AfterReply, AppliedTxn, put_write_reply};
use zabra_node::{Applied, ConnectingClient, Events, GateToken, ServingRole, WatchTable, WriteOutline};
use zabra_proto::{OpCode, Txn, TxnHeader, TxnType, decode_txn};
use zabra_system::Clock;
use zabra_tree::{DigestCheck, Tree};
use zabra_types::{SessionId, WallTime, Xid, Zxid};

use super::events::Delivery;
use super::reads::Replies;
use super::sessions;
use crate::audit;
use crate::state::Core;
use crate::state::conns::{Conn, ConnsToFlush};
use crate::state::feed::FeedQueue;
use crate::state::serving::{Origin, ServingState};
use crate::stats::{BufferedMeter, Distribution, ServerStats, Tally, millis};

/// The work to do after a batch of transactions has been applied and all locks have been released: writing
/// audit log lines and waking connections.
#[derive(Default)]
pub(crate) struct DeferredWork {
    /// The connections that now have data to send.
    touched: ConnsToFlush,
    /// The audit log lines for the applied transactions. They are deferred because writing them can be slow.
    lines: Vec<audit::Line>,
}

impl DeferredWork {
    /// Writes the audit log lines, and then wakes the connections that have replies to send. This order
    /// ensures that a change is audited before the client sees its reply.
    pub(crate) fn run(self, core: &Core) {
        for line in self.lines {
            line.write();
        }
        core.waker.send(self.touched);
        core.admission.throttler.free();
    }
}

/// Applies committed transactions and replies to the local clients waiting for them. A transaction is
/// committed once it is on disk (standalone) or the ensemble has committed it.
///
/// # Errors
/// Fails if a transaction cannot be decoded. The server must then stop.
pub(crate) fn apply<'a>(
    core: &Core,
    serving_state: &mut ServingState,
    payloads: impl IntoIterator<Item = &'a Bytes>,
    deferred: &mut DeferredWork,
) -> Result<(), String> {
    with_commit(core, serving_state, deferred, |step| {
        let result = payloads.into_iter().try_for_each(|payload| {
            let header = step.apply(payload)?;
            if let Some(queue) = &mut step.feed {
                queue.push(&header, payload);
            }
            Ok::<_, String>(())
        });
        core.stats.commit_count.add(step.applied);
        core.stats.committed_bytes.add(step.applied_bytes);
        core.stats.digest_matches.add(step.digest_matches);
        let fails_digest = &core.storage.integrity.fails_digest;
        if fails_digest.load(Relaxed) && step.digest_matches > 0 {
            fails_digest.store(false, Relaxed);
        }
        if step.commit_latency.is_some() {
            core.stats.request_commit_queued.add(step.applied);
        }
        core.memory.review(step.tree);
        result?;
        if let Some(queue) = step.feed.as_mut().filter(|_| core.is_established()) {
            queue.mark_committed();
        }
        Ok(())
    })
}

/// Locks the tree and the watch table, and runs `work` with a `Commit` context for applying transactions. The
/// caller must already hold the `serving_state` lock (for sessions and pending writes), because that lock
/// must be taken first.
fn with_commit<R>(
    core: &Core,
    serving_state: &mut ServingState,
    deferred: &mut DeferredWork,
    work: impl FnOnce(&mut Commit<'_>) -> R,
) -> R {
    let mut tree = core.db.tree.write();
    let mut watches = core.db.watches.lock();
    let (stats, now) = (&core.stats, Instant::now());
    let commit_latency_metric = match serving_state.serving.role() {
        ServingRole::Leading(_) => Some(&stats.quorum_ack_latency),
        ServingRole::Learning(_) => Some(&stats.commit_propagation_latency),
        ServingRole::Standalone(_) | ServingRole::Looking(_) | ServingRole::ReadOnly => None,
    };
    work(&mut Commit {
        core,
        serving_state,
        tree: &mut tree,
        watches: &mut watches,
        touched: &mut deferred.touched,
        lines: &mut deferred.lines,
        feed: core.feed.as_ref().map(|feed| feed.queue.lock()),
        applied: 0,
        applied_bytes: 0,
        digest_matches: 0,
        now,
        wall: Clock::wall(),
        tally: Tally::new(stats, core.clock.at(now)),
        request_latency: core.is_member().then(|| BufferedMeter::new(&stats.write_commitproc_time_ms)),
        commit_latency: commit_latency_metric.map(BufferedMeter::new),
        propagation_latency: BufferedMeter::new(&core.stats.propagation_latency),
    })
}

/// Counts a transaction whose digest differs from the tree's. All later ones usually differ too, so only the
/// first in each interval is logged.
#[cold]
fn report_mismatch(core: &Core, zxid: Zxid, expected: u64, actual: u64) {
    let mismatches = &core.stats.digest_mismatches_count;
    // Transactions are applied by one thread at a time.
    if core.stats.first_digest_mismatch.load(Relaxed) == 0 {
        core.stats.first_digest_mismatch.store(zxid.raw(), Relaxed);
    }
    mismatches.increment();
    if core.storage.mismatch_log_rate.lock().admit(Instant::now()).is_ok() {
        error!(%zxid, expected, actual, total = mismatches.get(), "digest mismatch: the tree differs from the state that was expected when this transaction was prepared");
    }
}

/// Records the bytes that a transaction wrote, per namespace (`write_per_namespace`).
fn record_namespace_writes(tally: &mut Tally<'_>, txn: &Txn<'_>) {
    let (path, data) = match txn {
        Txn::Create(create) | Txn::CreateContainer(create) | Txn::CreateTtl(create, _) => {
            (&create.path, create.data)
        }
        Txn::SetData { path, data, .. } => (path, *data),
        Txn::Delete { path } => (path, None),
        Txn::Multi(parts) => return parts.iter().for_each(|part| record_namespace_writes(tally, &part.txn)),
        _ => return,
    };
    tally.wrote_node(path, (path.len() + data.map_or(0, <[u8]>::len)) as u64);
}

/// Counts the TTL znodes that a transaction created and deleted, given their number before and after it.
fn count_ttl_nodes(stats: &ServerStats, txn: &Txn<'_>, before: usize, after: usize) {
    let creates = |txn: &Txn<'_>| matches!(txn, Txn::CreateTtl(..));
    let created = match txn {
        Txn::Multi(parts) => parts.iter().filter(|part| creates(&part.txn)).count(),
        txn => usize::from(creates(txn)),
    };
    if created > 0 || before != after {
        stats.ttl_node_created_count.add(created as u64);
        stats.ttl_node_deleted_count.add((before + created).saturating_sub(after) as u64);
    }
}

/// The context for applying one batch of committed transactions. While it exists, the tree, the watch table
/// and the server's session and request state are locked.
struct Commit<'a> {
    core: &'a Core,
    serving_state: &'a mut ServingState,
    tree: &'a mut Tree,
    watches: &'a mut WatchTable,
    touched: &'a mut ConnsToFlush,
    lines: &'a mut Vec<audit::Line>,
    /// The queue that passes applied transactions to the archiver, or `None` if continuous archiving is
    /// disabled.
    feed: Option<MutexGuard<'a, FeedQueue>>,
    /// The number of transactions applied so far.
    applied: u64,
    applied_bytes: u64,
    digest_matches: u64,
    now: Instant,
    wall: WallTime,
    tally: Tally<'a>,
    /// Latency from request arrival to apply. Recorded only on ensemble members.
    request_latency: Option<BufferedMeter<'a, Distribution>>,
    /// Latency from the creation of a transaction until the ensemble committed it.
    commit_latency: Option<BufferedMeter<'a, Distribution>>,
    propagation_latency: BufferedMeter<'a, Distribution>,
}

impl Commit<'_> {
    /// Applies a transaction and replies to the client waiting for it, if any.
    fn apply(&mut self, payload: &Bytes) -> Result<TxnHeader, String> {
        let core = self.core;
        let (header, txn, digest) =
            decode_txn(payload).map_err(|error| format!("cannot decode a committed transaction: {error}"))?;
        let zxid = header.zxid;
        if let Txn::CloseSession { paths } = &txn
            && core.live.audits()
        {
            self.lines.extend(audit::end_of_session(self.tree, header.session, paths.as_deref()));
        }
        let ttl_nodes = self.tree.ttl_count();
        let outcome = {
            let mut delivery = Delivery::new(core, self.touched);
            let mut events = Events::new(
                self.watches,
                &mut delivery,
                &core.rules.schemes,
                core.rules.options.skip_acl,
                self.tree.namespaces(),
            );
            // Hints are znode locations and digests cached while preparing a transaction. They exist only if
            // this server prepared the transaction itself, against this tree.
            let hints = self.serving_state.serving.hints(zxid);
            self.tree.apply_prepared(&header, &txn, hints, &mut events)
        };
        match self.tree.check_digest(zxid, digest) {
            DigestCheck::Match => self.digest_matches += 1,
            DigestCheck::Mismatch { expected, actual } => {
                // Only the matches after this mismatch may end its report.
                core.stats.digest_matches.add(std::mem::take(&mut self.digest_matches));
                // A ZooKeeper leader may hash paths in an unknown charset.
                core.storage.integrity.fails_digest.store(!self.tree.digest_depends_on_charset(), Relaxed);
                report_mismatch(core, zxid, expected, actual);
            }
            DigestCheck::Skipped => {}
        }
        if header.kind == TxnType::Reconfig.code() {
            core.stats.committed_reconfigs.increment();
        }
        if let (Txn::CloseSession { .. }, Some(feed)) = (&txn, &core.feed) {
            feed.actors.lock().record_end(header.session, zxid);
        }
        // The only multi without a session is a change to the namespaces.
        if matches!(txn, Txn::Multi(_)) && header.session == SessionId::NONE {
            core.db.namespace_versions.lock().push(self.tree.namespaces().clone());
        }
        if ttl_nodes > 0 || self.tree.ttl_count() > 0 || matches!(txn, Txn::Multi(_)) {
            count_ttl_nodes(&core.stats, &txn, ttl_nodes, self.tree.ttl_count());
        }
        self.tally.session = header.session;
        record_namespace_writes(&mut self.tally, &txn);
        let Applied { waiter, ended } = self.serving_state.serving.applied(&header, &txn);
        self.applied += 1;
        self.applied_bytes += payload.len() as u64;
        let age = u64::try_from(self.wall.millis() - header.time.millis()).unwrap_or(0);
        self.propagation_latency.record(age);
        if let Some(decided) = &mut self.commit_latency {
            decided.record(age);
        }
        if let Some(waiter) = waiter {
            let (origin, received) = waiter.leave(&core.stats);
            let latency = millis(self.now.duration_since(received));
            if let Some(waited) = &mut self.request_latency {
                waited.record(latency);
            }
            let applied = AppliedTxn { header: &header, txn: &txn, outcome: &outcome };
            self.complete_request(origin, &applied, latency);
        }
        if let Some(conn) = ended.and_then(|conn| core.conns.get(conn)) {
            // A client that closed its session is disconnected after the reply. The connection of an expired
            // or moved session is dropped without one.
            let leaving = conn.outbox().closing;
            if !leaving {
                conn.abort();
            }
        }
        Ok(header)
    }

    /// Sends the result of a request to the waiting client.
    fn complete_request(&mut self, origin: Origin, applied: &AppliedTxn<'_>, latency: u64) {
        match origin {
            Origin::Sync { .. } => {}
            Origin::Connect { conn, newcomer } => match applied.txn {
                Txn::CreateSession { .. } => {
                    self.accept_new_session(conn, applied.header.session, &newcomer, latency)
                }
                // A leader running another implementation may reject the `createSession` request. There is
                // then no session, so close the connection.
                _ => conn.abort(),
            },
            Origin::Request { conn, xid, op, token, audited, outline } => {
                if let Some(audited) = audited {
                    audited.append_result_lines(applied.txn, applied.outcome, self.lines);
                }
                self.tally.update(latency);
                if !matches!(applied.txn, Txn::Error { .. }) {
                    self.tally.executed(op);
                }
                self.reply_to_write(conn, (op, xid, outline.as_deref()), token, applied, latency);
            }
        }
    }

    /// Replies to a write, then runs the reads that were queued behind it.
    fn reply_to_write(
        &mut self,
        conn: Arc<Conn>,
        (op, xid, outline): (OpCode, Xid, Option<&WriteOutline>),
        token: GateToken,
        applied: &AppliedTxn<'_>,
        latency: u64,
    ) {
        let last_zxid = self.core.db.reported_zxid(self.tree);
        let mut outbox = conn.outbox();
        // Send nothing more to a connection that has started closing in the meantime.
        if outbox.gate.complete(token) {
            let start = outbox.bytes.len();
            let after = match outline {
                None => put_write_reply(&mut outbox.bytes, op, xid, applied, last_zxid),
                Some(outline) => outline.put_reply(&mut outbox.bytes, xid, applied, last_zxid),
            };
            match after {
                AfterReply::Keep => {}
                AfterReply::Close => outbox.closing = true,
                AfterReply::CloseSilently => conn.abort(),
            }
            let Self { core, tally, tree, watches, .. } = self;
            let mut replies = Replies { core, tally, conn: &conn, outbox: &mut outbox, tree };
            replies.record_reply(start, op, xid, last_zxid, latency);
            replies.run_released(watches, latency);
            conn.note_answer(tally.now, latency);
        } else if outbox.gate.is_waiting() {
            // An earlier `sync` lost its answer in an election, and can no longer be answered in order.
            conn.abort();
        }
        drop(outbox);
        self.touched.add_reply(conn);
    }

    /// Sends the connect response for a new session.
    fn accept_new_session(
        &mut self,
        conn: Arc<Conn>,
        session: SessionId,
        newcomer: &ConnectingClient,
        latency: u64,
    ) {
        if !self.core.conns.is_open(&conn) {
            // The client disconnected while its session was being created. The session expires unless the
            // client reconnects.
            return;
        }
        let response = self.serving_state.serving.begin_session(session, newcomer);
        let core = self.core;
        self.tally.update(latency);
        self.tally.executed(OpCode::CreateSession);
        core.stats.packets_sent.increment();
        let mut outbox = conn.outbox();
        sessions::put_connect_response(&mut outbox.bytes, &conn, &response);
        // Attach the session only after the connect response is queued: the connection task starts answering
        // requests as soon as it sees the session.
        conn.attach(session, response.timeout_ms);
        let zxid = core.db.reported_zxid(self.tree).raw();
        outbox.stats.record_reply(OpCode::CreateSession.tag(), 0, zxid);
        outbox.stats.record_latency(self.tally.now, latency, 1);
        drop(outbox);
        self.touched.add_reply(conn);
    }
}
