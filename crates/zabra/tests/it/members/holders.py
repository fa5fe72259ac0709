"""Two kazoo clients hold a lock and a cache while the data goes back: holders.py SERVERS.

Each input line starts a step.
"""

import logging
import sys
import threading
import time
from collections.abc import Callable

from kazoo.client import KazooClient, KazooState

LOCK = "/kazoo-lock"


def connect() -> tuple[KazooClient, threading.Event]:
    retry = {"max_tries": -1, "max_delay": 0.5}
    client = KazooClient(sys.argv[1], timeout=100, connection_retry=retry)
    client.start(timeout=60)
    expired = threading.Event()
    client.add_listener(lambda state: expired.set() if state == KazooState.LOST else None)
    return client, expired


def wait_until(description: str, condition: Callable[[], bool]) -> None:
    deadline = time.monotonic() + 60
    while not condition():
        if time.monotonic() > deadline:
            sys.exit(f"timed out waiting until {description}")
        time.sleep(0.02)


def finish_step(result: str) -> None:
    print(result, flush=True)
    sys.stdin.readline()


logging.disable(logging.WARNING)
first, first_expired = connect()
second, second_expired = connect()
lock = first.Lock(LOCK)
lock.acquire()
second.sync("/")
values: list[bytes] = []
second.DataWatch("/cfg", lambda data, _stat: values.append(data))
finish_step("ready")

wait_until("both clients are connected", lambda: first.connected and second.connected)
lock.release()
second.Lock(LOCK).acquire()
wait_until("the cache has the new value", lambda: values[-1] == b"new")
finish_step("handed over")

wait_until("both sessions expire", lambda: first_expired.is_set() and second_expired.is_set())
wait_until("both clients have new sessions", lambda: first.connected and second.connected)
wait_until("the cache has the old value", lambda: values[-1] == b"old")
assert first.Lock(LOCK).acquire(blocking=False), "the lock is not free"
assert not second.Lock(LOCK).acquire(blocking=False), "two clients hold the lock"
finish_step("expired")
