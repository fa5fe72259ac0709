//! Requests for snapshots that `snapCount` does not ask for. `disk::extra_snapshots` carries them out.

use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use tokio::sync::Notify;
use zabra_types::Zxid;

/// The event that asks for a snapshot.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum SnapshotCause {
    /// The server has begun to serve for the first time since its start, or has written deleted files again.
    Start,
    /// The member has begun to serve again.
    Election,
    /// The log is about to start its third file since the last snapshot.
    ThirdLog {
        /// The time that filling one file took.
        file_time: Duration,
    },
}

/// A request for a snapshot that includes the transaction `zxid`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct SnapshotRequest {
    pub(crate) zxid: Zxid,
    pub(crate) cause: SnapshotCause,
    pub(crate) made_at: Instant,
}

/// The pending request. Requests are merged, because one snapshot satisfies all of them.
#[derive(Debug, Default)]
pub(crate) struct SnapshotRequests {
    pending: Mutex<Option<SnapshotRequest>>,
    /// Signals a new request.
    pub(crate) added: Notify,
    has_served: AtomicBool,
    /// Whether the current synchronization has written the leader's snapshot, which makes another one pointless.
    pub(crate) has_installed: AtomicBool,
    /// Whether a requested snapshot has begun since the log thread last restarted its count of transactions.
    pub(crate) restarts_count: AtomicBool,
}

impl SnapshotRequests {
    /// Requests a snapshot because the server begins to serve, with the committed transactions up to `zxid`.
    pub(crate) fn add_for_role(&self, zxid: Zxid) {
        let has_served = self.has_served.swap(true, Relaxed);
        if self.has_installed.swap(false, Relaxed) {
            *self.pending.lock() = None;
        } else {
            self.add(zxid, if has_served { SnapshotCause::Election } else { SnapshotCause::Start });
        }
    }

    pub(crate) fn add(&self, zxid: Zxid, cause: SnapshotCause) {
        let mut pending = self.pending.lock();
        // The snapshot after an election may be postponed, which must not delay an earlier request.
        let cause =
            pending.filter(|_| cause == SnapshotCause::Election).map_or(cause, |earlier| earlier.cause);
        *pending = Some(SnapshotRequest { zxid, cause, made_at: Instant::now() });
        self.added.notify_one();
    }

    pub(crate) fn pending(&self) -> Option<SnapshotRequest> {
        *self.pending.lock()
    }

    /// Removes `request`, unless a later one has replaced it.
    pub(crate) fn remove(&self, request: SnapshotRequest) {
        self.pending.lock().take_if(|pending| *pending == request);
    }
}
