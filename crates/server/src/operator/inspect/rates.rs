//! Per-client request rates.
//!
//! Each connection counts the packets it receives. The rate is computed from two samples a few seconds apart,
//! which are taken only on demand.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use zabra_node::ConnId;
use zabra_system::Clock;

use crate::state::conns::Conn;

/// The minimum period over which a client's request rate is averaged. As long as rates are polled regularly,
/// the actual period is at most twice this long.
const SPAN: Duration = Duration::from_secs(5);

/// The two most recent samples of all connections' packet counts.
#[derive(Debug, Default)]
pub(super) struct Rates {
    older: Option<PacketCountSample>,
    newer: Option<PacketCountSample>,
}

#[derive(Debug)]
struct PacketCountSample {
    at: Instant,
    /// Packets received per connection. Connection ids are reused, so the key includes the connect time.
    received: HashMap<(ConnId, i64), u64>,
}

impl PacketCountSample {
    fn of(conns: &[Arc<Conn>], at: Instant) -> Self {
        let received = conns.iter().map(|conn| {
            let stats = &conn.outbox().stats;
            ((conn.id(), stats.established_ms), stats.received)
        });
        Self { at, received: received.collect() }
    }
}

impl Rates {
    /// Records the current packet count of every connection, unless the previous sample is less than `SPAN`
    /// old.
    pub(super) fn refresh(&mut self, conns: &[Arc<Conn>], now: Instant) {
        let is_recent = |reading: &PacketCountSample| now.duration_since(reading.at) < SPAN;
        if !self.newer.as_ref().is_some_and(is_recent) {
            self.older = self.newer.take().filter(|reading| now.duration_since(reading.at) < SPAN * 12);
            self.newer = Some(PacketCountSample::of(conns, now));
        }
    }

    /// Returns the requests per second of a connection that was established at `established_ms` and has
    /// received `received` packets.
    pub(super) fn of(&self, conn: ConnId, established_ms: i64, received: u64, now: Instant) -> f64 {
        let (before, seconds) = match &self.older {
            Some(older) => {
                let before = older.received.get(&(conn, established_ms)).copied().unwrap_or(0);
                (before, now.duration_since(older.at).as_secs_f64())
            }
            // There is no earlier sample, so average over the connection's lifetime.
            None => (0, (Clock::wall().millis() - established_ms) as f64 / 1000.0),
        };
        (received.saturating_sub(before) as f64 / seconds.max(1.0) * 10.0).round() / 10.0
    }
}
