"""A throwaway Ceph cluster, which the script ceph-rig runs."""

import json
import subprocess
from pathlib import Path

from rig.host import TESTING
from rig.node import Node, run, until


def install_ceph() -> None:
    subprocess.run([TESTING / "ceph-rig", "install"], check=True)


class Ceph:
    def __init__(self, directory: Path, node: Node, osds: int = 3) -> None:
        self.directory, self.osds, self.node = directory, osds, node

    def script(self, command: str, *arguments: str) -> list[str]:
        return self.node.command(str(TESTING / "ceph-rig"), command, str(self.directory), *arguments)

    def start(self, command: str, *arguments: str) -> None:
        """Runs a command of ceph-rig that leaves daemons behind."""
        with self.directory.with_suffix(".log").open("a") as log:
            subprocess.run(self.script(command, *arguments), stdout=log, stderr=log, check=True)

    def key(self) -> str:
        return run(*self.script("key")).strip()

    def admin(self, *command: str) -> str:
        return run(*self.script("admin", *command))

    def process(self, daemon: str) -> int:
        return int((self.directory / f"{daemon}.pid").read_text())

    def await_osds(self) -> None:
        def are_up() -> bool:
            return bool(json.loads(self.admin("ceph", "osd", "stat", "--format=json"))["num_up_osds"] == self.osds)

        until(are_up, "all OSDs are up", 180, 1)
