"""Measures the network targets. The times are printed and never asserted, because they depend on the machine."""

import statistics
import threading
import time
from itertools import pairwise

from networks.cloud import Rig
from networks.services import change_members_under_load, gateway_host, prepare_failover
from rig.node import exchange, spawn, until
from rig.scenarios import registrar


def report(what: str, seconds: list[float], target: float) -> None:
    verdict = "met" if max(seconds) < target else "MISSED"
    median, worst = statistics.median(seconds), max(seconds)
    print(f"   {what}: median {median:.2f} s, worst {worst:.2f} s of {len(seconds)}; target under {target} s {verdict}")


@registrar(Rig, is_default=False)
def migration_pause(rig: Rig) -> None:
    """The longest gap between answers on one TCP connection during each of nine migrations."""
    client, server = rig.deploy("client", rig.h1), rig.deploy("server", rig.h2)
    server.serve(80)
    client.reach(server.address, 80)
    answered: list[float] = []
    is_done, pauses = threading.Event(), []
    with client.connect(server.address, 80, timeout=30) as connection:

        def talk() -> None:
            while not is_done.wait(0.005) and exchange(connection):
                answered.append(time.monotonic())

        def await_answers() -> None:
            count = len(answered)
            until(lambda: len(answered) > count + 50, "the connection continues")

        thread = spawn(talk)
        await_answers()
        for host in [rig.h3, rig.h1, rig.h2] * 3:
            start = len(answered) - 1
            rig.migrate(server, host)
            await_answers()
            pauses.append(max(later - earlier for earlier, later in pairwise(answered[start:])))
        is_done.set()
        thread.join()
    report("pause of a TCP connection during a migration", pauses, 0.3)


@registrar(Rig, is_default=False)
def failed_requests(rig: Rig) -> None:
    """The requests that fail while load balancer members are added, drained, moved and stopped."""
    load = change_members_under_load(rig)
    print(f"   failed requests: {load.failed} of {len(load.results)}; target 0 {'MISSED' if load.failed else 'met'}")


@registrar(Rig, is_default=False)
def failover_time(rig: Rig) -> None:
    """The time from the controller's decision to the first answer through the new gateway."""
    network, public = prepare_failover(rig)
    (web,) = rig.api("listVirtualMachines")
    from_decision, from_failure = [], []
    for _ in range(5):
        # The member must survive, so its host first passes it on.
        host = gateway_host(rig, network)
        if web["hostname"] == host.name:
            other = next(other for other in rig.hosts if other is not host)
            web = rig.api("migrateVirtualMachine", virtualmachineid=web["id"], hostid=other.id)
        rig.outside.reach(public, 80)
        host.power_off()
        # The decision is timed by the last request that did not show it, so the result errs on the long side.
        failed = decided = time.monotonic()
        while (asked := time.monotonic()) and gateway_host(rig, network) is host:
            assert asked < failed + 60, "the controller should move the gateway"
            decided = asked
            time.sleep(0.02)
        until(lambda: rig.outside.ask(public, 80, timeout=0.05), "the new gateway answers", interval=0.005)
        from_decision.append(time.monotonic() - decided)
        from_failure.append(time.monotonic() - failed)
        host.set_cables("up")
        host.start()
        until(lambda: all(row["state"] == "Up" for row in rig.api("listHosts")), "all hosts are up")
        time.sleep(2)
    report("gateway failover, from the controller's decision", from_decision, 1)
    print(f"   from the host's failure, with a session timeout of 5 s: median {statistics.median(from_failure):.1f} s")
