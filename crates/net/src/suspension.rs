//! Postpones snapshots or purges while a database or log is transferred between servers.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::SeqCst};

/// Counts the active suspensions of a background activity, such as taking snapshots.
#[derive(Debug, Default)]
pub struct Suspensions(Arc<AtomicUsize>);

impl Suspensions {
    /// Prevents the background activity, such as taking snapshots or purging logs, from starting until the
    /// returned guard is dropped.
    pub fn begin(&self) -> Suspension {
        self.0.fetch_add(1, SeqCst);
        Suspension(Arc::clone(&self.0))
    }

    /// Returns whether the background activity (taking snapshots or purging logs) is currently suspended by
    /// any guard. For snapshots, call this while holding the snapshot lock.
    pub fn any(&self) -> bool {
        self.0.load(SeqCst) > 0
    }
}

/// A guard that suspends a background activity, such as taking snapshots or purging logs. The activity cannot
/// start until the guard is dropped.
#[derive(Debug)]
pub struct Suspension(Arc<AtomicUsize>);

impl Drop for Suspension {
    fn drop(&mut self) {
        self.0.fetch_sub(1, SeqCst);
    }
}
