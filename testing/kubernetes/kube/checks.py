"""Failures, waiting, and running commands."""

import subprocess
from collections.abc import Callable
from pathlib import Path

from pykit.waiting import until

Result = subprocess.CompletedProcess[str]


class Failure(Exception):  # noqa: N818
    """A scenario's expectation was not met, or the cluster cannot run."""


def expect(condition: object, message: str) -> None:
    if not condition:
        raise Failure(message)


def wait_for[T](what: str, predicate: Callable[[], T | None], timeout: float = 120) -> T:
    """Polls `predicate` and returns its first true value."""
    return until(predicate, what, timeout, 0.4, error=Failure)


def run(*command: str | Path, input: str | None = None, check: bool = True, timeout: float = 400) -> Result:
    """Runs a command and captures its output."""
    words = [str(word) for word in command]
    result = subprocess.run(words, input=input or "", capture_output=True, text=True, errors="replace", timeout=timeout)
    if check and result.returncode != 0:
        raise Failure(f"`{' '.join(words)}` exited with {result.returncode}:\n{result.stdout}{result.stderr}")
    return result
