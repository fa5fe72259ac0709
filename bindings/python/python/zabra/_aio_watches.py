"""Watches of the asyncio client: delivers events on the event loop, and awaits the functions that are coroutines."""

# Without this, inspect.signature() would fail on the names that only type checkers import.
from __future__ import annotations

import asyncio
import contextlib
import inspect
import itertools
import os
from collections import deque
from collections.abc import Awaitable, Callable, Coroutine, Generator
from typing import Any, Protocol
from weakref import WeakKeyDictionary

from zabra import _native
from zabra._base import takes_event
from zabra._types import EventType, SessionState, WatchedEvent, ZnodeStat, event_of
from zabra.exceptions import ConnectionClosedError, ConnectionLoss, NoNodeError, SessionExpiredError

_FINISH_TIMEOUT = 5.0
"""How many seconds `stop` waits for one coroutine of a watch. The coroutine may be waiting for the caller."""


class Watch:
    """A watch and its function. The coroutines of one watch run one after the other."""

    def __init__(self, dispatcher: LoopDispatcher, tag: int, function: Callable[[WatchedEvent], object], persistent: bool):
        self._dispatcher = dispatcher
        self._tag = tag
        self._function = function
        self._is_persistent = persistent
        self._process = os.getpid()
        self._awaitables: deque[Awaitable[object]] = deque()

    def cancel(self) -> None:
        """Ends the watch, after its function has been called for every write of this client that had finished.

        The coroutines of those calls still run. Inside a plain watch function it ends the watch at once.
        """
        loop = self._dispatcher.loop
        if self._process != os.getpid() or loop.is_closed():
            return
        if loop.is_running() and not _is_on(loop):
            loop.call_soon_threadsafe(self.cancel)
            return
        self._dispatcher.deliver()
        self._dispatcher.forget(self._tag)

    def _receive(self, item: _native.Event) -> None:
        event = event_of(*item)
        if event.type == EventType.NONE or not self._is_persistent:
            self._dispatcher.forget(self._tag)
        if event.type == EventType.NONE and self._is_persistent:
            return
        with self._dispatcher.reporting():
            result = self._function(event)
            # A future that the function returns is running already.
            if inspect.isawaitable(result) and not asyncio.isfuture(result):
                self._awaitables.append(result)
                if len(self._awaitables) == 1:
                    self._dispatcher.spawn(self._await_in_order(), self._dispatcher.calls)

    async def _await_in_order(self) -> None:
        task = asyncio.current_task()
        while self._awaitables:
            try:
                with self._dispatcher.reporting():
                    await self._awaitables[0]
            finally:
                self._awaitables.popleft()
                self._dispatcher.last_progress[task] = self._dispatcher.loop.time()


def _is_on(loop: asyncio.AbstractEventLoop) -> bool:
    try:
        return asyncio.get_running_loop() is loop
    except RuntimeError:
        return False


class LoopDispatcher:
    """Reads a native inbox on an event loop, for as long as there are watches."""

    def __init__(self, loop: asyncio.AbstractEventLoop) -> None:
        self.loop = loop
        self.calls: set[asyncio.Task[None]] = set()
        self.followers: set[asyncio.Task[None]] = set()
        self.last_progress: WeakKeyDictionary[Any, float] = WeakKeyDictionary()
        self._inbox = _native.Inbox()
        self._tags = itertools.count()
        self._watches: dict[int, Watch] = {}
        self._items: deque[tuple[int, _native.Event]] = deque()
        self._is_delivering = False

    def listen(self, subscription: _native.Subscription, function: Callable[[WatchedEvent], object], persistent: bool) -> Watch:
        if not self._watches:
            self.loop.add_reader(self._inbox.fileno(), self.deliver)
        tag = next(self._tags)
        watch = self._watches[tag] = Watch(self, tag, function, persistent)
        if (event := self._inbox.listen(tag, subscription)) is not None:
            # Later, so that the caller sees the result of its read first.
            self._items.append((tag, event))
            self._inbox.wake()
        return watch

    def forget(self, tag: int) -> None:
        self._inbox.forget(tag)
        if self._watches.pop(tag, None) and not self._watches:
            self.loop.remove_reader(self._inbox.fileno())

    def deliver(self) -> None:
        """Calls the functions of all events that have arrived, unless one of them is the caller."""
        if self._is_delivering:
            return
        self._is_delivering = True
        try:
            self._items.extend(self._inbox.take())
            while self._items:
                tag, event = self._items.popleft()
                if watch := self._watches.get(tag):
                    watch._receive(event)
        finally:
            self._is_delivering = False

    def spawn(self, coroutine: Coroutine[Any, Any, None], group: set[asyncio.Task[None]]) -> asyncio.Task[None]:
        # The loop keeps only weak references to tasks.
        task = self.loop.create_task(coroutine)
        group.add(task)
        task.add_done_callback(group.discard)
        return task

    @contextlib.contextmanager
    def reporting(self) -> Generator[None]:
        """Passes an exception of a watch function to the loop's exception handler."""
        try:
            yield
        except Exception as error:
            self.loop.call_exception_handler({"message": "a watch function raised an exception", "exception": error})

    async def finish(self) -> None:
        """Delivers the events that have arrived, waits for their coroutines, and ends every `DataWatch` and `ChildrenWatch`."""
        self.deliver()
        # Otherwise a steady stream of events would extend the wait for ever.
        for tag in [tag for tag, watch in self._watches.items() if watch._is_persistent]:
            self.forget(tag)
        this = asyncio.current_task()
        calls = {task for task in self.calls if task is not this}
        while calls:
            since = self.loop.time()
            done, calls = await asyncio.wait(calls, timeout=_FINISH_TIMEOUT)
            # Tasks that started later do not count: a watch that keeps setting itself again would hide a stalled one.
            if not done and all(self.last_progress.get(task, since) <= since for task in calls):
                break
        for task in self.followers:
            if task is not this:
                task.cancel()


class _WatchClient(Protocol):
    """The part of `zabra.aio.Client` that `DataWatch` and `ChildrenWatch` use."""

    @property
    def native(self) -> _native.Client: ...

    async def exists(self, path: str, watch: Callable[[WatchedEvent], object]) -> ZnodeStat | None: ...
    async def get(self, path: str, watch: Callable[[WatchedEvent], object]) -> tuple[bytes, ZnodeStat]: ...
    async def get_children(self, path: str, watch: Callable[[WatchedEvent], object]) -> list[str]: ...
    def _events(self) -> LoopDispatcher: ...


class _Follower:
    """Calls a function with the state of a node, and again after each change, until it returns `False`."""

    def __init__(self, client: _WatchClient, path: str, func: Callable[..., object] | None = None) -> None:
        self._client = client
        self._path = path
        self._task: asyncio.Task[None] | None = None
        self._began = asyncio.Event()
        if func is not None:
            self(func)

    def __call__(self, func: Callable[..., object]) -> Callable[..., object]:
        """Begins; for use as a decorator."""
        if self._task is not None:
            raise RuntimeError(f"this watch of {self._path} already has a callback: create another watch")
        if not callable(func):
            raise TypeError(f"a watch must be callable, not {type(func).__name__}")
        # Raises here if the client is not started.
        self._client.native.state()
        dispatcher = self._client._events()
        self._task = dispatcher.spawn(self._run(dispatcher, func), dispatcher.followers)
        self._task.add_done_callback(lambda _: self._began.set())
        return func

    def __await__(self) -> Generator[Any, None, _Follower]:
        """Waits until the first call of the function has finished, or the watch has ended."""
        if self._task is None:
            raise RuntimeError(f"this watch of {self._path} has no callback yet")
        yield from self._began.wait().__await__()
        return self

    def cancel(self) -> None:
        """Ends the watch."""
        if self._task is not None:
            self._task.cancel()

    async def _read(self, watch: Callable[[WatchedEvent], object]) -> tuple[object, tuple[Any, ...]] | None:
        """Leaves a watch. Returns a version and the arguments for the function, or `None` to end."""
        raise NotImplementedError

    def _takes_event(self, func: Callable[..., object]) -> bool:
        return False

    async def _run(self, dispatcher: LoopDispatcher, func: Callable[..., object]) -> None:
        seen, event = object(), None
        with dispatcher.reporting(), contextlib.suppress(ConnectionClosedError):
            while True:
                # A queue for each read, so that a watch left over from an earlier one causes no further reads.
                events: asyncio.Queue[WatchedEvent] = asyncio.Queue()
                try:
                    found = await self._read(events.put_nowait)
                except ConnectionLoss, SessionExpiredError:
                    # The next request waits for the next connection.
                    continue
                if found is None:
                    return
                if found[0] != seen:
                    seen, arguments = found
                    with dispatcher.reporting():
                        result = func(*arguments, event) if self._takes_event(func) else func(*arguments)
                        if (await result if inspect.isawaitable(result) else result) is False:
                            return
                self._began.set()
                event = await events.get()


class DataWatch(_Follower):
    """Calls `func(data, stat)` now and whenever a node changes, with `None` twice while the node does not exist.

    A third parameter gets the event. The watch continues in the next session, and ends when the function returns `False`, by
    `cancel()`, or when the client stops. Awaiting the watch waits for the first call.
    """

    def _takes_event(self, func: Callable[..., object]) -> bool:
        return takes_event(func)

    async def _read(self, watch: Callable[[WatchedEvent], object]) -> tuple[object, tuple[Any, ...]]:
        try:
            data, stat = await self._client.get(self._path, watch)
        except NoNodeError:
            # If the node was created just now, this watch misses that, and so the next read must follow at once.
            if await self._client.exists(self._path, watch) is not None:
                watch(WatchedEvent(EventType.CREATED, SessionState.CONNECTED, self._path))
            return None, (None, None)
        return stat.mzxid, (data, stat)


class ChildrenWatch(_Follower):
    """Calls `func(children)` now and whenever a node's children change. Like `DataWatch`, but it also ends without the node."""

    async def _read(self, watch: Callable[[WatchedEvent], object]) -> tuple[object, tuple[Any, ...]] | None:
        try:
            children = await self._client.get_children(self._path, watch)
        except NoNodeError:
            return None
        return tuple(children), (children,)
