//! The limit on the outstanding writes of greedy connections while those writes are paced.
//!
//! A write completes only after all earlier writes. The window admits about as many writes as the server can
//! process in a small part of one commit, so they add little to a modest client's wait for the disk or the quorum.
//! Sizes are costs: 1 for each write, and 1 for each KiB of it.

use std::time::{Duration, Instant};

use parking_lot::Mutex;

/// The window holds one write for each such part of the commit latency.
const LATENCY_PER_WRITE: Duration = Duration::from_micros(8);
/// A lower latency counts as this much, because a full window is checked again only once a millisecond.
const LATENCY_MIN: Duration = Duration::from_millis(1);

#[derive(Debug)]
pub(crate) struct WriteWindow(Mutex<State>);

#[derive(Debug)]
struct State {
    reserved: u32,
    /// The commit latency. It falls at once but rises slowly, so one slow fsync does not open the window wide.
    latency: Duration,
    /// When `latency` was last measured.
    measured: Option<Instant>,
}

impl Default for WriteWindow {
    fn default() -> Self {
        Self(Mutex::new(State { reserved: 0, latency: LATENCY_MIN, measured: None }))
    }
}

impl WriteWindow {
    pub(crate) fn is_full(&self) -> bool {
        let state = self.0.lock();
        state.reserved * LATENCY_PER_WRITE >= state.latency
    }

    /// Adds writes that begin at `now` to a connection's reservation.
    pub(crate) fn reserve<'a>(&'a self, held: &mut Option<Reservation<'a>>, cost: u32, now: Instant) {
        self.0.lock().reserved += cost;
        let held = held.get_or_insert_with(|| Reservation { window: self, cost: 0, since: now });
        (held.cost, held.since) = (held.cost + cost, now);
    }
}

/// One connection's part of a [`WriteWindow`]. Dropping the reservation frees that part.
#[derive(Debug)]
pub(crate) struct Reservation<'a> {
    window: &'a WriteWindow,
    cost: u32,
    /// When the newest of the writes began.
    since: Instant,
}

impl Reservation<'_> {
    /// Ends the reservation because its writes have completed at `now`.
    pub(crate) fn complete(self, now: Instant) {
        let mut state = self.window.0.lock();
        // Reservations that have waited for the same commit give one measurement.
        if state.measured.is_none_or(|measured| measured <= self.since) {
            state.latency = (now - self.since).clamp(LATENCY_MIN, state.latency * 9 / 8);
            state.measured = Some(now);
        }
    }
}

impl Drop for Reservation<'_> {
    fn drop(&mut self) {
        self.window.0.lock().reserved -= self.cost;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Fills the window with one write for each connection. The writes take `millis`. Returns their number.
    fn commit(window: &WriteWindow, millis: u64) -> usize {
        let (mut all, now) = (Vec::new(), window.0.lock().measured.unwrap_or_else(Instant::now));
        while !window.is_full() {
            let mut held = None;
            window.reserve(&mut held, 1, now);
            all.extend(held);
        }
        let count = all.len();
        all.into_iter().for_each(|held| held.complete(now + Duration::from_millis(millis)));
        count
    }

    #[test]
    fn window_follows_a_slow_disk_but_not_a_single_slow_commit() {
        let window = WriteWindow::default();
        assert_eq!([0, 500, 0, 0].map(|millis| commit(&window, millis)), [125, 125, 141, 125]);
        assert_eq!([4; 20].map(|millis| commit(&window, millis))[19], 500);
    }
}
