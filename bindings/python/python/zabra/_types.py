"""What operations result in, under the names and with the fields that kazoo has for it."""

from __future__ import annotations

from typing import Any, NamedTuple


class ZnodeStat(NamedTuple):
    """What the server keeps about a node besides its data."""

    czxid: int
    mzxid: int
    ctime: int
    mtime: int
    version: int
    cversion: int
    aversion: int
    ephemeralOwner: int  # noqa: N815 as everywhere
    dataLength: int  # noqa: N815
    numChildren: int  # noqa: N815
    pzxid: int

    @property
    def created(self) -> float:
        """When it was created, in seconds since 1970."""
        return self.ctime / 1000.0

    @property
    def last_modified(self) -> float:
        """When its data was set last, in seconds since 1970."""
        return self.mtime / 1000.0

    @property
    def acl_version(self) -> int:
        """How often its ACL was set."""
        return self.aversion

    @property
    def children_version(self) -> int:
        """How often a child was created or deleted."""
        return self.cversion

    @property
    def children_count(self) -> int:
        """How many children it has."""
        return self.numChildren

    @property
    def data_length(self) -> int:
        """The bytes of its data."""
        return self.dataLength

    @property
    def owner_session_id(self) -> int | None:
        """The session that an ephemeral node ends with."""
        return self.ephemeralOwner or None

    @property
    def creation_transaction_id(self) -> int:
        """The transaction that created it."""
        return self.czxid

    @property
    def last_modified_transaction_id(self) -> int:
        """The transaction that set its data last."""
        return self.mzxid


class EventType:
    """What happened to a watched node."""

    NONE = "NONE"
    CREATED = "CREATED"
    DELETED = "DELETED"
    CHANGED = "CHANGED"
    CHILD = "CHILD"


class SessionState:
    """How a client stands: connected, without a server for the moment, or without its session."""

    CONNECTED = "CONNECTED"
    SUSPENDED = "SUSPENDED"
    LOST = "LOST"


KazooState = SessionState


class KeeperState:
    """The state of a client in more detail, as `client_state` reports it."""

    CONNECTING = "CONNECTING"
    CONNECTED = "CONNECTED"
    CONNECTED_RO = "CONNECTED_RO"
    EXPIRED_SESSION = "EXPIRED_SESSION"
    AUTH_FAILED = "AUTH_FAILED"
    CLOSED = "CLOSED"


class WatchedEvent(NamedTuple):
    """An event, as the functions that watch are called with it."""

    type: str
    state: str
    path: str


_EVENTS = {
    "NodeCreated": EventType.CREATED,
    "NodeDeleted": EventType.DELETED,
    "NodeDataChanged": EventType.CHANGED,
    "NodeChildrenChanged": EventType.CHILD,
}

_STATES = {
    "SyncConnected": SessionState.CONNECTED,
    "ConnectedReadOnly": SessionState.CONNECTED,
    "SaslAuthenticated": SessionState.CONNECTED,
    "Disconnected": SessionState.SUSPENDED,
}


_KEEPER_STATES = {
    "Disconnected": KeeperState.CONNECTING,
    "SyncConnected": KeeperState.CONNECTED,
    "SaslAuthenticated": KeeperState.CONNECTED,
    "ConnectedReadOnly": KeeperState.CONNECTED_RO,
    "Expired": KeeperState.EXPIRED_SESSION,
    "AuthFailed": KeeperState.AUTH_FAILED,
}


def keeper_state_of(name: str) -> str:
    """The `KeeperState` for a name that `zabra_client` has."""
    return _KEEPER_STATES.get(name, KeeperState.CLOSED)


def kazoo_event_of(kind: str, state: str, path: str) -> WatchedEvent:
    """The event as kazoo reports it: with a `KeeperState`, and without a path at the end of a session."""
    where: Any = path if kind in _EVENTS else None
    return WatchedEvent(_EVENTS.get(kind, EventType.NONE), keeper_state_of(state), where)


def state_of(name: str) -> str:
    """The state for a name that `zabra_client` has."""
    return _STATES.get(name, SessionState.LOST)


def event_of(kind: str, state: str, path: str) -> WatchedEvent:
    """The event for names that `zabra_client` has."""
    return WatchedEvent(_EVENTS.get(kind, EventType.NONE), state_of(state), path)
