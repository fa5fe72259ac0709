//! Delays a session's expiry while a silent learner may still be replying to the session's client.

use alloc::collections::BTreeMap;
use core::time::Duration;

use zabra_types::Now;
use zabra_zab::{LinkId, SessionReport};

use super::{Owner, Session};

/// The report of a closed link is kept for this long, which exceeds any sensible session timeout.
const REPORT_LIFETIME: Duration = Duration::from_secs(24 * 3600);

/// A learner that a session has moved away from. The move may have come from a stale connect request, so the client
/// can stay connected there until that learner applies the move.
#[derive(Clone, Copy, Debug)]
pub(super) struct FormerOwner {
    link: LinkId,
    moved_at: Now,
}

/// The leader's latest report from each learner that exchanges heartbeats.
#[derive(Debug, Default)]
pub(super) struct Reports(BTreeMap<LinkId, SessionReport>);

impl Reports {
    pub(super) fn insert(&mut self, link: LinkId, report: SessionReport) {
        if self.0.insert(link, report).is_none() {
            self.0.retain(|_, other| report.leased_at.since(other.leased_at) < REPORT_LIFETIME);
        }
    }

    /// Keeps the lease from a learner's `previous` link in force until its new link has a report.
    pub(super) fn inherit(&mut self, link: LinkId, previous: LinkId) {
        if let Some(&report) = self.0.get(&previous) {
            self.0.entry(link).or_insert(report);
        }
    }

    /// Records that `session`, which has just been renewed, has left the learner on `link`.
    pub(super) fn note_departure(&self, session: &mut Session, link: LinkId) {
        let (now, timeout) = (session.heard, session.timeout());
        session.former_owners.retain(|former| {
            let leased_at = self.0.get(&former.link).map_or(former.moved_at, |report| report.leased_at);
            former.link != link && now < leased_at + timeout && !self.has_seen_move(former, timeout)
        });
        session.former_owners.push(FormerOwner { link, moved_at: now });
    }

    /// Returns whether the session must not expire yet, because its client may be connected to a learner.
    pub(super) fn protect(&self, session: &Session, now: Now) -> bool {
        let owner = match session.owner {
            Some(Owner::Learner(link)) if !session.is_silent => Some(link),
            _ => None,
        };
        let former =
            session.former_owners.iter().filter(|former| !self.has_seen_move(former, session.timeout()));
        former.map(|former| former.link).chain(owner).any(|link| self.may_be_connected(link, session, now))
    }

    /// Returns whether the learner has kept up with the leader for a whole session timeout after the move.
    fn has_seen_move(&self, former: &FormerOwner, timeout: Duration) -> bool {
        self.0.get(&former.link).is_some_and(|report| report.complete_until >= former.moved_at + timeout)
    }

    /// Returns whether the session's client may still be connected to the learner. A connected client is never
    /// silent for two thirds of its timeout, and leaves within one timeout of the learner's last lease.
    fn may_be_connected(&self, link: LinkId, session: &Session, now: Now) -> bool {
        let timeout = session.timeout();
        self.0.get(&link).is_some_and(|report| {
            report.complete_until < session.heard + timeout * 2 / 3 && now < report.leased_at + timeout
        })
    }
}
