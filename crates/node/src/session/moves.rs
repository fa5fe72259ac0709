//! Tracks whether a session's connection to this server is still the session's latest one.
//!
//! A server cannot always see that a client has left, and a new leader does not know where a session was. The old
//! server could then submit an abandoned write after the client's newer ones. The leader therefore logs each
//! reconnection as a *move*, an error transaction that changes nothing. Any later write or `sync` of the session
//! completes only after the move has been committed.

use alloc::vec::Vec;
use core::time::Duration;

use zabra_types::{Now, SessionId, Xid, Zxid};
use zabra_zab::LinkId;

use super::{Owner, Session, SessionKind, SessionTracker, hash};
use crate::watch::ConnId;

/// The xid of a move. Clients use no negative xids other than -1, -2, -4 and -8.
pub(crate) const MOVE_XID: Xid = Xid::from_raw(-118);

/// A global session whose client is connected to this server, which is not the leader.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Kept {
    pub(crate) session: SessionId,
    pub(crate) timeout_ms: i32,
    pub(crate) conn: ConnId,
    /// Whether the history shows this connection as the session's latest.
    pub(crate) is_current: bool,
}

impl SessionTracker {
    /// Records that the move `zxid` has been proposed for the session's new connection.
    pub(crate) fn expect_move(&mut self, id: SessionId, zxid: Zxid) {
        if let Some(session) = self.find_mut(id) {
            (session.moved, session.is_current) = (zxid, false);
        }
    }

    /// Returns the zxid of the move to the session's current connection, or zero.
    pub(crate) fn moved(&self, id: SessionId) -> Zxid {
        self.find(id).map_or(Zxid::ZERO, |session| session.moved)
    }

    /// Records that the move `zxid` has been applied, and returns the connection that it has replaced. That
    /// connection must be closed, because the leader soon stops waiting for this server before it expires the session.
    #[cold]
    pub(crate) fn apply_move(&mut self, id: SessionId, zxid: Zxid) -> Option<ConnId> {
        let session = self.find_mut(id).filter(|session| session.moved <= zxid)?;
        session.is_current = session.moved == zxid;
        session.conn.filter(|_| !session.is_current)
    }

    /// Makes `owner` the server through which the requests of a session must arrive from now on.
    pub(super) fn move_to(&mut self, id: SessionId, owner: Owner) {
        if let Some(session) = self.sessions.find_mut(hash(id), |session| session.id == id)
            && let Some(Owner::Learner(link)) = session.owner.replace(owner).filter(|former| *former != owner)
        {
            self.reports.note_departure(session, link);
        }
    }

    /// Gives a session to the learner that has kept its connection, unless the session has a move after
    /// `applied`, the last transaction that the learner has seen. A claim is no activity of the client, so the
    /// timeout runs from `idle_ms` ago.
    pub(crate) fn reclaim(
        &mut self,
        id: SessionId,
        timeout_ms: i32,
        link: LinkId,
        applied: Zxid,
        idle_ms: i32,
        now: Now,
    ) -> bool {
        let is_claimable = |session: &&mut Session| {
            session.kind == SessionKind::Global && !session.closing && session.moved <= applied
        };
        let Some(session) = self.find_mut(id).filter(is_claimable) else { return false };
        if idle_ms >= timeout_ms {
            session.is_silent = true;
            return false;
        }
        let idle = Duration::from_millis(u64::try_from(idle_ms).unwrap_or(0));
        let heard = session.heard.max(Now::new(now.since(Now::default()).saturating_sub(idle)));
        if let Some(Owner::Learner(previous)) = session.owner.replace(Owner::Learner(link)) {
            self.reports.inherit(link, previous);
        }
        self.renew(id, timeout_ms, heard)
    }

    /// Keeps only the local sessions and those with a connection, because this server's role has ended.
    pub(crate) fn keep_connected(&mut self) {
        self.sessions.retain(|session| session.kind == SessionKind::Local || session.conn.is_some());
        for session in self.sessions.iter_mut().filter(|session| session.kind == SessionKind::Global) {
            (session.kind, session.owner, session.closing) = (SessionKind::Remote, None, false);
            (session.bucket, session.deadline, session.former_owners) = (None, u64::MAX, Vec::new());
        }
        self.forget_role();
    }

    /// Returns the global sessions that another server expires, ordered by id.
    pub(crate) fn remote(&self) -> Vec<Kept> {
        let remote = self.sessions.iter().filter(|session| session.kind == SessionKind::Remote);
        let kept = |&Session { id, timeout_ms, conn, is_current, .. }: &Session| {
            Some(Kept { session: id, timeout_ms, conn: conn?, is_current })
        };
        let mut kept: Vec<_> = remote.filter_map(kept).collect();
        kept.sort_unstable_by_key(|kept| kept.session);
        kept
    }

    /// Removes and returns the sessions of [`Self::remote`].
    pub(crate) fn take_remote(&mut self) -> Vec<Kept> {
        let kept = self.remote();
        self.sessions.retain(|session| session.kind != SessionKind::Remote);
        self.disconnected.clear();
        kept
    }
}
