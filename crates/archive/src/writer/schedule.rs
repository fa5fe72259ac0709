//! The timing of a periodic task.

use std::time::{Duration, Instant};

/// Runs a task at an interval, and sooner after a failure, so that the error clears soon after an outage ends.
#[derive(Default)]
pub(super) struct Schedule {
    last: Option<Instant>,
    /// The delay before a retry, or `None` if the last run succeeded.
    backoff: Option<Duration>,
}

impl Schedule {
    pub(super) fn is_due(&self, interval: Duration) -> bool {
        let pause = self.backoff.map_or(interval, |backoff| backoff.min(interval));
        self.last.is_none_or(|last| last.elapsed() >= pause)
    }

    /// Records the end of a run. The delay after a failure starts at `first_backoff` and doubles.
    pub(super) fn record(&mut self, is_success: bool, first_backoff: Duration) {
        self.last = Some(Instant::now());
        self.backoff =
            (!is_success).then(|| self.backoff.map_or(first_backoff, |backoff| backoff.saturating_mul(2)));
    }
}
