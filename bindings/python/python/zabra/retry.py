"""Retry policies for `command_retry` and `connection_retry`. The client also accepts kazoo's own `KazooRetry`."""

import copy
import itertools
import random
import time
from collections.abc import Callable
from typing import Any

from zabra.exceptions import (
    ConnectionClosedError,
    ConnectionLoss,
    ForceRetryError,
    OperationTimeoutError,
    RetryFailedError,
    SessionExpiredError,
    _with_kazoos,
)

__all__ = ["ForceRetryError", "KazooRetry", "RetryFailedError"]

_INTERRUPT_INTERVAL = 0.1


class KazooRetry:
    """Calls a function again after a lost connection, an operation timeout, an expired session or a `ForceRetryError`.

    As in kazoo, a `timeout` that the function itself passes to `start` or to `AsyncResult.get` is not retried.
    """

    RETRY_EXCEPTIONS: tuple[type[Exception], ...] = (ConnectionLoss, OperationTimeoutError, ForceRetryError)
    EXPIRED_EXCEPTIONS: tuple[type[Exception], ...] = (SessionExpiredError,)

    def __init__(
        self,
        max_tries: int | None = 1,
        delay: float = 0.1,
        backoff: float = 2,
        max_jitter: float = 0.4,
        max_delay: float = 60.0,
        ignore_expire: bool = True,
        sleep_func: Callable[[float], object] = time.sleep,
        deadline: float | None = None,
        interrupt: Callable[[], object] | None = None,
    ) -> None:
        """Sets the limits. `max_tries` of `None` or -1 is unlimited, and `deadline` is in seconds from the first attempt.

        The pause begins at `delay` seconds, grows by the factor `backoff` up to `max_delay`, and varies by the fraction
        `max_jitter`. Without `ignore_expire`, an expired session is not retried. If `interrupt()` returns true during a
        pause, the policy gives up.
        """
        self.max_tries = max_tries
        self.delay = delay
        self.backoff = backoff
        self.max_jitter = min(1.0, max(0.0, max_jitter))
        self.max_delay = max_delay
        self.sleep_func = sleep_func
        self.deadline = deadline
        self.interrupt = interrupt
        self.retry_exceptions = self.RETRY_EXCEPTIONS
        if ignore_expire:
            self.retry_exceptions += self.EXPIRED_EXCEPTIONS

    def copy(self) -> KazooRetry:
        """A policy with the same settings."""
        return copy.copy(self)

    def reset(self) -> None:
        """Does nothing, because each call counts its own attempts."""

    def __call__[T](self, func: Callable[..., T], /, *args: Any, **kwargs: Any) -> T:
        """Returns `func(*args, **kwargs)`. Raises `RetryFailedError` when a limit is reached."""
        started, delay, attempts = time.monotonic(), self.delay, itertools.count(1)
        while True:
            try:
                return func(*args, **kwargs)
            except _with_kazoos(ConnectionClosedError):
                # In kazoo this is a kind of SessionExpiredError, but no retry can help.
                raise
            except _with_kazoos(*self.retry_exceptions) as error:
                if getattr(error, "_is_callers_timeout", False):
                    raise
                pause = delay * (1 + self.max_jitter * random.uniform(-1, 1))
                if next(attempts) == self.max_tries:
                    raise RetryFailedError(f"gave up after {self.max_tries} attempts: {error}") from error
                if self.deadline is not None and time.monotonic() + pause >= started + self.deadline:
                    raise RetryFailedError(f"gave up at the deadline of {self.deadline} s: {error}") from error
            self._pause(pause)
            delay = min(delay * self.backoff, self.max_delay)

    def _pause(self, seconds: float) -> None:
        if self.interrupt is None:
            self.sleep_func(seconds)
            return
        while seconds > 0:
            self.sleep_func(min(seconds, _INTERRUPT_INTERVAL))
            seconds -= _INTERRUPT_INTERVAL
            if self.interrupt():
                raise RetryFailedError("gave up because the policy's interrupt function returned true")
