"""A cloud of booted hosts, which install Corral's Debian package. No route leaves the rig.

    h1, h2       10.99.0.1, …   booted hosts
    control      10.99.0.8      ensemble, controller and API, if there are two booted hosts
    workstation  10.99.0.254    the hosts' router, and the client of SSH and of load balancers

`control` is a network namespace, which runs at the machine's own speed.
"""

import contextlib
import json
import os
import re
import subprocess
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import TypeVar

from rig.booted import PATIENCE_S, WORKSTATION, BootedHost
from rig.cloudstack import Json
from rig.host import BaseHost, add_wire, libvirt_function, plug_in
from rig.node import add_node, run, until
from rig.scenarios import Cloud, Options
from storage import oracle
from storage.cloud import ACKNOWLEDGEMENT, build_guest

T = TypeVar("T")

HERE = Path(__file__).resolve().parent
CONFIGURATION = "/etc/corral/corral.conf"
EARLIER_RELEASE = "3bb4c921"
# The package that a scenario needs besides Corral's.
FURTHER_PACKAGES = {"power_cut": "zabra", "upgrade": EARLIER_RELEASE}
# The longest that Corral allows, because an emulated host can be busy for many seconds.
SESSION_TIMEOUT_S = 20
# Patterns of the AppArmor denials that do no harm.
EXPECTED_DENIALS: list[str] = []


def eventually(condition: Callable[[], T | None], what: str) -> T:
    """Like `until`, for a condition that is slow to become true and costly to check."""
    return until(condition, what, PATIENCE_S, 3)


def system() -> Path:
    return Path(subprocess.check_output([HERE / "system", "13"], text=True).strip())


class Vm:
    """A VM that runs storage/guest.s."""

    def __init__(self, rig: "Rig", name: str) -> None:
        self.rig, self.name = rig, name
        self.id: str = self.row()["id"]
        self.domain, self.log = f"corral-{self.id}", f"{rig.data}/logs/{self.id}.log"

    def row(self) -> Json:
        return next(dict(it) for it in json.loads(self.rig.corral("ls", "--json")) if it["name"] == self.name)

    def acknowledged(self, host: BootedHost) -> dict[int, int]:
        """Returns the last write of each boot that the guest has reported on this host, oldest boot first."""
        log = host.run("cat", self.log, check=False).encode()
        return {int(boot, 16): int(writes, 16) for _, boot, writes in ACKNOWLEDGEMENT.findall(log)}

    def await_writes(self, host: BootedHost) -> int:
        """Waits for another write on this host, and returns the boot that has made it."""
        before = self.acknowledged(host).items()
        return eventually(lambda: dict(self.acknowledged(host).items() - before), f"{self.name} writes").popitem()[0]

    def check_disk(self, host: BootedHost, acknowledged: dict[int, int]) -> None:
        """Fails if the root disk, a file on this host, has had two writers or lacks one of these writes."""
        (volume,) = (
            it for it in json.loads(self.rig.corral("volume", "ls", "--json")) if it["name"] == f"ROOT-{self.name}"
        )
        host.shell(f"qemu-img convert --force-share -f qcow2 -O raw {self.rig.data}/*/{volume['path']}.qcow2 /tmp/disk")
        journal = oracle.signatures(host.read("/tmp/disk"))
        violations = oracle.stale_writes(journal) + oracle.lost_writes(journal, acknowledged)
        assert journal and not violations, f"the disk of {self.name}: {violations or 'no boot has signed'}"

    def process(self, host: BootedHost) -> int:
        return int(host.read(f"/run/libvirt/qemu/{self.domain}.pid"))

    def check_confinement(self, host: BootedHost) -> None:
        """Fails unless QEMU uses KVM, and AppArmor enforces the VM's own profile."""
        label, files = host.shell(f"cd /proc/{self.process(host)}; cat attr/current; ls -l fd").split("\n", 1)
        assert label == f"libvirt-{self.id} (enforce)", label
        assert "kvm-vcpu" in files, f"{self.name} does not use KVM"

    def cpu_weight(self, host: BootedHost) -> int:
        """Returns the weight of the VM's systemd scope."""
        groups = host.read(f"/proc/{self.process(host)}/cgroup").decode()
        (scope,) = re.findall(r"^0::(/machine\.slice/.*\.scope)", groups)
        return int(host.read(f"/sys/fs/cgroup{scope}/cpu.weight"))

    def monitor(self, host: BootedHost, command: str) -> str:
        return host.run("virsh", "qemu-monitor-command", "--hmp", self.domain, command)


class Rig(Cloud):
    host_count = 1
    timeout_s = 1700

    @classmethod
    def install(cls, names: list[str]) -> None:
        libvirt_function("install_missing", "as ld strip ssh qemu-img", "binutils", "openssh-client", "qemu-utils")
        system()

    @classmethod
    def prepare(cls, assets: Path, names: list[str]) -> None:
        (assets / "system").symlink_to(system())
        (files := assets / "files").mkdir()
        packages = ["corral", *(FURTHER_PACKAGES[name] for name in names if name in FURTHER_PACKAGES)]
        subprocess.run([HERE / "packages", files, *packages], check=True)
        build_guest(files / "guest.img")
        # No guest reads this disc, so it needs only the signature of ISO 9660.
        (files / "disc.iso").write_bytes((bytes(32768) + b"\x01CD001").ljust(65536, b"\0"))
        run("mkfs.ext4", "-q", "-O", "^has_journal", "-d", str(files), str(assets / "files.img"), "1G")

    def __init__(self, options: Options) -> None:
        super().__init__(options)
        self.data = "/var/lib/corral"
        self.wire, self.workstation = add_wire(), add_node("workstation")
        plug_in(self.workstation, WORKSTATION, self.wire)
        (files := self.work / "files.img").symlink_to(options.assets / "files.img")
        self.hosts = [
            BootedHost(f"h{number}", number, self.wire, self.workstation, options.assets / "system", files)
            for number in range(1, self.host_count + 1)
        ]
        self.h1 = self.hosts[0]
        # A virtual CPU that has to wait for a real one slows down the host's other CPUs.
        self.cpus = 2 if len(os.sched_getaffinity(0)) >= 2 * self.host_count else 1
        # The host whose `corral` command manages the cloud.
        self.server: BaseHost = self.h1

    def start(self) -> None:
        """Boots the hosts, which do not have Corral yet."""
        with self.step("boot"):
            for host in self.hosts:
                host.power_on(self.cpus)
            self.on_each_host(BootedHost.await_boot)

    @contextlib.contextmanager
    def step(self, name: str) -> Iterator[None]:
        """Prints the progress, because a scenario takes minutes."""
        began = time.monotonic()
        yield
        print(f"   {name} ({time.monotonic() - began:.0f} s)")

    def on_each_host(self, action: Callable[[BootedHost], object]) -> None:
        with ThreadPoolExecutor() as threads:
            list(threads.map(action, self.hosts))

    def install_packages(self, host: BootedHost, *names: str) -> None:
        host.run("env", "DEBIAN_FRONTEND=noninteractive", "apt", "install", "-y", *(f"/mnt/{it}.deb" for it in names))

    def set_up(self, host: BootedHost, *options: str, key: str = "") -> None:
        host.shell(f"echo session-timeout={SESSION_TIMEOUT_S} >>{CONFIGURATION}")
        output = host.corral("setup", *options, stdin=key, timeout=PATIENCE_S)
        assert "Corral is ready." in output, output

    def enable_ufw(self, host: BootedHost) -> None:
        """Enables ufw with its default policies, and runs the commands that `corral doctor` then prints."""
        host.shell("ufw allow 22/tcp; ufw --force enable")
        findings = host.corral("doctor", timeout=PATIENCE_S)
        commands = re.findall(r"sudo (ufw .*)", findings)
        assert commands, findings
        host.shell("\n".join(commands).replace("SUBNET", "10.99.0.0/24"))

    def corral(self, *arguments: str) -> str:
        return self.server.corral(*arguments, timeout=PATIENCE_S)

    def add_guest(self, *options: str) -> None:
        """Adds the image `guest`, and the size `least` with these further options."""
        self.h1.corral("image", "add", "guest", "/mnt/guest.img", timeout=PATIENCE_S)
        self.corral("size", "add", "least", "--cpus", "1", "--memory", "32M", *options)

    def deploy(self, name: str, *options: str, size: str = "least") -> Vm:
        self.corral("run", "guest", "--name", name, "--size", size, *options)
        return Vm(self, name)

    def check(self) -> None:
        for host in self.hosts:
            denials = [it for it in host.denials() if not any(re.search(known, it) for known in EXPECTED_DENIALS)]
            assert not denials, f"AppArmor on {host.name}:\n" + "\n".join(denials)

    def print_logs(self) -> None:
        super().print_logs()
        journal = ["journalctl", "--no-pager", "--no-hostname", "--lines=60", "--unit=corral*", "--unit=libvirt*"]
        guests = ["sh", "-c", f"tail -v -n 30 {self.data}/logs/*.log; virsh list"]
        for host in (it for it in self.hosts if it.console.exists()):
            lines = host.log().splitlines()
            print(
                f"-- the console of {host.name}", *(it for it in lines[:-10] if "DENIED" in it), *lines[-10:], sep="\n"
            )
            for name, command in (("journal", journal), ("guests", guests)):
                with contextlib.suppress(subprocess.TimeoutExpired):
                    output = run(*host.command(*command), check=False, timeout=30)
                    print(f"-- the {name} of {host.name}", output, sep="\n")
