//! Whether this server has memory for more sessions and watches.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};

use parking_lot::Mutex;
use zabra_node::WatchTable;

/// The sizes in bytes at which sessions and watches stop growing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct ClientMaxima {
    /// For new watches of a connection that already has many.
    pub(crate) many_watches: u64,
    /// For new sessions and all other new watches. It is higher, so that one client cannot lock out the others.
    pub(crate) newcomers: u64,
    /// For the watches that a client restores after it has reconnected.
    pub(crate) restored: u64,
}

/// The memory guard's limits on sessions and watches.
#[derive(Debug)]
pub(crate) struct ClientMemory {
    maxima: Mutex<Option<ClientMaxima>>,
    /// The size of the watch table from which `is_scarce` is set.
    scarce_at: AtomicU64,
    is_scarce: AtomicBool,
}

impl Default for ClientMemory {
    fn default() -> Self {
        Self { maxima: None.into(), scarce_at: AtomicU64::new(u64::MAX), is_scarce: AtomicBool::new(false) }
    }
}

impl ClientMemory {
    /// Returns `None` if this server has no memory limit.
    pub(crate) fn maxima(&self) -> Option<ClientMaxima> {
        *self.maxima.lock()
    }

    /// Returns whether each request that sets a watch has to be checked against the maxima.
    #[inline]
    pub(crate) fn is_scarce(&self) -> bool {
        self.is_scarce.load(Relaxed)
    }

    /// Runs whenever a request uses the table, so that a fast client cannot overshoot between two measurements.
    #[inline]
    pub(crate) fn review(&self, watches: &WatchTable) {
        if watches.memory_bytes() >= self.scarce_at.load(Relaxed) {
            self.is_scarce.store(true, Relaxed);
        }
    }

    /// Applies a measurement. The caller holds the lock of `watches`, which orders this with [`Self::review`].
    pub(crate) fn update(&self, maxima: Option<ClientMaxima>, session_bytes: u64, watches: &WatchTable) {
        let scarce_at = maxima.map_or(u64::MAX, |maxima| maxima.many_watches.saturating_sub(session_bytes));
        *self.maxima.lock() = maxima;
        self.scarce_at.store(scarce_at, Relaxed);
        self.is_scarce.store(watches.memory_bytes() >= scarce_at, Relaxed);
    }
}
