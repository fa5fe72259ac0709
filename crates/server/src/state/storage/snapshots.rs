//! State shared by the code that writes snapshots, purges old files and transfers the database.

use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering::SeqCst};

use parking_lot::{Mutex, MutexGuard};
use zabra_storage::SnapshotInfo;
use zabra_system::Clock;

/// A lock that prevents snapshots from running concurrently with each other or with a database replacement.
#[derive(Debug, Default)]
pub(crate) struct SnapshotLock {
    turn: Mutex<()>,
    waiting: AtomicUsize,
    /// Whether an automatic snapshot is being written or about to start.
    begun: AtomicBool,
    is_cancelled: AtomicBool,
}

impl SnapshotLock {
    /// Acquires the snapshot lock. If a snapshot is being written, tells its writer to stop throttling and
    /// waits for it to finish. No snapshot starts while the guard is held.
    pub(crate) fn lock(&self) -> MutexGuard<'_, ()> {
        self.waiting.fetch_add(1, SeqCst);
        let turn = self.turn.lock();
        self.waiting.fetch_sub(1, SeqCst);
        turn
    }

    /// Returns whether an automatic snapshot is being written or about to start.
    pub(crate) fn has_begun(&self) -> bool {
        self.begun.load(SeqCst)
    }

    /// Marks the start of a background snapshot. Returns false if one is already being written.
    pub(crate) fn try_begin(&self) -> bool {
        !self.begun.swap(true, SeqCst)
    }

    /// Marks the end of the background snapshot.
    pub(crate) fn finish(&self) {
        self.begun.store(false, SeqCst);
    }

    /// Makes the background snapshot give up, because the server is about to release its data directory.
    pub(crate) fn cancel(&self) {
        self.is_cancelled.store(true, SeqCst);
    }

    pub(crate) fn is_cancelled(&self) -> bool {
        self.is_cancelled.load(SeqCst)
    }

    /// Whether another thread is waiting for the current snapshot to finish.
    pub(crate) fn is_urgent(&self) -> bool {
        self.waiting.load(SeqCst) > 0
    }
}

/// The most recent snapshot written by this process, for the admin server and the console.
#[derive(Debug, Default)]
pub(crate) struct LastSnapshot {
    written: Mutex<Option<(SnapshotInfo, i64)>>,
    failures: AtomicU64,
}

impl LastSnapshot {
    /// Returns the snapshot and when it was written, in milliseconds since the Unix epoch.
    pub(crate) fn get(&self) -> Option<(SnapshotInfo, i64)> {
        self.written.lock().clone()
    }

    /// Returns the number of failed snapshots since the last successful one.
    pub(crate) fn failures(&self) -> u64 {
        self.failures.load(SeqCst)
    }

    /// Records a snapshot that was written just now.
    pub(crate) fn record(&self, info: SnapshotInfo) {
        self.failures.store(0, SeqCst);
        *self.written.lock() = Some((info, Clock::wall().millis()));
    }

    /// Counts a snapshot that could not be written.
    pub(crate) fn record_failure(&self) {
        self.failures.fetch_add(1, SeqCst);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn snapshot_in_progress_becomes_urgent_when_another_thread_waits_for_the_snapshot_lock() {
        let snapshotting = SnapshotLock::default();
        let turn = snapshotting.lock();
        assert!(!snapshotting.is_urgent());
        std::thread::scope(|scope| {
            let waiting = scope.spawn(|| drop(snapshotting.lock()));
            while !snapshotting.is_urgent() {
                std::thread::yield_now();
            }
            drop(turn);
            assert!(waiting.join().is_ok());
        });
        assert!(!snapshotting.is_urgent());
    }
}
