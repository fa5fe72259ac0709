"""The default `handler` of a client, and the results of its `*_async` methods.

Both have the interfaces that kazoo defines (`IHandler` and `IAsyncResult`), which kazoo's recipes rely on.
"""

import logging
import os
import queue
import selectors
import sys
import threading
import time
from collections.abc import Callable, Sequence
from functools import partial
from typing import Any, NamedTuple, cast

from zabra.exceptions import OperationTimeoutError, _callers_timeout

_STOP_TIMEOUT = 5.0
"""How many seconds `stop` waits for completion callbacks. One of them may be waiting for the caller."""


class Callback(NamedTuple):
    """A call for `dispatch_callback`."""

    type: str
    func: Callable[..., object]
    args: tuple[object, ...]


class AsyncResult[T]:
    """The result of a request that may not have finished yet."""

    def __init__(self, handler: SequentialThreadingHandler) -> None:
        """Use `handler.async_result()`."""
        self.value: T | None = None
        self.exception: BaseException | None = None
        self._handler = handler
        self._finished = threading.Event()
        self._links: list[Callable[[AsyncResult[T]], object]] = []
        self._lock = threading.Lock()

    def ready(self) -> bool:
        """Whether there is a value or an exception."""
        return self._finished.is_set()

    def successful(self) -> bool:
        """Whether there is a value."""
        return self.ready() and self.exception is None

    def set(self, value: T | None = None) -> None:
        """Stores the value, and wakes the threads that wait for it."""
        self._finish(value, None)

    def set_exception(self, exception: BaseException) -> None:
        """Stores the exception, and wakes the threads that wait for it."""
        self._finish(None, exception)

    def wait(self, timeout: float | None = None) -> bool:
        """Waits until the result is ready. Returns false after `timeout` seconds."""
        return self._finished.wait(timeout)

    def get(self, block: bool = True, timeout: float | None = None) -> T:
        """Returns the value or raises the exception. Raises `OperationTimeoutError` if the result is not ready in time."""
        if not self.wait(timeout if block else 0):
            raise _callers_timeout("the result is not ready yet; the request may still succeed")
        if self.exception is not None:
            raise self.exception
        return cast(T, self.value)

    def get_nowait(self) -> T:
        """The same as `get(block=False)`."""
        return self.get(block=False)

    def rawlink(self, callback: Callable[[AsyncResult[T]], object]) -> None:
        """Calls `callback(result)` once, on the handler's completion thread, when the result is ready."""
        with self._lock:
            if not self.ready():
                if callback not in self._links:
                    self._links.append(callback)
                return
        self._handler._complete(partial(callback, self))

    def unlink(self, callback: Callable[[AsyncResult[T]], object]) -> None:
        """Removes a callback that has not been scheduled yet."""
        with self._lock:
            self._links = [link for link in self._links if link != callback]

    def _finish(self, value: T | None, exception: BaseException | None) -> None:
        with self._lock:
            self.value, self.exception = value, exception
            links, self._links = self._links, []
            self._finished.set()
        for link in links:
            self._handler._complete(partial(link, self))


class _Worker:
    """A thread that makes calls in order."""

    def __init__(self, name: str) -> None:
        self.calls: queue.SimpleQueue[Callable[[], object] | None] = queue.SimpleQueue()
        self.thread = threading.Thread(target=self._run, name=name, daemon=True)
        self.thread.start()

    def _run(self) -> None:
        while (call := self.calls.get()) is not None:
            _call_and_log(call)
            # An idle thread must not keep the last callback's objects alive.
            del call


def _call_and_log(call: Callable[[], object]) -> None:
    try:
        call()
    except Exception, SystemExit:
        logging.getLogger("zabra.client").exception("a callback raised an exception")


class SequentialThreadingHandler:
    """Runs watch callbacks in order on one thread, and completion callbacks in order on another."""

    name = "sequential_threading_handler"
    sleep_func = staticmethod(time.sleep)
    queue_impl = queue.Queue
    queue_empty = queue.Empty

    def __init__(self) -> None:
        """The threads run from `start` to `stop`, which the client calls."""
        self._process = os.getpid()
        self._workers: dict[str, _Worker] = {}
        self._retired: list[threading.Thread] = []
        self._lock = threading.RLock()

    @property
    def timeout_exception(self) -> type[Exception]:
        """A class that catches the timeouts of `start` and of `AsyncResult.get`."""
        return getattr(sys.modules.get("kazoo.handlers.threading"), "KazooTimeoutError", OperationTimeoutError)

    @property
    def running(self) -> bool:
        """Whether the handler was started in this process and not stopped."""
        return bool(self._workers) and self._process == os.getpid()

    def start(self) -> None:
        """Starts the threads."""
        self._leave_parent()
        with self._lock:
            if not self._workers:
                self._workers = {kind: _Worker(f"zabra {kind}") for kind in ("watches", "completions")}
                if threading.current_thread() in self._retired:
                    # A watch callback is restarting the client. The callbacks queued behind it come before the new session's.
                    self._workers["watches"].calls.put(self._retired[-1].join)

    def stop(self) -> None:
        """Ends the threads after the callbacks that are queued."""
        self._leave_parent()
        with self._lock:
            workers, self._workers = self._workers, {}
            if workers:
                self._retired = [*filter(threading.Thread.is_alive, self._retired), workers["watches"].thread]
        for worker in workers.values():
            worker.calls.put(None)
        if workers and workers["completions"].thread is not threading.current_thread():
            workers["completions"].thread.join(_STOP_TIMEOUT)

    def async_result(self) -> AsyncResult[Any]:
        """A result that is not ready."""
        return AsyncResult(self)

    def event_object(self) -> threading.Event:
        """A new event."""
        return threading.Event()

    def lock_object(self) -> threading.Lock:
        """A new lock."""
        return threading.Lock()

    def rlock_object(self) -> threading.RLock:
        """A new reentrant lock."""
        return threading.RLock()

    def spawn(self, func: Callable[..., object], *args: object, **kwargs: object) -> threading.Thread:
        """Calls a function on a new daemon thread."""
        thread = threading.Thread(target=partial(func, *args, **kwargs), daemon=True)
        thread.start()
        return thread

    def select(
        self, rlist: Sequence[Any], wlist: Sequence[Any], xlist: Sequence[Any], timeout: float | None = None
    ) -> tuple[list[Any], list[Any], list[Any]]:
        """Like `select.select`, but also for file descriptors above 1023. `xlist` is not watched."""
        read, write = selectors.EVENT_READ, selectors.EVENT_WRITE
        with getattr(selectors, "PollSelector", selectors.DefaultSelector)() as selector:
            for file in {*rlist, *wlist}:
                selector.register(file, (read if file in rlist else 0) | (write if file in wlist else 0))
            ready = {key.fileobj: events for key, events in selector.select(timeout)}
        return [file for file in rlist if ready.get(file, 0) & read], [file for file in wlist if ready.get(file, 0) & write], []

    def dispatch_callback(self, callback: Callback) -> None:
        """Queues a watch callback."""
        self._queue("watches", partial(callback.func, *callback.args))

    def _complete(self, call: Callable[[], object]) -> None:
        self._queue("completions", call)

    def _queue(self, kind: str, call: Callable[[], object]) -> None:
        """Queues a call, or makes it at once if the handler is stopped."""
        self._leave_parent()
        with self._lock:
            if self._workers:
                self._workers[kind].calls.put(call)
                return
        _call_and_log(call)

    def _leave_parent(self) -> None:
        """Forgets the threads and the lock of the parent after a fork."""
        if self._process != os.getpid():
            self._process, self._workers, self._lock = os.getpid(), {}, threading.RLock()
