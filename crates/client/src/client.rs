//! The [`Client`] type, which is a handle to a shared session. Each handle has its own settings, such as the
//! chroot.

use crate::core::{Failure, Reply};
use crate::handle::Session;
use crate::pending::from_failure;
use crate::view::View;
use crate::{Acl, ConnectString, Error, Perms, RetryPolicy, SessionState, SessionTicket, StateStream};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::oneshot;
use zabra_proto::OpCode;
use zabra_types::{SessionId, Zxid};

/// A client for Apache ZooKeeper or Zabra that holds one session. Mirrors Java's `ZooKeeper` class.
///
/// Clones share the session. The session is closed by [`Client::close`] or when the last clone is dropped. If
/// it expires, the client opens a new one, unless that is disabled with
/// [`ClientBuilder::renew_expired`](crate::ClientBuilder::renew_expired).
///
/// Requests are sent and executed in the order of their `send` calls, across all clones and views. When the
/// connection breaks, all in-flight requests fail, and a request can have been executed only if all earlier
/// ones were. The client never resends a request unless the caller asks for retries.
#[derive(Clone, Debug)]
pub struct Client {
    pub(crate) session: Session,
    pub(crate) view: View,
}

impl Client {
    /// Returns the current session state.
    pub fn state(&self) -> SessionState {
        self.session.state()
    }

    /// Returns a stream of all future changes of [`Client::state`], in order.
    pub fn states(&self) -> StateStream {
        self.session.states()
    }

    /// Returns the session id, or [`SessionId::NONE`] if there is currently no session.
    pub fn session_id(&self) -> SessionId {
        self.session.session_id()
    }

    /// Returns whether the client opens a new session when its session expires. See
    /// [`ClientBuilder::renew_expired`](crate::ClientBuilder::renew_expired).
    pub fn renews_expired(&self) -> bool {
        self.session.renews_expired()
    }

    /// Returns the session id and password that another client needs to resume this session. Call this before
    /// [`Client::detach`].
    pub fn ticket(&self) -> SessionTicket {
        self.session.ticket()
    }

    /// Returns the negotiated session timeout, or the requested one until a server has responded.
    pub fn session_timeout(&self) -> Duration {
        self.session.timeout()
    }

    /// Returns the highest zxid seen in a reply in the current session, or zero before the first reply.
    pub fn last_zxid(&self) -> Zxid {
        self.session.last_zxid()
    }

    /// Returns the address of the server that the client is connected to, if any.
    pub fn server(&self) -> Option<SocketAddr> {
        self.session.server()
    }

    /// Returns a human-readable description of the most recent connection error, or `None` if there has been
    /// none.
    pub fn obstacle(&self) -> Option<String> {
        self.session.obstacle()
    }

    /// Returns a client for the same session whose paths are relative to `path`.
    ///
    /// # Errors
    /// Fails if `path` is not a valid znode path.
    pub fn chroot(&self, path: &str) -> Result<Self, Error> {
        Ok(Self { session: self.session.clone(), view: self.view.below(path)? })
    }

    /// Returns a client that is pinned to the current session. Once that session ends, its requests fail with
    /// [`Error::SessionExpired`], even if a new session has been opened. Use it for work that depends on
    /// ephemeral nodes.
    #[must_use]
    pub fn pinned(&self) -> Self {
        let pinned = Some(self.session.incarnation());
        Self { session: self.session.clone(), view: View { pinned, ..self.view.clone() } }
    }

    /// Returns a client for the same session that retries requests after transient errors.
    #[must_use]
    pub fn retrying(&self, policy: RetryPolicy) -> Self {
        let retry = Some(Arc::new(policy));
        Self { session: self.session.clone(), view: View { retry, ..self.view.clone() } }
    }

    /// Returns a client for the same session that uses `acl` as the default ACL for new nodes, including
    /// automatically created parents. Otherwise, nodes are created with all permissions for `world:anyone`.
    /// Recipes that are given the returned client also use this ACL.
    #[must_use]
    pub fn with_acl(&self, acl: impl IntoIterator<Item = Acl>) -> Self {
        let acl = Some(acl.into_iter().collect());
        Self { session: self.session.clone(), view: View { acl, ..self.view.clone() } }
    }

    /// Returns the ACL used for nodes that are created without an explicit one. See [`Client::with_acl`].
    pub fn default_acl(&self) -> Vec<Acl> {
        self.view.acl.as_ref().map_or_else(|| vec![Acl::world(Perms::ALL)], |acl| acl.to_vec())
    }

    /// Replaces the server list. The client may move to another server, with a probability chosen to balance
    /// the load across many clients. In-flight requests complete before it moves. A chroot in `servers` is
    /// ignored. Mirrors `ZooKeeper.updateServerList`.
    ///
    /// # Errors
    /// Fails if the connect string is invalid.
    pub fn update_servers(&self, servers: &str) -> Result<(), Error> {
        let parsed: ConnectString = servers.parse().map_err(bad_connect_string)?;
        self.session.update_servers(parsed.hosts);
        Ok(())
    }

    /// Sends credentials on the current connection and all later ones, and waits until a server has accepted
    /// them.
    ///
    /// # Errors
    /// Fails if the server rejects the credentials, which also shuts down the client.
    pub async fn add_auth(&self, scheme: &str, auth: &[u8]) -> Result<(), Error> {
        await_completion(self.session.add_auth(scheme, auth), OpCode::Auth).await
    }

    /// Closes the session after all earlier requests have completed. When this returns, the session's
    /// ephemeral nodes have been deleted and all clones of the client are closed.
    ///
    /// # Errors
    /// Fails if no server confirmed the close. The session then expires after its timeout.
    pub async fn close(&self) -> Result<(), Error> {
        await_completion(self.session.close(), OpCode::CloseSession).await
    }

    /// Disconnects after all earlier requests have completed, but leaves the session open. Another client can
    /// resume it with its [`Client::ticket`] before it times out. All clones of this client are closed.
    ///
    /// # Errors
    /// Currently never fails.
    pub async fn detach(&self) -> Result<(), Error> {
        await_completion(self.session.detach(), OpCode::CloseSession).await
    }
}

pub(crate) fn bad_connect_string(error: crate::ConnectStringError) -> Error {
    Error::BadArgument(zabra_types::chain(&error))
}

async fn await_completion(
    answer: oneshot::Receiver<Result<Reply, Failure>>,
    op: OpCode,
) -> Result<(), Error> {
    // If the driver has stopped, the session is closed.
    match answer.await.unwrap_or(Err(Failure::SessionClosed)) {
        Ok(_) => Ok(()),
        Err(failure) => Err(from_failure(failure, op, String::new())),
    }
}
