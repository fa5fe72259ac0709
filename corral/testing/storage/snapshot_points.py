"""The snapshots and VM snapshots of a drill as restore points.

A running guest does not tell the exact moment of a snapshot. The first restore must therefore hold the writes that it
had reported before the request, and all later ones must equal the first. That of an idle disk must equal the disk.
"""

import contextlib
from abc import abstractmethod
from collections.abc import Iterator, Mapping
from contextlib import AbstractContextManager

from rig.cloudstack import Json
from rig.host import RefusedError
from storage.backups import compare
from storage.drills import VM, Drill
from storage.ledger import Disk, Ledger
from storage.restore_points import RestorePoint
from storage.steps import Step
from storage.usable_points import Point, Points, keep_copy, new_volume


class SnapshotPoints(Points):
    """What both kinds of snapshots have in common. Volumes are known by their ids in the API."""

    def __init__(self, drill: Drill) -> None:
        super().__init__(drill.rig)
        self.drill = drill
        self.writes: dict[str, RestorePoint] = {}
        self.ledgers: dict[str, dict[str, Ledger]] = {}

    @abstractmethod
    def restore_all(self, point: str) -> AbstractContextManager[Mapping[str, Disk]]:
        """Lets Corral restore all volumes of a point."""

    @contextlib.contextmanager
    def taking(self, title: str, names: list[str]) -> Iterator[None]:
        """Follows the snapshot of the volumes with these names that the body takes, unless it fails."""
        drill = self.drill
        ledgers = {it.id: it for name, it in drill.ledgers.items() if name in names}
        writes, point = RestorePoint(ledgers.values()), Point(title)
        in_use = [drill.ledgers[name].id for name in drill.attached() if drill.row()["state"] != "Stopped"]
        for volume, ledger in ledgers.items():
            if volume not in in_use and (disk := ledger.named_disk()):
                point.contents[volume] = keep_copy(self.rig, disk)
        yield
        for key in [key for key, missing in self.listed().items() if not missing and key not in self.points]:
            self.points[key], self.writes[key], self.ledgers[key] = point, writes, ledgers

    def prove(self, key: str, point: Point) -> None:
        try:
            with self.restore_all(key) as disks:
                if disks.keys() - point.contents.keys():
                    ledgers = self.ledgers[key]
                    self.writes[key].check(point.name, {ledgers[it].saved_id: disk for it, disk in disks.items()})
                for volume, disk in disks.items():
                    if volume in point.contents:
                        compare(self.rig, disk, point.contents[volume])
                    else:
                        point.contents[volume] = keep_copy(self.rig, disk)
        except RefusedError as error:
            raise AssertionError(f"{point.name} cannot be restored: {error}") from None


class Snapshots(SnapshotPoints):
    def listed(self) -> dict[str, str]:
        return {it["id"]: "" if it["state"] == "BackedUp" else it["state"] for it in self.rig.api("listSnapshots")}

    @contextlib.contextmanager
    def restore_all(self, point: str) -> Iterator[Mapping[str, Disk]]:
        with new_volume(self.rig, "snapshot", "to-volume", point, "probe") as disk:
            yield dict.fromkeys(self.ledgers[point], disk)


class VmSnapshots(SnapshotPoints):
    def rows(self) -> dict[str, Json]:
        return {it["id"]: it for it in self.rig.api("listVMSnapshot")}

    def listed(self) -> dict[str, str]:
        return {key: it.get("corralreason", it["state"].removeprefix("Ready")) for key, it in self.rows().items()}

    def take(self) -> None:
        name = f"whole-{len(self.rows()) + 1}"
        with self.taking(f"the VM snapshot {name}", self.drill.attached()):
            self.rig.corral("snapshot", "vm", "create", VM, name)

    def revert(self) -> None:
        """Reverts to the newest VM snapshot for good."""
        if not self.points:
            raise RefusedError("the drill: there is no VM snapshot")
        key = list(self.points)[-1]
        disks = {volume: it.named_disk() for volume, it in self.ledgers[key].items() if it.record()}
        self.rig.corral("snapshot", "vm", "revert", VM, key)
        for volume, disk in disks.items():
            ledger = self.ledgers[key][volume]
            self.drill.replaced[disk] = ledger.acknowledged()
            ledger.revert(self.writes[key].writes[ledger.saved_id])

    def check(self) -> None:
        for key, point in self.points.items():
            if not point.is_damaged and not all(it.record() for it in self.ledgers[key].values()):
                point.is_damaged, point.is_proven = True, False
        super().check()

    @contextlib.contextmanager
    def restore_all(self, point: str) -> Iterator[Mapping[str, Disk]]:
        """Reverts the VM and undoes that. The part of a deleted volume becomes a new volume."""
        rig, ledgers = self.rig, self.ledgers[point]
        before = {volume: it.named_disk() for volume, it in ledgers.items() if it.record()}
        with self.stopped(), self.with_only(set(before)), contextlib.ExitStack() as probes:
            known = self.operations()
            rig.corral("snapshot", "vm", "revert", VM, point)
            disks = {volume: rig.disk_of(ledgers[volume].record() or {}) for volume in before}
            assert not set(disks.values()) & set(before.values()), "the revert has left out a volume that exists"
            for volume in ledgers.keys() - before.keys():
                (part,) = (it["snapshotid"] for it in self.rows()[point]["corralparts"] if it["volumeid"] == volume)
                disks[volume] = probes.enter_context(new_volume(rig, "snapshot", "to-volume", part, "probe"))
            yield disks
            (revert,) = self.operations() - known
            rig.corral("undo", VM, "--operation", revert)
            assert before == {volume: ledgers[volume].named_disk() for volume in before}, "the undo is incomplete"
            # The drill's own `undo` must not find this one.
            for operation in self.operations() - known:
                rig.api("deleteReplacedDisks", id=operation)

    def operations(self) -> set[str]:
        return {it["id"] for it in self.rig.api("listReplacedDisks")}

    @contextlib.contextmanager
    def stopped(self) -> Iterator[None]:
        def run(job: str) -> None:
            remark = self.drill.run_job(Step(job))
            assert self.drill.has_succeeded, f"{job}: {remark}"
            self.drill.check()

        if was_running := self.drill.row()["state"] == "Running":
            run("stop")
        yield
        if was_running:
            run("start")

    @contextlib.contextmanager
    def with_only(self, volumes: set[str]) -> Iterator[None]:
        """Gives the VM the volumes of a snapshot, as a revert demands."""

        def change(old: set[str], new: set[str]) -> None:
            for volume in old - new:
                self.rig.corral("volume", "detach", volume)
            for volume in new - old:
                self.rig.corral("volume", "attach", volume, VM)

        attached = {self.drill.ledgers[name].id for name in self.drill.attached()}
        change(attached, volumes)
        yield
        change(volumes, attached)
