//! The limit on the outstanding writes of greedy connections while those writes are paced.
//!
//! A write completes only after all earlier writes. The window admits enough writes to keep the CPUs and the disk
//! busy, and no more, so they add little to a modest client's wait for the disk or the quorum. Sizes are costs: 1
//! for each write, and 1 for each KiB of it.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;

use crate::state::conns::Conn;

/// The fixed part of the window, which lets one turn be prepared while the log syncs the earlier ones.
const SIZE_MIN: u32 = 64;
/// The window holds one more write for each such part of the commit latency. This must exceed the time that a write
/// takes to process, or the latency that the window itself causes would keep enlarging it.
const LATENCY_PER_WRITE: Duration = Duration::from_micros(8);
/// A lower latency counts as this much, so that the estimate can rise again within a few commits.
const LATENCY_MIN: Duration = Duration::from_micros(256);
/// The window grows while it is full and its writes complete within this time. No fixed size suits both fast and slow
/// CPUs. A longer time raises the throughput, but also the modest client's p99.
const LATENCY_GOAL: Duration = Duration::from_micros(700);
/// The growth for each such commit.
const EXTRA_STEP: u32 = 16;

#[derive(Debug)]
pub(crate) struct WriteWindow(Mutex<State>);

#[derive(Debug)]
struct State {
    reserved: u32,
    /// The part of the window that has grown under [`LATENCY_GOAL`].
    extra: u32,
    /// The commit latency. It falls at once but rises slowly, so one slow fsync does not open the window wide.
    latency: Duration,
    /// When `latency` was last measured.
    measured: Option<Instant>,
    /// The connection whose turn it is, if it found the window full.
    waiting: Option<Arc<Conn>>,
}

impl State {
    fn has_room(&self) -> bool {
        self.reserved.saturating_sub(SIZE_MIN + self.extra) * LATENCY_PER_WRITE < self.latency
    }

    fn measure(&mut self, since: Instant, now: Instant) {
        // Writes that have waited for the same commit give one measurement.
        if self.measured.is_none_or(|measured| measured <= since) {
            if now - since > LATENCY_GOAL {
                self.extra = self.extra * 15 / 16;
            } else if !self.has_room() {
                self.extra += EXTRA_STEP;
            }
            self.latency = (now - since).clamp(LATENCY_MIN, self.latency * 9 / 8);
            self.measured = Some(now);
        }
    }

    fn free(&mut self, cost: u32) {
        self.reserved -= cost;
        if self.has_room()
            && let Some(conn) = self.waiting.take()
        {
            conn.wake();
        }
    }
}

impl Default for WriteWindow {
    fn default() -> Self {
        Self(Mutex::new(State { reserved: 0, extra: 0, latency: LATENCY_MIN, measured: None, waiting: None }))
    }
}

impl WriteWindow {
    /// Returns whether the window has room. If not, `conn` is woken when it has. Only the connection whose turn it
    /// is may call this.
    pub(crate) fn has_room_or_wake(&self, conn: &Arc<Conn>) -> bool {
        let mut state = self.0.lock();
        state.waiting = (!state.has_room()).then(|| Arc::clone(conn));
        state.waiting.is_none()
    }

    /// Adds a turn's writes to a connection's reservation.
    pub(crate) fn reserve<'a>(&'a self, held: &mut Option<Reservation<'a>>, turn: PacedTurn) {
        self.0.lock().reserved += turn.cost;
        let held =
            held.get_or_insert_with(|| Reservation { window: self, turns: VecDeque::new(), requests: 0 });
        held.requests += turn.requests;
        held.turns.push_back(turn);
    }
}

/// The requests that a connection has started in one turn.
#[derive(Clone, Copy, Debug)]
pub(crate) struct PacedTurn {
    /// The number of requests, including reads.
    pub(crate) requests: usize,
    /// The cost of the writes.
    pub(crate) cost: u32,
    pub(crate) since: Instant,
}

/// One connection's part of a [`WriteWindow`]. Dropping the reservation frees that part.
#[derive(Debug)]
pub(crate) struct Reservation<'a> {
    window: &'a WriteWindow,
    turns: VecDeque<PacedTurn>,
    /// The number of requests in `turns`.
    requests: usize,
}

impl Reservation<'_> {
    /// Frees the turns that have completed, given that only the last `unanswered` requests have not.
    pub(crate) fn complete(&mut self, unanswered: usize, now: Instant) {
        while let Some(&turn) = self.turns.front().filter(|turn| self.requests - turn.requests >= unanswered)
        {
            self.turns.pop_front();
            self.requests -= turn.requests;
            let mut state = self.window.0.lock();
            state.measure(turn.since, now);
            state.free(turn.cost);
        }
    }
}

impl Drop for Reservation<'_> {
    fn drop(&mut self) {
        self.window.0.lock().free(self.turns.iter().map(|turn| turn.cost).sum());
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::state::conns::Connections;
    use crate::state::conns::tests::{connected, was_woken};

    /// Fills the window with writes that take `millis`. Returns their number above the minimum.
    fn commit(window: &WriteWindow, millis: u64) -> u32 {
        let (mut held, since) = (None, window.0.lock().measured.unwrap_or_else(Instant::now));
        while window.0.lock().has_room() {
            window.reserve(&mut held, PacedTurn { requests: 1, cost: 1, since });
        }
        let count = window.0.lock().reserved;
        held.unwrap().complete(0, since + Duration::from_millis(millis));
        count - SIZE_MIN
    }

    #[test]
    fn window_follows_a_slow_disk_but_not_a_single_slow_commit() {
        let window = WriteWindow::default();
        assert_eq!([0, 500, 0, 0].map(|millis| commit(&window, millis)), [32, 48, 51, 63]);
        assert_eq!([4; 60].map(|millis| commit(&window, millis))[59], 500);
    }

    #[test]
    fn window_grows_only_while_it_is_full_and_commits_are_fast() {
        let (window, since) = (WriteWindow::default(), Instant::now());
        let mut held = None;
        window.reserve(&mut held, PacedTurn { requests: 1, cost: 1, since });
        held.unwrap().complete(0, since);
        assert_eq!([0; 30].map(|millis| commit(&window, millis))[29], 32 + 29 * EXTRA_STEP);
        assert_eq!([2; 90].map(|millis| commit(&window, millis))[89], 250);
    }

    #[tokio::test]
    async fn waiting_connection_is_woken_when_the_oldest_turn_completes() {
        let (conn, _client) = connected(&Connections::default()).await;
        let (window, since) = (WriteWindow::default(), Instant::now());
        let mut held = None;
        for _ in 0..2 {
            window.reserve(&mut held, PacedTurn { requests: 10, cost: SIZE_MIN, since });
        }
        assert!(!window.has_room_or_wake(&conn));
        let mut held = held.unwrap();
        held.complete(11, since);
        assert!(!was_woken(&conn).await);
        held.complete(10, since);
        assert!(was_woken(&conn).await && window.has_room_or_wake(&conn));
    }
}
