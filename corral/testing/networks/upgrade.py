"""A rolling upgrade from release 2d030332, whose binary is in CORRAL_OLD_BIN."""

import os

from networks.balancers import restart_with, upgrade_scenario
from networks.cloud import SERVER, Rig, namespaces
from networks.isolation import (
    NEIGHBOR,
    PORT,
    Link,
    Probe,
    add_account,
    add_outside_addresses,
    allow,
    await_closed,
    await_open,
    set_profile,
)
from networks.services import Load, balance, forward, source_nat_address
from rig.node import Node, exchange, until


def disciplines_and_tables(namespace: str) -> str:
    node = Node(namespace)
    try:
        return node.run("tc", "qdisc") + node.run("nft", "list", "tables")
    except RuntimeError:
        # A host removes a network's namespace after the network's last guest has left.
        until(lambda: namespace not in namespaces(), "the unreadable namespace is removed")
        return ""


def restrictions() -> list[str]:
    """Returns the queueing disciplines and nftables tables in Corral's namespaces that limit or confine guests."""
    found = []
    for namespace in (name for name in namespaces() if name.startswith("corral-")):
        lines = disciplines_and_tables(namespace).splitlines()
        found += [line for line in lines if any(word in line for word in ("tbf", "limits", "protected"))]
    return found


@upgrade_scenario
def connections_and_behaviour(rig: Rig) -> None:
    """No connection ends and nothing is restricted, until the operator switches the upgraded cloud to `strict`."""
    # The controller's host is upgraded between the others, so that each release controls agents of both.
    machines = [rig.h1, rig.h2, rig.s, rig.h3]
    for host in machines:
        host.program = [os.environ["CORRAL_OLD_BIN"]]
    rig.start()
    rig.add_public_range()
    add_outside_addresses(rig)
    alice, bob = add_account(rig, "alice"), add_account(rig, "bob")
    group = rig.api("createSecurityGroup", name="web", **alice)["id"]
    allow(rig, group, protocol="tcp", startport=80, endport=3000)
    network = rig.create_network("app", **alice)
    web = rig.deploy("web", rig.h1, securitygroupids=group, **alice)
    own, other = rig.deploy("own", rig.h3, **alice), rig.deploy("other", rig.h2, **bob)
    app, db = rig.deploy("app", rig.h2, network, **alice), rig.deploy("db", rig.h3, network, **alice)
    for node in (web, own, app):
        node.serve(80)
    rig.h2.serve(PORT, address=rig.h2.address)
    private, shared = source_nat_address(rig, network), rig.api("associateIpAddress", **alice)
    for address, member in ((private, app), (shared, web)):
        balance(rig, address, 80, [member])
        forward(rig, address, 81, member)
    ports = [(address["ipaddress"], port) for address in (private, shared) for port in (80, 81)]
    for public, port in ports:
        rig.outside.reach(public, port)
    trusting = [Probe(guest, address) for guest in (own, app) for address in (NEIGHBOR, rig.h2.address)]
    trusting.append(Probe(other, own.address, 80))
    await_open(trusting)
    links = [
        Link.open(other, web, web.address, 3000),
        Link.open(app, db, db.address, 3000),
        Link.open(web, rig.outside, SERVER, 3000),
        Link.open(own, rig.outside, SERVER, 3001, udp=True),
        Link.open(db, rig.outside, SERVER, 3002),
    ]
    incoming = [rig.outside.connect(public, port, timeout=10) for public, port in ports]

    def assert_connected() -> None:
        for link in links:
            link.assert_open()
        assert all(exchange(connection) for connection in incoming)

    assert_connected()
    with Load(rig.outside, private, 80) as first, Load(rig.outside, shared, 80) as second:
        for number, host in enumerate(machines):
            restart_with(host, os.environ["CORRAL_BIN"])
            rig.connect(rig.s)
            # These jobs end only after the gateways, of either release, have applied the controller's records.
            forward(rig, private, 90 + number, app)
            forward(rig, shared, 90 + number, web)
            assert_connected()
            await_open(trusting)
        rig.s.corral("set", "cloud.format.version", "4")
        rig.migrate(db, rig.h1)
        assert_connected()
        await_open(trusting)
        assert not restrictions(), restrictions()

        set_profile(rig, "strict")
        await_closed(trusting)
        until(restrictions, "control: the strict profile should leave traces")
        # The client's host has not tracked this connection between two accounts, so the client must send first.
        links[0].client.send(b"x")
        assert links[0].server.recv(1)
        assert_connected()
    assert first.failed == second.failed == 0, (first.failed, second.failed)
