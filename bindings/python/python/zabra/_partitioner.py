"""Divides a set among the members of a party, in the nodes that kazoo uses."""

# Without this, inspect.signature() would fail on the names that only type checkers import.
from __future__ import annotations

import contextlib
import os
import socket
import threading
from collections.abc import Callable, Iterable, Iterator
from typing import TYPE_CHECKING, Any

from zabra._types import SessionState
from zabra.exceptions import LockTimeout, ZabraError, _with_kazoos

if TYPE_CHECKING:
    from zabra._recipe_client import RecipeClient


class PartitionState:
    """The states of a `SetPartitioner`."""

    ALLOCATING = "ALLOCATING"
    ACQUIRED = "ACQUIRED"
    RELEASE = "RELEASE"
    FAILURE = "FAILURE"


def _round_robin(identifier: str, members: list[str], items: Iterable[Any]) -> list[Any]:
    return sorted(items)[sorted(members).index(identifier) :: len(members)]


class SetPartitioner:
    """Gives each member a share of a set, and holds a lock for each item of the share.

    While it is `acquired`, iterate over it for this member's items. When `release` becomes true, stop working on them and call
    `release_set()`, which begins the next allocation. After `failed`, create a new partitioner.
    """

    def __init__(
        self,
        client: RecipeClient,
        path: str,
        set: Iterable[Any],
        partition_func: Callable[[str, list[str], Any], Iterable[Any]] | None = None,
        identifier: str | None = None,
        time_boundary: float = 30,
        max_reaction_time: float = 1,
        state_change_event: threading.Event | None = None,
    ) -> None:
        """Joins the party. The set is divided once the members have stayed the same for `time_boundary` seconds.

        `partition_func(identifier, members, set)` returns this member's share. While it waits for a lock, the partitioner
        notices a change within `max_reaction_time` seconds. `state_change_event` is set at each change of `state`.
        """
        self.state = PartitionState.ALLOCATING
        self.state_change_event = state_change_event or client.handler.event_object()
        self._client = client
        self._path = path
        self._items = set
        self._divide = partition_func or _round_robin
        self._identifier = identifier or f"{socket.getfqdn()}-{os.getpid()}"
        self._quiet_time = time_boundary
        self._lock_timeout = max_reaction_time
        self._share: list[Any] = []
        self._locks: list[Any] = []
        self._mutex = client.handler.rlock_object()
        self._outdated = client.handler.event_object()
        self._acquired = client.handler.event_object()
        client.ensure_path(f"{path}/locks")
        self._party = client.ShallowParty(f"{path}/party", self._identifier)
        self._party.join()
        client.add_listener(self._on_state)
        client.handler.spawn(self._allocate)

    def __iter__(self) -> Iterator[Any]:
        """This member's items."""
        return iter(self._share)

    @property
    def allocating(self) -> bool:
        """Whether the set is being divided."""
        return self.state == PartitionState.ALLOCATING

    @property
    def acquired(self) -> bool:
        """Whether this member holds the locks of its items."""
        return self.state == PartitionState.ACQUIRED

    @property
    def release(self) -> bool:
        """Whether the members changed or the connection was lost, so that `release_set` must be called."""
        return self.state == PartitionState.RELEASE

    @property
    def failed(self) -> bool:
        """Whether the partitioner has ended: by `finish`, with the session, or because of an error."""
        return self.state == PartitionState.FAILURE

    def wait_for_acquire(self, timeout: float | None = 30) -> None:
        """Waits until `acquired` is true, at most for `timeout` seconds."""
        self._acquired.wait(timeout)

    def release_set(self) -> None:
        """Releases this member's items, and begins the next allocation."""
        with self._mutex:
            if self.failed or self.allocating:
                return
            self._enter(PartitionState.ALLOCATING)
            locks, self._locks = self._locks, []
        _release(locks)
        self._client.handler.spawn(self._allocate)

    def finish(self) -> None:
        """Releases this member's items, and leaves the party."""
        with self._mutex:
            self._enter(PartitionState.FAILURE)
            self._outdated.set()
            locks, self._locks = self._locks, []
        self._client.remove_listener(self._on_state)
        _release(locks)
        with contextlib.suppress(ZabraError):
            self._party.leave()

    def _enter(self, state: str) -> None:
        self.state = state
        if self.acquired:
            self._acquired.set()
        else:
            self._acquired.clear()
        self.state_change_event.set()

    def _on_state(self, state: str) -> None:
        if state != SessionState.CONNECTED:
            self._on_change(state)
        if state == SessionState.LOST:
            self._client.handler.spawn(self.finish)

    def _on_change(self, _cause: object) -> None:
        with self._mutex:
            self._outdated.set()
            if self.acquired:
                self._enter(PartitionState.RELEASE)

    def _allocate(self) -> None:
        try:
            while not self._try_to_allocate():
                pass
        except Exception:
            if not self.failed:
                self._client.logger.exception("the partitioner of %s failed", self._path)
                self.finish()

    def _try_to_allocate(self) -> bool:
        """Returns false if the members changed during the attempt."""
        with self._mutex:
            if not self.allocating:
                return True
            self._outdated.clear()
        self._client.retry(self._client.get_children, f"{self._path}/party", self._on_change)
        if self._outdated.wait(self._quiet_time):
            return False
        share = list(self._divide(self._identifier, list(self._party), self._items))
        locks = []
        try:
            for item in share:
                lock = self._client.Lock(f"{self._path}/locks/{item}")
                if not self._acquire(lock):
                    return False
                locks.append(lock)
            with self._mutex:
                if self._outdated.is_set():
                    return False
                self._share, self._locks, locks = share, locks, []
                self._enter(PartitionState.ACQUIRED)
                return True
        finally:
            _release(locks)

    def _acquire(self, lock: Any) -> bool:
        while not self._outdated.is_set():
            with contextlib.suppress(*_with_kazoos(LockTimeout)):
                if lock.acquire(timeout=self._lock_timeout):
                    return True
        return False


def _release(locks: list[Any]) -> None:
    for lock in locks:
        # A lock that was lost with its session needs no release.
        with contextlib.suppress(ZabraError):
            lock.release()
