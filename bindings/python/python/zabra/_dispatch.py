"""Delivers results, watch events and session states to the threaded client, in the order in which they arrived."""

# Without this, inspect.signature() would fail on the types that exist only in _native.pyi.
from __future__ import annotations

import itertools
import logging
import os
import socket
import threading
from collections import defaultdict, deque
from collections.abc import Callable, Hashable, Iterator, MutableSet
from functools import partial
from typing import Any, NamedTuple

from zabra import _native
from zabra._types import SessionState, WatchedEvent, event_of, state_of
from zabra.exceptions import ConnectionClosedError
from zabra.handlers import AsyncResult, Callback

Watcher = Callable[[WatchedEvent], object]

STALL_TIMEOUT = 5.0
"""How many seconds `flush` waits for one callback. The callback may be waiting for a lock that the caller holds."""


class Callables[T](MutableSet[Callable[[T], object]]):
    """A set of functions that keeps their order."""

    def __init__(self) -> None:
        self._functions: dict[object, Callable[[T], object]] = {}

    @staticmethod
    def _key(function: object) -> object:
        return function if isinstance(function, Hashable) else id(function)

    def __contains__(self, function: object) -> bool:
        return self._key(function) in self._functions

    def __iter__(self) -> Iterator[Callable[[T], object]]:
        # A copy, because other threads add and discard at any time.
        return iter(self._functions.copy().values())

    def __len__(self) -> int:
        return len(self._functions)

    def add(self, value: Callable[[T], object]) -> None:
        self._functions[self._key(value)] = value

    def discard(self, value: Callable[[T], object]) -> None:
        self._functions.pop(self._key(value), None)


class WatchTable:
    """The one-shot watches of one kind. All functions that watch a node share one native watch."""

    def __init__(self) -> None:
        self.functions: defaultdict[str, Callables[WatchedEvent]] = defaultdict(Callables)
        self.armed: set[str] = set()


class OneShot(NamedTuple):
    """The watch that a read leaves. `path` includes the chroot."""

    table: WatchTable
    path: str
    function: Watcher


class Call(NamedTuple):
    """A request that was sent, and what to do with its result."""

    request: _native.Request[Any]
    convert: Callable[[Any], Any] | None = None
    recover: Callable[[Exception], Any] | None = None
    """Turns an exception into a value, or raises it."""
    watch: OneShot | None = None

    def value_of(self, outcome: object) -> Any:
        """The value for the caller, from the request's value or exception."""
        if not isinstance(outcome, Exception):
            return outcome if self.convert is None else self.convert(outcome)
        if self.recover is None:
            raise outcome
        return self.recover(outcome)


class Pending(NamedTuple):
    """A submitted call."""

    dispatcher: Dispatcher
    tag: int
    result: AsyncResult[Any]

    def wait(self) -> Any:
        """Returns the value. An interrupted caller gives up its place in a lock's queue."""
        try:
            self.dispatcher.serve_until(self.result.ready)
            return self.result.get()
        finally:
            self.dispatcher.forget(self.tag)

    def abort(self, error: Exception) -> None:
        """Gives the call up and lets `wait` raise an error, unless the result is there already."""
        if self.dispatcher.forget(self.tag):
            self.result.set_exception(error)


class Watch:
    """A persistent watch."""

    def __init__(self, dispatcher: Dispatcher, function: Watcher) -> None:
        self._dispatcher = dispatcher
        self._function: Watcher | None = function
        self._process = os.getpid()
        self._tag = 0

    def cancel(self) -> None:
        """Ends the watch, after its function has been called for every write that had finished.

        Inside a callback of the same client it ends the watch at once.
        """
        if self._function is not None and self._process == os.getpid():
            self._dispatcher.flush(sync=True, then=self._end)
            self._end()

    def _end(self) -> None:
        self._function = None
        self._dispatcher.forget(self._tag)

    def _receive(self, item: _native.Event | Exception) -> None:
        if isinstance(item, Exception) or item[0] == "None":
            # Listeners report the end of the session.
            self._dispatcher.forget(self._tag)
        else:
            self._dispatcher.call_back(self._deliver, event_of(*item))

    def _deliver(self, event: WatchedEvent) -> None:
        if (function := self._function) is not None:
            function(event)


class CallbackProgress:
    """Tracks a client's callbacks. It outlives each dispatcher, because a callback may restart the client."""

    def __init__(self) -> None:
        self._threads: list[int] = []
        self._finished = 0
        self._stalled_at: int | None = None

    def call(self, function: Callable[..., object], *args: object) -> None:
        """Runs a callback."""
        self._threads.append(threading.get_ident())
        try:
            function(*args)
        finally:
            self._threads.remove(threading.get_ident())
            self._finished += 1

    def forget_stall(self) -> None:
        """Makes `wait` wait again, because a restarted client has a new thread for its callbacks."""
        self._stalled_at = None

    def is_calling(self) -> bool:
        """Whether the current thread is inside a callback."""
        return threading.get_ident() in self._threads

    def wait(self, flushed: threading.Event) -> bool:
        """Waits for the event while callbacks keep finishing. A stalled callback delays only the first caller."""
        while (finished := self._finished) != self._stalled_at:
            if flushed.wait(STALL_TIMEOUT):
                return True
            if finished == self._finished:
                if self._threads:
                    self._stalled_at = finished
                break
        return False


class Dispatcher:
    """Reads a native inbox on a thread of its own, from one `start` of a client to the next `stop`.

    The thread runs no watch functions: they go to the handler, and so may wait for results.
    """

    def __init__(self, handler: Any, callbacks: CallbackProgress, make_event: Callable[[str, str, str], WatchedEvent]) -> None:
        self._handler = handler
        self._callbacks = callbacks
        self._make_event = make_event
        self._inbox = _native.Inbox()
        self._client: _native.Client | None = None
        self._tags = itertools.count(1)
        # For each tag: the function that takes its items, and whether it takes more than one.
        self._receivers: dict[int, tuple[Callable[[Any], object], bool]] = {}
        self._lock = threading.RLock()
        self._steps: deque[Callable[[], object]] = deque()
        self._requested: deque[Callable[[], object]] = deque()
        self._is_closed = False
        self._closed = handler.event_object()
        self._receiving_on: int | None = None
        handler.spawn(self.serve_until, lambda: self._is_closed, is_owner=True)

    def follow(self, client: _native.Client, on_state: Callable[[str], object]) -> None:
        """Passes each state of a native client to a function, and "Closed" at the end."""
        self._client = client
        with self._lock:
            tag = self._add(lambda item: on_state("Closed" if isinstance(item, Exception) else item), repeats=True)
            self._inbox.follow(tag, client)

    def submit(self, call: Call) -> Pending:
        """Arranges for a call's result to be delivered."""
        result = self._handler.async_result()
        with self._lock:
            tag = self._add(partial(self._finish, call, result))
            self._inbox.submit(tag, call.request)
        return Pending(self, tag, result)

    def listen(self, subscription: _native.Subscription, function: Watcher) -> Watch:
        """Calls a function with each event of a persistent watch."""
        watch = Watch(self, function)
        with self._lock:
            watch._tag = self._add(watch._receive, repeats=True)
            self._inbox.listen(watch._tag, subscription)
        return watch

    def forget(self, tag: int) -> bool:
        """Drops a source. Returns false if it had ended."""
        with self._lock:
            self._inbox.forget(tag)
            return self._receivers.pop(tag, None) is not None

    def call_back(self, function: Callable[..., object], *args: object) -> None:
        """Has the handler call a function, after the callbacks that are queued."""
        self._handler.dispatch_callback(Callback("watch", self._callbacks.call, (function, *args)))

    def flush(self, *, sync: bool = False, then: Callable[[], object] = int) -> bool:
        """Waits for the callbacks of all events that have arrived, and runs `then` right after them.

        With `sync`, it first asks the server for the events of other clients' writes. Returns false if the caller is a callback
        itself, if the program has stopped the handler, or if a callback stalls.
        """
        if threading.get_ident() == self._receiving_on or self._callbacks.is_calling() or not self._handler.running:
            return False
        flushed = self._handler.event_object()

        def mark(_: object = None) -> None:
            self.call_back(lambda: (then(), flushed.set()))

        with self._lock:
            if self._is_closed:
                return True
            client = self._client
            if sync and client is not None and state_of(client.state()) == SessionState.CONNECTED:
                self._inbox.submit(self._add(mark), client.sync("/"))
            else:
                self._request(mark)
        return self._callbacks.wait(flushed)

    def close(self, *, wait: bool) -> None:
        """Delivers what has arrived, fails what has not, and ends the thread. With `wait`, also waits for the callbacks."""
        if self._receiving_on == threading.get_ident():
            self._close()
            return
        flushed = self._handler.event_object()

        def close_and_mark() -> None:
            self._close()
            self.call_back(flushed.set)

        self._request(close_and_mark)
        if self._closed.wait(STALL_TIMEOUT) and wait and not self._callbacks.is_calling():
            self._callbacks.wait(flushed)

    def serve_until(self, is_done: Callable[[], bool], *, is_owner: bool = False) -> None:
        """Runs the dispatcher's loop. On any other thread than the dispatcher's, it returns at once.

        A listener that waits for a result enters the loop again, because nothing else could deliver that result.
        """
        if not is_owner and (self._receiving_on != threading.get_ident() or is_cooperative(self._handler)):
            return
        while not is_done():
            if not self._steps:
                self._handler.select([self._inbox.fileno()], [], [], None)
                self._collect()
                continue
            outer, self._receiving_on = self._receiving_on, threading.get_ident()
            try:
                self._steps.popleft()()
            except Exception:
                # All later results and events depend on this thread.
                logging.getLogger("zabra.client").exception("a result or an event could not be delivered")
            finally:
                self._receiving_on = outer

    def _collect(self) -> None:
        # Requests come first, so that each runs after the items that had arrived when it was made.
        requested = [self._requested.popleft() for _ in range(len(self._requested))]
        self._steps.extend(partial(self._receive, tag, item) for tag, item in self._inbox.take())
        self._steps.extend(requested)
        if self._requested:
            # `take` may have consumed the wake-up of a later request.
            self._inbox.wake()

    def _request(self, step: Callable[[], object]) -> None:
        self._requested.append(step)
        self._inbox.wake()

    def _add(self, receiver: Callable[[Any], object], *, repeats: bool = False) -> int:
        if self._is_closed:
            raise ConnectionClosedError("the client was stopped: call start()")
        tag = next(self._tags)
        self._receivers[tag] = (receiver, repeats)
        return tag

    def _receive(self, tag: int, item: object) -> None:
        with self._lock:
            receiver, repeats = self._receivers.get(tag, (None, True))
            if not repeats:
                del self._receivers[tag]
        if receiver is not None:
            receiver(item)

    def _finish(self, call: Call, result: AsyncResult[Any], outcome: Any) -> None:
        try:
            if call.watch is not None and not isinstance(outcome, Exception):
                outcome, subscription = outcome
                self._arm(call.watch, subscription)
            value = call.value_of(outcome)
        except Exception as error:
            result.set_exception(error)
        else:
            result.set(value)

    def _arm(self, watch: OneShot, subscription: _native.Subscription) -> None:
        table, path, function = watch
        if path in table.armed:
            # Items arrive in order, so the armed watch had not fired before this read. It reports the same event.
            table.functions[path].add(function)
            return
        with self._lock:
            tag = self._add(partial(self._fire, table, path))
            table.functions[path].add(function)
            table.armed.add(path)
            event = self._inbox.listen(tag, subscription)
        if event is not None:
            self._receive(tag, event)

    def _fire(self, table: WatchTable, path: str, item: _native.Event | Exception) -> None:
        table.armed.discard(path)
        event = self._make_event(*(("None", "Closed", path) if isinstance(item, Exception) else item))
        for function in table.functions.pop(path, ()):
            self.call_back(function, event)

    def _close(self) -> None:
        with self._lock:
            self._is_closed = True
            receivers, self._receivers = self._receivers, {}
            for tag in receivers:
                self._inbox.forget(tag)
        for receiver, _ in receivers.values():
            error = ConnectionClosedError("the client was stopped before the request finished")
            error.outcome = "unknown"
            receiver(error)
        self._closed.set()
        # The loop ends now, and a `flush` may still be waiting for its turn.
        for steps in (self._steps, self._requested):
            while steps:
                steps.popleft()()


def is_cooperative(handler: Any) -> bool:
    """Whether a handler uses greenlets (gevent or eventlet), which a blocking native call would all stop."""
    return getattr(handler, "name", None) != "sequential_threading_handler" or socket.socket.__module__ != "socket"
