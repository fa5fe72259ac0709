"""Measures writes to a storage host. The figures are printed and never asserted, because they depend on the machine."""

import json
import re
import statistics
from typing import NamedTuple

from rig.node import end_process, run
from rig.scenarios import Options, registrar
from storage.cloud import GIB, MIB, Rig

ROUNDS = 7
CORRAL_PORT, PLAIN_PORT = 8094, 10809
TARGET = 0.9


class Load(NamedTuple):
    name: str
    size: int
    step: int
    depth: int
    writes_per_flush: int
    # The number of writes of one run, without and with a cache.
    counts: tuple[int, int]


LOADS = [
    Load("4 KiB, sequential", 4096, 4096, 1, 1, (128, 256)),
    Load("4 KiB, sequential", 4096, 4096, 1, 64, (128, 2048)),
    Load("4 KiB, sequential", 4096, 4096, 16, 256, (512, 1024)),
    Load("4 KiB, scattered", 4096, MIB + 4096, 16, 256, (256, 512)),
    Load("1 MiB, sequential", MIB, MIB, 16, 32, (32, 32)),
]


class RealDiskRig(Rig):
    """A cloud whose storage host keeps its disks on the file system of `TMPDIR`."""

    osd_count = 1

    def __init__(self, options: Options) -> None:
        super().__init__(options)
        run("umount", str(self.volumes))


def corral_export(rig: Rig, name: str, *options: str) -> str:
    """Attaches a volume of a new offering to the VM `idle`, and returns the URL of its export."""
    rig.corral("disk-offering", "add", name, "--storage-tags", "nbd", *options)
    rig.corral("volume", "create", name, "100G", "--offering", name, "--attach", "idle")
    disk = rig.volume(name)["path"]
    (export,) = (it["id"] for it in rig.storage.daemon_monitor("query-block-exports") if disk in it["id"])
    ((_, token),) = json.loads((rig.storage.data / "promises.json").read_text())["tokens"][disk]
    return f"nbd://{rig.storage.address}:{CORRAL_PORT}/{disk}@{export.partition('.')[2]}.{token}"


def start_plain_daemon(rig: Rig) -> int:
    """Exports two disks with QEMU's defaults, one of them with write-through. Returns the process id."""
    pid_file = rig.work / "plain.pid"
    command = ["qemu-storage-daemon", "--daemonize", "--pidfile", str(pid_file)]
    command += ["--nbd-server", f"addr.type=inet,addr.host={rig.storage.address},addr.port={PLAIN_PORT}"]
    for name, writethrough in (("through", "on"), ("back", "off")):
        run("qemu-img", "create", "-f", "qcow2", str(file := rig.work / f"{name}.qcow2"), "100G")
        command += ["--blockdev", f"driver=qcow2,node-name={name},file.driver=file,file.filename={file}"]
        command += ["--export", f"type=nbd,id={name},node-name={name},writable=on,writethrough={writethrough}"]
    rig.storage.run(*command)
    return int(pid_file.read_text())


def measure(rig: Rig, url: str, load: Load, count: int, offset: int) -> float:
    """Returns the writes per second."""
    options = f"-s {load.size} -S {load.step} -d {load.depth} --flush-interval {load.writes_per_flush}"
    output = rig.storage.run(
        *f"qemu-img bench -w -f raw -t none --pattern 1 {options} -c {count} -o {offset} {url}".split()
    )
    found = re.search(r"completed in ([\d.]+) seconds", output)
    assert found, output
    return count / float(found[1])


@registrar(RealDiskRig, is_default=False)
def exports(rig: Rig) -> None:
    """The writes per second of Corral's exports in both cache modes, beside plain exports of QEMU."""
    vm = rig.deploy("idle", "local", rig.h1)
    daemon, plain = start_plain_daemon(rig), f"nbd://{rig.storage.address}:{PLAIN_PORT}"
    default, write_back = corral_export(rig, "through"), corral_export(rig, "back", "--write-back")
    urls = [f"{plain}/through", default, f"{plain}/back", write_back]
    vm.host.virsh("suspend", vm.domain)
    print(
        "| Writes | Queue depth | Per flush | Plain write-through | Default | Plain write-back | Write-back | Ratio |"
    )
    print("|---" * 8 + "|")
    ratios = []
    for number, load in enumerate(LOADS):
        rates: list[list[float]] = [[] for _ in urls]
        for run_number in range(ROUNDS):
            # Each run writes to new clusters. The order alternates, so that other load affects all exports alike.
            offset = (number * ROUNDS + run_number) * 2 * GIB
            for index in sorted(range(len(urls)), reverse=run_number % 2 == 1):
                rates[index].append(measure(rig, urls[index], load, load.counts[index // 2], offset))
        ratio = statistics.median(own / other for other, own in zip(rates[2], rates[3], strict=True))
        ratios += [ratio] if load.size == 4096 else []
        medians = [f"{statistics.median(it):,.0f}" for it in rates]
        print(f"| {load.name}", load.depth, load.writes_per_flush, *medians, f"{ratio:.0%} |", sep=" | ")
    print(
        f"   4 KiB with write-back: at least {min(ratios):.0%}; target {'met' if min(ratios) >= TARGET else 'MISSED'}"
    )
    end_process(daemon)
    vm.host.virsh("resume", vm.domain)
