//! The request throttler, which makes connections wait while too many requests are in flight
//! (`request_throttle_max_requests`). Mirrors `RequestThrottler`, but instead of queueing the requests, it
//! leaves them with their connection and stops reading from it.

use std::sync::atomic::{AtomicUsize, Ordering::SeqCst};
use std::time::{Duration, Instant};

use tokio::sync::Notify;

/// How often shutdown checks that no connection is waiting for the throttler.
const DRAIN_POLL_INTERVAL: Duration = Duration::from_millis(5);

/// Counts the throttled connections and wakes them when requests complete.
#[derive(Debug, Default)]
pub(crate) struct Throttler {
    waiting: AtomicUsize,
    freed: Notify,
}

impl Throttler {
    /// Marks a connection as throttled until the returned guard is dropped.
    pub(crate) fn hold(&self) -> ThrottleGuard<'_> {
        self.waiting.fetch_add(1, SeqCst);
        ThrottleGuard { throttler: self, since: Instant::now() }
    }

    /// Notifies throttled connections that requests have completed.
    pub(crate) fn free(&self) {
        if self.waiting.load(SeqCst) > 0 {
            self.freed.notify_waiters();
        }
    }

    /// Waits for a notification that some in-flight requests have completed. A notification sent just before
    /// this call is missed, so use a timeout.
    pub(crate) async fn freed(&self) {
        self.freed.notified().await;
    }

    /// Waits until no connection is throttled.
    pub(crate) async fn idle(&self) {
        while self.waiting.load(SeqCst) > 0 {
            tokio::time::sleep(DRAIN_POLL_INTERVAL).await;
        }
    }
}

/// A guard that marks a connection as throttled while it exists.
#[derive(Debug)]
pub(crate) struct ThrottleGuard<'a> {
    throttler: &'a Throttler,
    since: Instant,
}

impl ThrottleGuard<'_> {
    /// Returns how long the connection has been throttled.
    pub(crate) fn waited(&self) -> Duration {
        self.since.elapsed()
    }
}

impl Drop for ThrottleGuard<'_> {
    fn drop(&mut self) {
        self.throttler.waiting.fetch_sub(1, SeqCst);
    }
}
