"""The traits of a host, and their seeded combinations."""

import random
from dataclasses import dataclass

from .containers import Container, SmallContainer, TinyContainer
from .launchers import ForkingSystemd, Loop, Script, SingleFileSupervisord, Supervisord, Systemd
from .members import Flag, Member

LAUNCHERS: dict[str, type[Member]] = {
    "systemd": Systemd,
    "systemd-forking": ForkingSystemd,
    "supervisord": Supervisord,
    "supervisord-single-file": SingleFileSupervisord,
    "loop": Loop,
    "script": Script,
    "container": Container,
    "container-small": SmallContainer,
    "container-tiny": TinyContainer,
}
MEMBERS = 3


@dataclass(frozen=True)
class Traits:
    launcher: str
    flags: frozenset[Flag]

    def __str__(self) -> str:
        return ",".join([self.launcher, *sorted(self.flags)])


def traits(text: str) -> Traits:
    """Parses the printed form."""
    launcher, *flags = text.split(",")
    if launcher not in LAUNCHERS:
        raise ValueError(launcher)
    return Traits(launcher, frozenset(map(Flag, flags)))


def of_seed(seed: int) -> list[Traits]:
    """Returns one ensemble. Each round of seeds, such as 0 to 5, has every launcher with and without every flag."""
    seeds_per_round = 2 * len(LAUNCHERS) // MEMBERS
    round_number, position = divmod(seed, seeds_per_round)
    generator = random.Random(round_number)
    hosts = []
    for launcher in LAUNCHERS:
        flags = frozenset(flag for flag in Flag if generator.random() < 0.5)
        hosts += [Traits(launcher, flags), Traits(launcher, frozenset(Flag) - flags)]
    generator.shuffle(hosts)
    return hosts[position::seeds_per_round]
