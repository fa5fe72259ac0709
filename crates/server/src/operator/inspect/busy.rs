//! Tracks the clients that sent the most requests in the last few minutes, including those that have since
//! disconnected or gone idle.
//!
//! Connections already count their received packets. The recorder samples those counts every few seconds and
//! keeps the largest increases, so there is no cost per request. Packets received between the last sample and
//! a disconnect are missed.

use std::cmp::Reverse;
use std::collections::{HashMap, VecDeque};
use std::net::SocketAddr;
use std::time::{Duration, Instant};

use zabra_admin_api::BusyClient;
use zabra_types::SessionId;

use super::session_text;
use crate::state::Core;

/// The interval between samples.
const PERIOD: Duration = Duration::from_secs(5);
/// The number of sampling intervals for which the busiest clients are remembered. The intervals add up to
/// three minutes, the same period that the statistics of the busiest paths cover.
const PERIODS_MAX: usize = 36;
/// The number of busiest clients kept per sampling interval.
const CLIENTS_MAX: usize = 100;

/// The key for per-client request counts: a session and the address that it is connected from.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) struct Client {
    session: SessionId,
    address: SocketAddr,
}

/// Packets received, by client.
type Counts = HashMap<Client, u64>;

/// Returns the received packet count of each open connection that has a session.
pub(super) fn counts(core: &Core) -> Counts {
    let conns = core.conns.all();
    let counts = conns.iter().filter(|conn| conn.session() != SessionId::NONE).map(|conn| {
        let client = Client { session: conn.session(), address: conn.remote() };
        (client, conn.outbox().stats.received)
    });
    counts.collect()
}

/// One sampling interval: its start time, and the request counts of the clients that sent the most requests
/// during it.
#[derive(Debug)]
struct Period {
    began: Instant,
    busiest: Counts,
}

/// The request counts of the clients that sent the most requests, for each recent sampling interval.
#[derive(Debug)]
pub(super) struct BusiestClients {
    periods: VecDeque<Period>,
    last: Counts,
    last_at: Instant,
}

impl BusiestClients {
    pub(super) fn new(now: Instant) -> Self {
        Self { periods: VecDeque::new(), last: Counts::new(), last_at: now }
    }

    /// Returns whether the next sample is due.
    pub(super) fn is_due(&self, now: Instant) -> bool {
        now.duration_since(self.last_at) >= PERIOD
    }

    /// Ends the current sampling interval. Compares the packet counts in `counts` with the previous sample,
    /// and stores the clients that sent the most packets in between.
    pub(super) fn record(&mut self, counts: Counts, now: Instant) {
        if self.periods.len() == PERIODS_MAX {
            self.periods.pop_front();
        }
        let busiest = greatest(self.increases(&counts), CLIENTS_MAX).collect();
        self.periods.push_back(Period { began: self.last_at, busiest });
        (self.last, self.last_at) = (counts, now);
    }

    /// Returns up to `limit` clients with the highest request rates, busiest first. `counts` contains the
    /// current packet counts. The rates are computed over all stored sampling intervals and the current,
    /// unfinished one.
    pub(super) fn busiest(&self, counts: &Counts, now: Instant, limit: usize) -> Vec<BusyClient> {
        let mut sums = self.increases(counts);
        for (client, count) in self.periods.iter().flat_map(|period| &period.busiest) {
            *sums.entry(*client).or_default() += count;
        }
        let began = self.periods.front().map_or(self.last_at, |period| period.began);
        let seconds = now.duration_since(began).as_secs_f64().max(1.0);
        let clients = greatest(sums, limit).map(|(client, count)| BusyClient {
            address: client.address.to_string(),
            session: session_text(client.session),
            requests: (count as f64 / seconds * 100.0).round() / 100.0,
        });
        clients.collect()
    }

    fn increases(&self, counts: &Counts) -> Counts {
        let increases = counts.iter().map(|(client, &count)| {
            // The `crst` command resets the counts to zero.
            let before = self.last.get(client).copied().filter(|before| *before <= count);
            (*client, count - before.unwrap_or(0))
        });
        increases.filter(|(_, increase)| *increase > 0).collect()
    }
}

/// Returns the `limit` largest counts in descending order.
fn greatest(counts: Counts, limit: usize) -> impl Iterator<Item = (Client, u64)> {
    let mut counts: Vec<_> = counts.into_iter().collect();
    counts.sort_unstable_by_key(|&(client, count)| (Reverse(count), client));
    counts.into_iter().take(limit)
}
