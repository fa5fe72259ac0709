"""Measures the targets of backups. The figures are printed and never asserted, because they depend on the machine."""

import contextlib
import json
import os
import random
import re
import threading
import time
from pathlib import Path
from typing import NamedTuple

from rig.node import spawn
from rig.restic import Repository
from rig.scenarios import registrar
from storage.backups import BackupRig
from storage.benchmark import report
from storage.cloud import KINDS, MIB, Vm

# The random data on each disk, whose virtual size is eight times as large.
DATA_MIB = [int(size) for size in os.environ.get("BACKUP_MIB", "128 512").split()]
BLOCK, CHUNK = 64 << 10, 32 * MIB
# The names of the processes that work on a backup, as the kernel shortens them.
PROGRAMS = ("corral", "restic", "qemu-storage-da", "qemu-img", "qemu-io", "qemu-nbd", "rbd")


class Measurement(NamedTuple):
    seconds: float
    file_bytes: int
    stored_bytes: int
    longest_gap: float
    peaks: dict[str, int]


def read_peaks(peaks: dict[str, int]) -> None:
    """Raises each entry to the peak resident size of the largest process with that name, in KiB."""
    for path in Path("/proc").glob("[0-9]*/status"):
        with contextlib.suppress(OSError):
            if (found := re.match(r"(?s)Name:\t(\S+).*VmHWM:\s+(\d+)", path.read_text())) and found[1] in PROGRAMS:
                peaks[found[1]] = max(peaks.get(found[1], 0), int(found[2]))


def stored_bytes(rig: BackupRig) -> int:
    return sum(path.stat().st_size for path in Path(rig.repository.address).rglob("*") if path.is_file())


def measure(rig: BackupRig, vm: Vm) -> Measurement:
    """Takes a backup, while it watches the guest's writes and the memory of all processes."""
    log, gaps, peaks, is_done = vm.host.data / f"logs/{vm.id}.log", [0.0], dict[str, int](), threading.Event()

    def watch_guest() -> None:
        size, since = log.stat().st_size, time.monotonic()
        while not is_done.wait(0.01):
            gaps.append(time.monotonic() - since)
            if (now := log.stat().st_size) != size:
                size, since = now, time.monotonic()

    def watch_memory() -> None:
        while not is_done.wait(0.1):
            read_peaks(peaks)

    # Resets the peaks of the processes that are already running.
    for process in [*(host.agent for host in rig.all_hosts), *rig.storage.storage_daemon()]:
        Path(f"/proc/{process}/clear_refs").write_text("5")
    vm.await_writes()
    before, watchers, began = stored_bytes(rig), [spawn(watch_guest), spawn(watch_memory)], time.monotonic()
    try:
        row = json.loads(rig.server.corral("backup", "create", vm.name, "--json", timeout=3600))
        seconds = time.monotonic() - began
    finally:
        is_done.set()
    for watcher in watchers:
        watcher.join()
    return Measurement(seconds, row["size"], stored_bytes(rig) - before, max(gaps), peaks)


def write_noise(rig: BackupRig, vm: Vm, offsets: list[int], length: int) -> None:
    """Writes random data, which restic can neither compress nor deduplicate."""
    for offset in offsets:
        (noise := rig.work / "noise").write_bytes(os.urandom(length))
        vm.request(vm.name, f"write -s {noise} {offset} {length}")


def verdict(is_met: bool) -> str:
    return "met" if is_met else "MISSED"


@registrar(BackupRig, is_default=False)
def targets(rig: BackupRig) -> None:
    """The time, size, pause and memory of a full backup and of an increment with 1 % changed, on each storage."""
    rig.add_repository()
    for kind, mib in ((kind, mib) for kind in KINDS for mib in DATA_MIB):
        vm = rig.deploy("db", kind, rig.h1, rootdisksize=-(-mib * 8 // 1024))
        data = range(CHUNK, CHUNK + mib * MIB)
        write_noise(rig, vm, list(data[::CHUNK]), CHUNK)
        full = measure(rig, vm)
        write_noise(rig, vm, random.Random(1).sample(data[::BLOCK], len(data) // BLOCK // 100), BLOCK)
        increment = measure(rig, vm)
        print(f"   {kind}, {mib} MiB of data:")
        for name, it in (("full", full), ("increment", increment)):
            memory = ", ".join(f"{program} {kib >> 10}" for program, kib in sorted(it.peaks.items()))
            print(f"     {name}: {it.seconds:.1f} s, {it.file_bytes / MIB:.1f} MiB", end="")
            print(f" ({it.stored_bytes / MIB:.1f} MiB stored); peak memory in MiB: {memory}")
        share, gap = increment.file_bytes / full.file_bytes, max(full.longest_gap, increment.longest_gap)
        print(f"     the increment has {share:.1%} of the bytes; target of at most 5 % {verdict(share <= 0.05)}")
        print(f"     longest time between two writes: {gap:.2f} s; target under 1 s {verdict(gap < 1)}")
        rig.corral("rm", "db")


@registrar(BackupRig, is_default=False)
def deduplication(rig: BackupRig) -> None:
    """The size of a repository with a real key after four full backups of an unchanged VM, and the cost of that key."""
    rig.add_repository(Repository(rig.work, rig.server, has_real_key=True))
    for kind in KINDS:
        vm = rig.deploy("db", kind, rig.h1, rootdisksize=1)
        write_noise(rig, vm, list(range(CHUNK, CHUNK + DATA_MIB[0] * MIB, CHUNK)), CHUNK)
        seconds = []
        rig.corral("stop", "db")
        sizes = [stored_bytes(rig)]
        for options in [["--full"]] * 4 + [[]] * 3:
            began = time.monotonic()
            rig.server.corral("backup", "create", "db", *options, timeout=3600)
            seconds.append(time.monotonic() - began)
            sizes.append(stored_bytes(rig))
        grown = [size - sizes[0] for size in sizes[1:5]]
        print(f"   {kind}: {', '.join(f'{size / MIB:.1f}' for size in grown)} MiB after each full backup")
        ratio = grown[-1] / grown[0]
        print(f"     four take {ratio:.3f} times the bytes of one; target of at most 1.1 {verdict(ratio <= 1.1)}")
        print(f"     an empty increment takes {sorted(seconds[4:])[1]:.1f} s (median of three)")
        rig.corral("rm", "db")
    for name, repository in (("real", rig.repository), ("cheap", Repository(rig.work, rig.server))):
        began = time.monotonic()
        for _ in range(5):
            repository.restic("cat", "config")
        print(f"   opening a repository with a {name} key takes {(time.monotonic() - began) / 5:.2f} s")


@registrar(BackupRig, is_default=False)
def pauses(rig: BackupRig) -> None:
    """The longest time between two writes of a guest that is paused, because no single operation cuts its disks."""
    rig.add_repository()
    for root, data in (("local", "nbd"), ("local", "ceph"), ("ceph", "ceph")):
        vm = rig.deploy("db", root, rig.h1)
        rig.corral("volume", "create", "data", "1G", "--offering", data, "--attach", "db")
        report(f"disks on {root} and {data}", [measure(rig, vm).longest_gap for _ in range(5)], 1)
        rig.remove_everything()
