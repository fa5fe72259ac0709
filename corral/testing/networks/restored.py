"""A scenario for a cluster state that is restored under running guests."""

import shutil

from networks.cloud import WORK, Rig, scenario
from networks.services import forward, source_nat_address
from rig.cloudstack import until_answer
from rig.node import exchange, until


def stop_all(rig: Rig) -> None:
    for host in [*rig.hosts, rig.s]:
        host.stop()


def start_all(rig: Rig) -> None:
    rig.s.start()
    rig.connect(rig.s)
    for host in rig.hosts:
        host.start()
    until_answer(lambda: all(it["state"] == "Up" for it in rig.api("listHosts")), "all hosts are up")


@scenario
def guests_stay_reachable(rig: Rig) -> None:
    """VMs, networks and rules that are newer than the backup keep working, and a deleted rule stays deleted."""
    rig.add_public_range()
    group = rig.api("createSecurityGroup", name="web")["id"]

    def allow(port: int) -> str:
        rule = {"protocol": "tcp", "startport": port, "endport": port, "cidrlist": "0.0.0.0/0"}
        return str(rig.api("authorizeSecurityGroupIngress", securitygroupid=group, **rule)["ingressrule"][0]["ruleid"])

    closed = allow(22)
    known = rig.deploy("known", rig.h1, securitygroupids=group)
    stop_all(rig)
    shutil.copytree(rig.s.data / "records", WORK / "backup")
    start_all(rig)

    rig.api("revokeSecurityGroupIngress", id=closed)
    allow(80)
    network = rig.create_network("app")
    client, server = rig.deploy("client", rig.h2), rig.deploy("server", rig.h3, network)
    public = source_nat_address(rig, network)
    forward(rig, public, 8080, server, openfirewall=True)
    known.serve(22, 80)
    server.serve(80)
    client.reach(known.address, 80)
    rig.outside.reach(public["ipaddress"], 8080)

    with client.connect(known.address, 80) as inner, rig.outside.connect(public["ipaddress"], 8080) as outer:

        def check() -> None:
            assert exchange(inner) and exchange(outer), "open connections should survive"
            assert client.ask(known.address, 80) and rig.outside.ask(public["ipaddress"], 8080)
            assert not client.ask(known.address, 22), "the deleted rule should not return"

        def has_settled() -> bool:
            check()
            found = rig.s.corral("findings")
            return found.count("stays reachable") == 2 and "Waiting" not in found

        stop_all(rig)
        rig.s.corral("voters", "restore", "--from", str(WORK / "backup"), "--yes")
        rig.s.start()
        rig.connect(rig.s)
        for host in rig.hosts:
            host.start()
            check()
        until(has_settled, "the records have followed the hosts", 120, 1)
        print(rig.s.corral("findings"))
        for host in (rig.h2, rig.h3):
            host.stop()
            host.start()
            check()
        newer = rig.deploy("newer", rig.h3)
        assert newer.address not in (client.address, known.address)
        client.serve(80)
        assert newer.reach(client.address, 80).name == "client"
        client.dhcp(client.address)
        server.dhcp(server.address)
        check()
