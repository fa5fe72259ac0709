//! A rate limit for rare, expensive events, such as the admin commands that copy or replace the database.

use std::time::{Duration, Instant};

/// A rate limiter that allows one request per interval. The first request is always allowed.
#[derive(Debug)]
pub(crate) struct RateLimit {
    interval: Duration,
    last: Option<Instant>,
}

impl RateLimit {
    /// Creates a rate limiter that allows one request per `interval`. The first request is allowed
    /// immediately.
    pub(crate) fn new(interval: Duration) -> Self {
        Self { interval, last: None }
    }

    /// Changes the interval, also for the wait that has already begun.
    pub(crate) fn with_interval(&mut self, interval: Duration) -> &mut Self {
        self.interval = interval;
        self
    }

    /// Allows the next request immediately.
    pub(crate) fn reset(&mut self) {
        self.last = None;
    }

    /// Admits a request at `now` and starts a new interval.
    ///
    /// # Errors
    /// Returns the remaining wait time if the current interval has not elapsed.
    pub(crate) fn admit(&mut self, now: Instant) -> Result<(), Duration> {
        if let Some(last) = self.last {
            let left = self.interval.saturating_sub(now.duration_since(last));
            if !left.is_zero() {
                return Err(left);
            }
        }
        self.last = Some(now);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rate_limit_allows_one_request_per_interval() {
        let mut limit = RateLimit::new(Duration::from_secs(10));
        let start = Instant::now();
        let after = |seconds| start + Duration::from_secs(seconds);
        for (seconds, wait) in [(0, None), (1, Some(9)), (9, Some(1)), (10, None), (19, Some(1)), (20, None)]
        {
            let expected = wait.map_or(Ok(()), |seconds| Err(Duration::from_secs(seconds)));
            assert_eq!(limit.admit(after(seconds)), expected, "{seconds}");
        }
        let mut limit = RateLimit::new(Duration::ZERO);
        assert_eq!((limit.admit(start), limit.admit(start)), (Ok(()), Ok(())));
    }
}
