"""The steps of a drill: their notation, and the sequence that a seed stands for.

A step is a job, a fault, `backup`, `restore` or `heal`. `move:root:ceph+backup@5+kill:storage@9` moves the root volume
to Ceph, takes a backup after the job's fifth transaction, and kills Corral on the storage host after the ninth.
`vm-backup+crash-daemon@1..` is a sweep: it repeats the job with the fault after each of its transactions in turn.
"""

import random
import re
from collections.abc import Collection
from dataclasses import dataclass, field
from typing import NamedTuple

POOLS, PLACES, VOLUMES = ("nbd", "ceph"), ("nbd", "ceph", "local"), ("root", "data")
# The number of transactions that each job takes, roughly.
JOB_LENGTHS = {
    "deploy": 9,
    "start": 7,
    "stop": 6,
    "reboot": 12,
    "migrate": 18,
    "move": 18,
    "attach": 6,
    "detach": 5,
    "snapshot": 6,
    "revert": 13,
    "delete": 5,
    "vm-backup": 36,
    "vm-restore": 12,
    "undo": 8,
}
JOBS = {
    *("start", "stop", "reboot", "migrate", "detach", "vm-backup", "vm-restore", "undo", "attach:write-back"),
    *(f"{job}:{pool}" for job in ("deploy", "attach") for pool in POOLS),
    *(f"{job}:{volume}" for job in ("snapshot", "revert", "delete") for volume in VOLUMES),
    *(f"move:{volume}:{place}" for volume in VOLUMES for place in PLACES),
}
# The faults with their weights. `host` is the VM's host. `cut:A:B` drops only the packets from A to B.
GENERAL_FAULTS = {
    "cut:host:control": 1,
    "cut:control:host": 1,
    "kill:host": 1,
    "power-off:host": 1,
    "crash-controller": 1,
    "crash-agent:host": 1,
}
POOL_FAULTS = {
    "nbd": {
        "crash-daemon": 5,
        "crash-agent:storage": 1,
        "reset-storage": 3,
        "kill:storage": 4,
        "power-off:storage": 1,
        "cut:storage:control": 2,
        "cut:control:storage": 2,
        "cut:host:storage": 1,
        "cut:storage:host": 1,
    },
    "ceph": {"cut:host:ceph": 1, "cut:ceph:host": 1},
}
# These faults end by themselves. The others last until `heal`.
BRIEF_FAULTS = ("crash-daemon", "reset-storage", "crash-controller", "crash-agent:host", "crash-agent:storage")
# The number after this fault counts the job's calls of restic instead of its transactions.
CRASH_RESTIC = "crash-restic"
# A sweep without an end stops when the job is over before its event.
OPEN_END = 999
RESTORES = ("restore", "restore-by-hand")
EVENTS = {"backup", *GENERAL_FAULTS, *POOL_FAULTS["nbd"], *POOL_FAULTS["ceph"]}


class Event(NamedTuple):
    """A backup or a fault during a job."""

    transactions: int
    action: str
    # The end of a sweep, or 0.
    last: int = 0

    def __str__(self) -> str:
        end = {0: "", OPEN_END: ".."}.get(self.last, f"..{self.last}")
        return f"+{self.action}@{self.transactions}{end}"


class Step(NamedTuple):
    action: str
    events: tuple[Event, ...] = ()

    def __str__(self) -> str:
        return self.action + "".join(map(str, self.events))


def spell(steps: list[Step]) -> str:
    return " ".join(map(str, steps))


def parse(text: str, others: Collection[str] = ()) -> list[Step]:
    """The inverse of `spell`. Commas separate steps too. Raises ValueError for a step that does not exist.

    `others` are further steps, which take no events.
    """
    steps = []
    for word in text.replace(",", " ").split():
        action, *parts = word.split("+")
        events = [re.fullmatch(r"(.+)@([0-9]+)(\.\.([1-9][0-9]*)?)?", part) for part in parts]
        if action not in (JOBS if events else {*JOBS, *EVENTS, *RESTORES, "heal", "undelete", *others}):
            raise ValueError(f"{word}: {action} is not {'a job' if events else 'a step'}; see steps.py")
        if not all(event and event[1] in {*EVENTS, CRASH_RESTIC} for event in events):
            raise ValueError(f"{word}: expected FAULT@NUMBER or backup@NUMBER after each +")
        found = [Event(int(it[2]), it[1], int(it[4] or OPEN_END) if it[3] else 0) for it in events if it]
        if any(event.last for event in found) and (len(found) > 1 or not action.startswith("vm-")):
            raise ValueError(f"{word}: a sweep must be the only event of vm-backup or vm-restore")
        if any(0 < event.last < event.transactions for event in found):
            raise ValueError(f"{word}: the sweep ends before it begins")
        steps.append(Step(action, tuple(sorted(found))))
    if [step.action.startswith("deploy:") for step in steps] != [True] + [False] * (len(steps) - 1):
        raise ValueError("the first step, and no other, must be deploy:nbd or deploy:ceph")
    return steps


@dataclass
class Guess:
    """The state of the VM if every job succeeds. It only serves to choose jobs that are likely to be accepted."""

    places: dict[str, str]
    is_running: bool = True
    is_attached: bool = False
    snapshots: set[str] = field(default_factory=set)
    has_backup: bool = False
    can_undo: bool = False

    def jobs(self) -> dict[str, float]:
        """Returns the possible jobs with their weights."""
        if "root" not in self.places:
            return {"delete:data": 1} if self.places else {}
        jobs: dict[str, float] = {"stop": 2, "reboot": 1, "migrate": 3} if self.is_running else {"start": 5}
        for volume, place in self.places.items():
            jobs |= {f"move:{volume}:{other}": 3 for other in PLACES if other != place}
            jobs |= {f"snapshot:{volume}": 0.5, f"revert:{volume}": 1}
        jobs |= {"vm-backup": 6, "vm-restore": 3} if self.has_backup else {}
        jobs |= {"undo": 8} if self.can_undo else {}
        jobs |= {"detach": 1} if self.is_attached else {f"attach:{pool}": 1.5 for pool in POOLS}
        return jobs | {"delete:root": 0.5} | ({"delete:data": 2} if "data" in self.places else {})

    def prerequisites(self, job: str) -> list[str]:
        match job.split(":"):
            case ["revert", volume]:
                return [f"snapshot:{volume}"] * (volume not in self.snapshots) + ["stop"] * self.is_running
            case ["vm-restore" | "undo"]:
                return ["stop"] * self.is_running
            case ["delete", "data"] if self.is_attached and "root" in self.places:
                return ["detach"]
        return []

    def apply(self, job: str) -> None:
        match job.split(":"):
            case ["start" | "stop"]:
                self.is_running = job == "start"
            case ["move", volume, place]:
                self.places[volume] = place
            case ["attach", pool]:
                self.is_attached = bool(self.places.setdefault("data", pool))
            case ["detach"]:
                self.is_attached = False
            case ["snapshot", volume]:
                self.snapshots.add(volume)
            case ["revert", _] | ["vm-restore"]:
                self.can_undo = True
            case ["delete", volume]:
                del self.places[volume]
                self.snapshots.discard(volume)


def generate(seed: int) -> list[Step]:
    """Returns a deployment and about four more jobs, with some faults, and usually with a backup and its restore.

    The drills with even seeds also back up and restore the VM.
    """
    dice = random.Random(seed)

    def choose(weights: dict[str, float]) -> str:
        return dice.choices(list(weights), list(weights.values()))[0]

    pool = choose({"nbd": 3, "ceph": 1})
    guess, steps, pools = Guess({"root": pool}), [Step(f"deploy:{pool}")], [{pool}]
    # The jobs after which the guest runs with a disk on the storage host.
    busy = [0] if pool == "nbd" else []
    # These drills begin with a full backup, so that the later ones are increments.
    if seed % 2 == 0:
        guess.has_backup = True
        steps.append(Step("vm-backup"))
        pools.append({pool})
    # A revert or a restore makes the sequence longer, so that there is room to undo it.
    while len(steps) < 5 + 2 * guess.can_undo and (jobs := guess.jobs()):
        chosen = choose(jobs)
        for job in [*guess.prerequisites(chosen), chosen]:
            before = set(guess.places.values())
            guess.apply(job)
            if guess.is_running and "nbd" in guess.places.values():
                busy.append(len(steps))
            steps.append(Step(job))
            pools.append(before.union(guess.places.values()))

    # The steps that follow each job.
    after: list[list[Step]] = [[] for _ in steps]
    last, lengths = len(steps) - 1, [JOB_LENGTHS[step.action.partition(":")[0]] for step in steps]

    def place(action: str, number: int) -> None:
        """Puts an event into a job, or sometimes after it."""
        job, events = steps[number]
        if dice.random() < 0.15:
            after[number].append(Step(action))
        else:
            steps[number] = Step(job, tuple(sorted([*events, Event(dice.randint(1, lengths[number]), action)])))

    def place_fault(number: int, excluded: tuple[str, ...] = ()) -> None:
        relevant = [GENERAL_FAULTS, *(POOL_FAULTS[pool] for pool in POOLS if pool in pools[number])]
        if steps[number].action.startswith("vm-") and dice.random() < 0.25:
            job, events = steps[number]
            steps[number] = Step(job, tuple(sorted([*events, Event(dice.randint(1, 8), CRASH_RESTIC)])))
            return
        place(choose({it: n for faults in relevant for it, n in faults.items() if it not in excluded}), number)

    # Jobs that replace a disk are the most dangerous ones to interrupt and to undo.
    risks = [5 if step.action.startswith(("move", "revert", "undo", "vm-")) else 1 for step in steps]
    (focus,) = dice.choices(range(1, last + 1), risks[1:])
    other = dice.choice([number for number in range(last + 1) if number != focus])
    place_fault(other)
    if other < focus:
        after[other].append(Step("heal"))
    if dice.random() < 0.75:
        # A fault that lasts until the restore leaves the job's cleanup unfinished.
        place("backup", focus - (dice.random() < 0.3))
        place_fault(focus, BRIEF_FAULTS)
        after[dice.randint(focus, min(focus + 2, last))].append(Step("restore"))
    else:
        place_fault(focus)
    # Most of the faults above hit a guest that is starting, paused or stopped, and that has no unflushed writes.
    if dice.random() < 0.4 and busy:
        after[dice.choice(busy)].insert(0, Step(choose({"crash-daemon": 2, "reset-storage": 1})))
    return [step for job, others in zip(steps, after, strict=True) for step in (job, *others)]


def simplifications(steps: list[Step]) -> list[list[Step]]:
    """Returns each sequence that has one step or one event less."""
    shorter = [[*steps[:number], *steps[number + 1 :]] for number in range(1, len(steps))]
    for number, (action, events) in enumerate(steps):
        for event in events:
            plainer = Step(action, tuple(other for other in events if other != event))
            shorter.append([*steps[:number], plainer, *steps[number + 1 :]])
    return shorter
