"""Assertions, waiting and background work."""

import http.client
import json
import threading
import time
import urllib.request
from collections.abc import Callable, Iterable
from typing import Any, NamedTuple

from pykit.waiting import until

TIMEOUT = 180
STARTED = time.monotonic()
# Each process adds a check that raises CheckError after a crash, so that `wait` fails at once.
CRASH_CHECKS: list[Callable[[], None]] = []


class CheckError(Exception):
    """The test has failed."""


class UnavailableError(Exception):
    """The application has refused a request, which it may do while it starts or fails over."""


class Running(NamedTuple):
    """An application that works under load, while a scenario kills the servers."""

    # Waits until the application has made progress that needs the ensemble.
    advance: Callable[[], None]
    # Kills the application's leader, ends the load, and checks that nothing acknowledged is lost.
    finish: Callable[[], None]


def say(message: str) -> None:
    print(f"{time.monotonic() - STARTED:5.0f} s  {message}", flush=True)


def expect(what: str, actual: object, expected: object) -> None:
    if actual != expected:
        raise CheckError(f"{what}: expected {expected!r}, got {actual!r}")


def wait[T](what: str, condition: Callable[[], T | None]) -> T:
    """Polls `condition` until its result is true, and returns that result."""

    def attempt() -> T | None:
        for check in CRASH_CHECKS:
            check()
        return condition()

    return until(attempt, what, TIMEOUT, 0.5, tolerated=(UnavailableError,), error=CheckError)


def fetch(
    url: str, body: bytes | None = None, content_type: str = "application/json", method: str | None = None
) -> Any:
    """Returns the JSON response. The default method is GET, or POST if there is a body."""
    request = urllib.request.Request(url, body, {"Content-Type": content_type}, method=method)
    try:
        with urllib.request.urlopen(request, timeout=60) as response:
            return json.load(response)
    except (OSError, http.client.HTTPException, json.JSONDecodeError) as error:
        raise UnavailableError(f"{url}: {error}") from error


class Workload:
    """Calls `step` with 0, 1, 2 and so on in a thread. Repeats a step that the application refuses."""

    def __init__(self, step: Callable[[int], object], pause: float = 0.2) -> None:
        self.done = 0
        self.refused = 0
        self._step = step
        self._pause = pause
        self._error: Exception | None = None
        self._stop = threading.Event()
        self._thread = threading.Thread(target=self._run, daemon=True)
        self._thread.start()
        self.advance()

    def _attempt(self) -> bool:
        try:
            self._step(self.done)
        except UnavailableError:
            self.refused += 1
            raise
        return True

    def _run(self) -> None:
        try:
            # The pause limits the load, so that the application's timeouts do not depend on the machine.
            while not self._stop.wait(self._pause):
                wait(f"step {self.done} of the workload", self._attempt)
                self.done += 1
        except Exception as error:
            self._error = error

    def check(self) -> int:
        """Returns the number of finished steps, or raises the error that has ended the workload."""
        if self._error:
            raise self._error
        return self.done

    def advance(self) -> None:
        """Waits until several steps have both started and finished."""
        advance_all([self])

    def finish(self) -> int:
        """Stops after the current step, and returns the number of steps."""
        self.advance()
        self._stop.set()
        self._thread.join()
        say(f"the workload finished {self.done} steps, and repeated {self.refused} attempts")
        return self.check()

    def verify(self, what: str, read: Callable[[], Iterable[int | str]]) -> None:
        """Checks that `read` returns the number of each finished step exactly once."""
        finished = self.check()
        found = sorted(map(int, read()))
        expect(f"lost {what}", sorted(set(range(finished)) - set(found)), [])
        # A running workload may have stored further steps meanwhile.
        expect(what, found, list(range(len(found) if self._thread.is_alive() else finished)))


def advance_all(workloads: Iterable[Workload], steps: int = 5) -> None:
    """Waits until each workload has finished `steps` more steps, of which the first may have started already."""
    targets = {workload: workload.done + steps for workload in workloads}
    wait("the workload to advance", lambda: all(it.check() >= target for it, target in targets.items()))
