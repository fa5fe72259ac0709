//! Splits a connection's input into requests and handles them as one batch, until one of them has to wait.

use std::sync::Arc;
use std::time::{Duration, Instant};

use tracing::debug;
use zabra_proto::{FrameError, OpClass, OpCode, Reader, RequestHeader, split_frame};
use zabra_types::{KeeperError, Xid};

use super::batch::{Batch, Flow, Login, refuse};
use super::closed::Closed;
use super::dialect;
use super::limited::{Allowance, Hold};
use super::locks::BatchLocks;
use super::write::refuse_large;
use crate::apply::reads::Replies;
use crate::state::Core;
use crate::state::conns::Conn;
use crate::stats::{Tally, millis};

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

/// Handles the complete request frames at the start of `bytes`, stopping early if the request throttler
/// delays one. `received` is the current time, and `waited` is how long the throttler has already delayed
/// these requests.
pub(super) fn handle_requests(
    core: &Core,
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
        allowance.refresh(&core.limits, conn, batch.identities.len());
    }
    let mut rest = bytes;
    let ended = loop {
        let split = split_frame(rest, core.rules.limits.frame_len_max);
        match split.or_else(|error| dialect::split_long_frame(conn, rest, error)) {
            // The server is shutting down and appends nothing more to the transaction log, so a write would
            // never complete. Close the connection instead.
            Ok(Some(_)) if core.lifecycle.is_shutting_down() => break Ok(AfterBatch::Close),
            Ok(Some(_)) if core.admission.is_throttled(&core.stats, &core.lifecycle) => {
                break Ok(AfterBatch::Wait);
            }
            Ok(Some((frame, behind))) => {
                let flow = if is_limited {
                    match batch.limited_request(allowance, frame) {
                        Ok(flow) => flow,
                        Err(hold) => break Ok(AfterBatch::Hold(hold)),
                    }
                } else {
                    batch.request(frame)
                };
                rest = behind;
                batch.packets += 1;
                match flow {
                    Ok(Flow::Next) if batch.is_full => break Ok(AfterBatch::Pause),
                    Ok(Flow::Next) => {}
                    Ok(Flow::Close) => break Ok(AfterBatch::Close),
                    Err(closed) => break Err(closed),
                }
            }
            Ok(None) => {
                break match rest.first_chunk::<4>() {
                    Some(word) if !core.admission.admits_large(&core.stats, u32::from_be_bytes(*word)) => {
                        Err(refuse_large(&core.stats))
                    }
                    _ => Ok(AfterBatch::Read),
                };
            }
            Err(error) => {
                let next = OversizedRequest::classify(rest, &error);
                break next.ok_or_else(|| Closed::ProtocolError(error.to_string()));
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
    ended.map(|next| {
        // The requests behind one that closes the connection are discarded.
        let unused = if matches!(next, AfterBatch::Close) { 0 } else { rest.len() };
        Handled { used: bytes.len() - unused, next }
    })
}
