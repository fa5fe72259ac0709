//! Stops a session's timeout while this server has no lease for it, because its client cannot be served then.
//!
//! The timeout is stopped and not restarted, so that repeated interruptions cannot keep a dead client's session.

use core::time::Duration;

use zabra_types::Now;
use zabra_zab::Lease;

use super::{Session, SessionTracker};
use crate::watch::ConnId;

/// The lease of a server that expires sessions.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Coverage {
    pub(crate) lease: Lease,
    pub(crate) heartbeat_interval: Duration,
}

impl Coverage {
    pub(super) const UNLIMITED: Self = Self { lease: Lease::Unlimited, heartbeat_interval: Duration::ZERO };

    /// Returns the time at which the lease ended for sessions with this timeout, if that is before `now`.
    pub(crate) fn ended(self, timeout: Duration, now: Now) -> Option<Now> {
        let end = match self.lease {
            Lease::None => Now::default(),
            Lease::Since(since) => since + Lease::duration(timeout, self.heartbeat_interval),
            Lease::Unlimited => return None,
        };
        (end < now).then_some(end)
    }

    pub(super) fn ended_for(self, session: &Session, now: Now) -> Option<Now> {
        self.ended(session.timeout(), now).filter(|_| !session.is_read_only)
    }
}

impl SessionTracker {
    /// Extends each session by the time between `from` and `now` for which `coverage` had ended.
    pub(crate) fn discount_outage(
        &mut self,
        coverage: Coverage,
        from: Now,
        now: Now,
        mut last_activity: impl FnMut(ConnId) -> Option<Now>,
    ) {
        for session in self.sessions.iter_mut().filter(|session| session.bucket.is_some()) {
            let Some(end) = coverage.ended_for(session, now) else { continue };
            let heard = session.heard.max(session.conn.and_then(&mut last_activity).unwrap_or_default());
            session.heard = heard + now.since(end.max(from).max(heard));
            session.deadline =
                session.deadline.max((session.heard + session.timeout()).millis() / self.tick_ms + 1);
        }
    }
}
