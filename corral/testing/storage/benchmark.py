"""Measures the storage targets. The times are printed and never asserted, because they depend on the machine."""

import os
import signal
import statistics
import time
from typing import ClassVar

from rig.node import send_signal, until
from rig.scenarios import registrar
from storage.cloud import GIB, MIB, Rig, Vm


class DefaultRig(Rig):
    up_options: ClassVar[list[str]] = []


def report(what: str, seconds: list[float], target: float | None = None) -> None:
    median, worst = statistics.median(seconds), max(seconds)
    verdict = f"; target under {target} s {'met' if worst < target else 'MISSED'}" if target else ""
    print(f"   {what}: median {median:.2f} s, worst {worst:.2f} s of {len(seconds)}{verdict}")


@registrar(DefaultRig, is_default=False)
def failover_time(rig: Rig) -> None:
    """The time from the controller's decision to the first write of the new guest, whose disk is on Ceph."""
    vm = rig.deploy("db", "ceph")
    from_decision, from_failure = [], []
    for _ in range(5):
        host, boots = vm.host, vm.acknowledged()
        failed = decided = time.monotonic()
        host.power_off()
        # The decision is timed by the last request that did not show it, so the result errs on the long side.
        while (asked := time.monotonic()) and (row := vm.row())["state"] == "Running" and row["hostname"] == host.name:
            assert asked < failed + 120, "the controller should restart the VM"
            decided = asked
            time.sleep(0.02)
        vm.await_new_boot(boots)
        from_decision.append(time.monotonic() - decided)
        from_failure.append(time.monotonic() - failed)
        host.power_on()
        rig.await_hosts(rig.hosts)
        vm.check()
    report("failover, from the controller's decision to the first write", from_decision, 5)
    report("failover, from the host's failure, with a session timeout of 5 s", from_failure)


def time_new_disk(rig: Rig, image: str) -> float:
    """Returns the time from the API request until the host has the disk, and lists its watchers to open it."""
    calls = rig.h1.directory / "calls"
    vm = rig.begin_deploy("new", "ceph", rig.h1, image)
    vm.await_writes(1)
    opened = next(line for line in calls.read_text().splitlines() if " status " in line and vm.id in line)
    rig.corral("rm", "new")
    return float(opened.split()[0]) - vm.requested


@registrar(DefaultRig, is_default=False)
def new_disk_time(rig: Rig) -> None:
    """The time that a new disk on Ceph takes, from a small and from a large template."""
    large = rig.work / "large.img"
    large.write_bytes(rig.image.read_bytes() + os.urandom(255 * MIB))
    os.truncate(large, 100 * GIB)
    rig.corral("image", "add", "large", str(large))
    for image, size in (("guest", "1 MiB"), ("large", "100 GiB with 256 MiB of data")):
        first, *later = (time_new_disk(rig, image) for _ in range(6))
        report(f"new disk from a template of {size}", later, 2)
        print(f"   the template's first disk, which also copies it into the pool: {first:.2f} s")


def longest_gap(vms: list[Vm], writes: int) -> float:
    """Watches each VM make some more writes, and returns the longest time between two of them."""
    seen = {vm: (vm.acknowledged(), time.monotonic(), 0) for vm in vms}
    gaps = [0.0]

    def have_written() -> bool:
        for vm, (known, since, count) in seen.items():
            if (now := vm.acknowledged()) != known:
                gaps.append(time.monotonic() - since)
                seen[vm] = now, time.monotonic(), count + 1
        return all(count >= writes for _, _, count in seen.values())

    until(have_written, "the guests write", 180, 0.01)
    return max(gaps)


@registrar(DefaultRig, is_default=False)
def osd_failure(rig: Rig) -> None:
    """The longest pause in the writes of three guests, while each OSD in turn is killed."""
    vms = [rig.deploy(f"db{number}", "ceph") for number in range(3)]
    usual, pauses = longest_gap(vms, 20), []
    for number in range(3):
        send_signal([rig.ceph.process(f"osd{number}")], signal.SIGKILL)
        pauses.append(longest_gap(vms, 20))
        rig.ceph.start("osd", str(number))
        rig.ceph.await_osds()
        longest_gap(vms, 20)
    report(f"longest time between two writes when an OSD is killed (otherwise {usual:.2f} s)", pauses)
    is_met = all(len(vm.check()) == 1 for vm in vms)
    print(f"   every guest kept writing without a restart: target {'met' if is_met else 'MISSED'}")
