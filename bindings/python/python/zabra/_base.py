"""What the client for threads and the one for asyncio have in common."""

from __future__ import annotations

import inspect
import os
import weakref
from collections.abc import Callable, Iterable
from functools import cached_property
from typing import Any, Generic, Protocol, TypeVar

from zabra import _native
from zabra._connection import Connection
from zabra._types import SessionState, keeper_state_of, state_of
from zabra.exceptions import ConnectionClosedError
from zabra.security import ACL, plain

T = TypeVar("T")

_clients: weakref.WeakSet[BaseClient] = weakref.WeakSet()
_of_parent: list[object] = []


def normal(path: str, sequence: bool = False) -> str:
    """A path with one slash where there are several, and none at the end, as kazoo's methods take it."""
    if not isinstance(path, str):
        raise TypeError(f"path must be a str, not {type(path).__name__}")
    if "//" not in path and path[:1] == "/" and (path[-1:] != "/" or path == "/"):
        return path
    parts = [part for part in path.split("/") if part]
    # The numbers alone may be the name of a sequential node.
    return "/" + "/".join([*parts, ""] if sequence and path.endswith("/") else parts)


def takes_event(func: Callable[..., object]) -> bool:
    """Whether the function of a `DataWatch` accepts the event as a third argument."""
    try:
        inspect.signature(func).bind("data", "stat", "event")
    except (TypeError, ValueError):
        # It takes only two, or is built in and does not tell.
        return False
    return True


def watcher(watch: T, needed: bool = False) -> T:
    """Refuses a watch that is no function: it would fail only at the event, where nobody catches it."""
    if (needed or watch is not None) and not callable(watch):
        raise TypeError(f"a watch must be callable, not {type(watch).__name__}")
    return watch


class BaseClient:
    """The session of a client, and the ACL of what it creates."""

    def __init__(self, connection: Connection, default_acl: Iterable[ACL] | None) -> None:
        self._connection = connection
        # The session without the chroot and the default ACL, and with them.
        self._root: _native.Client | None = None
        self._native: _native.Client | None = None
        self._held: dict[object, Any] = {}
        self.default_acl = default_acl
        _clients.add(self)

    @property
    def native(self) -> _native.Client:
        """The native part, once the client was started."""
        native = self._native
        if native is None:
            raise ConnectionClosedError("the client was not started in this process, or was stopped: call start()")
        return native

    @property
    def default_acl(self) -> Iterable[ACL] | None:
        """The ACL of every node that is given none, parents and the nodes of recipes included. Without one they are open."""
        return self._default_acl

    @default_acl.setter
    def default_acl(self, acl: Iterable[ACL] | None) -> None:
        self._default_acl = None if acl is None else list(acl)
        self._use(self._root)

    @property
    def chroot(self) -> str:
        """The prefix of all paths, or an empty string."""
        return self._connection.chroot

    @chroot.setter
    def chroot(self, path: str) -> None:
        self._connection.chroot = normal(path or "/").rstrip("/")
        self._use(self._root)

    def unchroot(self, path: str) -> str:
        """A path without the chroot. A path outside of the chroot is returned unchanged."""
        is_inside = f"{path}/".startswith(f"{self.chroot}/")
        return path[len(self.chroot) :] or "/" if is_inside else path

    @cached_property
    def hosts(self) -> list[tuple[str, int]]:
        """The names and ports of the servers."""
        return _native.parse_hosts(self._connection.servers)

    @property
    def auth_data(self) -> frozenset[tuple[str, str]]:
        """The schemes and credentials that the client sends to each server. Assigning adds to them for the next `start`."""
        return frozenset(self._connection.auth)

    @auth_data.setter
    def auth_data(self, entries: Iterable[tuple[str, str]] | None) -> None:
        self._connection.add_auth_data(entries)

    @property
    def connected(self) -> bool:
        """Whether there is a server right now."""
        return self.state == SessionState.CONNECTED

    @property
    def client_state(self) -> str:
        """One of `KeeperState`."""
        native = self._native
        return keeper_state_of("Closed" if native is None else native.state())

    @property
    def last_zxid(self) -> int:
        """The highest zxid in a reply to a request of this session, or 0."""
        native = self._native
        return 0 if native is None else native.last_zxid()

    @property
    def state(self) -> str:
        """One of `SessionState`."""
        return SessionState.LOST if self._native is None else state_of(self._native.state())

    @property
    def client_id(self) -> tuple[int, bytes] | None:
        """The number of the session and its password."""
        return None if self._native is None else self._native.ticket()

    def _begin(self, ticket: tuple[int, bytes] | None = None) -> _native.Client:
        self._held = {}
        self._use(self._connection.begin(ticket))
        return self.native

    def _use(self, root: _native.Client | None) -> None:
        self._native = None if root is None else _with_acl(root.chroot(self.chroot or "/"), self._default_acl)
        self._root = root

    def _leave_to_parent(self) -> list[object]:
        """Becomes a stopped client after a fork. Returns the objects that must not be dropped in this process."""
        kept: list[object] = [self._root, self._native, self._held]
        self._root, self._native, self._held = None, None, {}
        return kept

    def _creating(self, acl: Iterable[ACL] | None) -> _native.Client:
        """The native part, such that nodes and their missing parents get this ACL."""
        return _with_acl(self.native, acl)


class _Holder(Protocol):
    _held: dict[object, Any]


class _Recipe(Protocol):
    @property
    def _client(self) -> _Holder: ...


class Held(Generic[T]):
    """A recipe's attribute for the native handle whose end releases a lock or a membership.

    The client keeps the handle, so it outlives a recipe that nobody keeps, and no forked process takes it for its own.
    """

    def __get__(self, recipe: _Recipe, kind: type | None = None) -> T | None:
        """The handle, if the recipe has one in this process."""
        # Whoever lists the attributes of a class comes without a recipe.
        return None if recipe is None else recipe._client._held.get(recipe)

    def __set__(self, recipe: _Recipe, handle: T | None) -> None:
        """Has the client keep a handle, or let go of it."""
        if handle is None:
            recipe._client._held.pop(recipe, None)
        else:
            recipe._client._held[recipe] = handle


def _with_acl(native: _native.Client, acl: Iterable[ACL] | None) -> _native.Client:
    entries = plain(acl)
    return native.with_acl(entries) if entries else native


def _begin_child() -> None:
    """Lets the clients of a forked process be stopped ones: the sessions stay the parent's."""
    for client in _clients:
        # Forgetting them would call on threads that are not here.
        _of_parent.extend(client._leave_to_parent())


os.register_at_fork(after_in_child=_begin_child)
