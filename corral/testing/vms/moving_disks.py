"""An encrypted cloud with a guest whose two disks move while it writes.

    s     10.99.0.9     ensemble and API; Ceph, once a scenario has started it
    c     10.99.0.3     controller
    t     10.99.0.4     storage host
    a, b  10.99.0.1, 2  agents. The API gives each an address from which it reaches guests.

The guest writes each number to a sector of its own, calls fsync, and then prints the number on its serial console.
qemu-img must find every printed number on the disk that the API names, and no other disk may be left.
"""

import contextlib
import re
from collections.abc import Iterator
from pathlib import Path

from rig.ceph import Ceph, install_ceph
from rig.cloudstack import Json, until_answer
from rig.host import Host, add_wire, install_wireguard, libvirt_function
from rig.node import run, until
from rig.scenarios import Cloud, Options
from vms import linux
from vms.linux import Guest

TIMEOUT_S = 300
VOLUMES_SIZE = "8G"
# The first sector after the guest's image, and the number of sectors in a MiB.
FIRST_SECTOR, MIB_SECTORS = 131072, 2048
WRITER = """n={last}
while n=$((n + 1)); do
    printf "%-511s\\n" $n | dd of=/dev/vda bs=512 seek=$(({first} + n)) oflag=direct conv=notrunc,fsync 2>/dev/null &&
        echo "wrote $n " >/dev/console
    usleep 30000
done"""


def resize_tmpfs(path: Path, size: str) -> None:
    run("mount", "-o", f"remount,size={size}", str(path))


class Rig(Cloud):
    is_shared = True

    @classmethod
    def install(cls, names: list[str]) -> None:
        linux.install_tools()
        install_wireguard()
        libvirt_function("install_missing", "tcpdump", "tcpdump")
        if "ceph" in names:
            install_ceph()

    @classmethod
    def prepare(cls, assets: Path, names: list[str]) -> None:
        linux.build_image(assets)
        run("qemu-img", "resize", str(assets / "image.qcow2"), "256M")

    def __init__(self, options: Options) -> None:
        super().__init__(options)
        self.wire = add_wire()
        numbers = {"a": 1, "b": 2, "c": 3, "t": 4, "s": 9}
        self.a, self.b, self.c, self.t, self.s = (Host(*it, self.wire, self.work) for it in numbers.items())
        self.ceph = Ceph(self.work / "ceph", self.s)
        # The host of the guest and the other one, and the guest's boot, at the last check.
        self.host, self.other, self.boot = self.a, self.b, ""
        self.volumes = self.t.data / "volumes"
        self.volumes.mkdir()
        mounts = {self.a.data: "size=8G,mode=755", self.b.data: "size=8G,mode=755"}
        mounts[self.volumes] = f"size={VOLUMES_SIZE},mode=700"
        for path, settings in mounts.items():
            run("mount", "-t", "tmpfs", "-o", settings, "disks", str(path))

    def start_corral(self, host: Host, roles: str) -> None:
        socket = (host if host.has_libvirt else self.a).socket
        arguments = ["--key", str(self.work / "key"), "--session-timeout", "15", "--libvirt", str(socket)]
        host.start(*arguments, "--hosts" if host is self.s else "--join", self.s.address, "--only", roles)

    def start(self) -> None:
        for host in (self.a, self.b):
            host.start_libvirt(wait=False)
        (self.work / "key").write_text(self.s.corral("key"))
        for host in (self.a, self.b):
            host.await_libvirt()
        for host, roles in ((self.s, "api"), (self.c, "controller"), (self.a, "agent,api"), (self.b, "agent,api")):
            self.start_corral(host, roles)
        self.api = self.s.api
        self.s.corral("image", "add", "writer", str(self.options.assets / "image.qcow2"))
        # The storage host joins afterwards, so that the guest gets local disks.
        self.s.corral("run", "writer", "--name", "web", "--size", "tiny")
        self.start_corral(self.t, "storage")
        self.vm: str = self.api("listVirtualMachines")[0]["id"]
        self.root: str = self.api("listVolumes")[0]["id"]
        offering = self.api("listDiskOfferings", name="custom")[0]["id"]
        self.begin("createVolume", name="data", diskofferingid=offering, size=1, virtualmachineid=self.vm)
        self.await_job()
        self.data: str = self.api("listVolumes", name="data")[0]["id"]
        self.await_calm()
        device = until(self.data_device, "the guest sees its data volume", TIMEOUT_S, 0.5)
        self.guest.run(f"printf data | dd of={device} conv=fsync 2>/dev/null")
        self.verify(self.host.name, is_restarted=True)

    def print_logs(self) -> None:
        super().print_logs()
        for file in self.work.glob("?/data/mirrors.json"):
            print(f"-- {file.relative_to(self.work)}", file.read_text(), sep="\n")

    @property
    def guest(self) -> Guest:
        return Guest(self.host)

    def data_device(self) -> str | None:
        found = re.match("/sys/block/(vd.)/", self.guest.attempt(f"grep -l ^{self.data[:8]} /sys/block/*/serial"))
        return f"/dev/{found[1]}" if found else None

    def volume(self, volume: str) -> Json:
        return dict(self.api("listVolumes", id=volume)[0])

    def storage_id(self, place: str) -> str:
        rows = self.api("listStoragePools" if place in ("t", "ceph") else "listHosts")
        return str(next(row["id"] for row in rows if row["name"] == place))

    def acknowledged(self) -> set[int]:
        found: set[int] = set()
        for log in self.work.glob("[ab]/data/logs/*.log*"):
            with contextlib.suppress(FileNotFoundError):
                found.update(map(int, re.findall(rb"(?m)^wrote (\d+) ", log.read_bytes())))
        return found

    def await_writes(self) -> None:
        before = len(self.acknowledged())
        until(lambda: len(self.acknowledged()) > before + 3, "the guest writes", TIMEOUT_S, 0.3)

    def await_calm(self) -> None:
        """Waits until exactly one host runs the guest, and the API agrees."""

        def is_calm() -> bool:
            self.host, self.other = (self.a, self.b) if self.a.domain_state(self.vm) else (self.b, self.a)
            return (
                not self.other.domain_state(self.vm)
                and bool(re.search(rf"Running +[0-9.]+ +{self.host.name} ", self.s.corral("ls", check=False)))
                and self.host.domain_state(self.vm) == "running"
            )

        until(is_calm, "one host runs the guest, and the API agrees", TIMEOUT_S, 0.3)

    def start_writer(self) -> None:
        """Starts the guest's writer, unless it runs. A new writer skips a sector that the last one may have written."""
        script = WRITER.format(last=max(self.acknowledged(), default=0) + 1, first=FIRST_SECTOR)
        self.guest.await_shell()
        self.guest.run(f"[ -e /writer ] || {{ echo '{script}' >/writer; setsid sh /writer </dev/null &>/dev/null & }}")

    def disks(self) -> list[str]:
        directories = [self.a.data / "disks", self.b.data / "disks", self.volumes]
        images = self.ceph.admin("rbd", "ls", "corral").split() if self.ceph.directory.exists() else []
        files = [str(path) for directory in directories for path in directory.rglob("*.qcow2*")]
        return files + [f"rbd:corral/{image}" for image in images if "template" not in image]

    def root_disk(self) -> str:
        path = self.volume(self.root)["path"]
        (disk,) = (disk for disk in self.disks() if path in disk)
        return disk

    def lost_writes(self, disk: str) -> set[int]:
        acknowledged, copy = self.acknowledged(), self.work / "sectors"
        end = (FIRST_SECTOR + max(acknowledged) + 1) // MIB_SECTORS + 1
        dd = ["qemu-img", "dd", "-U", "-f", "raw" if disk.startswith("rbd:") else "qcow2", "bs=1M", f"count={end}"]
        dd += [f"skip={FIRST_SECTOR // MIB_SECTORS}", f"if={disk}", f"of={copy}"]
        self.s.run("env", f"CEPH_CONF={self.ceph.directory}/ceph.conf", *dd)
        return acknowledged - set(map(int, re.findall(rb"(\d+) *\n", copy.read_bytes())))

    def verify(self, place: str, *, is_restarted: bool = False) -> None:
        """Waits until the guest writes again, and checks that its root volume is complete and in `place`."""
        self.await_calm()
        self.start_writer()
        self.await_writes()
        before, self.boot = self.boot, self.guest.run("cat /proc/sys/kernel/random/boot_id")
        assert (self.boot != before) == is_restarted, f"the guest was {'not ' * is_restarted}restarted"
        assert self.volume(self.root)["storage"] == place, f"the root volume is not on {place}"
        until(lambda: len(self.disks()) == 2, "only the VM's two disks are left", TIMEOUT_S, 0.3)
        assert not (lost := self.lost_writes(self.root_disk())), f"acknowledged writes are missing: {sorted(lost)}"
        read = f"dd if={self.data_device()} bs=512 count=1 iflag=direct 2>/dev/null | head -c 4"
        assert self.guest.run(read) == "data", "the data volume has changed"
        print(f"   {len(self.acknowledged())} acknowledged writes are on {place}")

    def begin(self, command: str, **parameters: object) -> None:
        self.job_id = self.api.send(command, **parameters)["jobid"]

    def job(self) -> Json:
        return self.api.send("queryAsyncJobResult", jobid=self.job_id)

    def await_job(self, error: str = "") -> None:
        """Waits for the job. It must succeed, or else fail with a message that matches `error`."""
        until_answer(lambda: self.job()["jobstatus"], "the job ends")
        message = self.job()["jobresult"].get("errortext", "")
        if message:
            print(f"   {message}")
        assert re.search(error or "^$", message), f"the job had an unexpected result: {message or 'success'}"

    def begin_move(self, place: str, volume: str = "") -> None:
        self.begin("migrateVolume", volumeid=volume or self.root, storageid=self.storage_id(place), livemigrate=True)

    def begin_migration(self, **placements: str) -> None:
        destination = self.storage_id(self.other.name)
        self.begin("migrateVirtualMachineWithVolume", virtualmachineid=self.vm, hostid=destination, **placements)

    def move(self, place: str, volume: str = "") -> None:
        self.begin_move(place, volume)
        self.await_job()

    def place(self, root: str, data: str = "") -> None:
        """Moves the root volume, and optionally the data volume, unless it is already there."""
        for volume, place in ((self.root, root), (self.data, data)):
            if place and self.volume(volume)["storage"] != place:
                self.move(place, volume)

    def mirror_state(self) -> str:
        with contextlib.suppress(FileNotFoundError):
            return (self.host.data / "mirrors.json").read_text()
        return ""

    @contextlib.contextmanager
    def slow_link(self, mbits: int = 16) -> Iterator[None]:
        """Limits the link of the guest's host in both directions, so that a copy lasts long enough to interrupt it."""
        ends = ((self.host, "e0"), (self.wire, f"{self.host.name}e0"))
        for node, device in ends:
            node.run("tc", *f"qdisc add dev {device} root tbf rate {mbits}mbit burst 64k latency 50ms".split())
        yield
        for node, device in ends:
            node.run("tc", "qdisc", "del", "dev", device, "root")

    @contextlib.contextmanager
    def slow_move(self, place: str) -> Iterator[None]:
        """Begins a move of the root volume, whose copy is slow until the end of the block."""
        with self.slow_link():
            self.begin_move(place)
            domain = f"corral-{self.vm}"
            until(lambda: "<mirror" in self.host.virsh("dumpxml", domain, check=False), "the copy begins", TIMEOUT_S)
            yield
