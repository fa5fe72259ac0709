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
use super::tiers::rounded;
use crate::state::conns::Connections;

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
pub(super) fn counts(conns: &Connections) -> Counts {
    let conns = conns.all();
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
    pub(super) fn busiest(
        &self,
        counts: &Counts,
        now: Instant,
        limit: usize,
    ) -> Vec<(SessionId, BusyClient)> {
        let mut sums = self.increases(counts);
        for (client, count) in self.periods.iter().flat_map(|period| &period.busiest) {
            *sums.entry(*client).or_default() += count;
        }
        let began = self.periods.front().map_or(self.last_at, |period| period.began);
        let clients = greatest(sums, limit).map(|(client, count)| {
            let shown = BusyClient {
                address: client.address.to_string(),
                session: session_text(client.session),
                requests: rate(count, began, now),
                identities: Vec::new(),
                server: None,
                paths: Vec::new(),
                recent: self.rates_of(client),
                is_limited: false,
            };
            (client.session, shown)
        });
        clients.collect()
    }

    /// Returns a client's request rate in each stored sampling interval.
    fn rates_of(&self, client: Client) -> Vec<f64> {
        let ends = self.periods.iter().skip(1).map(|next| next.began).chain([self.last_at]);
        let count = |period: &Period| period.busiest.get(&client).copied().unwrap_or(0);
        self.periods.iter().zip(ends).map(|(period, end)| rate(count(period), period.began, end)).collect()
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

fn rate(count: u64, began: Instant, end: Instant) -> f64 {
    rounded(count as f64 / end.duration_since(began).as_secs_f64().max(1.0))
}

/// Returns the `limit` largest counts in descending order.
fn greatest(counts: Counts, limit: usize) -> impl Iterator<Item = (Client, u64)> {
    let mut counts: Vec<_> = counts.into_iter().collect();
    counts.sort_unstable_by_key(|&(client, count)| (Reverse(count), client));
    counts.into_iter().take(limit)
}
