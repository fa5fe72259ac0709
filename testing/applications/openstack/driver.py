"""One member of a tooz group. Reads one command per line, and writes one reply per line."""

import sys
from pathlib import Path

from tooz import ToozError, coordination  # type: ignore[import-not-found]

url, member = sys.argv[1:]
coordinator = coordination.get_coordinator(url, member.encode())
coordinator.start(start_heart=True)
coordinator.join_group_create(b"workers")
locks = {name: coordinator.get_lock(name.encode()) for name in ("counter", "owner")}


def run(command: str) -> object:
    if command == "increment":
        # Without mutual exclusion, concurrent members would overwrite each other's increments.
        with locks["counter"]:
            value = int(Path("counter").read_text())
            coordinator.get_groups().get()
            Path("counter").write_text(str(value + 1))
        return value
    if command == "acquire":
        return locks["owner"].acquire(blocking=False)
    if command == "members":
        return b",".join(sorted(coordinator.get_members(b"workers").get())).decode()
    raise ValueError(f"unknown command {command}")


for line in sys.stdin:
    try:
        print("ok", run(line.strip()), flush=True)
    except ToozError as error:
        print("error", repr(error), flush=True)
