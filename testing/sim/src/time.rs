//! Simulated time, and the servers' clocks, which drift from it.

use std::fmt;
use std::ops::{Add, Sub};
use std::time::Duration;

use zabra_types::Now;

/// An instant of simulated time, in microseconds since the start of the run.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Time(u64);

impl Time {
    /// The start of the run.
    pub const ZERO: Self = Self(0);

    /// Creates an instant from microseconds since the start of the run.
    pub const fn from_micros(micros: u64) -> Self {
        Self(micros)
    }

    /// Returns the microseconds since the start of the run.
    pub const fn micros(self) -> u64 {
        self.0
    }

    /// Returns the time since `earlier`, or zero if `earlier` is later.
    pub const fn since(self, earlier: Self) -> Duration {
        Duration::from_micros(self.0.saturating_sub(earlier.0))
    }
}

impl Add<Duration> for Time {
    type Output = Self;
    fn add(self, later: Duration) -> Self {
        Self(self.0.saturating_add(u64::try_from(later.as_micros()).unwrap_or(u64::MAX)))
    }
}

impl Sub<Duration> for Time {
    type Output = Self;
    fn sub(self, earlier: Duration) -> Self {
        Self(self.0.saturating_sub(u64::try_from(earlier.as_micros()).unwrap_or(u64::MAX)))
    }
}

impl fmt::Display for Time {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:>4}.{:06}", self.0 / 1_000_000, self.0 % 1_000_000)
    }
}

/// The scale of clock rates, which are given in parts per million.
const MILLION: u64 = 1_000_000;

/// A server's monotonic clock, with its own offset and rate.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Clock {
    offset: Duration,
    /// The clock's speed relative to simulated time, in parts per million. 1,000,000 means no drift.
    rate_ppm: u64,
}

impl Clock {
    /// Creates a clock that reads `offset` at the start of the run. `rate_ppm` is its speed relative to
    /// simulated time, in parts per million.
    pub(crate) const fn new(offset: Duration, rate_ppm: u64) -> Self {
        Self { offset, rate_ppm }
    }

    /// Returns the clock's reading at a simulated time.
    pub(crate) fn at(&self, time: Time) -> Now {
        Now::new(self.offset + Duration::from_micros(scale(time.micros(), self.rate_ppm, MILLION)))
    }

    /// Converts a reading of this clock to simulated time: returns the earliest time at which the clock reads
    /// at least `now`.
    pub(crate) fn when(&self, now: Now) -> Time {
        let shown = now.since(Now::new(self.offset));
        // Round up in both conversions, so that the clock never reads less than `now` at the returned time.
        let nanos = u64::try_from(shown.as_nanos()).unwrap_or(u64::MAX);
        let mut time = Time(scale(nanos.div_ceil(1000), MILLION, self.rate_ppm));
        while self.at(time) < now {
            time = Time(time.0 + 1);
        }
        time
    }
}

fn scale(value: u64, by: u64, of: u64) -> u64 {
    u64::try_from(u128::from(value) * u128::from(by) / u128::from(of)).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn server_clock_reading_is_converted_to_the_earliest_matching_simulation_time() {
        for rate in [900_000, 999_999, 1_000_000, 1_100_001] {
            let clock = Clock::new(Duration::from_secs(17), rate);
            for micros in [0, 1, 999, 1_000_000, 123_456_789] {
                let now = Now::new(Duration::from_secs(17) + Duration::from_micros(micros));
                let when = clock.when(now);
                assert!(clock.at(when) >= now, "{rate} {micros}");
                let before = Time::from_micros(when.micros().saturating_sub(3));
                assert!(clock.at(before) <= now, "{rate} {micros}: not later than needed");
            }
        }
    }
}
