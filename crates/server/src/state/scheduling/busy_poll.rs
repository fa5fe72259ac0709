//! Decides when a thread should poll for work instead of sleeping.
//!
//! Waking a sleeping CPU takes about as long as the rest of a request on loopback. Polling avoids that delay
//! but uses CPU time, so a thread polls only while work keeps arriving within a short time.

use std::time::Duration;

/// The minimum and maximum number of waits without polling after a failed attempt.
const BACKOFF_MIN: u32 = 8;
const BACKOFF_MAX: u32 = 4096;

/// The polling history of one kind of wait.
#[derive(Debug)]
pub(crate) struct BusyPoll {
    /// The longest time to poll.
    limit: Duration,
    /// The number of coming waits in which not to poll.
    skip: u32,
    /// At least doubles with each failed attempt, and falls by one with each successful one.
    backoff: u32,
}

impl BusyPoll {
    /// Creates a history that allows polling for up to `limit`. A zero limit disables polling.
    pub(crate) fn new(limit: Duration) -> Self {
        Self { limit, skip: 0, backoff: 0 }
    }

    /// Returns whether to poll in the wait that starts now, given the duration of the previous wait.
    pub(crate) fn should_spin(&mut self, last_wait: Duration) -> bool {
        if self.is_too_long(last_wait) {
            return false;
        }
        let is_due = self.skip == 0;
        self.skip = self.skip.saturating_sub(1);
        is_due
    }

    /// Returns the longest time to poll.
    pub(crate) fn limit(&self) -> Duration {
        self.limit
    }

    /// Returns whether to stop polling after `waited`.
    pub(crate) fn is_too_long(&self, waited: Duration) -> bool {
        waited >= self.limit
    }

    /// Records the duration of an attempt. A long attempt means that no work arrived, or that another thread
    /// needed the CPU.
    pub(crate) fn record(&mut self, waited: Duration) {
        if self.is_too_long(waited) {
            // Yielding the CPU to a busy thread can cost milliseconds, so longer delays weigh more.
            let overrun = waited.div_duration_f32(self.limit).min(BACKOFF_MAX as f32) as u32;
            self.backoff = (2 * self.backoff + BACKOFF_MIN * overrun).min(BACKOFF_MAX);
            self.skip = self.backoff;
        } else {
            self.backoff = self.backoff.saturating_sub(1);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LIMIT: Duration = Duration::from_micros(100);
    const SHORT: Duration = Duration::from_micros(30);

    /// Returns how many of `waits` waits poll, if every attempt lasts as long as `attempt` says.
    fn attempts(poll: &mut BusyPoll, waits: u32, mut attempt: impl FnMut(u32) -> Duration) -> u32 {
        let mut attempts = 0;
        for _ in 0..waits {
            if poll.should_spin(SHORT) {
                poll.record(attempt(attempts));
                attempts += 1;
            }
        }
        attempts
    }

    #[test]
    fn thread_polls_only_after_a_short_wait() {
        assert!(BusyPoll::new(LIMIT).should_spin(SHORT));
        assert!(!BusyPoll::new(LIMIT).should_spin(LIMIT));
        assert!(!BusyPoll::new(Duration::ZERO).should_spin(Duration::ZERO));
    }

    #[test]
    fn polling_becomes_rare_while_it_fails_and_resumes_afterwards() {
        let mut poll = BusyPoll::new(LIMIT);
        let every_other_fails = |attempt| if attempt % 2 == 0 { LIMIT } else { SHORT };
        assert!(attempts(&mut poll, 100_000, every_other_fails) < 100);
        assert!(attempts(&mut poll, 100_000, |_| SHORT) >= 100_000 - BACKOFF_MAX);
    }

    #[test]
    fn polling_continues_despite_rare_failures() {
        let rarely_fails = |attempt| if attempt % 100 == 0 { LIMIT } else { SHORT };
        assert!(attempts(&mut BusyPoll::new(LIMIT), 10_000, rarely_fails) > 9_000);
    }
}
