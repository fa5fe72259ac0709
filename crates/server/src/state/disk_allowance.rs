//! Triggers a check of the free disk space once the log has grown by a given amount.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::time::{Duration, Instant};

use tokio::sync::Notify;

/// The longest that one batch makes the log thread wait for free space. The wait is bounded because freeing
/// space may need the log thread.
const STALL_MAX: Duration = Duration::from_secs(1);
const STALL_POLL_INTERVAL: Duration = Duration::from_millis(2);

/// The number of bytes that the log may grow before the free space has to be checked again. A timer alone
/// would let a fast writer fill a small disk between two checks.
#[derive(Debug, Default)]
pub(crate) struct DiskAllowance {
    left: AtomicU64,
    used_up: Notify,
    is_enforced: AtomicBool,
}

/// Slows down the log once its allowance is used up, until this value is dropped.
#[derive(Debug)]
pub(crate) struct Brake<'a>(&'a DiskAllowance);

impl Drop for Brake<'_> {
    fn drop(&mut self) {
        self.0.is_enforced.store(false, Relaxed);
    }
}

impl DiskAllowance {
    pub(crate) fn set(&self, bytes: u64) {
        self.left.store(bytes, Relaxed);
    }

    /// Lets the log grow by only `bytes` at full speed while space is being freed.
    pub(crate) fn enforce(&self, bytes: u64) -> Brake<'_> {
        self.set(bytes);
        self.is_enforced.store(true, Relaxed);
        Brake(self)
    }

    /// Counts bytes that were appended to the log. Blocks for a moment if they exceed an enforced allowance.
    pub(crate) fn spend(&self, bytes: u64) {
        let before = self.left.fetch_update(Relaxed, Relaxed, |left| Some(left.saturating_sub(bytes)));
        if before.is_ok_and(|left| left <= bytes) {
            self.used_up.notify_one();
            let since = Instant::now();
            while self.is_enforced.load(Relaxed) && since.elapsed() < STALL_MAX {
                std::thread::sleep(STALL_POLL_INTERVAL);
            }
        }
    }

    pub(crate) async fn wait_until_used_up(&self) {
        self.used_up.notified().await;
    }
}
