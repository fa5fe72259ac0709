"""Crashes that drop cached writes, on file systems whose power the rig can cut."""

import fcntl
import json
import os
import re
import signal
import socket
import struct
from collections.abc import Callable
from pathlib import Path

from rig.node import LIBC, run, send_signal, stopped, until
from rig.scenarios import Options, registrar
from storage.cloud import GIB, MIB, Rig, Vm
from storage.ledger import Ledger, build_image

# The request and flag with which ext4 stops all I/O, without writing its journal or any cached page.
EXT4_IOC_SHUTDOWN, NO_LOG_FLUSH = 0x8004587D, 2
# The number of the system call `pidfd_getfd`.
PIDFD_GETFD = 438
# An offset that the guest never reaches.
MARK = 900 * MIB


class Ext4Rig(Rig):
    """A cloud whose storage host and whose host h1 keep their disks on ext4 in loop devices."""

    is_for_drills = True
    osd_count = 1

    def __init__(self, options: Options) -> None:
        super().__init__(options)
        self.images: dict[Path, Path] = {}
        for directory in (self.volumes, self.local_disks):
            run("truncate", "--size=16G", str(image := self.work / f"{directory.name}.ext4"))
            run("mkfs.ext4", "-q", "-E", "lazy_journal_init=1", str(image))
            self.mount(directory, image)

    def mount(self, directory: Path, image: Path) -> None:
        run("umount", "--lazy", str(directory))
        run("mount", "-o", "loop,noinit_itable", str(image), str(directory))
        directory.chmod(0o711)
        self.images[directory] = image

    def cut_storage_power(self) -> None:
        """Drops the storage host's processes and page cache, and boots it again."""
        assert self.volumes.is_mount()
        descriptor = os.open(self.volumes, os.O_RDONLY)
        fcntl.ioctl(descriptor, EXT4_IOC_SHUTDOWN, struct.pack("I", NO_LOG_FLUSH))
        os.close(descriptor)
        self.storage.power_off()
        # The mount namespaces of libvirt keep the dead file system, so only a copy can be mounted.
        image = self.images[self.volumes]
        run("cp", "--sparse=always", str(image), str(copy := image.with_name(f"{image.name}.next")))
        self.mount(self.volumes, copy)
        self.storage.power_on()


scenario = registrar(Ext4Rig)


def await_flushes(ledger: Ledger, ignored: frozenset[int] = frozenset()) -> None:
    """Waits until a boot that is not in `ignored` has flushed two more batches to a volume."""
    before = ledger.acknowledged()

    def has_flushed() -> bool:
        return any(n >= before.get(boot, 0) + 2 for boot, n in ledger.acknowledged().items() if boot not in ignored)

    until(has_flushed, f"{ledger.vm.name} flushes its data volume", 180)


def deploy(rig: Rig, name: str, root: str, offering: str) -> Ledger:
    """Starts a VM with the data volume `NAME-data` on the storage host, and returns that volume's ledger."""
    vm = rig.deploy(name, root, rig.h1, "batches")
    rig.corral("volume", "create", f"{name}-data", "1G", "--offering", offering, "--pool", "nbd", "--attach", name)
    await_flushes(ledger := Ledger(rig, vm, rig.volume(f"{name}-data")["id"]))
    return ledger


def crash(rig: Rig, plain: Ledger, cached: Ledger, fault: Callable[[], None]) -> None:
    """Checks that `fault` loses no flushed write, and that only the guest without a cache continues."""
    send_signal(rig.storage.storage_daemon(), signal.SIGSTOP)
    # A flush that has just completed may not have been reported yet.
    before, boots = cached.acknowledged(), plain.acknowledged().keys()
    fault()
    await_flushes(cached, frozenset(before))
    await_flushes(plain)
    after = cached.acknowledged()
    assert all(after[boot] <= writes + 1 for boot, writes in before.items()), f"the guest continued: {before} {after}"
    assert plain.acknowledged().keys() == boots, "the guest without a cache was restarted"
    for ledger in (plain, cached):
        ledger.check(is_restored=False)


def crash_with_unflushed_mark(rig: Rig, plain: Ledger, cached: Ledger, byte: int, fault: Callable[[], None]) -> None:
    """Like `crash`, after a write at `MARK` that no flush covers. The guests are paused so that they cannot flush."""
    vms: list[Vm] = [plain.vm, cached.vm]
    for vm in vms:
        vm.host.virsh("suspend", vm.domain)
        line = f'qemu-io -d {vm.device(f"{vm.name}-data")} "write -P {byte} {MARK} 1M"'
        assert not vm.monitor("human-monitor-command", **{"command-line": line})

    def resume_and_fail() -> None:
        for vm in vms:
            vm.host.virsh("resume", vm.domain)
        fault()

    crash(rig, plain, cached, resume_and_fail)
    rig.expect(rig.disk("plain-data"), GIB, {MARK: byte})


@scenario
def storage_host_crashes(rig: Ext4Rig) -> None:
    """The storage daemon and its host crash. No flushed write is lost, and a write-back guest is restarted."""
    rig.corral("image", "add", "batches", str(build_image(rig.work)))
    rig.corral("disk-offering", "add", "fast", "--write-back")
    plain, cached = deploy(rig, "plain", "nbd", "nbd"), deploy(rig, "cached", "local", "fast")

    # The daemon's cache holds the tables of new clusters, and the page cache holds data that replaces older data.
    crash_with_unflushed_mark(rig, plain, cached, 1, rig.storage.kill_storage_daemon)
    rig.expect(rig.disk("cached-data"), GIB, {MARK: 0})
    cached.vm.write("cached-data", MARK, 2)
    crash_with_unflushed_mark(rig, plain, cached, 3, rig.cut_storage_power)
    rig.expect(rig.disk("cached-data"), GIB, {MARK: 2})

    # The disk of a live move and the export of a migration have a cache too.
    boots = cached.acknowledged().keys()
    for place in ("h1", "nbd"):
        rig.corral("volume", "move", "cached-data", place)
    rig.corral("move", "cached", "h2", "--with-disks")
    flushed = cached.acknowledged()
    rig.corral("snapshot", "create", "cached-data", "running")
    await_flushes(cached)
    assert cached.acknowledged().keys() == boots, "the guest was restarted without a crash"
    crash(rig, plain, cached, rig.storage.kill_storage_daemon)
    rig.corral("snapshot", "to-volume", "running", "copy")
    assert not (violations := cached.violations(rig.disk("copy"), flushed)), violations


@scenario
def storage_host_goes_back(rig: Ext4Rig) -> None:
    """The storage host is put back from images: first its system disk, and then its volumes too."""
    data, image = rig.storage.data, rig.work / "storage-image"

    def put_back(*, has_volumes: bool) -> None:
        rig.storage.power_off()
        run("cp", "-a", str(image / "promises.json"), str(data))
        if has_volumes:
            run("find", str(rig.volumes), "-mindepth", "1", "-delete")
            run("cp", "-a", f"{image}/volumes/.", str(rig.volumes))
        rig.storage.power_on()

    def stamp() -> int:
        return int((rig.volumes / "marker/stamp").read_text())

    old = rig.deploy("old", "nbd", rig.h1)
    image.mkdir()
    with stopped(rig.storage.agent, *rig.storage.storage_daemon()):
        run("cp", "-a", str(data / "promises.json"), str(rig.volumes), str(image))
    before = stamp()
    until(lambda: stamp() > before, "the guest's writes raise the stamp")
    new = rig.deploy("new", "nbd", rig.h1)

    boots = new.acknowledged()
    with old.unharmed():
        put_back(has_volumes=False)
        new.await_new_boot(boots)
    new.check()
    assert "older copies" not in rig.corral("alerts")

    put_back(has_volumes=True)
    until(lambda: all(vm.row()["state"] == "Stopped" and not rig.h1.qemu(vm.id) for vm in (old, new)), "both are off")
    until(lambda: "older copies" in rig.corral("alerts"), "an alert is raised")
    rig.refuses("is missing", "start", "new")
    assert len(list(rig.volumes.glob("*.qcow2"))) == 1, "the missing disk was created again"
    boots = old.acknowledged()
    rig.corral("start", "old")
    old.await_new_boot(boots)


@scenario
def missing_mount(rig: Ext4Rig) -> None:
    """The storage host boots without its volumes' file system. It writes nothing, and its guest continues later."""
    vm = rig.deploy("patient", "nbd", rig.h1)
    capacity = rig.pool("nbd")["disksizetotal"]
    assert 15 * GIB < capacity <= 16 * GIB, "the pool's capacity is not that of the mount"
    (aside := rig.work / "aside").mkdir()
    with vm.unharmed():
        rig.storage.power_off()
        run("mount", "--bind", str(rig.volumes), str(aside))
        run("umount", "--lazy", str(rig.volumes))
        rig.storage.power_on()
        until(lambda: f"not mounted on {rig.volumes}" in rig.corral("alerts"), "an alert names the mount")
        rig.refuses("has not mounted", "volume", "create", "stray", "1G", "--pool", "nbd")
        assert rig.pool("nbd")["disksizetotal"] == capacity and not list(rig.volumes.iterdir())
        run("mount", "--bind", str(aside), str(rig.volumes))
    assert "older copies" not in rig.corral("alerts")


@scenario
def hung_daemon(rig: Ext4Rig) -> None:
    """A storage daemon that hangs is replaced, and its guest continues. It is left alone while its disk hangs too."""
    vm = rig.deploy("db", "nbd", rig.h1)
    (daemon,) = rig.storage.storage_daemon()
    with vm.unharmed():
        send_signal([daemon], signal.SIGSTOP)
        until(lambda: "no QMP response" in rig.storage.log.read_text(), "a request times out", 90, 1)
        run("fsfreeze", "--freeze", str(rig.volumes))
        try:
            until(lambda: "its disk is slow" in rig.storage.log.read_text(), "the agent blames the disk", 150, 1)
        finally:
            run("fsfreeze", "--unfreeze", str(rig.volumes))
        assert rig.storage.storage_daemon() == [daemon], "the daemon was killed although its disk hung"
        until(lambda: rig.storage.storage_daemon() not in ([], [daemon]), "another daemon starts", 150, 1)


@scenario
def direct_io(rig: Ext4Rig) -> None:
    """A disk without write-back is opened for direct I/O, unless its file system cannot do that."""
    vm = rig.deploy("db", "nbd", rig.h1)
    rig.corral("volume", "create", "data", "1G", "--pool", "nbd")
    (memory := rig.work / "ramfs").mkdir()
    run("mount", "-t", "ramfs", "ramfs", str(memory))
    run("cp", disk := str(rig.disk("data")), str(memory / "disk"))
    run("mount", "--bind", str(memory / "disk"), disk)
    rig.corral("volume", "attach", "data", "db")
    vm.write("data", 0, 1)
    nodes = rig.storage.daemon_monitor("query-named-block-nodes", flat=True)
    direct = [it["file"] for it in nodes if it["drv"] == "file" and it["cache"]["direct"]]
    assert direct == [str(rig.disk("db"))], direct
    rig.corral("volume", "detach", "data")
    rig.expect(memory / "disk", GIB, {0: 1})
    run("umount", "--lazy", disk)


@scenario
def no_delay(rig: Ext4Rig) -> None:
    """The storage daemon's connection to a guest does not use Nagle's algorithm."""
    rig.deploy("db", "nbd", rig.h1)
    listed = rig.storage.run("ss", "-Htnp", "state", "established", "sport", "=", ":8094")
    connections = re.findall(r"pid=(\d+),fd=(\d+)", listed)
    assert connections, listed
    for process, number in connections:
        handle = os.pidfd_open(int(process))
        with socket.socket(fileno=LIBC.syscall(PIDFD_GETFD, handle, int(number), 0)) as connection:
            assert connection.getsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY)
        os.close(handle)


def pivot(rig: Rig, old: Path, new: Path, *, is_writable: bool) -> None:
    """Mirrors a disk as the agent does, pivots while QEMU caches the copy's qcow2 tables, and then kills QEMU."""
    host, name = rig.h1, "corral-pivot"
    (description := rig.work / "pivot.xml").write_text(f"""
        <domain type='qemu'><name>{name}</name><memory unit='MiB'>32</memory><os><type>hvm</type></os><devices>
        <disk type='file'><driver type='qcow2'/><source file='{old}'/><target dev='vda' bus='virtio'/></disk>
        </devices></domain>""")
    host.virsh("create", str(description), "--paused")
    host.virsh("blockcopy", name, "vda", str(new), "--format", "qcow2", "--reuse-external", "--transient-job", "--wait")
    line = f'qemu-io -d /machine/peripheral/virtio-disk0/virtio-backend "write -P 7 {MARK} 1M"'
    host.virsh("qemu-monitor-command", name, "--hmp", line)

    def has_caught_up() -> bool:
        (job,) = json.loads(host.virsh("qemu-monitor-command", name, '{"execute": "query-block-jobs"}'))["return"]
        return bool(job["offset"] == job["len"] >= MIB)

    until(has_caught_up, "the write is copied")
    # The mirror locks its target, so only a copy of the file shows that the tables are still missing.
    run("cp", str(new), str(copy := rig.work / "unflushed.qcow2"))
    rig.expect(copy, GIB, {MARK: 0})
    if not is_writable:
        run("chattr", "+i", str(new))
    host.virsh("blockjob", name, "vda", "--pivot", check=is_writable)
    run("chattr", "-i", str(new))
    assert str(new if is_writable else old) in host.virsh("domblklist", name)
    host.kill_qemu("pivot")
    until(lambda: not host.domain_state("pivot"), "libvirt forgets the domain")


@scenario
def pivot_to_local_file(rig: Ext4Rig) -> None:
    """libvirt switches to a local file only if QEMU could write its tables. Either way, the disk in use is complete."""
    old, new = rig.local_disks / "old.qcow2", rig.local_disks / "new.qcow2"
    for is_writable in (False, True):
        for file in (old, new):
            run("qemu-img", "create", "-f", "qcow2", str(file), "1G")
        pivot(rig, old, new, is_writable=is_writable)
        rig.expect(new if is_writable else old, GIB, {MARK: 7})
        for file in (old, new):
            file.unlink()
