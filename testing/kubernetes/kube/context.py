"""The object that each scenario receives."""

import os
import secrets
import shutil
import socket
import subprocess
from collections.abc import Sequence
from functools import cached_property
from pathlib import Path

from . import images
from .api import NODE_IP, Object
from .checks import Result, run
from .cluster import ROOT, Cluster
from .release import Installer, Release, Values

PREVIOUS_RELEASE = "3bb4c921"
CHART = "packaging/kubernetes/zabra"


class Context(Installer):
    root = ROOT
    node_ip = NODE_IP

    def __init__(self, cluster: Cluster, scenario: str, image: str, family: list[Context]) -> None:
        """`family` collects all contexts of one scenario, for diagnostics and cleanup."""
        name = f"{scenario[:20].rstrip('-')}-{secrets.token_hex(2)}"
        scratch = cluster.directory / "scratch" / name
        scratch.mkdir(parents=True)
        super().__init__(cluster, name, scratch)
        self.image, self._scenario, self._family = image, scenario, family
        self._processes: list[subprocess.Popen[bytes]] = []
        self._releases: dict[str, tuple[Path, str]] = {}
        family.append(self)

    def another(self) -> Context:
        """Returns a context in a second namespace."""
        return Context(self.cluster, self._scenario, self.image, self._family)

    @cached_property
    def chart(self) -> Path:
        """A copy of the chart, so that editing the original does not disturb a running scenario."""
        return Path(shutil.copytree(ROOT / CHART, self.dir / "chart"))

    def chart_and_image(self, old: str | None) -> tuple[Path, str]:
        if not old:
            return self.chart, self.image
        if old not in self._releases:
            archive, tree = self.dir / f"{old}.tar", self.dir / old
            # The chart has symbolic links to the monitoring files.
            run("git", "-C", ROOT, "archive", "--output", archive, old, CHART, "crates/zabra/monitoring")
            shutil.unpack_archive(archive, tree)
            chart = Path(shutil.copytree(tree / CHART, self.dir / f"{old}-chart"))
            self._releases[old] = chart, images.load_release(self.cluster, old)
        return self._releases[old]

    def install(
        self,
        name: str = "zoo",
        values: Values | None = None,
        *,
        old: str | None = None,
        flags: Sequence[str] = (),
        wait: bool = True,
        check: bool = True,
    ) -> Release:
        release = Release(self, name)
        release.install(values, old=old, flags=flags, wait=wait, check=check)
        return release

    def build_image(
        self,
        name: str,
        files: images.Files | None = None,
        config: Object | None = None,
        shell: bool = False,
        java: bool = False,
    ) -> str:
        """Loads an image with these files, optionally with bash and busybox, and with this machine's JVM."""
        return images.load_custom(self.cluster, name, files or {}, config or {}, shell, java)

    def run(self, *command: str | Path, input: str | None = None, check: bool = True) -> Result:
        """Runs a program of this machine in the node's network."""
        return run(*command, input=input, check=check)

    def spawn(self, *command: str | Path, env: dict[str, str] | None = None) -> subprocess.Popen[bytes]:
        """Like `run`, but in the background until the scenario ends. Pods reach the program at `node_ip`."""
        with (self.dir / f"{Path(command[0]).name}.log").open("a") as log:
            variables = os.environ | (env or {})
            process = subprocess.Popen(command, env=variables, stdin=subprocess.DEVNULL, stdout=log, stderr=log)
        self._processes.append(process)
        return process

    def free_port(self) -> int:
        with socket.create_server((NODE_IP, 0)) as listener:
            return int(listener.getsockname()[1])

    def close(self, keep: bool) -> None:
        for process in self._processes:
            process.kill()
            process.wait()
        if keep:
            print(f"kept the namespace {self.namespace} and {self.dir}")
            return
        self.api.request("DELETE", f"/api/v1/namespaces/{self.namespace}")
        shutil.rmtree(self.dir)
