//! Triggers a check of the free disk space once the log has grown by a given amount.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use tokio::sync::Notify;

/// The number of bytes that the log may grow before the free space has to be checked again. A timer alone
/// would let a fast writer fill a small disk between two checks.
#[derive(Debug, Default)]
pub(crate) struct DiskAllowance {
    left: AtomicU64,
    used_up: Notify,
}

impl DiskAllowance {
    pub(crate) fn set(&self, bytes: u64) {
        self.left.store(bytes, Relaxed);
    }

    /// Counts bytes that were appended to the log.
    pub(crate) fn spend(&self, bytes: u64) {
        let before = self.left.fetch_update(Relaxed, Relaxed, |left| Some(left.saturating_sub(bytes)));
        if before.is_ok_and(|left| left <= bytes) {
            self.used_up.notify_one();
        }
    }

    pub(crate) async fn wait_until_used_up(&self) {
        self.used_up.notified().await;
    }
}
