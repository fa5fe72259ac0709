"""A client of Apache ZooKeeper and Zabra with kazoo's methods, recipes, and servers inside a program.

>>> from zabra import Client
>>> from zabra.server import ZooServer
>>> with ZooServer() as server, Client(server.connect_string) as client:
...     client.create("/greeting", b"hello")
...     data, stat = client.get("/greeting")
'/greeting'
>>> data, stat.version
(b'hello', 0)

`zabra.KazooClient` is the replacement for kazoo's class. `zabra.aio` has the same client for asyncio.
"""

import atexit

from zabra import _native
from zabra._types import EventType, KazooState, KeeperState, SessionState, WatchedEvent, ZnodeStat
from zabra.client import Client, KazooClient, Transaction
from zabra.exceptions import ZabraError
from zabra.retry import KazooRetry

# Threads that are not Python's must not call it once it ends.
atexit.register(_native.end)

__version__ = _native.__version__
__all__ = [
    "Client",
    "EventType",
    "KazooClient",
    "KazooRetry",
    "KazooState",
    "KeeperState",
    "SessionState",
    "Transaction",
    "WatchedEvent",
    "ZabraError",
    "ZnodeStat",
]
