//! Decides whether enough time has passed to delete something. No other code may delete by comparing times.

use corral_model::{Uptime, World};

use crate::clocks;

/// The time that may justify a deletion. It counts only the [`Uptime`] of the cloud, so a jump of a clock shortens no
/// period. Nothing expires while the controller's clock disagrees with the other hosts.
///
/// Credentials must not use this type, because they also expire while the cloud is off.
#[derive(Clone, Copy, Debug)]
pub struct Expiry<'w> {
    uptime: Option<&'w Uptime>,
    now_ms: i64,
    is_suspended: bool,
}

impl<'w> Expiry<'w> {
    /// Prepares the decisions for the wall-clock time `now_ms`.
    pub fn new(world: &'w World, now_ms: i64) -> Self {
        let status = world.cloud.as_ref().and_then(|cloud| world.controllers.get(&cloud.zone));
        let uptime = status.map(|status| &status.record.uptime);
        Self { uptime, now_ms, is_suspended: clocks::is_controller_wrong(world) }
    }

    /// Returns whether nothing may be deleted automatically, not even because newer snapshots or backups exist.
    pub const fn is_suspended(&self) -> bool {
        self.is_suspended
    }

    /// Returns the wall-clock time at which a period that began at `since_ms` ends if the cloud keeps running, in
    /// milliseconds since 1970. It is for display and for timers.
    pub fn end_ms(&self, since_ms: i64, period_ms: i64) -> i64 {
        let Some(uptime) = self.uptime else { return since_ms.saturating_add(period_ms) };
        self.now_ms.saturating_sub(uptime.age_ms(since_ms, self.now_ms)).saturating_add(period_ms)
    }

    /// Returns whether more than `period_ms` have passed since `since_ms`.
    pub fn has_passed(&self, since_ms: i64, period_ms: i64) -> bool {
        !self.is_suspended && self.end_ms(since_ms, period_ms) < self.now_ms
    }
}
