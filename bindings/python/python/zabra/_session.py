"""The session of the threaded client: its settings, start and stop, listeners, and how it waits for requests."""

# Without this, inspect.signature() would fail on the types that exist only in _native.pyi.
from __future__ import annotations

import contextlib
import inspect
import logging
import re
import sys
import threading
import time
import warnings
from collections.abc import Callable, Iterable, Mapping
from functools import partial
from types import FunctionType, MethodType, TracebackType
from typing import Any, Self, Unpack, cast

from zabra import _native
from zabra._base import BaseClient, watcher
from zabra._connection import Connection, Security, Tls, split_chroot
from zabra._dispatch import Call, Callables, CallbackProgress, Dispatcher, OneShot, WatchTable, is_cooperative
from zabra._types import SessionState, event_of, kazoo_event_of, state_of
from zabra.exceptions import (
    ConfigurationError,
    ConnectionClosedError,
    ConnectionLoss,
    RetryFailedError,
    ZabraError,
    _callers_timeout,
    _with_kazoos,
)
from zabra.handlers import AsyncResult, SequentialThreadingHandler
from zabra.retry import KazooRetry
from zabra.security import ACL

_ENDED = ("Closed", "AuthFailed")
_OLD_RETRY_NAMES = {
    "max_retries": "max_tries",
    "retry_delay": "delay",
    "retry_backoff": "backoff",
    "retry_max_delay": "max_delay",
}
_POLL_INTERVAL = 0.05


class Keywords(Tls, total=False):
    """The TLS arguments, and kazoo's deprecated way to set both retry policies."""

    max_retries: int | None
    retry_delay: float
    retry_backoff: float
    retry_max_delay: float


def blocking_watcher[T](watch: T) -> T:
    """Refuses a coroutine function, which no thread of this client would await."""
    # By its real type, because `inspect` fails on a mock that claims to be a function.
    if type(watch) in (FunctionType, MethodType, partial) and inspect.iscoroutinefunction(watch):
        raise TypeError("zabra.Client cannot await an async def function: pass a plain function, or use zabra.aio.Client")
    return watch


class _Run:
    """The state of a client from one `start` to the next `stop`."""

    def __init__(self, dispatcher: Dispatcher, handler: Any, is_resuming: bool) -> None:
        self.dispatcher = dispatcher
        self.is_resuming = is_resuming
        self.state = SessionState.LOST
        self.connections = 0
        self.has_ended = False
        self.connected: threading.Event = handler.event_object()
        self.connected_or_ended: threading.Event = handler.event_object()


class Session(BaseClient):
    """Everything of `zabra.Client` except the operations on nodes."""

    _like_kazoo = False

    def __init__(
        self,
        hosts: str | Iterable[str] = "127.0.0.1:2181",
        timeout: float = 10.0,
        client_id: tuple[int, bytes] | None = None,
        handler: Any = None,
        default_acl: Iterable[ACL] | None = None,
        auth_data: Iterable[tuple[str, str]] | None = None,
        sasl_options: Mapping[str, str] | None = None,
        read_only: bool | None = False,
        randomize_hosts: bool = True,
        connection_retry: Any = None,
        command_retry: Any = None,
        logger: logging.Logger | None = None,
        **keywords: Unpack[Keywords],
    ) -> None:
        """Prepares a client for `hosts`, such as `"zoo1:2181,zoo2:2181/app"`; nothing happens before `start`.

        `timeout` is that of the session, in seconds. With `client_id`, the first `start` continues that session if it is still
        alive. `handler` is one of kazoo's handlers, or by default a `zabra.handlers.SequentialThreadingHandler`.

        The retry policies are `KazooRetry` objects or dictionaries of their arguments, and are unlimited by default.
        `command_retry` is used by `retry`. `connection_retry` decides when a client that reaches no server stops itself.

        TLS is set up by `use_ssl`, `ca`, `certfile`, `keyfile`, `keyfile_password` and `check_hostname`.
        """
        if inspect.isclass(handler):
            raise ConfigurationError(f"handler must be an instance: pass {handler.__name__}() instead of the class")
        security: dict[str, Any] = {**keywords, "sasl_options": sasl_options}
        old_retry = {new: security.pop(old) for old, new in _OLD_RETRY_NAMES.items() if old in security}
        connection = Connection(
            hosts,
            timeout,
            read_only=bool(read_only),
            shuffle=bool(randomize_hosts),
            auth_data=auth_data,
            security=cast(Security, security),
        )
        if self._like_kazoo:
            _native.parse_hosts(connection.servers)
            connection.options.unlimited()
        self.handler: Any = handler or SequentialThreadingHandler()
        self.logger = logger or logging.getLogger("zabra.client")
        self.read_only = read_only
        self.randomize_hosts = randomize_hosts
        self.state_listeners: Callables[str] = Callables()
        default_retry = {"max_tries": None, "max_delay": 1.0, **old_retry}
        self._retry = self._policy("command_retry", default_retry if command_retry is None else command_retry)
        if connection_retry is None and old_retry:
            connection_retry = default_retry
        self._conn_retry = None if connection_retry is None else self._policy("connection_retry", connection_retry)
        self._timeout = timeout
        self._ticket = (client_id[0], client_id[1]) if client_id else None
        self._reset()
        super().__init__(connection, default_acl)

    def _reset(self) -> None:
        self._current: _Run | None = None
        self._callbacks = CallbackProgress()
        self._lifecycle = threading.RLock()
        self._waiting_for_start: list[Callable[[], None]] = []
        self._reset_watches()

    def _reset_watches(self) -> None:
        self._data_watches, self._child_watches = WatchTable(), WatchTable()
        # kazoo's TreeCache removes its watches through these two names.
        self._data_watchers, self._child_watchers = self._data_watches.functions, self._child_watches.functions

    def _leave_to_parent(self) -> list[object]:
        kept = [*super()._leave_to_parent(), self._current]
        self._reset()
        return kept

    def _policy(self, name: str, given: Any) -> KazooRetry:
        if isinstance(given, Mapping):
            return KazooRetry(**{"sleep_func": self.handler.sleep_func, **given})
        if not (callable(given) and hasattr(given, "copy")):
            raise ConfigurationError(f"{name} must be a KazooRetry or a dict of its arguments, not {type(given).__name__}")
        return cast(KazooRetry, given)

    def start(self, timeout: float | None = 15) -> None:
        """Waits until there is a session, at most for so many seconds."""
        run = self._start()
        native = self._native
        if run.connected_or_ended.wait(timeout) and not run.has_ended:
            self._warn_of_missing_chroot()
            return
        native = self._native or native
        state, obstacle = (native.state(), native.obstacle()) if native else ("Closed", None)
        self.stop()
        if native and state == "AuthFailed":
            # Raises the error with the server's reason.
            native.connected().wait()
        failure = "the client stopped before connecting" if state == "Closed" else f"no session within {timeout} s"
        error = _callers_timeout(f"{failure}: {obstacle or 'no server was tried yet'}")
        raise error if isinstance(error, self.handler.timeout_exception) else self.handler.timeout_exception(str(error))

    def start_async(self) -> threading.Event:
        """Begins to connect, and returns an event that is set while the client is connected."""
        return self._start().connected

    def _start(self) -> _Run:
        if (native := self._native) is not None and native.state() in _ENDED:
            self.stop()
        with self._lifecycle:
            if self._current is not None:
                return self._current
            native = self._begin(self._ticket)
            self.handler.start()
            self._reset_watches()
            self._callbacks.forget_stall()
            dispatcher = Dispatcher(self.handler, self._callbacks, kazoo_event_of if self._like_kazoo else event_of)
            run = self._current = _Run(dispatcher, self.handler, is_resuming=self._ticket is not None)
            self._ticket = None
            dispatcher.follow(native, partial(self._on_state, run))
        self._limit_reconnecting(run)
        return run

    def _warn_of_missing_chroot(self) -> None:
        if self._like_kazoo and self.chroot:
            with contextlib.suppress(ZabraError):
                if self._wait(self.native.exists("/", False)) is None:
                    warnings.warn(f'the chroot {self.chroot} does not exist: create it with ensure_path("/")', stacklevel=3)

    def stop(self) -> None:
        """Ends the session, and its ephemeral nodes with it. Waits for the callbacks of the events that have arrived."""
        run = self._current
        if run is None:
            return
        # When a `__del__` method calls this at exit, Python has frozen the client's threads.
        has_threads = not sys.is_finalizing()
        # While the session lasts, so that the callbacks can use it.
        are_callbacks_running = not (has_threads and self.connected) or run.dispatcher.flush()
        with self._lifecycle:
            native = self._native
            if self._current is not run or native is None:
                return
            self._current = None
            self._use(None)
        try:
            if native.state() not in _ENDED:
                # Without a connection the attempt continues in the background, and otherwise the session expires.
                is_connected = state_of(native.state()) == SessionState.CONNECTED
                with contextlib.suppress(TimeoutError, ConnectionLoss):
                    native.close().wait(None if is_connected else 0)
        finally:
            if has_threads:
                run.dispatcher.close(wait=are_callbacks_running)
                # A listener may have started the client again.
                if self._current is None:
                    self.handler.stop()

    def restart(self) -> None:
        """Ends the session and begins another."""
        self.stop()
        self.start()

    def close(self) -> None:
        """The same as `stop`, which kazoo wants first."""
        self.stop()

    def __enter__(self) -> Self:
        """Starts."""
        self.start()
        return self

    def __exit__(self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None) -> None:
        """Stops."""
        self.stop()

    @property
    def client_id(self) -> tuple[int, bytes] | None:
        """The ID of the session and its password."""
        return None if self._like_kazoo and not self.connected else super().client_id

    def add_listener(self, listener: Callable[[str], object]) -> None:
        """Calls a function with each change of `state`. One that returns true is called no more."""
        if not callable(listener):
            raise ConfigurationError(f"a listener must be callable, not {type(listener).__name__}")
        self.state_listeners.add(listener)

    def remove_listener(self, listener: Callable[[str], object]) -> None:
        """Calls it no more."""
        self.state_listeners.discard(listener)

    def _on_state(self, run: _Run, name: str) -> None:
        """Takes each state of the native client, on the dispatcher's thread."""
        if run.is_resuming and name == "Expired":
            # The session of `client_id` is over, which ends the native client.
            run.is_resuming = False
            with self._lifecycle:
                if self._current is run:
                    run.dispatcher.follow(self._begin(), partial(self._on_state, run))
            return
        # Before `start` returns, so that a listener that is added afterwards does not get this change.
        listeners = list(self.state_listeners)
        before, run.state = run.state, state_of(name)
        run.has_ended |= name in _ENDED
        if run.state == SessionState.CONNECTED:
            run.is_resuming = False
            run.connections += 1
            run.connected.set()
            run.connected_or_ended.set()
            self._resume_watches()
        elif run.has_ended:
            run.connected.clear()
            run.connected_or_ended.set()
        elif before == SessionState.CONNECTED:
            run.connected.clear()
            run.connected_or_ended.clear()
            self._limit_reconnecting(run)
        if run.state == before:
            return
        self.logger.info("the ZooKeeper session is %s", run.state)
        if self._like_kazoo:
            # A slow watch function must not delay the news that locks may be lost.
            self._tell(listeners, run.state)
        else:
            run.dispatcher.call_back(self._tell, listeners, run.state)

    def _tell(self, listeners: list[Callable[[str], object]], state: str) -> None:
        for listener in listeners:
            try:
                if listener in self.state_listeners and listener(state) is True:
                    self.remove_listener(listener)
            except Exception, SystemExit:
                self.logger.exception("a listener failed")

    def _after_next_start(self, stopped: _native.Client | None, function: Callable[[], None]) -> None:
        """Calls a function once there is another native part than this one."""
        with self._lifecycle:
            if self._native is None or self._native is stopped:
                self._waiting_for_start.append(function)
                return
        function()

    def _resume_watches(self) -> None:
        with self._lifecycle:
            waiting, self._waiting_for_start = self._waiting_for_start, []
        for function in waiting:
            function()

    def _limit_reconnecting(self, run: _Run) -> None:
        """Stops the client if `connection_retry` gives up before the next connection."""
        policy, connections = self._conn_retry, run.connections

        def is_settled() -> bool:
            return run.connected_or_ended.is_set() or run.connections != connections

        def watch_attempts(policy: KazooRetry) -> None:
            try:
                policy(self._wait_for_round, is_settled)
            except _with_kazoos(RetryFailedError) as error:
                if not is_settled() and self._current is run:
                    self.logger.warning("stopping the client, because connection_retry is exhausted: %s", error)
                    self.stop()

        if policy is not None:
            self.handler.spawn(watch_attempts, policy.copy())

    def _wait_for_round(self, is_settled: Callable[[], bool]) -> None:
        """Raises `ConnectionLoss` when the native client has tried every server once more without success."""
        native = self._native
        if native is None:
            return
        before, deadline = native.attempts(), time.monotonic() + self._timeout
        while not is_settled():
            # An address is tried again only after all others have failed. Names that do not resolve are not counted.
            has_wrapped = any(count > before.get(address, 0) + 1 for address, count in native.attempts().items())
            if has_wrapped or time.monotonic() > deadline:
                raise ConnectionLoss(native.obstacle() or "could not connect to any server")
            self.handler.sleep_func(_POLL_INTERVAL)

    def set_hosts(self, hosts: str | Iterable[str], randomize_hosts: bool | None = None) -> None:
        """Uses other servers from now on. The chroot must stay the same. `randomize_hosts` applies from the next `start`."""
        servers, chroot = split_chroot(hosts)
        if chroot != self.chroot:
            raise ConfigurationError(f"{servers}{chroot} has a different chroot from the client's ({self.chroot or '/'})")
        if (native := self._native) is not None:
            native.update_servers(servers)
        self._connection.servers = servers
        vars(self).pop("hosts", None)
        if randomize_hosts is not None:
            self.randomize_hosts = randomize_hosts
            self._connection.options.shuffle(bool(randomize_hosts))

    def add_auth(self, scheme: str, credential: str) -> bool:
        """Authenticates, as in `add_auth("digest", "user:password")`."""
        self._run(self._add_auth(scheme, credential))
        return True

    def add_auth_async(self, scheme: str, credential: str) -> AsyncResult[bool]:
        """See `add_auth`."""
        return self._submit(lambda: self._add_auth(scheme, credential))

    def _add_auth(self, scheme: str, credential: str) -> Call:
        if not (isinstance(scheme, str) and isinstance(credential, str)):
            raise TypeError('the scheme and the credential must be str, as in add_auth("digest", "user:password")')

        def keep_for_next_start(_: None) -> bool:
            self._connection.add_auth(scheme, credential)
            return True

        return Call(self.native.add_auth(scheme, credential.encode()), keep_for_next_start)

    def retry[T](self, func: Callable[..., T], *args: Any, **kwargs: Any) -> T:
        """Calls a function, as in `retry(client.create, "/path")`, and again after a lost connection or session.

        `command_retry` sets the limits. As with kazoo, a write may have been done before it fails, and is then done twice.
        """
        return self._retry.copy()(func, *args, **kwargs)

    def command(self, cmd: bytes = b"ruok") -> str:
        """Sends a four-letter word to the current server and returns the answer."""
        if not self.connected:
            raise ConnectionLoss(f"cannot send {cmd!r}, because the client is not connected")
        return self._wait(self.native.command(cmd))

    def server_version(self, retries: int = 3) -> tuple[int, ...]:
        """The ZooKeeper version that the current server reports to `envi`, such as `(3, 9, 5)`."""
        for _ in range(max(retries, 0) + 1):
            answer = self.command(b"envi")
            if found := re.search(r"^\s*zookeeper\.version\s*=\s*(\d+(?:\.\d+)+)", answer, re.MULTILINE):
                return tuple(map(int, found[1].split(".")))
        raise ZabraError(f"the envi response has no version; add envi to 4lw.commands.whitelist: {answer[:200]!r}")

    @property
    def _dispatcher(self) -> Dispatcher:
        if (run := self._current) is None:
            raise ConnectionClosedError("the client was not started in this process, or was stopped: call start()")
        return run.dispatcher

    def _one_shot(self, table: WatchTable, path: str, watch: Any) -> OneShot | None:
        if not callable(watch) and not watch:
            return None
        return OneShot(table, (self.chroot + path).rstrip("/") or "/", blocking_watcher(watcher(watch)))

    def _wait[T](self, request: _native.Request[T]) -> T:
        """Blocks until a request has finished. Threads wait in the native code, which saves a thread switch."""
        if is_cooperative(self.handler):
            return cast(T, self._dispatcher.submit(Call(request)).wait())
        return request.wait()

    def _run(self, call: Call) -> Any:
        """Blocks until a call has finished."""
        if call.watch is not None:
            # Only the dispatcher knows whether the reply came before or after an event.
            return self._dispatcher.submit(call).wait()
        try:
            outcome = self._wait(call.request)
        except ZabraError as error:
            return call.value_of(error)
        return call.value_of(outcome)

    def _submit(self, send: Callable[[], Call]) -> AsyncResult[Any]:
        """Sends a call without waiting. Only a wrong argument raises here; other errors go into the result."""
        try:
            call = send()
            return self._dispatcher.submit(call).result
        except ConnectionClosedError as error:
            result: AsyncResult[Any] = self.handler.async_result()
            result.set_exception(error)
            return result
