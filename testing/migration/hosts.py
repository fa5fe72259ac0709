"""Hosts with their own files, processes, init system and address."""

import os
import signal
import subprocess
import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path

from applications.rig.checks import CheckError, wait

BOOT = Path(__file__).resolve().parent / "boot"
UNSHARE = ["unshare", "--net", "--mount", "--uts", "--ipc", "--pid", "--cgroup", "--fork", "--kill-child"]
ENVIRONMENT = {"HOME": "/root", "PATH": "/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin", "LC_ALL": "C.UTF-8"}


class Host:
    def __init__(self, number: int, init: int) -> None:
        self.number = number
        self.address = f"10.81.0.{number}"
        self.init = init
        self.environment = {**ENVIRONMENT, "DEBIAN_FRONTEND": "noninteractive"}

    def attempt(self, script: str) -> subprocess.CompletedProcess[str]:
        """Runs shell commands as root, in root's home directory."""
        command = ["nsenter", f"--target={self.init}", "--all", "--root", "--wd", "bash", "-c", f"cd\n{script}"]
        return subprocess.run(
            command, env=self.environment, stdin=subprocess.DEVNULL, capture_output=True, text=True, timeout=180
        )

    def run(self, script: str) -> str:
        result = self.attempt(script)
        if result.returncode:
            output = (result.stdout + result.stderr)[-4000:]
            raise CheckError(f"exit code {result.returncode} on host {self.number}:\n{script}\n{output}")
        return result.stdout


def ip(arguments: str) -> None:
    subprocess.run(["ip", *arguments.split()], check=True)


def remove_cgroup(group: Path) -> None:
    for _ in range(50):
        with suppress(OSError):
            for directory, _, _ in os.walk(group, topdown=False):
                Path(directory).rmdir()
            return
        time.sleep(0.1)


def boot(number: int, home: Path, init_system: str, cleanup: ExitStack) -> Host:
    own = next(line[4:] for line in Path("/proc/self/cgroup").read_text().splitlines() if line.startswith("0::"))
    group = home / "cgroup" / own / f"{home.name}-{number}"
    group.mkdir()
    cleanup.callback(remove_cgroup, group)
    directory = home / f"host{number}"
    directory.mkdir()
    enter: list[str | Path] = ["sh", "-c", 'echo 0 >"$0/cgroup.procs" && exec "$@"', group]
    process = subprocess.Popen([*enter, *UNSHARE, BOOT, directory, home / "shared", init_system])
    cleanup.callback(process.wait)
    cleanup.callback(process.send_signal, signal.SIGKILL)
    children = Path(f"/proc/{process.pid}/task/{process.pid}/children")
    host = Host(number, int(wait("the init process", children.read_text)))
    ready = Path(f"/proc/{host.init}/root/run") / ("ready" if init_system == "none" else "systemd/private")
    wait("the host to boot", lambda: Path(f"/proc/{host.init}/root/mnt/zabra").exists() and ready.exists())
    ip(f"link add host{number} up master hub type veth peer name eth0 netns {host.init}")
    host.run(f"ip link set lo up && ip link set eth0 up && ip address add {host.address}/24 dev eth0")
    return host


@contextmanager
def booted(home: Path, init_systems: list[str]) -> Iterator[list[Host]]:
    """Boots the hosts on one bridge. The caller must have its own network and mount namespaces."""
    ip("link add hub up type bridge")
    ip("address add 10.81.0.254/24 dev hub")
    (home / "cgroup").mkdir()
    subprocess.run(["mount", "-t", "cgroup2", "cgroup2", home / "cgroup"], check=True)
    with ExitStack() as cleanup:
        yield [boot(number, home, init, cleanup) for number, init in enumerate(init_systems, 1)]
