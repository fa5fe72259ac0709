"""Leases that end at a time on the clock, in the nodes that kazoo uses."""

# Without this, inspect.signature() would fail on the names that only type checkers import.
from __future__ import annotations

import json
import socket
from collections.abc import Callable
from datetime import UTC, datetime, timedelta
from typing import TYPE_CHECKING

from zabra.exceptions import NoNodeError

if TYPE_CHECKING:
    from zabra._recipe_client import RecipeClient

_FORMAT_VERSION = 1


class NonBlockingLease:
    """An attempt to take or renew an exclusive lease. The object is true if the attempt succeeded.

    The lease outlives the session. The clocks of all contenders must agree to much less than `duration`.
    """

    def __init__(
        self,
        client: RecipeClient,
        path: str,
        duration: timedelta,
        identifier: str | None = None,
        utcnow: Callable[[], datetime] | None = None,
    ) -> None:
        """A contender with the holder's `identifier` renews the lease. The default is the host name."""
        holder, node = identifier or socket.gethostname(), f"{path}/lease_holder"
        client.ensure_path(path)
        with client.Lock(path, holder):
            now = (utcnow() if utcnow else datetime.now(UTC)).replace(tzinfo=None)
            try:
                current = json.loads(client.get(node)[0])
            except NoNodeError:
                current = None
            self.obtained: bool = current is None or (
                current["version"] == _FORMAT_VERSION
                and (current["holder"] == holder or datetime.fromisoformat(current["end"]) <= now)
            )
            if self.obtained:
                lease = {"version": _FORMAT_VERSION, "holder": holder, "end": (now + duration).isoformat(timespec="seconds")}
                write = client.create if current is None else client.set
                write(node, json.dumps(lease).encode())

    def __bool__(self) -> bool:
        """Whether the lease was obtained."""
        return self.obtained


class MultiNonBlockingLease:
    """An attempt to take or renew one of `count` leases. The object is true if the attempt succeeded."""

    def __init__(
        self,
        client: RecipeClient,
        count: int,
        path: str,
        duration: timedelta,
        identifier: str | None = None,
        utcnow: Callable[[], datetime] | None = None,
    ) -> None:
        """The other arguments are those of `NonBlockingLease`."""
        self.obtained = any(NonBlockingLease(client, f"{path}/{slot}", duration, identifier, utcnow) for slot in range(count))

    def __bool__(self) -> bool:
        """Whether a lease was obtained."""
        return self.obtained
