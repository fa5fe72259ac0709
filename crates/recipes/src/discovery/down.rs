//! Tracking of instances that failed recently and are temporarily excluded.

use std::collections::HashMap;
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

/// The policy that decides when a service instance is considered down. Mirrors Curator's
/// `DownInstancePolicy`, including its default of two errors within thirty seconds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DownPolicy {
    /// The period during which an instance's errors are counted, starting at its first error.
    pub window: Duration,
    /// The number of errors within `window` after which a service instance is considered down. If this is
    /// zero, all instances are considered down.
    pub errors: u32,
}

impl Default for DownPolicy {
    fn default() -> Self {
        Self { window: Duration::from_secs(30), errors: 2 }
    }
}

/// The recent errors of each instance, by instance id.
#[derive(Debug)]
pub(super) struct DownInstances {
    policy: DownPolicy,
    windows: Mutex<HashMap<String, ErrorWindow>>,
}

#[derive(Debug)]
struct ErrorWindow {
    since: Instant,
    errors: u32,
}

impl DownInstances {
    pub(super) fn new(policy: DownPolicy) -> Self {
        Self { policy, windows: Mutex::default() }
    }

    pub(super) fn note_error(&self, now: Instant, id: &str) {
        let mut noted = self.windows.lock().unwrap_or_else(PoisonError::into_inner);
        // Drop error counts that have expired, so that entries for removed instances do not accumulate.
        noted.retain(|_, errors| self.is_unexpired(now, errors));
        let errors = noted.entry(id.to_owned()).or_insert(ErrorWindow { since: now, errors: 0 });
        errors.errors = errors.errors.saturating_add(1);
    }

    pub(super) fn is_up(&self, now: Instant, id: &str) -> bool {
        let noted = self.windows.lock().unwrap_or_else(PoisonError::into_inner);
        let errors =
            noted.get(id).filter(|errors| self.is_unexpired(now, errors)).map_or(0, |errors| errors.errors);
        errors < self.policy.errors
    }

    fn is_unexpired(&self, now: Instant, errors: &ErrorWindow) -> bool {
        now.saturating_duration_since(errors.since) < self.policy.window
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn service_instance_with_two_errors_is_marked_down_until_thirty_seconds_after_the_first_error() {
        let start = Instant::now();
        let at = |seconds| start + Duration::from_secs(seconds);
        let down = DownInstances::new(DownPolicy::default());
        down.note_error(at(0), "a");
        assert!(down.is_up(at(1), "a"));
        down.note_error(at(29), "a");
        assert!(!down.is_up(at(29), "a"));
        assert!(down.is_up(at(29), "b"));
        assert!(down.is_up(at(30), "a"));
        // The previous error count has expired, so the next error starts a new 30-second counting period.
        down.note_error(at(31), "a");
        assert!(down.is_up(at(31), "a"));
        down.note_error(at(32), "a");
        assert!(!down.is_up(at(60), "a"));
        assert_eq!(down.windows.lock().unwrap().len(), 1);
    }

    #[test]
    fn expired_error_counts_of_service_instances_are_removed() {
        let start = Instant::now();
        let down = DownInstances::new(DownPolicy { window: Duration::from_secs(1), errors: 1 });
        for id in 0_u64..100 {
            down.note_error(start + Duration::from_secs(id), &id.to_string());
        }
        assert_eq!(down.windows.lock().unwrap().len(), 1);
    }
}
