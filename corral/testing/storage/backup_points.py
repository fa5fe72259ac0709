"""The backups of a drill as restore points, and the steps that schedule, damage and repair them."""

import contextlib
import json
import shutil
from collections.abc import Callable
from contextlib import AbstractContextManager
from datetime import UTC, datetime, timedelta
from pathlib import Path

from rig.cloudstack import Json
from rig.host import RefusedError
from rig.node import until
from rig.restic import Repository
from storage.backups import compare
from storage.cloud import Rig
from storage.ledger import Disk
from storage.repositories import flip
from storage.restore_points import RestorePoint
from storage.usable_points import Point, Points, keep_copy, new_volume

# The ways in which reading a damaged file fails.
UNREADABLE = (AssertionError, FileNotFoundError)


class DamagedRepository(Repository):
    """Reads whatever is intact, also after a repair has given snapshots new ids."""

    def fetch(self, snapshot: str) -> Path:
        if not (directory := self.copies / snapshot).exists():
            ids = [snapshot]
            if not Path(self.address, "snapshots", snapshot).exists():
                ids = [it["id"] for it in self.snapshots("files") if it.get("original") == snapshot]
            for current in ids:
                with contextlib.suppress(AssertionError):
                    self.restic("restore", current, "--target", str(directory))
        return directory

    def manifests(self) -> dict[str, Json]:
        found = {}
        for snapshot in self.snapshots("manifest"):
            with contextlib.suppress(FileNotFoundError, ValueError):
                manifest = json.loads((self.fetch(snapshot["id"]) / "manifest.json").read_text())
                found[manifest["id"]] = manifest
        return found

    def forget_copies(self) -> None:
        super().forget_copies()
        shutil.rmtree(self.environment["RESTIC_CACHE_DIR"], ignore_errors=True)


class Backups(Points):
    def __init__(self, rig: Rig, vm: str, repository: DamagedRepository) -> None:
        super().__init__(rig)
        self.vm, self.repository, self.directory = vm, repository, Path(repository.address)
        # Everything that the repository has ever held, oldest first, and the writes that each backup must hold.
        self.manifests: dict[str, Json] = {}
        self.writes: dict[str, RestorePoint] = {}
        self.copies: dict[tuple[str, str], Path] = {}
        # The backups that a later scheduled one replaces.
        self.expirable: set[str] = set()
        self.packs: set[Path] = set()
        self.newest_packs: set[Path] = set()
        # Whether a pack has changed since the last repair. Even a full backup may then share the damage.
        self.has_bad_pack = False

    def rows(self) -> list[Json]:
        return [it for it in self.rig.api("listBackups") if it["status"] in ("BackedUp", "Removed")]

    def listed(self) -> dict[str, str]:
        return {it["id"]: it.get("corraldamage", "Removed" * (it["status"] == "Removed")) for it in self.rows()}

    def restore(self, point: str, volume: str) -> AbstractContextManager[Disk]:
        (device,) = (it["device"] for it in self.manifests[point]["volumes"] if it["id"] == volume)
        return new_volume(self.rig, "backup", "restore", point, "--volume", str(device), "--as", "probe")

    def prove(self, key: str, point: Point) -> None:
        try:
            for volume, expected in point.contents.items():
                with self.restore(key, volume) as disk:
                    compare(self.rig, disk, expected)
        except RefusedError as error:
            # Retention may have overtaken the check.
            assert point.may_expire and self.listed().get(key) != "", f"{point.name} cannot be restored: {error}"

    def collect(self, writes: RestorePoint, *, is_repair: bool = False) -> list[str]:
        """Reads the backups that are new in the repository, which must hold `writes`, and returns them."""
        new = {key: it for key, it in self.repository.manifests().items() if key not in self.manifests}
        self.manifests |= new
        for key, manifest in new.items():
            self.writes[key], self.points[key] = writes, Point(f"the backup {manifest['name']}")
            point = self.examine(key)
            assert not point.is_damaged or self.has_bad_pack, f"{point.name} has succeeded, but cannot be restored"
            point.is_damage_hidden = point.is_damaged
            if "schedule" in manifest and not is_repair and not point.is_damaged:
                for older in self.expirable & self.points.keys():
                    self.points[older].may_expire = True
            self.expirable |= {key} if "schedule" in manifest else set()
        packs = set(self.directory.glob("data/*/*"))
        self.packs, self.newest_packs = packs, packs - self.packs if new else self.newest_packs & packs
        return list(new)

    def examine(self, key: str) -> Point:
        """Finds out with restic which volumes of a backup are intact."""
        point, manifest, writes = self.points[key], self.manifests[key], self.writes[key]
        point.is_proven, stored, disks = False, self.repository.manifests(), {}
        for volume in (it["id"] for it in manifest["volumes"]):
            with contextlib.suppress(*UNREADABLE):
                disks[volume] = self.repository.disk(stored, key, volume)
        if fresh := {it: disk for it, disk in disks.items() if (key, it) not in self.copies}:
            writes.check(point.name, fresh)
            self.copies |= {(key, it): keep_copy(self.rig, disk) for it, disk in fresh.items()}
        point.contents = {volume: self.copies[key, volume] for volume in disks}
        parents = [self.points.get(it["parent"]) for it in manifest["volumes"] if "parent" in it]
        point.is_damaged = len(disks) < len(manifest["volumes"]) or any(not it or it.is_damaged for it in parents)
        return point

    def examine_all(self, *, is_hidden: bool) -> None:
        self.repository.forget_copies()
        for key, point in self.points.items():
            was_damaged = point.is_damaged
            self.examine(key)
            point.is_damage_hidden = is_hidden and (point.is_damage_hidden or not was_damaged)

    def newest(self) -> str:
        intact = [key for key, it in self.points.items() if not it.is_damaged and not it.may_expire]
        if not intact:
            raise RefusedError("the drill: there is no intact backup")
        return intact[-1]

    def steps(self) -> dict[str, Callable[[RestorePoint], None]]:
        """Returns the steps by their names. Each takes the writes that the guest has reported so far."""
        return {
            "scheduled-backup": self.back_up_by_schedule,
            "damage:pack": lambda _: self.damage_pack(),
            "damage:files": lambda _: self.remove_files(),
            "damage:manifest": self.damage_manifest,
            "sync": lambda _: self.sync(),
            "repair": self.repair,
        }

    def back_up_by_schedule(self, writes: RestorePoint) -> None:
        """Moves a schedule that keeps one backup to the next minute, and waits for its backup."""
        known, due = {it["id"] for it in self.rig.api("listBackups")}, datetime.now(UTC) + timedelta(seconds=65)
        self.rig.corral("backup", "schedule", self.vm, "daily", "--keep", "1", "--at", due.strftime("%H:%M"))

        def has_ended() -> bool:
            return any(it["id"] not in known and it["status"] != "BackingUp" for it in self.rig.api("listBackups"))

        until(has_ended, "the schedule takes a backup", 300, 1)
        self.collect(writes)

    def damage_pack(self) -> None:
        key, packs = self.newest(), [it for it in self.newest_packs if it.exists()]
        for pack in sorted(packs, key=lambda it: -it.stat().st_size):
            flip(pack)
            self.examine_all(is_hidden=True)
            if self.points[key].is_damaged:
                self.has_bad_pack, self.newest_packs = True, set()
                return
            # The pack holds something else, such as a saved cluster state.
            flip(pack)
        self.examine_all(is_hidden=True)
        raise RefusedError("the drill: the newest intact backup has no pack of its own")

    def snapshot_file(self, kind: str) -> Path:
        tag = f"backup={self.newest()}"
        snapshot: str = next(it["id"] for it in self.repository.snapshots(kind) if tag in it["tags"])
        return self.directory / "snapshots" / snapshot

    def remove_files(self) -> None:
        self.snapshot_file("files").unlink()
        self.examine_all(is_hidden=True)

    def damage_manifest(self, writes: RestorePoint) -> None:
        """The cloud's records have a copy of the manifest, so the repair must save the backup."""
        key = self.newest()
        flip(self.snapshot_file("manifest"))
        self.repair(writes)
        assert not self.points[key].is_damaged, f"the repair has not saved {self.points[key].name}"

    def sync(self) -> None:
        self.rig.corral("backup", "repo", "sync", "vault")
        # A sync reads no packs.
        for point in self.points.values():
            point.is_damage_hidden &= self.has_bad_pack

    def repair(self, writes: RestorePoint) -> None:
        failure = ""
        try:
            self.rig.corral("backup", "repo", "repair", "vault")
        except RefusedError as error:
            assert "could not save" in (failure := str(error)), failure
        self.has_bad_pack = False
        # The repair lets retention continue.
        until(lambda: "Removed" not in self.listed().values(), "retention ends", 120, 0.5)
        for key in self.points.keys() - self.listed().keys():
            point = self.points.pop(key)
            assert point.may_expire, f"the repair has cost {point.name}"
        self.examine_all(is_hidden=False)
        damaged = [it.name for it in self.points.values() if it.is_damaged and not it.may_expire]
        assert failure or not damaged, f"the repair has succeeded, although {damaged} cannot be restored"
        has_backed_up = self.collect(writes, is_repair=True)
        self.check()
        if has_backed_up:
            self.rig.refuses("pass one of these IDs", "backup", "restore", self.vm, "--yes")

    def remove_damaged(self) -> None:
        if damaged := [key for key, it in self.points.items() if it.is_damaged and not it.may_expire]:
            self.rig.corral("backup", "rm", *damaged, "--yes")
            for key in damaged:
                self.points[key].may_expire = True
