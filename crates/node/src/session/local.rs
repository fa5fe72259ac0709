//! Local sessions during a failover: upgrades that are in flight, and the sessions of read-only clients.

use alloc::vec::Vec;
use core::time::Duration;

use zabra_types::{Now, SessionId};

use super::{SessionKind, SessionTracker};
use crate::watch::ConnId;

impl SessionTracker {
    /// Returns the connections of the local sessions whose timeout `is_wanted`, in ascending order.
    pub(crate) fn local_conns(&self, is_wanted: impl Fn(Duration) -> bool) -> Vec<ConnId> {
        let local = self.sessions.iter().filter(|session| session.kind == SessionKind::Local);
        let mut conns: Vec<_> =
            local.filter_map(|session| session.conn.filter(|_| is_wanted(session.timeout()))).collect();
        conns.sort_unstable();
        conns
    }

    /// Makes the sessions local again whose upgrade may be lost with the leader. The client's next attempt to
    /// create an ephemeral znode repeats the upgrade.
    pub(crate) fn undo_upgrades(&mut self, now: Now) {
        let mut undone = Vec::new();
        for session in self.sessions.iter_mut().filter(|session| session.is_upgrading) {
            (session.kind, session.is_upgrading, session.closing) = (SessionKind::Local, false, false);
            undone.push(session.id);
        }
        undone.sort_unstable();
        for id in undone {
            self.touch(id, now);
        }
    }

    /// Records that the transaction that creates the global session `id` has been applied. If that upgrade had been
    /// undone, the client must resume its session through the leader, so its connection is returned for closing.
    pub(crate) fn apply_creation(&mut self, id: SessionId) -> Option<ConnId> {
        let session = self.find_mut(id)?;
        session.is_upgrading = false;
        match (session.kind, session.conn) {
            (SessionKind::Local, _) | (SessionKind::Remote, None) => self.forget(id)?.conn,
            _ => None,
        }
    }

    pub(crate) fn mark_read_only(&mut self, id: SessionId) {
        if let Some(session) = self.find_mut(id) {
            session.is_read_only = true;
        }
    }

    pub(crate) fn is_read_only(&self, id: SessionId) -> bool {
        self.find(id).is_some_and(|session| session.is_read_only)
    }

    /// Ends the sessions of read-only clients, and returns their connections.
    pub(crate) fn remove_read_only(&mut self) -> Vec<ConnId> {
        self.sessions.extract_if(|session| session.is_read_only).filter_map(|session| session.conn).collect()
    }
}
