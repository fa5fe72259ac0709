//! Checks requests against the limit rules, the disk reserve and the memory guard. Nothing here runs while there
//! is no rule and enough disk space and memory.

use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use zabra_node::{Demand, SessionCaps, Verdict, transfer_cost};
use zabra_proto::{OpClass, OpCode, Reader, RequestHeader};
use zabra_types::{KeeperError, WatcherType};

use super::batch::{Batch, Flow, put_bare_reply};
use super::closed::Closed;
use super::memory::{admits_restored_watches, admits_watches};
use super::turns::frames;
use crate::apply::reads;
use crate::state::admission::{Limits, ReadAheadBuffer, limited_client};
use crate::state::conns::Conn;
use crate::state::database::Database;
use crate::stats::ServerStats;

/// The reason why a limit rule delays a request.
#[derive(Clone, Copy)]
pub(super) enum Hold {
    /// The client is too fast, and must wait for this time.
    Delay(Duration),
    /// The connection's requests in flight must complete, so that its watches or ephemerals can be counted.
    EarlierRequests,
}

/// A connection's cached limits.
#[derive(Debug, Default)]
pub(super) struct Allowance {
    /// The generation of the limits and the number of identities for which `caps` was looked up.
    bound: (u64, usize),
    /// `None` if no rule selects the connection.
    caps: Option<SessionCaps>,
    /// How many watches and ephemeral znodes the session can add before they have to be counted again.
    spare_watches: usize,
    spare_ephemerals: usize,
    /// Whether the client has sent nothing for a whole session timeout, so that its requests must not wait longer.
    pub(super) is_silent: bool,
}

impl Allowance {
    /// Looks up the connection's rules if they may have changed.
    pub(super) fn refresh(&mut self, limits: &Limits, conn: &Conn, identities: usize) {
        let bound = (limits.generation(), identities);
        if self.bound != bound {
            let caps = limits.limiter.lock().bind(limited_client(conn));
            *self = Self { bound, caps, is_silent: self.is_silent, ..Self::default() };
        }
    }
}

impl Batch<'_> {
    /// Handles a request if the limits allow that now. Otherwise returns the reason for the delay.
    #[inline(never)]
    pub(super) fn limited_request(
        &mut self,
        allowance: &mut Allowance,
        frame: &[u8],
    ) -> Result<Result<Flow, Closed>, Hold> {
        let (core, conn, limits) = (self.core, self.conn, &self.core.limits);
        allowance.refresh(limits, conn, self.identities.len());
        let is_selected = allowance.caps.is_some();
        let mut reader = Reader::new(frame);
        let header = RequestHeader::decode(&mut reader).ok();
        let known = header
            .and_then(|header| Some((header.xid, conn.dialect()?.interpret(OpCode::from_code(header.op)?)?)));
        let Some((xid, op)) = known.filter(|&(_, op)| match op.class() {
            OpClass::Read => is_selected || core.memory.clients.is_scarce(),
            OpClass::Write => is_selected || limits.is_disk_low() || core.memory.is_full(),
            OpClass::Immediate | OpClass::Internal => false,
        }) else {
            return Ok(self.request(frame));
        };
        // The watch table and the limiter must not be locked after the output buffer.
        self.outbox = None;
        let body = reader.rest();
        let demand = Demand::of(self.held.tree(&core.db), op, body, core.rules.field_limit());
        let Some(demand) = demand.filter(|_| conn.auth().is_admitted()) else {
            if matches!(op, OpCode::SetWatches | OpCode::SetWatches2) {
                allowance.spare_watches = 0;
                if !admits_restored_watches(core, self.held.tree(&core.db)) {
                    core.memory.refused.increment();
                    // Clients ignore an error, and would wait forever for events. This way they try another server.
                    let why =
                        "there is no memory for the watches that the client restores (memoryLimitBytes)";
                    return Ok(Err(Closed::ProtocolError(why.to_owned())));
                }
            }
            return Ok(self.request(frame));
        };
        let mut fits = self.fits_caps(allowance, &demand)?;
        if is_selected {
            let now = core.clock.now();
            let admit = |at| limits.limiter.lock().admit(conn.id(), &demand, at);
            let verdict = match admit(now) {
                // The cost is charged all the same, and delays the client's later requests.
                Verdict::Delay(wait) | Verdict::StillDelayed(wait) if allowance.is_silent => {
                    admit(now + wait)
                }
                verdict => verdict,
            };
            match verdict {
                Verdict::Run => {}
                Verdict::Refuse => fits = false,
                Verdict::StillDelayed(wait) => return Err(Hold::Delay(wait)),
                Verdict::Delay(wait) => {
                    limits.delayed.increment();
                    limits.delay_us.add(micros(wait));
                    return Err(Hold::Delay(wait));
                }
            }
        }
        let is_disk_low = demand.grows && limits.is_disk_low() && !core.lifecycle.is_shedding();
        let grows = demand.grows || demand.may_grow && core.memory.is_pressed.load(Relaxed);
        let is_memory_low = grows && core.memory.is_full()
            || !admits_watches(core, self.held.tree(&core.db), conn, &demand.watches);
        if !fits || is_disk_low || is_memory_low {
            match fits {
                true if is_disk_low => limits.refused_for_disk.increment(),
                true => core.memory.refused.increment(),
                false => limits.note_refusal(conn, core.clock.now()),
            }
            self.audit_refusal(xid, op, body);
            // Old clients crash on `QuotaExceeded`, so the guards, which are on by default, must not send it.
            let error = if fits { KeeperError::RuntimeInconsistency } else { KeeperError::QuotaExceeded };
            self.refuse_in_order(op, xid, error);
            return Ok(Ok(Flow::Next));
        }
        allowance.spare_watches = allowance.spare_watches.saturating_sub(demand.watches.len());
        allowance.spare_ephemerals = allowance.spare_ephemerals.saturating_sub(demand.ephemerals);
        if op.class() == OpClass::Write || !is_selected {
            return Ok(self.request(frame));
        }
        let start = conn.outbox().bytes.len();
        let flow = self.request(frame);
        let outbox = self.outbox.take();
        let answered = outbox.filter(|outbox| !outbox.gate.is_waiting());
        let answered_len = answered.map(|outbox| outbox.len_from(start.min(outbox.bytes.len())));
        // A read that waits behind a write has no reply yet, so its size is estimated.
        let len = answered_len.unwrap_or_else(|| reads::expected_len(self.held.tree(&core.db), op, body));
        if transfer_cost(len) > 0 {
            limits.limiter.lock().charge_reply(conn.id(), &demand, transfer_cost(len), core.clock.now());
        }
        Ok(flow)
    }

    /// Returns whether the session may have the watches and ephemeral znodes that a request adds.
    fn fits_caps(&mut self, allowance: &mut Allowance, demand: &Demand<'_>) -> Result<bool, Hold> {
        let (core, conn, caps) = (self.core, self.conn, allowance.caps.unwrap_or_default());
        let watches = caps.watches.filter(|_| demand.watches.len() > allowance.spare_watches);
        let ephemerals = caps.ephemerals.filter(|_| demand.ephemerals > allowance.spare_ephemerals);
        if watches.or(ephemerals).is_none() {
            return Ok(true);
        }
        // Requests in flight may add more, so an exact count has to wait for them.
        if conn.outbox().gate.is_waiting() {
            return Err(Hold::EarlierRequests);
        }
        let mut fits = true;
        if let Some(cap) = ephemerals {
            let owned = self.held.tree(&core.db).ephemeral_count_of(conn.session());
            allowance.spare_ephemerals = (cap as usize).saturating_sub(owned);
            fits &= demand.ephemerals <= allowance.spare_ephemerals;
        }
        if let Some(cap) = watches {
            let table = core.db.watches.lock();
            allowance.spare_watches = (cap as usize).saturating_sub(table.path_count_of(conn.id()));
            let added =
                demand.watches.iter().filter(|path| !table.contains(path, conn.id(), WatcherType::Any));
            fits &= added.count() <= allowance.spare_watches;
        }
        Ok(fits)
    }
}

fn micros(time: Duration) -> u64 {
    u64::try_from(time.as_micros()).unwrap_or(u64::MAX)
}

/// Answers and removes the pings among a connection's delayed requests. Some clients drop the connection if a
/// ping's reply is late, and all of them recognize that reply by its xid, not by its position.
pub(super) fn answer_pings(db: &Database, stats: &ServerStats, conn: &Conn, input: &mut ReadAheadBuffer<'_>) {
    const PING: [u8; 12] = [0, 0, 0, 8, 0xff, 0xff, 0xff, 0xfe, 0, 0, 0, 11];
    let (mut kept, mut searched, mut pings) = (Vec::new(), 0, 0);
    for frame in frames(input.unsearched()) {
        searched += frame.len();
        if frame == PING {
            pings += 1;
        } else {
            kept.extend_from_slice(frame);
        }
    }
    // A client that sends pings without reading gets its replies in order, under the usual backpressure.
    if pings == 0 || conn.outbox().is_full() {
        return input.mark_searched(searched);
    }
    input.replace_unsearched(searched, &kept);
    let tree = db.tree.read();
    let mut outbox = conn.outbox();
    for _ in 0..pings {
        put_bare_reply(&mut outbox.bytes, zabra_types::Xid::from_raw(-2), db.reported_zxid(&tree), None);
    }
    outbox.stats.received += pings;
    outbox.stats.sent += pings;
    stats.packets_received.add(pings);
    stats.packets_sent.add(pings);
}
