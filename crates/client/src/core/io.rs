//! The inputs and outputs of the client's sans-I/O state machine.

use crate::core::call::{Call, CallId, Failure, Incarnation, Reply};
use crate::core::hosts::Host;
use crate::core::watches::{WatchNotification, WatcherId};
use crate::event::{SessionState, SessionTicket};
use crate::sasl::SaslMechanism;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

/// The configuration of the client's state machine.
#[derive(Clone, Debug)]
pub(crate) struct CoreOptions {
    /// The requested session timeout.
    pub(crate) session_timeout: Duration,
    /// The timeout for each step of connecting to one server. If `None`, the session timeout divided by the
    /// number of servers.
    pub(crate) connect_timeout: Option<Duration>,
    /// The maximum time a request waits for a connection. If `None`, it waits until the session ends.
    pub(crate) connect_within: Option<Duration>,
    /// Whether the client may connect to a read-only server.
    pub(crate) read_only: bool,
    /// Whether to open a new session when the session expires.
    pub(crate) renew_expired: bool,
    /// Whether one-shot watches are restored after a reconnect.
    pub(crate) reset_watches: bool,
    /// Whether servers are tried in random order.
    pub(crate) shuffle: bool,
    /// The maximum request size in bytes.
    pub(crate) packet_len_max: usize,
    /// An existing session to resume.
    pub(crate) ticket: Option<SessionTicket>,
    /// Credentials to send to every server.
    pub(crate) auth: Vec<Credentials>,
    /// The SASL mechanism to authenticate with before sending any request.
    pub(crate) sasl: Option<Arc<dyn SaslMechanism>>,
}

/// An authentication scheme and its secret.
#[derive(Clone, PartialEq, Eq)]
pub(crate) struct Credentials {
    pub(crate) scheme: String,
    pub(crate) auth: Vec<u8>,
}

impl std::fmt::Debug for Credentials {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        // Keep the secret out of logs.
        write!(f, "Credentials({})", self.scheme)
    }
}

/// An input to the client's state machine, other than received bytes and timer expiry.
#[derive(Debug)]
pub(crate) enum Input {
    /// Submits a request.
    Submit(Call),
    /// Adds credentials to send on the current connection and all later ones.
    AddAuth(CallId, Credentials),
    /// Unregisters a watcher after the application has dropped the receiver for its events.
    RemoveWatcher(WatcherId),
    /// Replaces the server list.
    UpdateServers(Vec<Host>),
    /// Closes the session after all earlier requests have been sent. The call id is `None` if no caller is
    /// waiting for the result.
    Close(Option<CallId>),
    /// Disconnects after all earlier requests, without closing the session.
    Detach(CallId),
    /// The result of [`Output::Resolve`]: the addresses of a server's host name, or an empty list if the
    /// lookup failed or found none.
    Resolved(Vec<SocketAddr>),
    /// The result of [`Output::Dial`]: whether the connection was established.
    Dialled(bool),
    /// The connection closed, either unexpectedly or after [`Output::Hangup`].
    Closed {
        /// The number of bytes written to the socket on this connection.
        written: u64,
    },
    /// The result of [`Output::Probe`]: whether the server is in read-write mode.
    Probed(bool),
}

/// An action that the client's state machine asks the I/O task to perform. Actions must be performed in
/// order. Only one of [`Output::Resolve`], [`Output::Dial`] and [`Output::Hangup`] runs at a time: a new one
/// cancels the one in progress. Bytes to send are obtained separately, from [`super::Core::take_outbox`].
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Output {
    /// Resolve the host name and respond with [`Input::Resolved`].
    Resolve(Host),
    /// Connect and respond with [`Input::Dialled`].
    Dial(Host, SocketAddr),
    /// Asks the I/O task to close the connection or cancel the connection attempt. If a connection was open,
    /// the task must respond immediately with [`Input::Closed`].
    Hangup,
    /// Check on a separate connection whether a server is read-only (`isro`), and respond with
    /// [`Input::Probed`].
    Probe(Host),
    /// A request has completed. Deliver its reply or failure to the caller.
    Done(CallId, Result<Reply, Failure>),
    /// Deliver an event to a watcher.
    Event(WatcherId, WatchNotification),
    /// A watcher will receive no more events.
    Unwatched(WatcherId),
    /// The session or its state changed.
    Status(Status),
    /// A human-readable description of a connection error.
    ConnectionError(String),
    /// The client has shut down. No more outputs follow.
    Ended,
}

/// A snapshot of the session's status, as exposed to users.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Status {
    pub(crate) state: SessionState,
    pub(crate) ticket: SessionTicket,
    /// The negotiated session timeout, or the requested one until a server has responded.
    pub(crate) timeout: Duration,
    pub(crate) incarnation: Incarnation,
    pub(crate) server: Option<SocketAddr>,
}
