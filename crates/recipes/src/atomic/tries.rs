//! Retry settings for atomic updates.

use std::time::Duration;

/// The number of attempts for an update under contention, and the delay between them. The delay grows
/// exponentially and has random jitter.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Tries {
    /// The maximum number of attempts. At least one attempt is always made.
    pub max: u32,
    /// The delay after the first attempt, before jitter.
    pub first_pause: Duration,
    /// The maximum delay.
    pub longest_pause: Duration,
}

impl Default for Tries {
    /// Returns 16 attempts with delays from 1 to 100 ms.
    fn default() -> Self {
        Self { max: 16, first_pause: Duration::from_millis(1), longest_pause: Duration::from_millis(100) }
    }
}

impl Tries {
    /// Returns settings with at most `max` attempts and the default delays.
    #[must_use]
    pub fn times(max: u32) -> Self {
        Self { max, ..Self::default() }
    }

    /// Waits before the next attempt at an update, and returns `true`. The delay is randomized and grows
    /// exponentially with `tried`, the number of failed attempts. Returns `false` immediately if no attempts
    /// are left.
    pub(super) async fn pause(&self, tried: u32) -> bool {
        if tried >= self.max {
            return false;
        }
        let full =
            self.first_pause.saturating_mul(1 << tried.saturating_sub(1).min(20)).min(self.longest_pause);
        tokio::time::sleep(full.mul_f64(fastrand::f64())).await;
        true
    }
}

/// Settings for falling back to a lock when optimistic updates keep failing. Equivalent to Curator's
/// `PromotedToLock`.
///
/// The lock serializes only the clients that are configured with this fallback. Other clients can still cause
/// conflicts.
#[derive(Clone, Debug)]
pub struct Promotion {
    pub(super) path: String,
    pub(super) timeout: Duration,
    pub(super) tries: Tries,
}

impl Promotion {
    /// Creates settings for the lock fallback. An update waits up to `timeout` for the lock at `path`
    /// (compatible with Curator's `InterProcessMutex`), then retries according to `tries` while holding it.
    #[must_use]
    pub fn new(path: impl Into<String>, timeout: Duration, tries: Tries) -> Self {
        Self { path: path.into(), timeout, tries }
    }
}
