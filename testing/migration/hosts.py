"""Hosts with their own files, processes, init system and address."""

import os
import shutil
import socket
import subprocess
import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import dataclass, field
from pathlib import Path

from applications.rig.checks import CheckError, wait

BOOT = Path(__file__).resolve().parent / "boot"
UNSHARE = ["unshare", "--mount", "--uts", "--ipc", "--pid", "--cgroup", "--fork", "--kill-child"]
ENVIRONMENT = {
    "HOME": "/root",
    "PATH": "/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin",
    "LC_ALL": "C.UTF-8",
    "DEBIAN_FRONTEND": "noninteractive",
}


@dataclass(frozen=True)
class Login:
    """The identity of a shell."""

    uid: int = 0
    environment: dict[str, str] = field(default_factory=ENVIRONMENT.copy)
    # The bounding set, in the syntax of setpriv.
    capabilities: str = "+all"


ROOT = Login()


@dataclass(frozen=True)
class Process:
    # The id outside the host, which no later process of this run has.
    pid: int
    name: str
    uid: int


class Host:
    """Keeps its address and its cgroups when it boots again."""

    def __init__(self, number: int, home: Path, cleanup: ExitStack) -> None:
        self.number = number
        self.address = f"10.81.0.{number}"
        self.shared = home / "shared"
        self.directory = home / f"host{number}"
        self.upper = self.directory / "upper"
        self.output = home / f"host{number}.log"
        self.init = 0
        self._cleanup = cleanup
        self._process: subprocess.Popen[bytes] | None = None
        self._groups = [self._create_cgroup(home / "cgroup" / own_cgroups()[""])]
        self._network = home / f"network{number}"
        self._network.touch()
        self.directory.mkdir()
        subprocess.run(["mount", "-t", "tmpfs", "tmpfs", self.directory], check=True)
        subprocess.run(["unshare", f"--net={self._network}", "true"], check=True)
        ip(f"link add host{number} up master hub type veth peer name eth0 netns {self._network}")
        for arguments in ("link set lo up", "link set eth0 up", f"address add {self.address}/24 dev eth0"):
            subprocess.run(["nsenter", f"--net={self._network}", "ip", *arguments.split()], check=True)
        self.erase()

    def _create_cgroup(self, parent: Path) -> Path:
        group = parent / f"{self.directory.parent.name}-{self.number}"
        group.mkdir()
        self._cleanup.callback(remove_cgroup, group)
        self._cleanup.callback(self.halt)
        return group

    def limit_memory(self, mebibytes: int) -> None:
        """Call this before `boot`."""
        if own := own_cgroups().get("memory"):
            self._groups.append(self._create_cgroup(Path("/sys/fs/cgroup/memory", own)))
        limit = self._groups[-1] / ("memory.limit_in_bytes" if own else "memory.max")
        if not limit.exists():
            raise CheckError("cannot limit a container's memory; enable the memory controller below this cgroup")
        limit.write_text(f"{mebibytes}M")
        (self.directory / "memory").symlink_to(limit.parent)

    def oom_kills(self) -> int:
        files = [self._groups[-1] / name for name in ("memory.oom_control", "memory.events")]
        words = next(file for file in files if file.exists()).read_text().split()
        return int(words[words.index("oom_kill") + 1])

    def erase(self) -> None:
        """Discards the changes to the root directory of a halted host."""
        for name in ("upper", "work", "root"):
            shutil.rmtree(self.directory / name, ignore_errors=True)
            (self.directory / name).mkdir()

    def _join_cgroups(self) -> list[str]:
        joins = "".join(f"echo 0 >{group}/cgroup.procs && " for group in self._groups)
        return ["sh", "-c", f'{joins}exec "$@"', "sh"]

    def boot(self, kind: str, *command: str) -> None:
        """The arguments are those of the script `boot`."""
        booted = self.directory / "booted"
        booted.unlink(missing_ok=True)
        enter = [*self._join_cgroups(), "nsenter", f"--net={self._network}", *UNSHARE]
        with self.output.open("a") as output:
            self._process = subprocess.Popen(
                [*enter, str(BOOT), str(self.directory), str(self.shared), kind, *command],
                stdin=subprocess.DEVNULL,
                stdout=output,
                stderr=output,
            )
        wait(f"host {self.number} to boot", lambda: booted.exists() or not self.is_running())
        if not self.is_running():
            raise CheckError(f"host {self.number} has ended at once")
        self.init = int(Path(f"/proc/{self._process.pid}/task/{self._process.pid}/children").read_text())
        if kind == "systemd":
            wait("systemd", lambda: self.attempt("systemctl is-active dbus").returncode == 0)

    def is_running(self) -> bool:
        return self._process is not None and self._process.poll() is None

    def halt(self) -> None:
        if self._process:
            self._process.kill()
            self._process.wait()

    def become(self, login: Login) -> list[str]:
        """Returns the prefix that runs a program in the root directory. It needs no program from there."""
        variables = [f"{name}={value}" for name, value in login.environment.items()]
        return [
            *("setpriv", f"--bounding-set={login.capabilities}", "env", "-i", *variables),
            *("/usr/sbin/chroot", f"--userspec={login.uid}:{login.uid}", "--groups=", f"{self.directory}/root"),
        ]

    def enter(self) -> list[str]:
        """Returns the prefix that runs one of this machine's programs in the host's namespaces."""
        # A container's commands count towards its memory limit. systemd manages its own cgroup.
        join = self._join_cgroups() if (self.directory / "memory").exists() else []
        return [*join, "nsenter", f"--target={self.init}", "--all"]

    def attempt(self, script: str, login: Login = ROOT) -> subprocess.CompletedProcess[str]:
        """Runs shell commands in the home directory, or in `/` if there is none."""
        command = [*self.enter(), *self.become(login), "bash", "-c", f"cd 2>/dev/null\n{script}"]
        return subprocess.run(command, stdin=subprocess.DEVNULL, capture_output=True, text=True, timeout=180)

    def run(self, script: str, login: Login = ROOT) -> str:
        result = self.attempt(script, login)
        if result.returncode:
            output = (result.stdout + result.stderr)[-4000:]
            raise CheckError(f"exit code {result.returncode} on host {self.number}:\n{script}\n{output}")
        return result.stdout

    def write(self, path: str, text: str, mode: str = "644") -> None:
        self.run(f"install -D -m {mode} /dev/fd/0 {path} <<'END'\n{text}\nEND")

    def processes(self, *names: str) -> list[Process]:
        """Returns the live processes of these programs or scripts, except the commands of `zabra migrate`."""
        found = []
        for directory in Path("/proc").glob("[0-9]*"):
            with suppress(OSError):
                if not (directory / "ns/net").samefile(self._network):
                    continue
                own = [(directory / "exe").readlink().name.split()[0], (directory / "comm").read_text().strip()]
                name = next((name for name in own if name in names), None)
                if name and b"\0migrate\0" not in (directory / "cmdline").read_bytes():
                    uid = (directory / "status").read_text().split("Uid:")[1].split()[0]
                    found.append(Process(int(directory.name), name, int(uid)))
        return found

    def srvr(self) -> str:
        with suppress(OSError), socket.create_connection((self.address, 2181), timeout=20) as connection:
            connection.sendall(b"srvr")
            return connection.makefile().read()
        return ""


def ip(arguments: str) -> None:
    subprocess.run(["ip", *arguments.split()], check=True)


def own_cgroups() -> dict[str, str]:
    """Returns a relative path for each controller of cgroup v1. The key of v2 is empty."""
    entries = [line.split(":", 2) for line in Path("/proc/self/cgroup").read_text().splitlines()]
    return {controller: path.lstrip("/") or "." for _, controller, path in entries}


def remove_cgroup(group: Path) -> None:
    for _ in range(200):
        with suppress(OSError):
            for directory, _, _ in os.walk(group, topdown=False):
                Path(directory).rmdir()
            return
        time.sleep(0.1)


@contextmanager
def network_of_hosts(home: Path) -> Iterator[list[Host]]:
    """Connects three hosts to one bridge. The caller must have its own network and mount namespaces."""
    # Without an address of its own, a bridge changes its address with its ports.
    ip("link add hub address 02:00:00:00:00:01 up type bridge")
    ip("address add 10.81.0.254/24 dev hub")
    (home / "cgroup").mkdir()
    subprocess.run(["mount", "-t", "cgroup2", "cgroup2", home / "cgroup"], check=True)
    with ExitStack() as cleanup:
        yield [Host(number, home, cleanup) for number in (1, 2, 3)]
