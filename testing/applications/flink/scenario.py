"""A Flink session cluster with two JobManagers and a TaskManager runs a job with checkpoints."""

from typing import Any

from ..rig.checks import UnavailableError, expect, fetch, say, wait
from ..rig.ensemble import SERVERS
from ..rig.processes import Process, Rig, opens

OPENS = opens("java.lang", "java.util")
# Flink's start scripts would compute these sizes.
MEMORY = ["task.heap.size", "task.off-heap.size", "framework.heap.size", "framework.off-heap.size", "managed.size"]
MEMORY += ["network.min", "network.max", "jvm-metaspace.size", "jvm-overhead.min", "jvm-overhead.max"]


def start_job_manager(rig: Rig, n: int) -> Process:
    main = "org.apache.flink.runtime.entrypoint.StandaloneSessionClusterEntrypoint"
    ports = ["-D", f"rest.port=808{n}", "-D", f"high-availability.jobmanager.port=612{n}"]
    return rig.java(f"jobmanager{n}", *OPENS, main, "--configDir", "conf", *ports)


def run(rig: Rig) -> None:
    config = {
        "high-availability.type": "zookeeper",
        "high-availability.zookeeper.quorum": SERVERS,
        "high-availability.storageDir": f"file://{rig.home}/ha",
        "high-availability.cluster-id": "demo",
        "high-availability.zookeeper.client.tolerate-suspended-connections": "true",
        "execution.target": "remote",
        "execution.checkpointing.interval": "1s",
        "execution.checkpointing.dir": f"file://{rig.home}/checkpoints",
        "jobmanager.rpc.address": "localhost",
        "rest.address": "localhost",
        "taskmanager.host": "localhost",
        "taskmanager.cpu.cores": "1",
        **{f"taskmanager.memory.{part}": "64m" for part in MEMORY},
    }
    rig.write("conf/config.yaml", "".join(f"{key}: {value}\n" for key, value in config.items()))
    managers = {n: start_job_manager(rig, n) for n in (1, 2)}
    rig.java("taskmanager", *OPENS, "org.apache.flink.runtime.taskexecutor.TaskManagerRunner", "--configDir", "conf")
    wait("both JobManagers", lambda: all(fetch(f"http://localhost:808{n}/overview")["taskmanagers"] for n in managers))
    output = rig.home / "totals"
    job = rig.java("client", *OPENS, "Driver").ask(f"submit {output}")

    def checkpoints() -> Any:
        latest = fetch(f"http://localhost:808{min(managers)}/jobs/{job}/checkpoints")["latest"]
        if not latest["completed"] or not output.exists():
            raise UnavailableError("the job has no checkpoint or no output")
        return latest

    def advance() -> int:
        target: int = wait("a checkpoint", checkpoints)["completed"]["id"] + 3
        before = output.read_text()
        wait("more checkpoints", lambda: checkpoints()["completed"]["id"] >= target and output.read_text() != before)
        last, count, total = map(int, output.read_text().split())
        expect(f"count and sum of the numbers up to {last}", (count, total), (last + 1, last * (last + 1) // 2))
        return target

    advance()
    rig.ensemble.disrupt(advance, kept="/flink/demo/leader/")
    completed = advance()
    expect("restores during the kills", checkpoints()["restored"], None)

    address = rig.ensemble.tree()["/flink/demo/leader/dispatcher/connection_info"].data
    managers.pop(next(n for n in managers if f":612{n}/".encode() in address)).kill()
    restored = wait("the other JobManager to restore the job", lambda: checkpoints()["restored"])["id"]
    expect(f"the restored checkpoint {restored} is at least {completed}", restored >= completed, True)
    say(f"restored checkpoint {restored}, and reached checkpoint {advance()}")
