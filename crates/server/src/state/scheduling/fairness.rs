//! The queues in which connections with deep pipelines wait for their turns.

use std::num::NonZeroUsize;
use std::sync::Arc;
use std::sync::atomic::{AtomicU8, AtomicU64, Ordering::Relaxed};

use parking_lot::Mutex;
use zabra_node::FairQueue;

use super::cpu_yield::CpuYield;
use super::storm::StormGate;
use super::write_window::WriteWindow;
use crate::state::conns::Conn;
use crate::stats::Counter;

/// How long turns are enforced after the last sign of competition, in milliseconds.
const CONTENTION_MS: u64 = 250;

/// A condition that ends by itself unless it is renewed.
#[derive(Debug, Default)]
pub(crate) struct Contention {
    until_ms: AtomicU64,
}

impl Contention {
    #[inline]
    pub(crate) fn renew(&self, now_ms: u64) {
        // Store rarely, so that the threads can share the cache line.
        if self.until_ms.load(Relaxed) < now_ms + CONTENTION_MS / 2 {
            self.until_ms.store(now_ms + CONTENTION_MS, Relaxed);
        }
    }

    /// Lets a caller skip computing the time for [`Self::holds`].
    #[inline]
    pub(crate) fn has_ever_held(&self) -> bool {
        self.until_ms.load(Relaxed) > 0
    }

    #[inline]
    pub(crate) fn holds(&self, now_ms: u64) -> bool {
        now_ms < self.until_ms.load(Relaxed)
    }
}

/// The state that shares the server among its clients.
#[derive(Debug)]
pub(crate) struct Fairness {
    /// Holds while some client sends requests without a deep pipeline.
    pub(crate) modest_clients: Contention,
    /// Holds while greedy connections take turns beside a modest client.
    pub(crate) mixed_load: Contention,
    /// Holds while a modest client writes during a mixed load.
    pub(crate) modest_writers: Contention,
    /// Holds while the writes of greedy connections pass through `write_window`.
    pub(crate) paced_writes: Contention,
    /// Holds while clients pipeline at `globalOutstandingLimit` beside another group or a modest client.
    pub(crate) rival_groups: Contention,
    /// The last group that was seen pipelining at `globalOutstandingLimit`, or 0.
    pub(crate) last_group: AtomicU64,
    /// Turns on the CPUs. One CPU is left for modest clients.
    pub(crate) cpus: Turnstile,
    /// Turns at the free places below `globalOutstandingLimit`.
    pub(crate) places: Turnstile,
    pub(crate) cpu_yield: CpuYield,
    /// The connections that their clients have left, before their sockets are closed.
    pub(crate) closing: StormGate,
    /// The connections whose first requests have arrived.
    pub(crate) first_input: StormGate,
    pub(crate) write_window: WriteWindow,
    /// The number of writes that have passed through `write_window`.
    pub(crate) paced_count: Counter,
}

impl Default for Fairness {
    fn default() -> Self {
        let cpus = std::thread::available_parallelism().map_or(1, NonZeroUsize::get);
        Self {
            modest_clients: Contention::default(),
            mixed_load: Contention::default(),
            modest_writers: Contention::default(),
            paced_writes: Contention::default(),
            rival_groups: Contention::default(),
            last_group: AtomicU64::new(0),
            cpus: Turnstile::new((cpus - 1).max(1)),
            places: Turnstile::new(1),
            cpu_yield: CpuYield::default(),
            closing: StormGate::default(),
            first_input: StormGate::default(),
            write_window: WriteWindow::default(),
            paced_count: Counter::default(),
        }
    }
}

const WAITING: u8 = 0;
const GRANTED: u8 = 1;
const CANCELLED: u8 = 2;

#[derive(Debug)]
struct Entry {
    conn: Arc<Conn>,
    /// Only changed while the turnstile is locked.
    state: AtomicU8,
}

/// A semaphore whose permits go round among groups of connections.
#[derive(Debug)]
pub(crate) struct Turnstile(Mutex<Permits>);

#[derive(Debug)]
struct Permits {
    free: usize,
    waiting: FairQueue<u64, Arc<Entry>>,
    waiting_len: usize,
}

impl Turnstile {
    fn new(permits: usize) -> Self {
        Self(Mutex::new(Permits { free: permits, waiting: FairQueue::default(), waiting_len: 0 }))
    }

    pub(crate) fn queue_len(&self) -> usize {
        self.0.lock().waiting_len
    }

    /// Asks for a turn. If the ticket is not granted immediately, the connection is woken when it is.
    pub(crate) fn enter(&self, group: u64, conn: &Arc<Conn>) -> Ticket<'_> {
        let entry = Arc::new(Entry { conn: Arc::clone(conn), state: AtomicU8::new(WAITING) });
        let mut permits = self.0.lock();
        if permits.free > 0 {
            permits.free -= 1;
            entry.state.store(GRANTED, Relaxed);
        } else {
            permits.waiting.push(group, Arc::clone(&entry));
            permits.waiting_len += 1;
        }
        Ticket { turnstile: self, entry }
    }
}

/// A place in the queue of a [`Turnstile`]. Dropping a granted ticket passes the turn on.
#[derive(Debug)]
pub(crate) struct Ticket<'a> {
    turnstile: &'a Turnstile,
    entry: Arc<Entry>,
}

impl Ticket<'_> {
    pub(crate) fn is_granted(&self) -> bool {
        self.entry.state.load(Relaxed) == GRANTED
    }
}

impl Drop for Ticket<'_> {
    fn drop(&mut self) {
        let mut permits = self.turnstile.0.lock();
        if self.entry.state.swap(CANCELLED, Relaxed) != GRANTED {
            return;
        }
        while let Some(next) = permits.waiting.pop() {
            permits.waiting_len -= 1;
            if next.state.load(Relaxed) == WAITING {
                next.state.store(GRANTED, Relaxed);
                drop(permits);
                return next.conn.wake();
            }
        }
        permits.free += 1;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::state::conns::Connections;
    use crate::state::conns::tests::{connected, was_woken};

    #[tokio::test]
    async fn turn_passes_over_cancelled_tickets_and_goes_round_the_groups() {
        let (conn, _client) = connected(&Connections::default()).await;
        let turnstile = Turnstile::new(1);
        let [first, cancelled, second, rival] = [1, 1, 1, 2].map(|group| turnstile.enter(group, &conn));
        drop(cancelled);
        assert!(first.is_granted() && !rival.is_granted() && !was_woken(&conn).await);
        drop(first);
        assert!(rival.is_granted() && !second.is_granted() && was_woken(&conn).await);
        drop(rival);
        assert!(second.is_granted());
        drop(second);
        assert!(turnstile.enter(1, &conn).is_granted());
    }
}
