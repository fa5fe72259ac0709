"""Starts ensembles of Zabra and ZooKeeper on loopback. No server outlives the Python process that started it."""

import importlib
import subprocess
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any, Literal, Protocol, Self, cast

from .waiting import until

# The module that runs the processes. It has no type annotations, so this module adds them.
harness: Any = importlib.import_module("interop.harness")

# "genuine" is the harness's name for ZooKeeper.
type Kind = Literal["zabra", "genuine"]
# Keys of zoo.cfg, which override `harness.BASE_CONFIG`. None removes a key.
type Config = Mapping[str, str | None]


class Server(Protocol):
    """A server that keeps its port and its data across restarts."""

    kind: Kind
    port: int
    data_dir: Path
    log_path: Path
    # Java system properties, without the -D.
    properties: dict[str, object]
    # None before `start`, and after `stop` or `kill`.
    process: subprocess.Popen[bytes] | None

    @property
    def hostport(self) -> str: ...

    def start(self, wait: bool = True) -> Self: ...

    def wait_serving(self, timeout: float = 120) -> None: ...

    def stop(self) -> None: ...

    def kill(self) -> None: ...

    def died(self) -> str | None:
        """Returns a message if the process has exited without `stop` or `kill`."""


def free_port() -> int:
    """Returns a loopback port that no other test gets until this process ends."""
    return int(harness.free_port())


def four_letter(server: Server, word: str) -> str:
    """Returns the reply to a four-letter word, or "" if the server cannot be reached."""
    return str(harness.four_letter(server.port, word) or "")


def member(kind: Kind, myid: int, config: Config, data_dir: Path | None = None, port: int | None = None) -> Server:
    """Prepares one member, by default with a temporary directory and a free port. Does not start it."""
    server = cast(Server, harness.server(kind, data_dir=data_dir, port=port, config=config))
    server.data_dir.mkdir(exist_ok=True)
    (server.data_dir / "myid").write_text(str(myid))
    return server


def ensemble(kinds: Sequence[Kind], observers: int = 0, config: Config | None = None) -> list[Server]:
    """Prepares an ensemble whose last `observers` members are observers. Starts no member."""
    roles = ["participant"] * (len(kinds) - observers) + ["observer"] * observers
    peers = {f"server.{n}": f"127.0.0.1:{free_port()}:{free_port()}:{role}" for n, role in enumerate(roles, 1)}
    shared = {"syncLimit": "20", "initLimit": "40", **peers, **(config or {})}
    pairs = enumerate(zip(kinds, roles, strict=True), 1)
    return [member(kind, n, {**shared, "peerType": role}) for n, (kind, role) in pairs]


def start(members: Sequence[Server]) -> None:
    """Starts the members that are stopped, and waits until all of `members` serve."""
    for server in members:
        if not server.process:
            server.start(wait=False)
    for server in members:
        server.wait_serving()


def leader_of(members: Sequence[Server]) -> Server:
    """Starts the members that are stopped, and returns the leader."""
    start(members)

    def find() -> Server | None:
        return next((server for server in members if "Mode: leader" in four_letter(server, "srvr")), None)

    return until(find, "a leader")
