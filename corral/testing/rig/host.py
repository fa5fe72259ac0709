"""Hosts that are network namespaces, each with `corral up` and optionally a libvirt of its own."""

import contextlib
import os
import signal
import subprocess
from collections.abc import Iterator
from pathlib import Path

from rig.cloudstack import Client
from rig.node import Node, add_node, end_process, run, send_signal, until

TESTING = Path(__file__).resolve().parent.parent
ENSEMBLE_PORT = 8091


class RefusedError(Exception):
    """A `corral` command failed."""


def add_wire() -> Node:
    """Creates the namespace with the switch `cluster`, which connects the hosts."""
    wire = add_node("wire")
    wire.ip("link add cluster up type bridge")
    return wire


def plug_in(node: Node, address: str, wire: Node) -> None:
    wire.ip(f"link add {node.name}e0 up master cluster type veth peer name e0 netns {node.name}")
    node.ip(f"address add {address}/24 dev e0", "link set e0 up")


def libvirt_function(*call: str) -> None:
    """Calls a function of libvirt.sh."""
    subprocess.run(["bash", "-ec", 'source "$0"; "$@"', TESTING / "libvirt.sh", *call], check=True)


def install_wireguard() -> None:
    libvirt_function("install_missing", "wg wireguard-go", "wireguard-tools", "wireguard-go")


class BaseHost(Node):
    """A host on which `corral` commands run: a network namespace or a booted machine."""

    def corral_command(self, *arguments: str) -> list[str]:
        raise NotImplementedError

    def attempt(self, *arguments: str, stdin: str = "", timeout: float = 300) -> subprocess.CompletedProcess[str]:
        """Runs a `corral` command, which may fail."""
        command = self.corral_command(*arguments)
        return subprocess.run(command, input=stdin, capture_output=True, errors="replace", timeout=timeout)

    def corral(self, *arguments: str, stdin: str = "", check: bool = True, timeout: float = 300) -> str:
        """Runs a `corral` command, and returns its standard output."""
        done = self.attempt(*arguments, stdin=stdin, timeout=timeout)
        if check and done.returncode != 0:
            raise RefusedError(f"corral {' '.join(arguments)}: {done.stdout}{done.stderr}")
        return done.stdout

    def prints(self, text: str, *arguments: str) -> bool:
        """Returns whether a `corral` command succeeds, and prints `text`."""
        done = self.attempt(*arguments)
        return done.returncode == 0 and text in done.stdout

    def refuses(self, reason: str, *arguments: str, timeout: float = 300) -> None:
        """Checks that a `corral` command fails, with `reason` in its message."""
        done = self.attempt(*arguments, timeout=timeout)
        output = done.stdout + done.stderr
        assert done.returncode != 0 and reason in output, f"corral {' '.join(arguments)} should fail: {output}"


class Host(BaseHost):
    """The host at 10.99.0.`number`."""

    def __init__(self, name: str, number: int, wire: Node, work: Path) -> None:
        super().__init__(add_node(name).namespace)
        self.address, self.wire = f"10.99.0.{number}", wire
        self.directory = work / name
        self.data, self.log = self.directory / "data", self.directory / "corral.log"
        self.socket = self.directory / "run/libvirt-sock"
        # Programs in this directory take precedence for `corral up`.
        self.bin = self.directory / "bin"
        # The command that runs Corral: the binary, possibly behind a program such as setpriv.
        self.program = [os.environ["CORRAL_BIN"]]
        self.arguments: list[str] = []
        self.process: subprocess.Popen[bytes] | None = None
        self.has_libvirt = False
        plug_in(self, self.address, wire)
        self.data.mkdir(parents=True)
        self.bin.mkdir()

    @property
    def id(self) -> str:
        return (self.data / "host.id").read_text().strip()

    @property
    def api(self) -> Client:
        return Client(self, self.data)

    @property
    def agent(self) -> int:
        """The process id of `corral up`."""
        assert self.process
        return self.process.pid

    @property
    def is_running(self) -> bool:
        """Whether `corral up` runs."""
        return self.process is not None and self.process.poll() is None

    def start(self, *arguments: str, wait: bool = True) -> None:
        """Starts `corral up`. Without arguments, repeats those of the last start."""
        self.arguments = list(arguments) or self.arguments
        named = ["unshare", "--uts", "sh", "-c", f'hostname {self.name} && exec "$@"', "-"]
        environment = os.environ | {"CORRAL_DATA": str(self.data), "PATH": f"{self.bin}:{os.environ['PATH']}"}
        with self.log.open("a") as log:
            self.log_start = log.tell()
            command = self.command(*named, *self.up_command())
            self.process = subprocess.Popen(command, env=environment, stdout=log, stderr=log)
        if wait:
            self.await_ready()

    def up_command(self) -> list[str]:
        return [*self.program, "up", *self.arguments]

    def await_ready(self) -> None:
        def is_ready() -> bool:
            assert self.is_running, f"corral up has exited on {self.name}"
            return b"Try: " in self.log.read_bytes()[self.log_start :]

        until(is_ready, f"corral up is ready on {self.name}", timeout=180)

    def send_signal(self, number: int) -> None:
        assert self.process
        self.process.send_signal(number)

    def stop(self, number: int = signal.SIGTERM, timeout: float = 120) -> None:
        """Ends only `corral up`. Guests, networks and the programs that it started keep running."""
        assert self.process
        self.send_signal(number)
        self.process.wait(timeout)

    def kill(self) -> None:
        self.stop(signal.SIGKILL)

    def corral_command(self, *arguments: str) -> list[str]:
        return self.command("env", f"CORRAL_DATA={self.data}", *self.program, *arguments)

    def start_libvirt(self, *, wait: bool = True) -> None:
        self.has_libvirt = True
        libvirt_function("spawn_libvirt", self.name, str(self.directory), self.name)
        if wait:
            self.await_libvirt()

    def await_libvirt(self) -> None:
        until(lambda: self.virsh("hostname", check=False).strip(), f"libvirt answers on {self.name}", 180, 0.3)

    def kill_libvirt(self) -> None:
        """Kills only libvirtd. Guests keep running."""
        end_process(int((self.directory / "libvirtd.pid").read_text()))

    def restart_libvirt(self) -> None:
        self.kill_libvirt()
        self.start_libvirt()

    def virsh_command(self, *arguments: str) -> list[str]:
        return ["virsh", "-q", "-c", f"qemu:///system?socket={self.socket}", *arguments]

    def virsh(self, *arguments: str, check: bool = True) -> str:
        return run(*self.virsh_command(*arguments), check=check)

    def domain_state(self, vm: str) -> str:
        """Returns libvirt's state of a VM, such as `paused`, or nothing if the VM is not on this host."""
        return self.virsh("domstate", f"corral-{vm}", check=False).strip()

    def qemu(self, vm: str) -> int | None:
        """Returns the process id of a VM's QEMU on this host."""
        with contextlib.suppress(OSError, ValueError):
            process = int((self.directory / f"run/qemu/corral-{vm}.pid").read_text())
            if vm.encode() in Path(f"/proc/{process}/cmdline").read_bytes():
                return process
        return None

    def kill_qemu(self, vm: str, number: int = signal.SIGKILL) -> None:
        process = self.qemu(vm)
        assert process, f"{vm} does not run on {self.name}"
        end_process(process, number)

    def storage_daemon(self) -> list[int]:
        """Returns the process id of `qemu-storage-daemon`, if it runs."""
        with contextlib.suppress(OSError, ValueError):
            process = int((self.data / "exports.pid").read_text())
            if b"qemu-storage-daemon" in Path(f"/proc/{process}/cmdline").read_bytes():
                return [process]
        return []

    def kill_storage_daemon(self) -> None:
        (process,) = self.storage_daemon()
        end_process(process)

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
        self.set_cables("down")

        def is_empty() -> bool:
            processes = [int(process) for process in run("ip", "netns", "pids", self.name).split()]
            send_signal(processes, signal.SIGKILL)
            return not processes

        until(is_empty, f"all processes of {self.name} end")
        self.kill()
        libvirt_function("remove_networks", str(self.data))
        (self.directory / "virtlogd.pid").unlink(missing_ok=True)

    def boot(self) -> None:
        """Powers the host on without starting Corral."""
        self.set_cables("up")
        if self.has_libvirt:
            self.start_libvirt()

    def power_on(self) -> None:
        self.boot()
        self.start()

    def set_cables(self, state: str, *interfaces: str) -> None:
        """Sets the switch ports of the host's interfaces (by default e0) to `up` or `down`."""
        self.wire.ip(*(f"link set {self.name}{interface} {state}" for interface in interfaces or ["e0"]))

    @contextlib.contextmanager
    def unplugged(self) -> Iterator[None]:
        self.set_cables("down")
        try:
            yield
        finally:
            self.set_cables("up")

    def cut_from_ensemble(self) -> None:
        """Makes the controller consider the host lost, while its guests still reach their disks."""
        rule = f"tcp dport {ENSEMBLE_PORT} drop"
        self.nft(f"table ip cut {{ chain out {{ type filter hook output priority 0; {rule}; }}; }}")

    def rejoin_ensemble(self) -> None:
        self.nft("delete table ip cut")

    @contextlib.contextmanager
    def without_ensemble(self) -> Iterator[None]:
        self.cut_from_ensemble()
        try:
            yield
        finally:
            self.rejoin_ensemble()
