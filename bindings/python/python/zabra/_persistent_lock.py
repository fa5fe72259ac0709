"""A lock whose node outlives the session: `acquire(ephemeral=False)`."""

# Without this, inspect.signature() would fail on the names that only type checkers import.
from __future__ import annotations

import contextlib
import posixpath
import re
import time
import uuid
from collections.abc import Callable
from typing import TYPE_CHECKING

from zabra.exceptions import NoNodeError, ZabraError

if TYPE_CHECKING:
    from zabra._recipe_client import RecipeClient

_SEQUENCE = re.compile(r"\d{10}$")
_POLL_INTERVAL = 0.1


class PersistentGuard:
    """A contender for a lock, with a persistent node."""

    def __init__(self, client: RecipeClient, directory: str, shared: bool, data: bytes) -> None:
        self._client = client
        self._directory = directory
        self._shared = shared
        self._data = data
        self._prefix = uuid.uuid4().hex + ("__rlock__" if shared else "__lock__")
        self._name = ""
        self._fence: int | None = None

    def acquire(self, timeout: float | None, check_cancelled: Callable[[], None]) -> bool:
        """Waits for the lock. Removes the node again unless it returns true."""
        deadline = None if timeout is None else time.monotonic() + timeout
        try:
            # Polling needs no watch function, so it also works inside of one.
            while not self._client.retry(self._is_first):
                check_cancelled()
                if deadline is not None and time.monotonic() >= deadline:
                    return False
                self._client.handler.sleep_func(_POLL_INTERVAL)
            self._fence = self._client.retry(self._client.get, self.path())[1].czxid
            return True
        finally:
            if self._fence is None:
                with contextlib.suppress(ZabraError):
                    self.release()

    def is_held(self) -> bool:
        return self._client.connected

    def fence(self) -> int | None:
        return self._fence

    def path(self) -> str:
        return posixpath.join(self._directory, self._name)

    def release(self) -> None:
        with contextlib.suppress(NoNodeError):
            self._client.retry(self._remove)

    def _remove(self) -> None:
        if self._find(self._contenders()):
            self._client.delete(self.path())

    def _contenders(self) -> list[str]:
        # After a lost connection, the new server may not have applied the creation yet.
        self._client.sync(self._directory)
        try:
            names = self._client.get_children(self._directory)
        except NoNodeError:
            return []
        return sorted(filter(_SEQUENCE.search, names), key=lambda name: name[-10:])

    def _find(self, contenders: list[str]) -> bool:
        self._name = next((name for name in contenders if name.startswith(self._prefix)), "")
        return bool(self._name)

    def _is_first(self) -> bool:
        while not self._find(contenders := self._contenders()):
            self._client.create(posixpath.join(self._directory, self._prefix), self._data, sequence=True, makepath=True)
        ahead = contenders[: contenders.index(self._name)]
        return all(self._shared and ("__rlock__" in name or "__READ__" in name) for name in ahead)
