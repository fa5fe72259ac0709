//! Triggers a check of the free disk space once the log has grown by a given amount.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::time::{Duration, Instant};

use tokio::sync::Notify;

/// The longest that one batch makes the log thread wait for free space. The wait is bounded because freeing
/// space may need the log thread.
const STALL_MAX: Duration = Duration::from_secs(1);
/// The same limit during a [hold](DiskAllowance::hold). It matters only if freeing space hangs.
const HOLD_MAX: Duration = Duration::from_secs(60);
const STALL_POLL_INTERVAL: Duration = Duration::from_millis(2);
/// The allowance below which the log's usual preallocation, which is not counted, could fill the disk.
const SMALL_ALLOWANCE: u64 = 2 << 20;

/// The number of bytes that the log may grow before the free space has to be checked again. A timer alone
/// would let a fast writer fill a small disk between two checks.
#[derive(Debug)]
pub(crate) struct DiskAllowance {
    left: AtomicU64,
    used_up: Notify,
    is_enforced: AtomicBool,
    is_held: AtomicBool,
}

impl Default for DiskAllowance {
    /// The allowance is unlimited on a disk whose free space is never checked.
    fn default() -> Self {
        Self {
            left: u64::MAX.into(),
            used_up: Notify::new(),
            is_enforced: false.into(),
            is_held: false.into(),
        }
    }
}

/// Slows down or stops the log once its allowance is used up, until this value is dropped.
#[derive(Debug)]
pub(crate) struct Brake<'a>(&'a AtomicBool);

impl Drop for Brake<'_> {
    fn drop(&mut self) {
        self.0.store(false, Relaxed);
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
        Brake(&self.is_enforced)
    }

    /// Stops the log once an enforced allowance is used up. The caller must not wait for the log thread meanwhile.
    pub(crate) fn hold(&self) -> Brake<'_> {
        self.is_held.store(true, Relaxed);
        Brake(&self.is_held)
    }

    pub(crate) fn is_small(&self) -> bool {
        self.left.load(Relaxed) < SMALL_ALLOWANCE
    }

    /// Counts bytes that were appended to the log. Blocks if they exceed an enforced allowance.
    pub(crate) fn spend(&self, bytes: u64) {
        let before = self.left.try_update(Relaxed, Relaxed, |left| Some(left.saturating_sub(bytes)));
        if before.is_ok_and(|left| left <= bytes) {
            self.used_up.notify_one();
            let since = Instant::now();
            let longest = || if self.is_held.load(Relaxed) { HOLD_MAX } else { STALL_MAX };
            while self.is_enforced.load(Relaxed) && since.elapsed() < longest() {
                std::thread::sleep(STALL_POLL_INTERVAL);
            }
        }
    }

    pub(crate) async fn wait_until_used_up(&self) {
        self.used_up.notified().await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn log_waits_for_the_end_of_a_hold_but_not_of_a_brake() {
        let allowance = DiskAllowance::default();
        let (_brake, hold) = (allowance.enforce(10), allowance.hold());
        std::thread::scope(|scope| {
            let log = scope.spawn(|| allowance.spend(10));
            std::thread::sleep(STALL_MAX * 2);
            assert!(!log.is_finished());
            drop(hold);
        });
    }
}
