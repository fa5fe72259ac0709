//! Delays a session's expiry while a silent learner may still be replying to the session's client.

use alloc::collections::BTreeMap;
use core::time::Duration;

use zabra_types::Now;
use zabra_zab::{LinkId, SessionReport};

/// The report of a closed link is kept for this long, which exceeds any sensible session timeout.
const REPORT_LIFETIME: Duration = Duration::from_secs(24 * 3600);

/// The leader's latest report from each learner that exchanges heartbeats.
#[derive(Debug, Default)]
pub(super) struct Reports(BTreeMap<LinkId, SessionReport>);

impl Reports {
    pub(super) fn insert(&mut self, link: LinkId, report: SessionReport) {
        if self.0.insert(link, report).is_none() {
            self.0.retain(|_, other| report.leased_at.since(other.leased_at) < REPORT_LIFETIME);
        }
    }

    /// Returns whether a client that was last heard of at `heard` may still be connected to the learner. A
    /// connected client is never silent for two thirds of its timeout, and leaves within one timeout of the
    /// learner's last lease.
    pub(super) fn may_be_connected(&self, link: LinkId, heard: Now, timeout_ms: i32, now: Now) -> bool {
        let timeout = Duration::from_millis(u64::try_from(timeout_ms).unwrap_or(0));
        self.0.get(&link).is_some_and(|report| {
            report.complete_until < heard + timeout * 2 / 3 && now < report.leased_at + timeout
        })
    }
}
