"""A Dubbo consumer calls providers that come and go."""

from ..rig.checks import Workload, expect, wait
from ..rig.processes import Rig

REGISTRY = "-Ddubbo.registry.address=zookeeper://zk1:2181?backup=zk2:2181,zk3:2181"


def run(rig: Rig) -> None:
    first = rig.java("provider1", REGISTRY, "Driver", "20881")
    wait("the provider to register", lambda: any(path.endswith(":20881") for path in rig.ensemble.tree()))
    consumer = rig.java("consumer", REGISTRY, "Driver")
    wait("the consumer to find the provider", lambda: consumer.ask("providers") == "20881")
    used = set()

    def call(n: int) -> None:
        port, result = consumer.ask(f"call {n}").split()
        expect(f"result of call {n}", int(result), 2 * n)
        used.add(port)

    workload = Workload(call)
    rig.ensemble.disrupt(workload.advance, kept="/services/|/dubbo/.*/providers/")

    # The consumer learns of both changes only if its watches have survived.
    rig.java("provider2", REGISTRY, "Driver", "20882")
    wait("the consumer to call the new provider", lambda: "20882" in used)
    expect("providers", consumer.ask("providers"), "20881,20882")
    first.kill()
    wait("the consumer to drop the dead provider", lambda: consumer.ask("providers") == "20882")
    workload.finish()
