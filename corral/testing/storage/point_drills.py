"""Drills of restore points, in an encrypted cloud. They add steps that create, damage and repair such points.

After every step, the drills' own checks and the property in usable_points.py hold.
"""

from collections.abc import Callable
from pathlib import Path
from typing import ClassVar

from rig.cloudstack import Json
from rig.host import RefusedError
from rig.scenarios import registrar
from storage.backup_points import Backups, DamagedRepository
from storage.cloud import Rig
from storage.drills import VM, Drill, Driller, DrillRig
from storage.point_steps import generate, parse
from storage.restore_points import RestorePoint
from storage.snapshot_points import Snapshots, VmSnapshots
from storage.steps import Step
from storage.usable_points import Points


class PointDrill(Drill):
    def __init__(self, rig: Rig, image: Path) -> None:
        super().__init__(rig, image)
        self.repository = repository = DamagedRepository(rig.work, rig.server)
        rig.corral(*repository.add_command("vault"))
        self.backups = Backups(rig, VM, repository)
        self.volume_snapshots, vm_snapshots = Snapshots(self), VmSnapshots(self)
        self.kinds: list[Points] = [self.backups, self.volume_snapshots, vm_snapshots]
        self.actions: dict[str, Callable[[RestorePoint], None]] = self.backups.steps() | {
            "vm-snapshot": lambda _: vm_snapshots.take(),
            "vm-revert": lambda _: vm_snapshots.revert(),
        }

    def add_repository(self) -> None:
        """Every such drill has one."""

    def writes(self) -> RestorePoint:
        return RestorePoint(self.ledgers.values())

    def run(self, step: Step) -> str:
        if action := self.actions.get(step.action):
            remark = ""
            try:
                action(self.writes())
            except RefusedError as error:
                remark = str(error).partition(": ")[2].strip()
            self.check()
        elif volume := step.action.partition("snapshot:")[2]:
            with self.volume_snapshots.taking(f"a snapshot of the {volume} volume", [volume]):
                remark = super().run(step)
        else:
            remark = super().run(step)
        if self.is_healthy():
            for kind in self.kinds:
                kind.check()
        return remark

    def check_backups(self) -> None:
        if self.points:
            self.backups.collect(self.points[f"backup-{len(self.points)}"])

    def latest_backup(self) -> Json:
        return dict(self.rig.api("listBackups", id=self.backups.newest())[0])

    def point_of(self, backup: Json) -> RestorePoint:
        return self.backups.writes[backup["id"]]

    def finish(self) -> str:
        """Repairs the repository, and restores every point once more."""
        self.heal()
        if self.backups.has_bad_pack or any(it.is_damaged for it in self.backups.points.values()):
            self.run(Step("repair"))
            self.backups.remove_damaged()
        result = super().finish()
        for kind in self.kinds:
            kind.doubt()
            kind.check()
        return result


class EncryptedRig(DrillRig):
    up_options: ClassVar[list[str]] = ["--session-timeout", "10"]


@registrar(EncryptedRig, is_default=False, is_last=True)
def sequences(rig: EncryptedRig) -> None:
    """Random jobs, backups, snapshots, damage and repairs, chosen by --seed and --seeds, or given by --steps."""
    Driller(rig, PointDrill, "storage.point_drills").run_all(parse, generate)
