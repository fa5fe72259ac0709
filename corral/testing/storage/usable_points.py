"""The property of restore points: every undamaged one is listed as usable, and every one so listed restores exactly.

A subclass of `Points` follows one kind of restore point. It learns their contents and their damage without Corral.
"""

import contextlib
import tempfile
from abc import ABC, abstractmethod
from collections.abc import Iterator
from dataclasses import dataclass, field
from pathlib import Path

from rig.node import run
from storage.cloud import Rig
from storage.ledger import Disk


@dataclass
class Point:
    name: str
    # A qcow2 file with the expected contents of each volume that must be restorable, even if others are damaged.
    contents: dict[str, Path] = field(default_factory=dict)
    is_damaged: bool = False
    # Whether Corral has had no occasion to notice the damage.
    is_damage_hidden: bool = False
    # Whether Corral may delete the point, because a user has asked for that or a later one replaces it.
    may_expire: bool = False
    # Whether the point was restored since the last step that could have harmed it.
    is_proven: bool = False


def keep_copy(rig: Rig, disk: Disk) -> Path:
    """Copies a disk, with its backing files, to a qcow2 file that nothing changes."""
    copy = Path(tempfile.mkdtemp(dir=rig.work), "expected.qcow2")
    with rig.export(disk) as file:
        run("qemu-img", "convert", "-fraw", "-Oqcow2", file.name, str(copy))
    return copy


@contextlib.contextmanager
def new_volume(rig: Rig, *command: str) -> Iterator[Disk]:
    """Runs a command that creates the volume `probe`, and deletes that volume afterwards."""
    rig.corral(*command)
    yield rig.disk("probe")
    rig.corral("volume", "rm", "probe", "--expunge")


class Points(ABC):
    def __init__(self, rig: Rig) -> None:
        self.rig = rig
        self.points: dict[str, Point] = {}

    @abstractmethod
    def listed(self) -> dict[str, str]:
        """Returns the id of each point in Corral's list, with what is said to be missing, or "" if it is usable."""

    @abstractmethod
    def prove(self, key: str, point: Point) -> None:
        """Lets Corral restore a point, and compares the result with its contents."""

    def doubt(self) -> None:
        """Makes the next check restore all points again."""
        for point in self.points.values():
            point.is_proven = False

    def check(self) -> None:
        listed = self.listed()
        for key, point in list(self.points.items()):
            if key not in listed:
                assert point.may_expire or not point.contents, f"{point.name} is gone, and nothing has replaced it"
                del self.points[key]
            elif not point.is_damaged:
                assert not listed[key] or point.may_expire, f"{point.name} is intact, but listed with: {listed[key]}"
            elif not point.is_damage_hidden:
                assert listed[key], f"{point.name} cannot be restored, but is listed as usable"
        unknown = [key for key, missing in listed.items() if not missing and key not in self.points]
        assert not unknown, f"{unknown} are listed as usable, but do not exist"
        for key, point in self.points.items():
            if not point.is_proven:
                self.prove(key, point)
                point.is_proven = True
