"""Seeded faults under VMs whose disks are on Ceph. After each run, the oracle reads the disk with `rbd`.

A lane is one VM with two hosts of its own. Two lanes run at the same time, because a run mostly waits.
"""

import contextlib
import random
import signal
import threading
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from typing import ClassVar

from rig.cloudstack import ApiError
from rig.node import send_signal, stopped, until
from rig.scenarios import registrar
from storage import oracle
from storage.cloud import Host, Rig

# The calls of Ceph's programs from a start's claim to the last read before the guest is resumed.
START_STEPS = 6
# Ceph forgets a silent watcher after 30 s.
WATCH_TIMEOUT_S = 36
# The pool needs two of its three OSDs.
OSD_LOCK = threading.Lock()


class FaultRig(Rig):
    host_count = 4
    up_options: ClassVar[list[str]] = ["--session-timeout", "3", "--no-encryption"]


class Lane:
    def __init__(self, rig: Rig, name: str, hosts: list[Host]) -> None:
        self.rig, self.hosts = rig, hosts
        for host in hosts:
            rig.api("updateHost", id=host.id, hosttags=name)
        rig.add_offering(name, tags="ceph", hosttags=name)
        self.vm = rig.deploy(name, name)
        self.random = random.Random()
        self.settle()

    def settle(self) -> None:
        """Waits until both hosts are up and exactly one runs the guest. Sets `host`, `other` and `boots`."""

        def is_calm() -> bool:
            row = self.vm.row()
            assert row["state"] not in ("Stopped", "Error"), self.rig.corral("why", self.vm.name)
            running = [host.name for host in self.hosts if host.qemu(self.vm.id)]
            return row["state"] == "Running" and "jobid" not in row and running == [row["hostname"]]

        def is_settled() -> bool:
            self.rig.await_hosts(self.hosts)
            return bool(is_calm() and self.vm.await_writes() and is_calm())

        until(is_settled, f"{self.vm.name} runs on one host", 180, 0.2)
        self.host, self.other = sorted(self.hosts, key=lambda host: not host.qemu(self.vm.id))
        self.boots = self.vm.acknowledged()

    def await_failover(self) -> None:
        """Waits until a new boot writes on the other host."""
        until(lambda: self.other.qemu(self.vm.id), f"{self.vm.name} starts on {self.other.name}", 180, 0.02)
        log = self.other.data / f"logs/{self.vm.id}.log"

        def has_written() -> bool:
            tail = log.read_bytes()[-100:] if log.exists() else b""
            return any(b"=%08X:" % boot in tail for boot in self.vm.acknowledged().keys() - self.boots)

        until(has_written, f"a new boot of {self.vm.name} writes on {self.other.name}", 180)

    def tempt(self) -> None:
        """Gives the old guest time to write, and makes it retry if an I/O error has paused it."""
        self.vm.await_writes(3)
        self.host.virsh("resume", self.vm.domain, check=False)
        self.vm.await_writes(2)

    def pause(self, longest: float) -> None:
        time.sleep(self.random.uniform(0, longest))

    def send_into_trap(self, host: Host, command: str, **parameters: object) -> None:
        """Starts the VM on a host, or migrates it there, and waits until the host's trap holds it.

        A probe of the pool times out if an earlier fault has interrupted it. The host may report that at any time after
        the fault, and Corral then places no VM there until the next probe succeeds.
        """
        job = None

        def is_trapped() -> bool:
            nonlocal job
            if (host.directory / "trapped").exists():
                return True
            try:
                job = job or self.rig.api.send(command, hostid=host.id, **parameters)["jobid"]
                refusal = self.rig.api.send("queryAsyncJobResult", jobid=job).get("jobresult", {}).get("errortext")
            except ApiError as error:
                refusal = str(error)
            if refusal:
                assert "cannot reach the Ceph pool" in refusal, refusal
                job = None
                time.sleep(1)
            return False

        until(is_trapped, f"a start on {host.name} reaches the trap", 120, 0.05)

    def hold_start(self, step: int) -> None:
        """Restarts the VM on its host, and waits until that start is held before one of its steps."""
        self.rig.api("stopVirtualMachine", id=self.vm.id, forced=self.random.random() < 0.3)
        self.boots = self.vm.acknowledged()
        self.host.set_trap(step)
        self.send_into_trap(self.host, "startVirtualMachine", id=self.vm.id)

    def begin_migration(self) -> None:
        """Returns at a random point of a migration: a step of the destination, or the copy of memory."""
        step = self.random.randint(1, START_STEPS + 2)
        self.other.set_trap(min(step, START_STEPS))
        self.send_into_trap(self.other, "migrateVirtualMachine", virtualmachineid=self.vm.id)
        self.other.release_trap()
        if step > START_STEPS:
            self.pause(1)


def host_killed(lane: Lane) -> None:
    lane.host.power_off()
    lane.await_failover()
    lane.host.power_on()


def host_cut_from_ensemble(lane: Lane) -> None:
    with lane.host.without_ensemble():
        lane.await_failover()
        lane.tempt()


def host_unplugged_and_returning(lane: Lane) -> None:
    # Ceph comes back first, so that the agent cannot end the old guest before it tries to write.
    with lane.host.without_ensemble():
        with lane.host.unplugged():
            lane.await_failover()
        lane.tempt()


def qemu_stopped_and_continued(lane: Lane, seconds: float = 0) -> None:
    qemu = lane.host.qemu(lane.vm.id)
    assert qemu
    with stopped(qemu):
        time.sleep(seconds)
        send_signal([lane.host.agent], signal.SIGSTOP)
        lane.await_failover()
    lane.tempt()
    send_signal([lane.host.agent], signal.SIGCONT)


def qemu_stopped_until_ceph_forgets_it(lane: Lane) -> None:
    qemu_stopped_and_continued(lane, WATCH_TIMEOUT_S)


def agent_killed_during_start(lane: Lane) -> None:
    lane.hold_start(lane.random.randint(1, START_STEPS + 1))
    lane.host.kill()
    # The held program outlives its agent, and runs either at once or after the next start.
    if lane.random.random() < 0.5:
        lane.host.release_trap()
    lane.host.start()
    lane.vm.await_new_boot(lane.boots)
    lane.host.release_trap()


def agent_stopped_during_start(lane: Lane) -> None:
    lane.hold_start(lane.random.randint(1, START_STEPS))
    with lane.host.without_ensemble():
        with stopped(lane.host.agent):
            if lane.random.random() < 0.5:
                lane.host.release_trap()
            lane.await_failover()
        # The agent continues its start without knowing that the VM has moved.
        lane.host.release_trap()
        lane.vm.await_writes(8)


def agent_killed_during_migration(lane: Lane) -> None:
    victim = lane.random.choice([lane.host, lane.other])
    lane.begin_migration()
    victim.kill()
    victim.start()


def host_cut_during_migration(lane: Lane) -> None:
    victim = lane.random.choice([lane.host, lane.other])
    lane.begin_migration()
    with victim.without_ensemble():
        await_escape(lane, victim)


def host_killed_during_migration(lane: Lane) -> None:
    victim = lane.random.choice([lane.host, lane.other])
    lane.begin_migration()
    victim.power_off()
    await_escape(lane, victim)
    victim.power_on()


def await_escape(lane: Lane, victim: Host) -> None:
    """Waits until the guest writes on the host that is not `victim`."""

    def has_escaped() -> bool:
        row = lane.vm.row()
        return bool(row["state"] == "Running" and row["hostname"] != victim.name)

    until(has_escaped, f"{lane.vm.name} runs without {victim.name}", 180, 0.2)
    lane.vm.await_writes(5)


def osd_killed(lane: Lane) -> None:
    """The guest must keep writing. Half of the runs add a failover while the OSD is down."""
    ceph, number = lane.rig.ceph, lane.random.randrange(3)
    with OSD_LOCK:
        send_signal([ceph.process(f"osd{number}")], signal.SIGKILL)
        assert lane.vm.await_writes(3) in lane.boots, "the guest was restarted"
        if lane.random.random() < 0.5:
            host_cut_from_ensemble(lane)
        ceph.start("osd", str(number))
        ceph.await_osds()


Fault = Callable[[Lane], None]
FAULTS: list[Fault] = [
    host_killed,
    host_cut_from_ensemble,
    host_unplugged_and_returning,
    qemu_stopped_and_continued,
    agent_killed_during_start,
    agent_stopped_during_start,
    agent_killed_during_migration,
    host_cut_during_migration,
    host_killed_during_migration,
    osd_killed,
]


def schedule(seed: int, runs: int) -> list[Fault]:
    """Returns all faults in a shuffled order, again and again. The slow variant of one replaces its first turn."""
    shuffler, faults = random.Random(seed), list[Fault]()
    while len(faults) < runs:
        faults += shuffler.sample(FAULTS, len(FAULTS))
    if runs >= 2 * len(FAULTS):
        faults[faults.index(qemu_stopped_and_continued)] = qemu_stopped_until_ceph_forgets_it
    return faults[:runs]


@registrar(FaultRig)
def campaign(rig: Rig) -> None:
    """Fifty faults, or as many as --runs says. No disk may show a stale write or lose an acknowledged one."""
    lanes = [Lane(rig, "one", rig.hosts[:2]), Lane(rig, "two", rig.hosts[2:])]
    runs, has_failed = iter(list(enumerate(schedule(rig.options.seed, rig.options.runs), 1))), threading.Event()

    def work(lane: Lane) -> None:
        for number, fault in runs:
            if has_failed.is_set():
                return
            began, title = time.monotonic(), f"run {number}, {fault.__name__} on {lane.host.name}"
            lane.random.seed(f"{rig.options.seed} {number}")
            try:
                fault(lane)
                lane.settle()
                lane.vm.check()
            except Exception as error:
                has_failed.set()
                error.add_note(f"in {title}, with --seed {rig.options.seed}")
                with contextlib.suppress(ApiError):
                    error.add_note(rig.corral("why", lane.vm.name))
                raise
            print(f"   {title} ({time.monotonic() - began:.0f} s)")

    with ThreadPoolExecutor() as threads:
        list(threads.map(work, lanes))
    journal = [signature for lane in lanes for signature in lane.vm.check()]
    writes = sum(signature.writes for signature in journal)
    print(f"   {rig.options.runs} runs, {len(journal)} boots, {writes} writes: none stale, none lost")


@registrar(FaultRig)
def control(rig: Rig) -> None:
    """The hosts only pretend to blocklist, and the oracle must find stale writes."""
    lane = Lane(rig, "unfenced", rig.hosts[:2])
    switches = [host.directory / "unfenced" for host in lane.hosts]
    for switch in switches:
        switch.touch()
    host_cut_from_ensemble(lane)
    lane.settle()
    violations = oracle.stale_writes(lane.vm.journal())
    assert violations, "the oracle found no stale write although the fence was off"
    print(f"   found as expected: {violations[0]}")
    for switch in switches:
        switch.unlink()
