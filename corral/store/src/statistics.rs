//! The counters of the controller in this process.

use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::time::Duration;

/// The work that this process has done as the controller.
#[derive(Debug, Default)]
pub struct ControllerStatistics {
    is_leading: AtomicBool,
    rounds: AtomicU64,
    planning_us: AtomicU64,
    committed: AtomicU64,
    interrupted: AtomicU64,
}

/// Marks this process as the controller until it is dropped.
pub(crate) struct Leading<'a>(&'a AtomicBool);

impl Drop for Leading<'_> {
    fn drop(&mut self) {
        self.0.store(false, Relaxed);
    }
}

impl ControllerStatistics {
    pub(crate) fn lead(&self) -> Leading<'_> {
        self.is_leading.store(true, Relaxed);
        Leading(&self.is_leading)
    }

    pub(crate) fn count_round(&self, planning: Duration) {
        self.rounds.fetch_add(1, Relaxed);
        self.planning_us.fetch_add(planning.as_micros() as u64, Relaxed);
    }

    pub(crate) fn count_commits(&self, committed: usize, is_interrupted: bool) {
        self.committed.fetch_add(committed as u64, Relaxed);
        self.interrupted.fetch_add(is_interrupted.into(), Relaxed);
    }

    /// Returns whether this process won the last election that it knows of.
    pub fn is_leading(&self) -> bool {
        self.is_leading.load(Relaxed)
    }

    /// Returns the number of planning rounds.
    pub fn rounds(&self) -> u64 {
        self.rounds.load(Relaxed)
    }

    /// Returns the time spent on planning.
    pub fn planning(&self) -> Duration {
        Duration::from_micros(self.planning_us.load(Relaxed))
    }

    /// Returns the number of committed transactions.
    pub fn committed(&self) -> u64 {
        self.committed.load(Relaxed)
    }

    /// Returns the number of rounds in which a transaction failed.
    pub fn interrupted(&self) -> u64 {
        self.interrupted.load(Relaxed)
    }
}
