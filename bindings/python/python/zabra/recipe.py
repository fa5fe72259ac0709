"""Recipes with kazoo's methods, in the same znodes as kazoo's: programs of both kinds may share them."""

from __future__ import annotations

import contextlib
import functools
import posixpath
import struct
import time
from collections.abc import Callable, Iterable, Iterator
from types import TracebackType
from typing import TYPE_CHECKING, Any, TypeVar

from zabra import _native
from zabra._base import Held, normal, takes_event
from zabra._dispatch import Call, Pending
from zabra._lease import MultiNonBlockingLease as MultiNonBlockingLease
from zabra._lease import NonBlockingLease as NonBlockingLease
from zabra._partitioner import PartitionState as PartitionState
from zabra._partitioner import SetPartitioner as SetPartitioner
from zabra._persistent_lock import PersistentGuard
from zabra._session import blocking_watcher
from zabra._types import EventType, WatchedEvent, ZnodeStat
from zabra.exceptions import (
    BadArgumentsError,
    BadVersionError,
    CancelledError,
    ConnectionClosedError,
    ConnectionLoss,
    LockTimeout,
    LostError,
    NoNodeError,
    SessionExpiredError,
    ZabraError,
)

if TYPE_CHECKING:
    from typing_extensions import Self

    from zabra._recipe_client import RecipeClient

T = TypeVar("T")


def _of_session(client: RecipeClient, make: Callable[[_native.Client], T]) -> Callable[[], T]:
    """A getter for the native part of a recipe, made at its first use after each `start` of the client."""
    latest = functools.lru_cache(maxsize=1)(make)
    return lambda: latest(client.native)


def _data_of(identifier: object) -> bytes:
    return identifier if isinstance(identifier, bytes) else str(identifier or "").encode()


class Lock:
    """One at a time: `with client.Lock("/lock"):`.

    After a lost connection or a long pause others may hold it: `is_held` tells what is known, and `fence` is a number that grows
    with every holder, for what the lock protects to refuse older ones.
    """

    _kind = "exclusive"
    _leases = 1
    _guard: Held[_native.Guard | PersistentGuard] = Held()

    def __init__(
        self, client: RecipeClient, path: str, identifier: str | None = None, extra_lock_patterns: Iterable[str] = ()
    ) -> None:
        """`identifier` is what others see in `contenders`.

        Every sequential child of `path` counts as a contender, which includes those that `extra_lock_patterns` would match.
        """
        self._client = client
        self.client: Any = client
        self.path = path
        self.data = data = _data_of(identifier)
        self.cancelled = False
        self._native = _of_session(client, lambda native: _native.Lock(native, normal(path), self._kind, data, self._leases))
        self._attempts: list[Pending] = []
        self._acquiring = client.handler.lock_object()

    def acquire(self, blocking: bool = True, timeout: float | None = None, ephemeral: bool = True) -> bool:
        """Waits until it is ours. Raises `LockTimeout` after `timeout` seconds, and `CancelledError` after `cancel`.

        Without `ephemeral`, the lock outlives the session and only `release` frees it.
        """
        timeout = timeout if blocking else 0
        if not self._client._like_kazoo:
            return self._enter(blocking, timeout, ephemeral)
        # With kazoo, threads that share the object take turns, and a timeout of that wait is no exception.
        started = time.monotonic()
        if not self._acquiring.acquire(True, -1 if timeout is None else max(timeout, 0)):
            return False
        try:
            while self.is_acquired:
                if timeout is not None and time.monotonic() - started >= timeout:
                    return False
                self._client.handler.sleep_func(0.005)
            return self._enter(blocking, timeout and timeout - (time.monotonic() - started), ephemeral)
        finally:
            self._acquiring.release()

    def _enter(self, blocking: bool, timeout: float | None, ephemeral: bool) -> bool:
        guard: _native.Guard | PersistentGuard | None
        try:
            self._check_cancelled()
            if ephemeral:
                guard = self._enter_ephemeral(timeout)
            else:
                guard = PersistentGuard(self._client, normal(self.path), self._kind == "read", self.data)
                guard = guard if guard.acquire(timeout, self._check_cancelled) else None
        except CancelledError:
            self.cancelled = False
            self._let_node_go()
            raise
        if guard is None and blocking:
            self._let_node_go()
            raise LockTimeout(f"could not acquire {self.path} within {timeout} s")
        if guard is not None:
            self._guard = guard
        return guard is not None

    def _enter_ephemeral(self, timeout: float | None) -> _native.Guard | None:
        attempt = self._client._dispatcher.submit(Call(self._native().enter(timeout)))
        self._attempts.append(attempt)
        try:
            # `cancel` may have run before the attempt was listed.
            if self.cancelled:
                self.cancel()
            guard: _native.Guard | None = attempt.wait()
            return guard
        finally:
            self._attempts.remove(attempt)

    def _let_node_go(self) -> None:
        """Gives the background deletion of an abandoned node one round trip, so that it precedes the caller's next request."""
        if self._client.connected:
            with contextlib.suppress(ZabraError):
                self._client.sync("/")

    def _check_cancelled(self) -> None:
        if self.cancelled:
            raise self._cancellation()

    def _cancellation(self) -> CancelledError:
        return CancelledError(f"the wait for {self.path} was cancelled")

    def cancel(self) -> None:
        """Makes a waiting `acquire` raise `CancelledError`, or else the next one."""
        self.cancelled = True
        for attempt in list(self._attempts):
            attempt.abort(self._cancellation())

    def release(self) -> bool:
        """Gives it back; false if it was not ours. With `zabra.Client`, it raises `LostError` if the lock had been lost."""
        guard = self._guard
        if isinstance(guard, PersistentGuard):
            guard.release()
        self._guard = None
        if isinstance(guard, _native.Guard):
            try:
                self._client._wait(guard.release())
            except LostError:
                if not self._client._like_kazoo:
                    raise
        return guard is not None

    @property
    def node(self) -> str | None:
        """The name of the node, while the lock is acquired."""
        guard = self._guard
        return None if guard is None else posixpath.basename(guard.path() or "")

    @property
    def is_acquired(self) -> bool:
        """Whether it was acquired and not released."""
        return self._guard is not None

    @property
    def is_held(self) -> bool:
        """Whether it is ours for certain: not while the connection is lost."""
        return self._guard is not None and self._guard.is_held()

    @property
    def fence(self) -> int | None:
        """The fencing token, while it is acquired."""
        return None if self._guard is None else self._guard.fence()

    def contenders(self) -> list[str]:
        """Who holds it and who waits, in their order."""
        return self._client._wait(self._native().contenders())

    def __enter__(self) -> Self:
        """Acquires."""
        self.acquire()
        return self

    def __exit__(self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None) -> None:
        """Releases."""
        self.release()


class ReadLock(Lock):
    """Many at a time, and none while somebody has the `WriteLock` of the same path."""

    _kind = "read"


class WriteLock(Lock):
    """One at a time, and no `ReadLock` of the same path meanwhile."""

    _kind = "write"


class Semaphore(Lock):
    """So many at a time."""

    _kind = "counted"

    def __init__(self, client: RecipeClient, path: str, identifier: str | None = None, max_leases: int = 1) -> None:
        """All that share a path must agree on `max_leases`."""
        self._leases = max_leases
        super().__init__(client, path, identifier)

    @property
    def max_leases(self) -> int:
        """How many may hold it at a time."""
        return self._leases

    def acquire(self, blocking: bool = True, timeout: float | None = None, ephemeral: bool = True) -> bool:
        """As for `Lock`, but an earlier `cancel` has no effect. With `KazooClient`, a holder gets true at once."""
        if not ephemeral:
            raise BadArgumentsError("the leases of a semaphore are always ephemeral")
        self.cancelled = False
        if self._client._like_kazoo and self.is_held:
            return True
        return self._enter(blocking, timeout if blocking else 0, ephemeral)

    def lease_holders(self) -> list[str]:
        """Who has it."""
        return self.contenders()


class Election:
    """Work that one program at a time does."""

    def __init__(self, client: RecipeClient, path: str, identifier: str | None = None) -> None:
        """`identifier` is what others see in `contenders`."""
        self.lock = Lock(client, path, identifier)

    def run(self, func: Callable[..., T], *args: Any, **kwargs: Any) -> T | None:
        """Waits until this program leads, calls a function, and lets the next one lead. Returns `None` after `cancel`."""
        if not callable(func):
            raise BadArgumentsError(f"the leader function must be callable, not {type(func).__name__}")
        try:
            self.lock.acquire()
        except CancelledError:
            return None
        try:
            return func(*args, **kwargs)
        finally:
            self.lock.release()

    def cancel(self) -> None:
        """Makes `run` return if it is still waiting. A leader is not interrupted."""
        self.lock.cancel()

    def contenders(self) -> list[str]:
        """Who leads and who waits, in their order."""
        return self.lock.contenders()


class Counter:
    """A number that many add to: `counter += 2`."""

    def __init__(self, client: RecipeClient, path: str, default: float = 0, support_curator: bool = False) -> None:
        """A number that is not there counts as `default`, whose type is that of the counter.

        With `support_curator` it is stored as Curator's `SharedCount` does, and not as text.
        """
        if support_curator and not isinstance(default, int):
            raise TypeError(f"support_curator needs an int as the default, not {type(default).__name__}")
        self._client = client
        self.client: Any = client
        self.path = path
        self.default = default
        self.support_curator = support_curator
        self.pre_value: Any = None
        self.post_value: Any = None
        self._native = _of_session(client, lambda native: _native.Counter(native, normal(path)))
        self._is_native = type(default) is int and default == 0 and not support_curator

    @property
    def value(self) -> Any:
        """The number."""
        return self._client._wait(self._native().get()) if self._is_native else self._read()[0]

    def __add__(self, delta: float) -> Self:
        """Adds; `pre_value` and `post_value` are the numbers before and after."""
        if not isinstance(delta, type(self.default)):
            raise TypeError(f"the counter {self.path} holds {type(self.default).__name__}, not {type(delta).__name__}")
        if self._is_native:
            self.pre_value, self.post_value = self._client._wait(self._native().add(int(delta)))
            return self
        while True:
            before, version = self._read()
            after = before + delta
            # A lost connection is raised and not retried, because the write may have happened.
            with contextlib.suppress(BadVersionError):
                self._client.set(self.path, struct.pack(">i", after) if self.support_curator else str(after).encode(), version)
                self.pre_value, self.post_value = before, after
                return self

    def __sub__(self, delta: float) -> Self:
        """Subtracts."""
        return self + -delta

    def _read(self) -> tuple[Any, int]:
        try:
            data, stat = self._client.retry(self._client.get, self.path)
        except NoNodeError:
            self._client.ensure_path(self.path)
            return self._read()
        if not data:
            return self.default, stat.version
        return struct.unpack(">i", data)[0] if self.support_curator else type(self.default)(data.decode()), stat.version


class Party:
    """Programs that know of each other: iterating tells the identifiers of all members."""

    _member: Held[_native.Member] = Held()

    def __init__(self, client: RecipeClient, path: str, identifier: str | None = None, shallow: bool = False) -> None:
        """`shallow` parties keep the identifiers in the names of the nodes, as kazoo's `ShallowParty`."""
        self.path = path
        self.data = _data_of(identifier)
        self._native = _of_session(client, lambda native: _native.Party(native, normal(path), shallow))
        self._client = client

    @property
    def participating(self) -> bool:
        """Whether this program has joined."""
        return self._member is not None

    def join(self) -> None:
        """Joins. The membership comes back with the next session if this one expires."""
        if self._member is None:
            self._member = self._client._wait(self._native().join(self.data.decode()))

    def leave(self) -> bool:
        """Leaves; false if this program was no member."""
        member, self._member = self._member, None
        if member is None:
            return False
        self._client._wait(member.leave())
        return True

    def __iter__(self) -> Iterator[str]:
        """All members."""
        return iter(self._client._wait(self._native().members()))

    def __len__(self) -> int:
        """How many there are."""
        return len(self._client._wait(self._native().members()))


class ShallowParty(Party):
    """A party whose identifiers are in the names of the nodes, so that one request lists them."""

    def __init__(self, client: RecipeClient, path: str, identifier: str | None = None) -> None:
        """The identifier must not contain a slash."""
        super().__init__(client, path, identifier, shallow=True)


def _check_items(values: list[bytes], priority: int) -> None:
    if not isinstance(values, list) or not all(isinstance(value, (bytes, bytearray)) for value in values):
        raise TypeError("a queue item must be bytes, and multiple items must be passed as a list")
    if not isinstance(priority, int):
        raise TypeError(f"priority must be int, not {type(priority).__name__}")
    if not 0 <= priority <= 999:
        raise BadArgumentsError(f"priority must be from 0 to 999, not {priority}")


class Queue:
    """Work for whoever takes it first, by priority and then in the order it came."""

    def __init__(self, client: RecipeClient, path: str) -> None:
        """The nodes are made when they are needed."""
        self._client = client
        self.path = path
        self._native = _of_session(client, lambda native: _native.Queue(native, normal(path)))

    def put(self, value: bytes, priority: int = 100) -> None:
        """Puts an item; 0 is the highest priority, 999 the lowest."""
        _check_items([value], priority)
        self._client._wait(self._native().put(value, priority))

    def get(self, timeout: float | None = 0) -> bytes | None:
        """Takes an item; `None` if there is none within so many seconds. `timeout=None` waits for ever."""
        return self._client._wait(self._native().get(timeout))

    def __len__(self) -> int:
        """How many items there are."""
        return self._client._wait(self._native().size())


class LockingQueue:
    """A queue whose items stay until a consumer calls `consume`. If the consumer dies, another one gets the item."""

    _claim: Held[tuple[bytes, _native.Claim]] = Held()

    def __init__(self, client: RecipeClient, path: str) -> None:
        """The nodes are made when they are needed."""
        self._client = client
        self.path = path
        self._native = _of_session(client, lambda native: _native.LockingQueue(native, normal(path)))

    def put(self, value: bytes, priority: int = 100) -> None:
        """Puts an item; 0 is the highest priority, 999 the lowest."""
        self.put_all([value], priority)

    def put_all(self, values: list[bytes], priority: int = 100) -> None:
        """Puts several items in one transaction."""
        _check_items(values, priority)
        self._client._wait(self._native().put_all(values, priority))

    def get(self, timeout: float | None = None) -> bytes | None:
        """Locks an item and returns it, or `None` after `timeout` seconds. Returns the same one until `consume` or `release`."""
        claim = self._claim = self._claim or self._client._wait(self._native().get(timeout))
        return None if claim is None else claim[0]

    def holds_lock(self) -> bool:
        """Whether this consumer still has the lock of its item."""
        claim = self._claim
        return claim is not None and self._client._wait(claim[1].is_held())

    def consume(self) -> bool:
        """Removes the item from the queue. Returns false if this consumer does not have its lock."""
        return self._finish(consume=True)

    def release(self) -> bool:
        """Makes the item available again. Returns false if this consumer does not have its lock."""
        return self._finish(consume=False)

    def _finish(self, consume: bool) -> bool:
        claim, self._claim = self._claim, None
        return claim is not None and self._client._wait(claim[1].finish(consume))

    def __len__(self) -> int:
        """How many items there are, including the locked ones."""
        return self._client._wait(self._native().size())


class Barrier:
    """A gate at which programs wait until one of them removes it."""

    def __init__(self, client: RecipeClient, path: str) -> None:
        """The gate is closed while the node at `path` is there."""
        self._client = client
        self.path = path
        self._native = _of_session(client, lambda native: _native.Barrier(native, normal(path)))

    def create(self) -> None:
        """Closes the gate."""
        self._client._wait(self._native().set())

    def remove(self) -> bool:
        """Opens the gate; false if it was open."""
        return self._client._wait(self._native().remove())

    def wait(self, timeout: float | None = None) -> bool:
        """Waits until the gate is open; false when that takes longer than so many seconds."""
        return self._client._wait(self._native().wait(timeout))


class DoubleBarrier:
    """A group of programs that begin together and end together."""

    _entered: Held[_native.Entered] = Held()

    def __init__(self, client: RecipeClient, path: str, num_clients: int, identifier: str | None = None) -> None:
        """All that share a path must agree on `num_clients`, the size of the group."""
        self.path = path
        self.num_clients = num_clients
        data = _data_of(identifier)
        self._native = _of_session(client, lambda native: _native.DoubleBarrier(native, normal(path), num_clients, data))
        self._client = client

    @property
    def participating(self) -> bool:
        """Whether this program has entered and not left."""
        return self._entered is not None

    def enter(self) -> None:
        """Waits until the whole group has come. With `KazooClient`, a failure raises nothing and `participating` is false."""
        if self._entered is None:
            with self._errors():
                self._entered = self._client._wait(self._native().enter())

    def leave(self) -> None:
        """Waits until the whole group leaves."""
        entered, self._entered = self._entered, None
        if entered is not None:
            with self._errors():
                self._client._wait(entered.leave())

    def _errors(self) -> contextlib.AbstractContextManager[None]:
        return contextlib.suppress(ZabraError) if self._client._like_kazoo else contextlib.nullcontext()


class _Following:
    """Calls a function with what a node has now and at every change, until it returns false."""

    def __init__(self, client: RecipeClient, path: str, func: Callable[..., object] | None = None) -> None:
        self._client = client
        self._path = path
        self._func: Callable[..., object] | None = None
        self._takes_event = False
        self._ended = False
        # Looks follow one another, whichever thread they come from.
        self._looking = client.handler.rlock_object()
        if func is not None:
            self(func)

    def __call__(self, func: Callable[..., object]) -> Callable[..., object]:
        """Begins; for use as a decorator."""
        if self._func is not None and self._client._like_kazoo:
            raise ZabraError(f"this watch of {self._path} already has a callback: create another watch")
        self._func = blocking_watcher(func)
        self._takes_event = self._wants_event(func)
        self._look()
        return func

    def _wants_event(self, func: Callable[..., object]) -> bool:
        """Whether the event is the function's last argument."""
        raise NotImplementedError

    def _read(self) -> tuple[Any, ...] | None:
        """What to call with, or none if nothing has changed. Leaves a watch."""
        raise NotImplementedError

    def _changed(self, event: WatchedEvent) -> None:
        if event.type == EventType.NONE:
            # The session is over. The next one may take a while, and other events must not wait for it.
            self._look_later()
        else:
            self._look(event)

    def _look_later(self) -> None:
        self._client.handler.spawn(self._look)

    def _look(self, event: WatchedEvent | None = None) -> None:
        with self._looking:
            if self._ended or self._func is None:
                return
            while True:
                native = self._client._native
                try:
                    values = self._read()
                    break
                except (ConnectionLoss, SessionExpiredError):
                    # The next request waits for the next connection.
                    continue
                except ConnectionClosedError:
                    self._client._after_next_start(native, self._look_later)
                    return
            if values is not None:
                more = (event,) if self._takes_event else ()
                self._ended = self._func(*values, *more) is False


class DataWatch(_Following):
    """Calls `func(data, stat)` with what a node holds now and whenever it changes; with `None` twice while it is not there.

    A third argument gets the event. Returning false ends it. `@client.DataWatch(path)` decorates.
    """

    _seen: object = _Following

    def _wants_event(self, func: Callable[..., object]) -> bool:
        return takes_event(func)

    def _read(self) -> tuple[bytes | None, ZnodeStat | None] | None:
        found: tuple[bytes | None, ZnodeStat | None]
        while True:
            try:
                found = self._client.get(self._path, self._changed)
                break
            except NoNodeError:
                found = (None, None)
                # It may have been made since.
                if self._client.exists(self._path, self._changed) is None:
                    break
        version = found[1] and found[1].mzxid
        if version == self._seen:
            return None
        self._seen = version
        return found


class ChildrenWatch(_Following):
    """Calls `func(children)` with the names of a node's children now and whenever they change.

    Returning false ends it, and so does a node that is not there.
    """

    _seen: list[str] | None = None

    def __init__(
        self,
        client: RecipeClient,
        path: str,
        func: Callable[..., object] | None = None,
        allow_session_lost: bool = True,
        send_event: bool = False,
    ) -> None:
        """With `send_event` the function also gets the event. Without `allow_session_lost` the watch ends with the session."""
        self._allow_session_lost = allow_session_lost
        self._send_event = send_event
        super().__init__(client, path, func)

    def _changed(self, event: WatchedEvent) -> None:
        if event.type == EventType.NONE and not self._allow_session_lost:
            self._ended = True
        else:
            super()._changed(event)

    def _wants_event(self, func: Callable[..., object]) -> bool:
        return self._send_event

    def _read(self) -> tuple[list[str]] | None:
        try:
            children = self._client.get_children(self._path, self._changed)
        except NoNodeError:
            self._ended = True
            return None
        if children == self._seen:
            return None
        self._seen = children
        return (children,)
