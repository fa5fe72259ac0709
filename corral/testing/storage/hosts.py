"""Hosts that are network namespaces, each with `corral up` and a libvirt of its own."""

import contextlib
import os
import signal
import subprocess
from collections.abc import Iterable, Iterator
from pathlib import Path

from node import Node, run, until

HERE = Path(__file__).resolve().parent
ENSEMBLE_PORT = 8091


def add_node(name: str) -> Node:
    run("ip", "netns", "add", name)
    node = Node(name)
    node.ip("link set lo up")
    return node


def plug_in(node: Node, address: str, wire: Node) -> None:
    wire.ip(f"link add {node.name} up master switch type veth peer name e0 netns {node.name}")
    node.ip(f"address add {address}/24 dev e0", "link set e0 up")


def send_signal(processes: Iterable[int], number: int) -> None:
    for process in processes:
        with contextlib.suppress(ProcessLookupError):
            os.kill(process, number)


@contextlib.contextmanager
def stopped(*processes: int) -> Iterator[None]:
    send_signal(processes, signal.SIGSTOP)
    try:
        yield
    finally:
        send_signal(processes, signal.SIGCONT)


def libvirt_function(*call: str) -> None:
    """Calls a function of libvirt.sh."""
    subprocess.run(["bash", "-c", 'source "$0" && "$@"', HERE.parent / "libvirt.sh", *call], check=True)


class Host(Node):
    def __init__(self, name: str, number: int, wire: Node, work: Path) -> None:
        super().__init__(add_node(name).namespace)
        self.address, self.wire = f"10.99.0.{number}", wire
        self.directory = work / name
        self.data, self.log = self.directory / "data", self.directory / "corral.log"
        self.socket = self.directory / "run/libvirt-sock"
        self.arguments: list[str] = []
        self.process: subprocess.Popen[bytes] | None = None
        self.has_libvirt = False
        plug_in(self, self.address, wire)
        self.data.mkdir(parents=True)
        (self.directory / "bin").mkdir()
        for program in ("ceph", "rados", "rbd"):
            (self.directory / "bin" / program).symlink_to(HERE / "ceph-program")

    @property
    def id(self) -> str:
        return (self.data / "host.id").read_text().strip()

    @property
    def agent(self) -> int:
        """The process id of `corral up`."""
        assert self.process
        return self.process.pid

    @property
    def is_running(self) -> bool:
        """Whether `corral up` runs."""
        return self.process is not None and self.process.poll() is None

    def start_libvirt(self) -> None:
        self.has_libvirt = True
        libvirt_function("spawn_libvirt", self.name, str(self.directory), self.name)

    def await_libvirt(self) -> None:
        until(lambda: self.virsh("hostname", check=False).strip(), f"libvirt answers on {self.name}", 180, 0.3)

    def virsh(self, *arguments: str, check: bool = True) -> str:
        return run("virsh", "-q", "-c", f"qemu:///system?socket={self.socket}", *arguments, check=check)

    def start(self) -> None:
        """Starts `corral up` with `arguments`."""
        named = ["unshare", "--uts", "sh", "-c", f'hostname {self.name} && exec "$@"', "-"]
        command = self.command(*named, os.environ["CORRAL_BIN"], "up", *self.arguments)
        environment = os.environ | {"CORRAL_DATA": str(self.data), "PATH": f"{self.directory}/bin:{os.environ['PATH']}"}
        with self.log.open("a") as log:
            self.log_start = log.tell()
            self.process = subprocess.Popen(command, env=environment, stdout=log, stderr=log)

    def await_ready(self) -> None:
        def is_ready() -> bool:
            assert self.process and self.process.poll() is None, f"corral up has exited on {self.name}"
            return b"Try: " in self.log.read_bytes()[self.log_start :]

        until(is_ready, f"corral up is ready on {self.name}", timeout=180)

    def kill_agent(self) -> None:
        """Kills only `corral up`. Guests and the programs that it started keep running."""
        assert self.process
        self.process.kill()
        self.process.wait()

    def start_agent(self) -> None:
        self.start()
        self.await_ready()

    def stop_agent(self) -> None:
        """Stops `corral up` cleanly, which leaves the guests running."""
        assert self.process
        self.process.terminate()
        self.process.wait(120)

    def storage_daemon(self) -> list[int]:
        """Returns the process id of `qemu-storage-daemon`, if it runs."""
        with contextlib.suppress(OSError, ValueError):
            process = int((self.data / "exports.pid").read_text())
            if b"qemu-storage-daemon" in Path(f"/proc/{process}/cmdline").read_bytes():
                return [process]
        return []

    def erase(self) -> None:
        """Ends the guests and the storage daemon of a stopped Corral, and deletes its files."""
        send_signal(self.storage_daemon(), signal.SIGKILL)
        if self.has_libvirt:
            for domain in self.virsh("list", "--name").split():
                self.virsh("destroy", domain, check=False)
            for secret in self.virsh("secret-list").splitlines():
                self.virsh("secret-undefine", secret.split()[0])
        libvirt_function("remove_networks", str(self.data))
        # Directories that are mount points stay.
        run("find", str(self.data), "-mindepth", "1", "-delete", check=False)
        self.log.unlink()

    def power_off(self) -> None:
        """Kills all processes of the host. The cable goes first, so that no connection is closed in order."""
        self.set_cable("down")

        def is_empty() -> bool:
            processes = [int(process) for process in run("ip", "netns", "pids", self.name).split()]
            send_signal(processes, signal.SIGKILL)
            return not processes

        until(is_empty, f"all processes of {self.name} end")
        self.kill_agent()
        libvirt_function("remove_networks", str(self.data))
        (self.directory / "virtlogd.pid").unlink(missing_ok=True)

    def boot(self) -> None:
        """Powers the host on without starting Corral."""
        self.set_cable("up")
        if self.has_libvirt:
            self.start_libvirt()
            self.await_libvirt()

    def power_on(self) -> None:
        self.boot()
        self.start_agent()

    def set_cable(self, state: str) -> None:
        self.wire.ip(f"link set {self.name} {state}")

    @contextlib.contextmanager
    def unplugged(self) -> Iterator[None]:
        self.set_cable("down")
        try:
            yield
        finally:
            self.set_cable("up")

    @contextlib.contextmanager
    def cut_from_ensemble(self) -> Iterator[None]:
        """Makes the controller consider the host lost, while its guests still reach their disks."""
        rule = f"tcp dport {ENSEMBLE_PORT} drop"
        self.nft(f"table ip cut {{ chain out {{ type filter hook output priority 0; {rule}; }}; }}")
        try:
            yield
        finally:
            self.nft("delete table ip cut")

    def qemu(self, vm: str) -> int | None:
        """Returns the process id of a VM's QEMU on this host."""
        with contextlib.suppress(OSError, ValueError):
            process = int((self.directory / f"run/qemu/corral-{vm}.pid").read_text())
            if vm.encode() in Path(f"/proc/{process}/cmdline").read_bytes():
                return process
        return None

    def set_trap(self, step: int) -> None:
        """Holds the program of this step of the next start. See `ceph-program`."""
        for name in ("steps", "trapped"):
            (self.directory / name).unlink(missing_ok=True)
        (self.directory / "trap").write_text(str(step))

    def await_trap(self) -> None:
        until((self.directory / "trapped").exists, f"a start on {self.name} reaches the trap", 120, 0.02)

    def release_trap(self) -> None:
        (self.directory / "trap").unlink(missing_ok=True)
