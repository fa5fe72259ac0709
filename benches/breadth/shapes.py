"""Seeded trees. A shape draws the same parameters for both sizes, so only the amount differs."""

import base64
import math
import string
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from random import Random

import wire

ROOT, NEEDLE, NEEDLE_EVERY = "/tree", "needle", 100


@dataclass(frozen=True)
class Tree:
    """Znodes are numbered from 0, which is the root. A parent has a lower number than its children."""

    size: int
    form: str
    parent: Callable[[int], int]
    name_length: int
    value_length: int
    acl_length: int = 0

    def __str__(self) -> str:
        return (
            f"{self.size:,} znodes {self.form}, names of {self.name_length} and values of {self.value_length:,} bytes"
        )

    @property
    def needles(self) -> int:
        """Returns how many values contain NEEDLE."""
        return math.ceil(self.size / NEEDLE_EVERY)

    def requests(self, random: Random) -> Iterator[wire.Request]:
        paths, child_counts = [ROOT], [0] * self.size
        letters = "".join(random.choices(string.ascii_uppercase, k=4096))
        for number in range(self.size):
            if number:
                parent = self.parent(number)
                child_counts[parent] += 1
                # The random start keeps the names from being created in their sorted order.
                name = f"{letters[number % 4000 :][: self.name_length]}{child_counts[parent]}"
                paths.append(f"{paths[parent]}/{name[-self.name_length :]}")
            value = random.randbytes(self.value_length // 2).hex() + (NEEDLE if number % NEEDLE_EVERY == 0 else "")
            users = [
                f"u{number}.{it}:{base64.b64encode(random.randbytes(20)).decode()}" for it in range(self.acl_length)
            ]
            yield wire.create(paths[number], value, [*wire.OPEN, *((1, "digest", user) for user in users)])


def wide(random: Random, amount: float) -> Tree:
    return Tree(round(50_000 * amount), "in one directory", lambda _: 0, random.randint(8, 24), random.randint(60, 140))


def forest(size: int, subtree: int, fan_out: int, name_length: int, value_length: int, acl_length: int = 0) -> Tree:
    """Equal subtrees below the root. A larger tree has more of them, so its depth stays the same."""

    def parent(number: int) -> int:
        place = (number - 1) % subtree
        return number - place + (place - 1) // fan_out if place else 0

    form = f"in subtrees of {subtree:,} with a fan-out of {fan_out}"
    more = f" and {acl_length} users in each ACL" if acl_length else ""
    return Tree(size, form + more, parent, name_length, value_length, acl_length)


def bushy(random: Random, amount: float) -> Tree:
    draw = random.randint
    return forest(round(50_000 * amount), draw(1000, 5000), draw(3, 12), draw(6, 16), draw(60, 140))


def deep(random: Random, amount: float) -> Tree:
    draw = random.randint
    return forest(round(5_000 * amount), draw(100, 300), 1, draw(4, 6), draw(60, 140))


def chain(random: Random, amount: float) -> Tree:
    """The bytes of all paths grow with the square of the depth, so it is they that grow tenfold."""
    depth = round(random.randint(1200, 1500) * math.sqrt(amount))
    return Tree(depth, "in one chain", lambda number: number - 1, random.randint(1, 3), random.randint(60, 140))


def values(random: Random, amount: float) -> Tree:
    draw = random.randint
    return forest(max(3, round(300 * amount)), draw(20, 60), draw(5, 20), draw(6, 16), draw(24_000, 48_000))


def acls(random: Random, amount: float) -> Tree:
    draw = random.randint
    return forest(round(10_000 * amount), draw(200, 1000), draw(20, 100), draw(6, 16), draw(60, 140), draw(1, 3))


def topics(random: Random, amount: float) -> Tree:
    """Like Kafka's topics: each has a directory of partitions, and each partition has one child."""
    partitions = random.randint(3, 50)

    def parent(number: int) -> int:
        place = (number - 1) % (2 + 2 * partitions)
        return 0 if place == 0 else number - 1 if place % 2 else number - place + 1

    form = f"in topics of {partitions} partitions"
    return Tree(round(30_000 * amount), form, parent, random.randint(8, 30), random.randint(20, 90))


def names(random: Random, amount: float) -> Tree:
    """Like ClickHouse's tables: a few directories that grow, with long names and almost no data."""
    count = random.randint(3, 30)

    def parent(number: int) -> int:
        return 0 if number <= count else 1 + number % count

    return Tree(round(30_000 * amount), f"in {count} directories", parent, random.randint(100, 200), 0)


def ragged(random: Random, amount: float) -> Tree:
    """Equal subtrees, in which a few znodes have most of the children, and the leaves have any depth."""
    subtree, name_length, value_length = random.randint(1000, 3000), random.randint(6, 16), random.randint(60, 600)
    places = [0, *(int(place * random.random() ** 2) for place in range(1, subtree))]

    def parent(number: int) -> int:
        place = (number - 1) % subtree
        return number - place + places[place] if place else 0

    return Tree(round(30_000 * amount), f"in ragged subtrees of {subtree:,}", parent, name_length, value_length)


SHAPES = (wide, bushy, deep, chain, values, acls, topics, names, ragged)
