//! Test hooks on a running server: expire sessions early, drop connections, and query its state.

use std::sync::Arc;

use zabra_node::{Expired, SessionKind};
use zabra_types::SessionId;
use zabra_zab::Role;

use crate::server::Server;
use crate::state::conns::Conn;
use crate::submit;

/// A server's current role.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Standing {
    /// Standalone: not a member of an ensemble.
    Alone,
    /// Not serving clients: electing a leader or synchronizing with one.
    Looking,
    /// The leader of the ensemble.
    Leading,
    /// A follower.
    Following,
    /// An observer.
    Observing,
}

impl Server {
    /// Expires a session as if its timeout had elapsed. Returns false if the session is unknown or already
    /// closing, or if this server is a follower or observer and the leader is responsible for expiring the
    /// session.
    ///
    /// The session is closed by an ordinary transaction; use [`Server::has_session`] to see when that has
    /// been applied.
    pub fn expire(&self, session: SessionId) -> bool {
        let core = self.core();
        let mut serving_state = core.serving_state.lock();
        let expired = serving_state.serving.expire_now(&core.rules.context(&core.db.tree.read()), session);
        if let Some(Expired { conn, .. }) = expired {
            core.stats.stale_sessions_expired.increment();
            if let Some(conn) = conn.and_then(|conn| core.conns.get(conn)) {
                conn.abort();
            }
        }
        submit::release_and_notify(core, serving_state);
        expired.is_some()
    }

    /// Returns whether the session exists, according to the transactions that this server has applied.
    pub fn has_session(&self, session: SessionId) -> bool {
        let core = self.core();
        let serving_state = core.serving_state.lock();
        serving_state.serving.sessions().kind(session) == Some(SessionKind::Local)
            || core.db.tree.read().session_timeout(session).is_some()
    }

    /// Drops a session's connection without closing the session. Returns false if the session is not
    /// connected to this server.
    pub fn cut(&self, session: SessionId) -> bool {
        let of_session = |conn: &Arc<Conn>| conn.session() == session;
        self.core().conns.all().into_iter().filter(of_session).map(|conn| conn.abort()).count() > 0
    }

    /// Drops all client connections and returns how many there were.
    pub fn cut_all(&self) -> usize {
        self.core().conns.all().into_iter().map(|conn| conn.abort()).count()
    }

    /// Returns this server's current role.
    pub fn standing(&self) -> Standing {
        let Some(ensemble) = &self.core().ensemble else { return Standing::Alone };
        match ensemble.role() {
            Role::Leading(_) => Standing::Leading,
            Role::Following { .. } => Standing::Following,
            Role::Observing { .. } => Standing::Observing,
            Role::Looking | Role::PreparingToLead | Role::Synchronizing(_) => Standing::Looking,
        }
    }

    /// Returns whether the server is currently serving clients.
    pub fn is_serving(&self) -> bool {
        self.core().lifecycle.accepts_clients()
    }

    /// Returns the fatal error that stopped the server, if any.
    pub fn failure(&self) -> Option<String> {
        self.core().lifecycle.failure().borrow().clone()
    }
}
