//! State shared by the scrub and the repair of a member's data.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};

/// The number of scheduled snapshots that are skipped after a quorum has outvoted the tree. The limit keeps the
/// logs from filling the disk.
const SKIPPED_SNAPSHOTS_MAX: u64 = 20;

/// The scrub's counters, and its and the repair's requests to the log thread.
#[derive(Debug, Default)]
pub(crate) struct Integrity {
    /// The number of completed scrubs.
    pub(crate) scrubs: AtomicU64,
    /// The number of times that the scrub or a snapshot found damage in memory.
    pub(crate) memory_errors: AtomicU64,
    /// The number of scrubs that found a damaged file.
    pub(crate) file_errors: AtomicU64,
    /// Whether the log thread should start a new log file, because the current one may be damaged or a snapshot
    /// covers it.
    pub(crate) wants_new_log: AtomicBool,
    /// Whether the next snapshot from a leader replaces data that differs, whose files should be kept.
    pub(crate) wants_evidence: AtomicBool,
    /// Whether the recovered tree did not match the last digest in the log.
    pub(crate) started_with_mismatch: AtomicBool,
    /// Whether the latest digest that was compared with the current tree did not match it.
    pub(crate) fails_digest: AtomicBool,
    /// The number of scheduled snapshots that are still to be skipped.
    snapshots_to_skip: AtomicU64,
}

impl Integrity {
    /// Suspends scheduled snapshots, which would replace good files with a wrong tree.
    pub(crate) fn distrust_tree(&self) {
        self.snapshots_to_skip.store(SKIPPED_SNAPSHOTS_MAX, Relaxed);
    }

    /// Resumes scheduled snapshots, because the tree was replaced.
    pub(crate) fn trust_tree(&self) {
        self.snapshots_to_skip.store(0, Relaxed);
    }

    /// Returns whether the snapshot that is due must be skipped, and counts it if so.
    pub(crate) fn skip_snapshot(&self) -> bool {
        self.snapshots_to_skip.try_update(Relaxed, Relaxed, |left| left.checked_sub(1)).is_ok()
    }
}
