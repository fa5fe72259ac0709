"""Clients that write during a migration."""

import logging
import threading
from contextlib import suppress

from applications.rig.checks import expect, say, wait
from kazoo.client import KazooClient  # type: ignore[import-not-found]
from kazoo.exceptions import KazooException  # type: ignore[import-not-found]

from .members import Member


class Writer(threading.Thread):
    """Creates about 5 znodes a second in one session, and remembers those that were acknowledged."""

    def __init__(self, members: list[Member]) -> None:
        super().__init__(daemon=True)
        addresses = [member.host.address for member in members]
        retry = {"max_tries": -1, "max_delay": 1}
        self.client = KazooClient(addresses, timeout=120, connection_retry=retry, **members[0].client_login)
        self.client.start(120)
        self.session = self.session_id()
        self.acknowledged: list[str] = []
        self.done = threading.Event()
        self.start()

    def session_id(self) -> int | None:
        credentials = self.client.client_id
        return int(credentials[0]) if credentials else None

    def run(self) -> None:
        while not self.done.wait(0.2):
            with suppress(KazooException):
                self.acknowledged.append(self.client.create("/load/n", b"x" * 100, sequence=True, makepath=True))


class Load:
    def __init__(self, members: list[Member]) -> None:
        logging.disable()
        self.members = members
        self.writers = [Writer(members) for _ in range(3)]

    def advance(self) -> None:
        """Waits until each writer has both started and finished a write."""
        goals = {writer: len(writer.acknowledged) + 2 for writer in self.writers}
        wait("more writes", lambda: all(len(writer.acknowledged) >= goal for writer, goal in goals.items()))

    def verify(self) -> None:
        """Checks that every member has the writes that were acknowledged so far."""
        self.advance()
        acknowledged = {path for writer in self.writers for path in writer.acknowledged.copy()}
        for member in self.members:
            reader = KazooClient(member.host.address, timeout=120, **member.client_login)
            reader.start(120)
            reader.sync("/load")
            lost = acknowledged - {f"/load/{name}" for name in reader.get_children("/load")}
            expect(f"the writes that {member} has lost", lost, set())
            expect("the anonymous znode", reader.exists("/anonymous"), None)
            reader.stop()
        for writer in self.writers:
            expect("the writer's session", wait("a connection", writer.session_id), writer.session)
        say(f"all {len(acknowledged)} acknowledged writes and all sessions survived")
