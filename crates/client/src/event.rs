//! Watch events and session states.

use zabra_types::{EventType as NodeEventType, SessionId, SessionPassword, Zxid};

/// The state of the session. Mirrors `Watcher.Event.KeeperState`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum SessionState {
    /// Not connected to a server. The session may still be alive, and requests wait for a connection.
    Disconnected,
    /// Connected to a server that accepts reads and writes.
    Connected,
    /// Connected to a read-only server, which has lost its quorum.
    ConnectedReadOnly,
    /// The server has accepted SASL authentication. Reported once, and the session remains connected.
    SaslAuthenticated,
    /// Authentication failed, which ends the session.
    AuthFailed,
    /// The session has expired. Its ephemeral nodes have been or will be deleted.
    Expired,
    /// The client was closed.
    Closed,
}

impl SessionState {
    /// Returns `true` if the client is connected to a server, including a read-only one.
    pub const fn is_connected(self) -> bool {
        matches!(self, Self::Connected | Self::ConnectedReadOnly | Self::SaslAuthenticated)
    }

    /// Returns `true` if the session has ended. A client that is configured to renew expired sessions then
    /// opens a new session after an expiry.
    pub const fn is_over(self) -> bool {
        matches!(self, Self::AuthFailed | Self::Expired | Self::Closed)
    }

    /// Returns the name of this state in the Java client.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Disconnected => "Disconnected",
            Self::Connected => "SyncConnected",
            Self::ConnectedReadOnly => "ConnectedReadOnly",
            Self::SaslAuthenticated => "SaslAuthenticated",
            Self::AuthFailed => "AuthFailed",
            Self::Expired => "Expired",
            Self::Closed => "Closed",
        }
    }
}

/// The type of a watch event: a change to the watched node, or the end of the watch.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum EventType {
    /// The node was created.
    NodeCreated,
    /// The node was deleted.
    NodeDeleted,
    /// The node's data was set.
    NodeDataChanged,
    /// A child was created or deleted.
    NodeChildrenChanged,
    /// The watch was removed by `remove_watches`. No more events follow.
    Removed,
    /// The session ended, which also ends the watch. No more events follow.
    Session(SessionState),
}

impl EventType {
    /// Returns the name of this event type in the Java client, where session events have the type `None`.
    pub const fn name(self) -> &'static str {
        match self {
            Self::NodeCreated => NodeEventType::NodeCreated.name(),
            Self::NodeDeleted => NodeEventType::NodeDeleted.name(),
            Self::NodeDataChanged => NodeEventType::NodeDataChanged.name(),
            Self::NodeChildrenChanged => NodeEventType::NodeChildrenChanged.name(),
            Self::Removed => "WatchRemoved",
            Self::Session(_) => "None",
        }
    }

    /// Returns `true` if this event terminates the watch, even a persistent one. No more events follow such
    /// an event.
    pub const fn is_end(self) -> bool {
        matches!(self, Self::Removed | Self::Session(_))
    }
}

impl From<NodeEventType> for EventType {
    fn from(sent: NodeEventType) -> Self {
        match sent {
            NodeEventType::NodeCreated => Self::NodeCreated,
            NodeEventType::NodeDeleted => Self::NodeDeleted,
            NodeEventType::NodeDataChanged => Self::NodeDataChanged,
            NodeEventType::NodeChildrenChanged => Self::NodeChildrenChanged,
        }
    }
}

/// An event reporting that a watch fired or ended. Mirrors `WatchedEvent`.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct WatchEvent {
    /// The type of the event.
    pub kind: EventType,
    /// The path of the affected node, relative to the chroot of the client that set the watch. For an event
    /// that ends the watch, this is the watched path.
    pub path: String,
    /// The zxid of the transaction that caused the event. It is `None` if the server is older than 3.9, if
    /// the change happened while the client was disconnected, or if the event reports the end of the watch.
    pub zxid: Option<Zxid>,
    /// The session state when the event arrived.
    pub state: SessionState,
}

impl WatchEvent {
    /// Creates the final event for a watcher of `path`.
    pub(crate) fn end(path: &str, kind: EventType, state: SessionState) -> Self {
        Self { kind, path: path.to_owned(), zxid: None, state }
    }
}

/// The id and password needed to resume a session in another process. See `Client::ticket` and
/// `ClientBuilder::session`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SessionTicket {
    /// The session id.
    pub id: SessionId,
    /// The password that servers require to resume the session. It can be computed from the id, so it
    /// provides no security.
    pub password: SessionPassword,
}
