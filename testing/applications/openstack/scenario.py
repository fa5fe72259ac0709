"""Three tooz coordinators share a group and two locks."""

from ..rig.checks import Workload, expect, wait
from ..rig.ensemble import SERVERS
from ..rig.install import APPLICATIONS
from ..rig.processes import Rig


def run(rig: Rig) -> None:
    counter = rig.write("counter", "0")
    command = [rig.cache / "venv/bin/python", APPLICATIONS / "openstack/driver.py"]
    a, b, c = (rig.start(name, *command, f"kazoo://{SERVERS}", name, is_driver=True) for name in "abc")
    wait("three members", lambda: b.ask("members") == "a,b,c")
    expect("a acquires the lock", a.ask("acquire"), "True")
    workloads = [
        Workload(lambda _: b.ask("increment"), pause=0.002),
        Workload(lambda _: c.ask("increment"), pause=0.002),
    ]

    def advance() -> None:
        for workload in workloads:
            workload.advance()

    rig.ensemble.disrupt(advance, kept="/tooz/(workers|locks/owner)/")
    expect("b acquires the lock that a holds", wait("a reply", lambda: b.ask("acquire")), "False")

    a.kill()
    wait("the lock to pass to b", lambda: b.ask("acquire") == "True")
    expect("members without a", b.ask("members"), "b,c")
    steps = sum(workload.finish() for workload in workloads)
    expect("the counter", int(counter.read_text()), steps)
