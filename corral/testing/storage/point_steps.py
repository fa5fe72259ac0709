"""The further steps of the drills of restore points, and the sequence that a seed stands for."""

import random

from storage import steps
from storage.steps import POOLS, Guess, Step

# The steps that create a restore point, with their weights.
MAKERS: dict[str, float] = {"vm-backup": 1, "scheduled-backup": 3, "vm-snapshot": 3, "snapshot:data": 1}
# The further steps that are of interest once there is a backup.
WITH_BACKUP: dict[str, float] = {
    "damage:pack": 3,
    "damage:files": 3,
    "damage:manifest": 2,
    "sync": 1,
    "repair": 4,
    "vm-restore": 1,
}
# The same for a snapshot of either kind, and for a VM snapshot.
WITH_SNAPSHOT: dict[str, float] = {"delete:data": 6}
WITH_VM_SNAPSHOT: dict[str, float] = {"vm-revert": 4}
# The total weight of the ordinary jobs.
JOBS_WEIGHT = 6
LENGTH = 7


def parse(text: str) -> list[Step]:
    found = steps.parse(text, {*MAKERS, *WITH_BACKUP, *WITH_VM_SNAPSHOT})
    if any(step.action in (*steps.RESTORES, "undelete", "delete:root") for step in found):
        raise ValueError("these drills neither restore the cluster state nor delete the VM; use storage.drills")
    return found


def generate(seed: int) -> list[Step]:
    """Returns a VM with a data volume and a restore point, and then about four further steps."""
    dice = random.Random(seed)

    def choose(weights: dict[str, float]) -> str:
        return dice.choices(list(weights), list(weights.values()))[0]

    pool, attach = dice.choice(POOLS), f"attach:{dice.choice(POOLS)}"
    guess, actions = Guess({"root": pool}), [f"deploy:{pool}", attach, choose(MAKERS)]
    guess.apply(attach)
    while len(actions) < LENGTH:
        jobs = {job: weight for job, weight in guess.jobs().items() if job != "delete:root"}
        jobs = {job: weight * JOBS_WEIGHT / sum(jobs.values()) for job, weight in jobs.items()}
        jobs |= {job: weight / 2 for job, weight in MAKERS.items()}
        for sign, further in (("backup", WITH_BACKUP), ("snapshot", WITH_SNAPSHOT), ("vm-snapshot", WITH_VM_SNAPSHOT)):
            jobs |= further if any(sign in action for action in actions) else {}
        chosen = choose({job: it for job, it in jobs.items() if "data" in guess.places or "data" not in job})
        # The guess knows only the ordinary jobs.
        likeness = "vm-restore" if chosen == "vm-revert" else chosen
        actions += [*(prerequisites := guess.prerequisites(likeness)), chosen]
        for action in [*prerequisites, likeness]:
            guess.apply(action)
    return [Step(action) for action in actions]
