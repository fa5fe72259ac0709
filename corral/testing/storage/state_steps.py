"""The further steps of the drills of restored cluster states, and the sequence that a seed stands for."""

import random

from storage import steps
from storage.steps import POOLS, RESTORES, Guess, Step

VMS = ("db", "peer")
# `spare` has a disk and belongs to `db` from the start, `empty` has no disk, and the first `give` creates `new`.
VOLUMES = ("spare", "empty", "new")
ACTIONS = {
    *("start:peer", "stop:peer"),
    *(f"give:{volume}:{vm}" for volume in VOLUMES for vm in VMS),
    *(f"take:{volume}" for volume in VOLUMES),
}
# The total weight of the ordinary jobs.
JOBS_WEIGHT = 6
STEPS_BEFORE, STEPS_AFTER = 2, 4


def parse(text: str) -> list[Step]:
    found = steps.parse(text, ACTIONS)
    if any(step.action in RESTORES for step in found[:-1]) or any(step.action == "undelete" for step in found):
        raise ValueError("these drills restore the cluster state only in their last step; use storage.drills")
    return found


def generate(seed: int) -> list[Step]:
    """Returns a deployment, two steps, a backup of the cluster state, about four more steps, and its restore."""
    dice = random.Random(seed)
    pool = dice.choice(POOLS)
    guess, sequence = Guess({"root": pool}), [Step(f"deploy:{pool}")]
    owners: dict[str, str] = {"spare": "db"}
    is_peer_running = True

    def add_step(*, is_saved: bool) -> None:
        nonlocal is_peer_running
        jobs = {job: weight for job, weight in guess.jobs().items() if job != "delete:root"}
        weights = {job: weight * JOBS_WEIGHT / sum(jobs.values()) for job, weight in jobs.items()}
        # Only a VM that is stopped in the backup can be started after it.
        weights |= {"stop:peer": 1 if is_saved else 6} if is_peer_running else {"start:peer": 6 if is_saved else 1}
        weights |= {f"give:{it}:{vm}": 1.5 * is_saved + 0.3 for it in VOLUMES for vm in VMS if owners.get(it) != vm}
        weights |= {f"take:{it}": 0.5 for it in owners}
        (action,) = dice.choices(list(weights), list(weights.values()))
        match action.split(":"):
            case ["start" | "stop", "peer"]:
                is_peer_running = not is_peer_running
            case ["give", volume, vm]:
                owners[volume] = vm
            case ["take", volume]:
                del owners[volume]
            case _:
                for job in guess.prerequisites(action):
                    guess.apply(job)
                    sequence.append(Step(job))
                guess.apply(action)
        sequence.append(Step(action))

    for _ in range(STEPS_BEFORE):
        add_step(is_saved=False)
    job = sequence[-1].action
    if job in steps.JOBS and dice.random() < 0.7:
        moment = dice.randint(1, steps.JOB_LENGTHS[job.partition(":")[0]])
        sequence[-1] = Step(job, (steps.Event(moment, "backup"),))
    else:
        sequence.append(Step("backup"))
    for _ in range(STEPS_AFTER):
        add_step(is_saved=True)
    # The VM fails over, and its first instance is fenced.
    if dice.random() < 0.25:
        sequence += [Step("cut:host:control"), Step("reboot")]
    return [*sequence, Step(RESTORES[seed % 2])]
