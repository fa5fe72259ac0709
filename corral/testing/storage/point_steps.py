"""The further steps of the drills of restore points, and the sequence that a seed stands for."""

import random

from storage import steps
from storage.steps import POOLS, Guess, Step

# The steps that create a restore point, and those that need one, with their weights.
MAKERS: dict[str, float] = {"vm-backup": 3, "scheduled-backup": 4}
USERS: dict[str, float] = {
    "damage:pack": 2,
    "damage:files": 2,
    "damage:manifest": 1,
    "sync": 1,
    "repair": 3,
    "vm-restore": 1,
}
# The total weight of the ordinary jobs.
JOBS_WEIGHT = 4
LENGTH = 7


def parse(text: str) -> list[Step]:
    found = steps.parse(text, {*MAKERS, *USERS})
    if any(step.action in ("restore", "undelete", "delete:root") for step in found):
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
        chosen = choose(jobs | MAKERS | USERS)
        for action in [*guess.prerequisites(chosen), chosen]:
            guess.apply(action)
            actions.append(action)
    return [Step(action) for action in actions]
