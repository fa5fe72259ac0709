"""Drills of restored cluster states, with two VMs in an encrypted cloud.

After saving the state, running any steps and restoring it, no running guest loses power, a disk or a flushed write,
unless it had been fenced. state_steps.py has the further steps.
"""

import contextlib
import json
import time
from dataclasses import dataclass
from pathlib import Path
from typing import ClassVar, NamedTuple

from rig.cloudstack import Json
from rig.host import RefusedError
from rig.node import until
from rig.scenarios import registrar
from storage.cloud import Host, Rig, Vm
from storage.drills import TIMEOUT_S, Drill, Driller, DrillRig
from storage.ledger import Ledger
from storage.state_steps import ACTIONS, generate, parse
from storage.steps import Step

# How long the guests are watched after the restore, at least. An agent acts on a plan within a second.
WATCH_S = 5


@dataclass
class SharedLedger(Ledger):
    """Follows a volume to which two VMs write in turn."""

    peer: Vm | None = None

    def acknowledged(self) -> dict[int, int]:
        writes = [(vm, vm.acknowledged()) for vm in (self.vm, self.peer) if vm]
        return {boot: count for vm, it in writes for boot, count in it.items() if vm.serials.get(boot) == self.serial}


class Guest(NamedTuple):
    """A running guest as its host shows it, without Corral's help."""

    process: int | None
    disks: frozenset[str]

    @classmethod
    def on(cls, host: Host, vm: Vm) -> "Guest":
        rows = host.virsh("domblklist", vm.domain, check=False).splitlines()[2:]
        return cls(host.qemu(vm.id), frozenset(" ".join(row.split()) for row in rows if row.strip()))


class StateDrill(Drill):
    peer: Vm

    def __init__(self, rig: Rig, image: Path) -> None:
        super().__init__(rig, image)
        # The ledgers of the peer's root volume and of the volumes that change hands.
        self.others: dict[str, Ledger] = {}
        self.pool = ""

    def run(self, step: Step) -> str:
        if step.action not in ACTIONS:
            remark = super().run(step)
            if step.action.startswith("deploy:"):
                self.add_peer(step.action.partition(":")[2])
            return remark
        try:
            self.run_action(step.action)
        except RefusedError as error:
            return str(error).partition(": ")[2].strip()
        finally:
            self.check()
        return ""

    def add_peer(self, pool: str) -> None:
        self.pool, self.peer = pool, self.rig.deploy("peer", pool, image="batches")
        self.others["peer"] = Ledger(self.rig, self.peer, self.rig.volume("peer")["id"])
        self.create("empty")
        self.create("spare", "--pool", pool)
        self.run_action("give:spare:db")

    def create(self, name: str, *options: str) -> None:
        self.rig.corral("volume", "create", name, "1G", *options)
        self.others[name] = SharedLedger(self.rig, self.vm, self.rig.volume(name)["id"], peer=self.peer)

    def run_action(self, action: str) -> None:
        verb, name, *target = action.split(":")
        if name == "peer":
            self.rig.corral(verb, name)
            return
        self.enable_pools("nbd", "ceph")
        if name not in self.others:
            self.create(name, "--pool", self.pool)
        if self.rig.volume(name).get("virtualmachineid"):
            self.rig.corral("volume", "detach", name)
        if target:
            self.rig.corral("volume", "attach", name, *target)

    def running(self) -> dict[Vm, Host]:
        """Returns the instances that the cluster state names. Any other instance has been fenced."""
        rows = {row["id"]: row for row in self.rig.api("listVirtualMachines") if row["state"] == "Running"}
        hosts = {host.name: host for host in self.rig.hosts}
        return {vm: hosts[rows[vm.id]["hostname"]] for vm in (self.vm, self.peer) if vm.id in rows}

    def in_use(self) -> dict[str, tuple[Ledger, str]]:
        """Returns the ledger and the VM of each volume of a running VM."""
        running, rows = {vm.id for vm in self.running()}, {it["id"]: it for it in self.rig.api("listVolumes")}
        ledgers = (self.ledgers | self.others).items()
        owners = {name: (it, rows.get(it.id, {}).get("virtualmachineid", "")) for name, it in ledgers}
        return {name: it for name, it in owners.items() if it[1] in running}

    def check_disks(self) -> None:
        super().check_disks()
        for ledger in self.others.values():
            ledger.check(is_restored=self.is_restored)

    def restore(self, *, by_hand: bool = False) -> None:
        guests = {vm: (host, Guest.on(host, vm)) for vm, host in self.running().items()}
        guests = {vm: it for vm, it in guests.items() if it[1].process}
        volumes = {name: it for name, it in self.in_use().items() if it[1] in {vm.id for vm in guests}}

        def check_guests() -> None:
            for vm, (host, before) in guests.items():
                after = Guest.on(host, vm)
                assert after.process == before.process, f"{vm.name} has lost power"
                assert after.disks == before.disks, f"the disks of {vm.name} differ in {after.disks ^ before.disks}"

        super().restore(by_hand=by_hand)
        began = time.monotonic()

        def has_settled() -> bool:
            check_guests()
            return time.monotonic() > began + WATCH_S and all(it["state"] != "Waiting" for it in findings(self.rig))

        until(has_settled, "Corral has compared the records with the VMs and the storage", TIMEOUT_S, 0.5)
        written = {name: ledger.acknowledged() for name, (ledger, _) in volumes.items()}
        for name, (ledger, vm) in volumes.items():
            # A guest that was paused, or whose disk was fenced, would have kept its process and its disks.
            until(lambda: ledger.acknowledged() != written[name], f"the guest writes to {name}", 30, 0.2)  # noqa: B023
            assert (ledger.record() or {}).get("virtualmachineid") == vm, f"the records give {name} to another VM"
            assert ledger.check(is_restored=False)
        check_guests()
        assert self.running().items() >= {(vm, host) for vm, (host, _) in guests.items()}, "a guest is not listed"


def findings(rig: Rig) -> list[Json]:
    """Returns nothing for a release without the command, so that the drills can show what it does to guests."""
    with contextlib.suppress(RefusedError):
        return list(json.loads(rig.server.corral("findings", "--json")))
    return []


class StateRig(DrillRig):
    up_options: ClassVar[list[str]] = ["--session-timeout", "10"]


scenario = registrar(StateRig, is_default=False, is_last=True)


@scenario
def sequences(rig: StateRig) -> None:
    """Random jobs between a backup of the cluster state and its restore, chosen by --seed or given by --steps."""
    Driller(rig, StateDrill, "storage.state_drills").run_all(parse, generate)
