//! Computes ages from the times stored in an archive, any of which may come from a wrong clock.

use std::time::Duration;

use zabra_system::Clock;
use zabra_types::WallTime;

const DAY: Duration = Duration::from_secs(24 * 3600);
/// The largest difference between two servers' clocks that is not taken for a wrong clock.
const SKEW_MAX: Duration = Duration::from_secs(600);

fn between(earlier: WallTime, later: WallTime) -> Duration {
    Duration::from_millis(later.millis().saturating_sub(earlier.millis()).try_into().unwrap_or(0))
}

pub(super) fn age(time: WallTime) -> Duration {
    between(time, Clock::wall())
}

pub(super) fn is_future(time: WallTime) -> bool {
    between(Clock::wall(), time) > SKEW_MAX
}

/// Decides which base snapshots are older than the retention period, from the newest to the oldest.
///
/// Changing data gets a base every day. A much longer interval between two bases means an idle ensemble, a
/// stopped one or a clock that has jumped. The archive cannot tell which, so the interval counts for little.
pub(super) struct Expiry {
    retention: Option<Duration>,
    /// The earliest of the current time and the times of the newer bases.
    later: WallTime,
    age: Duration,
    /// The part of the next interval that this process has measured with its monotonic clock.
    observed: Duration,
}

impl Expiry {
    /// `observed` is how long this process has known the newest base.
    pub(super) fn new(retention: Option<Duration>, now: WallTime, observed: Duration) -> Self {
        Self { retention, later: now, age: Duration::ZERO, observed }
    }

    /// Returns whether the next older base, which was taken at `time`, has passed the retention period.
    pub(super) fn has_passed(&mut self, time: WallTime) -> bool {
        let Some(retention) = self.retention else { return false };
        let (interval, observed) = (between(time, self.later), std::mem::take(&mut self.observed));
        let is_plausible = interval <= 2 * DAY;
        self.age += if is_plausible { interval } else { DAY.min(retention / 2).max(observed).min(interval) };
        // A base from the future must not make the same jump count again.
        self.later = self.later.min(time);
        self.age >= retention
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the day of the newest base that has passed a retention of seven days.
    fn oldest_kept(days: &[i64], today: i64, observed_days: u32) -> Option<i64> {
        let time = |day: i64| WallTime::from_millis(day * DAY.as_millis() as i64);
        let mut expiry = Expiry::new(Some(7 * DAY), time(today), observed_days * DAY);
        days.iter().copied().rfind(|&day| expiry.has_passed(time(day)))
    }

    #[test]
    fn clock_jump_expires_at_most_one_more_day() {
        let week = [1, 2, 3, 4, 5, 6, 7, 8, 9];
        assert_eq!(oldest_kept(&week, 9, 0), Some(2));
        assert_eq!(oldest_kept(&week, 409, 0), Some(3));
        assert_eq!(oldest_kept(&[&week[..], &[409]].concat(), 409, 0), Some(3));
        assert_eq!(oldest_kept(&[&week[..], &[409, 9].repeat(8)].concat(), 9, 0), Some(2));
        assert_eq!(oldest_kept(&[&week[..], &[409, 9].repeat(8)].concat(), 409, 0), Some(3));
        assert_eq!(oldest_kept(&week, -400, 0), None);
    }

    #[test]
    fn base_of_an_idle_ensemble_passes_the_retention_period_while_the_server_runs() {
        assert_eq!(oldest_kept(&[1, 2], 9, 7), Some(2));
        assert_eq!(oldest_kept(&[1, 2], 9, 0), None);
    }
}
