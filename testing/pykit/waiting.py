"""Waits for a condition. Corral's scenarios also run this module under Debian 12's Python 3.11."""

import time
from collections.abc import Callable
from typing import TypeVar

T = TypeVar("T")


def until(
    condition: Callable[[], T | None],
    what: str,
    timeout: float = 60,
    interval: float = 0.1,
    *,
    tolerated: tuple[type[Exception], ...] = (),
    error: Callable[[str], BaseException] = TimeoutError,
) -> T:
    """Polls `condition` until it returns a true value, and returns that value. Times are in seconds.

    A `tolerated` exception counts as a false value, and any other ends the wait at once.
    After the timeout, this raises `error`, with a message that names `what` and the last attempt's exception.
    """
    deadline = time.monotonic() + timeout
    while True:
        reason = ""
        try:
            if value := condition():
                return value
        except tolerated as exception:
            reason = f"; the last attempt failed: {exception}"
        if time.monotonic() > deadline:
            raise error(f"timed out after {timeout:g} s waiting for: {what}{reason}")
        time.sleep(interval)
