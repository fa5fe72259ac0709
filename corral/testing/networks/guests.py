"""Scenarios for the guests' data plane: the fence, anti-spoofing, migration, security groups and removal.

Each filter has a control, which removes the filter and expects the forbidden packet to arrive.
"""

import secrets
import signal
import socket
import struct
import subprocess
import time
from collections.abc import Callable
from pathlib import Path

from networks.cloud import SERVER, Guest, Host, Rig, bare_scenario, mac, namespaces, scenario
from rig.node import Node, exchange, run, until

ROUTER = "10.77.0.1"


def bridge_of(host: Host, network: str) -> Node:
    """Returns the namespace that holds a network's bridge on a host."""
    return Node(f"corral-{host.id.replace('-', '')[:12]}-net-{network}")


def shared_bridge(rig: Rig, host: Host) -> Node:
    return bridge_of(host, rig.api("listNetworks", name="guests")[0]["id"])


def control(remove: Callable[[], object], succeeds: Callable[[], object], what: str) -> None:
    """Removes a filter until the forbidden action succeeds. The agent restores filters every ten seconds."""
    until(lambda: (remove(), succeeds())[1], f"control: {what}", timeout=30)


def await_repair(succeeds: Callable[[], object], what: str) -> None:
    until(lambda: not succeeds(), f"the agent restores {what}", timeout=40)


def frame(source_mac: str, target_mac: str, source: str, target: str, port: int, data: bytes, vlan: int = 0) -> bytes:
    """Builds an Ethernet frame with a UDP datagram."""
    datagram = struct.pack("!HHHH", 4000, port, 8 + len(data), 0) + data
    addresses = socket.inet_aton(source) + socket.inet_aton(target)
    header = struct.pack("!BBHIBBH", 0x45, 0, 20 + len(datagram), 0, 64, socket.IPPROTO_UDP, 0) + addresses
    total = sum(struct.unpack("!10H", header))
    header = header[:10] + struct.pack("!H", 0xFFFF - total % 0xFFFF) + header[12:]
    tag = struct.pack("!HH", 0x8100, vlan) if vlan else b""
    return bytes.fromhex((target_mac + source_mac).replace(":", "")) + tag + b"\x08\x00" + header + datagram


def is_seen(receiver: Node, send: Callable[[bytes], object]) -> bool:
    """Returns whether a packet with the data that `send` gets reaches any interface of `receiver`."""
    token = secrets.token_bytes(16)
    with receiver.open_socket(socket.SOCK_RAW, socket.AF_PACKET, socket.htons(3)) as capture:
        for _ in range(3):
            send(token)
        deadline = time.monotonic() + 0.5
        while (left := deadline - time.monotonic()) > 0:
            capture.settimeout(left)
            try:
                if token in capture.recv(2000):
                    return True
            except TimeoutError:
                break
    return False


def delivers(sender: Guest, receiver: Guest, **forged: str | int) -> bool:
    """Sends a frame in one direction, with the `frame` arguments in `forged` replaced."""
    fields = {"source_mac": mac(sender.address), "source": sender.address, "port": 9}
    fields |= {"target_mac": mac(receiver.address), "target": receiver.address} | forged
    with sender.open_socket(socket.SOCK_RAW, socket.AF_PACKET) as raw:
        raw.bind((sender.interface(), 0))
        return is_seen(receiver, lambda data: raw.send(frame(data=data, **fields)))


@scenario
def shared_network(rig: Rig) -> None:
    """Guests on different hosts reach each other and the outside, and the host with the API reaches them all."""
    for host in rig.hosts:
        # Docker's firewall drops forwarded packets, including bridged ones.
        host.nft(
            "table ip docker { chain forward { type filter hook forward priority 0; policy drop; "
            'iifname "corral0" oifname "e0" accept; iifname "e0" oifname "corral0" accept; }; }'
        )
    near, neighbor, far = rig.deploy("near", rig.h1), rig.deploy("neighbor", rig.h1), rig.deploy("far", rig.h2)
    for node in (near, neighbor, far, rig.outside):
        node.serve(80)
    assert near.reach(far.address, 80) == ("far", near.address, 80)
    assert near.reach(neighbor.address, 80).name == "neighbor"
    assert far.reach(SERVER, 80).client == rig.h2.address
    assert far.pings(ROUTER)
    assert near.pings(far.address, "-s", "1342"), "a packet of the network's MTU should fit"

    own = rig.h1.reach(far.address, 80).client
    assert own != ROUTER and rig.h1.reach(near.address, 80).client == own
    rig.h1.serve(81)
    assert far.ask(own, 81) is None, "the host's address should accept no connections"
    control(lambda: rig.h1.nft("flush table inet corral_fence"), lambda: far.ask(own, 81), "the host is reachable")
    assert not delivers(near, neighbor, target_mac="ff:ff:ff:ff:ff:ff", target="10.77.0.255"), "nothing is flooded"


@scenario
def overlapping_networks(rig: Rig) -> None:
    """Two networks with the same addresses share hosts and exchange no frame."""
    one, two = rig.create_network("one"), rig.create_network("two")
    guests = {}
    for name, network in (("one", one), ("two", two)):
        client = rig.deploy(f"{name}-client", rig.h1, network, ipaddress="10.1.0.10")
        server = rig.deploy(f"{name}-server", rig.h2, network, ipaddress="10.1.0.20")
        server.serve(80)
        assert client.reach("10.1.0.20", 80).name == server.name
        guests[name] = client, server
    assert delivers(*guests["one"]) and not delivers(guests["one"][0], guests["two"][1])


@scenario
def migration(rig: Rig) -> None:
    """One TCP connection stays open while its server moves three times, also to and from its client's host."""
    client, server = rig.deploy("client", rig.h1), rig.deploy("server", rig.h2)
    server.serve(80)
    client.reach(server.address, 80)
    with client.connect(server.address, 80, timeout=20) as connection:
        for host in (rig.h3, rig.h1, rig.h2):
            rig.migrate(server, host)
            assert exchange(connection), f"the connection should continue on {host.name}"
    until(lambda: server.pings(ROUTER), "the server reaches its host's router")


@scenario
def stale_guest(rig: Rig) -> None:
    """A guest that keeps running on a lost host is cut off by each of two fences alone."""
    peers = {host.name: rig.deploy(f"on-{host.name}", host) for host in (rig.h1, rig.h3)}
    old = rig.deploy("web", rig.h2)
    old.name = "old"
    old.serve(80)
    for peer in peers.values():
        until(lambda peer=peer: delivers(old, peer), "the guest reaches other hosts")
    rig.h2.cut_from_ensemble()
    until(lambda: (vm := rig.vm(old))["state"] == "Running" and vm["hostname"] != "h2", "the VM restarts", 120)
    new, host = Guest(rig.vm(old)), rig.host(rig.vm(old)["hostname"])
    new.serve(80)
    for peer in peers.values():
        until(lambda peer=peer: peer.reach(new.address, 80).name == "web", "the new guest answers")
        assert {peer.reach(new.address, 80).name for _ in range(20)} == {"web"}
        assert not delivers(old, peer), f"the old guest should not reach {peer.name}"

    host.nft("delete table inet corral_fence")
    assert not delivers(old, peers[host.name]), "the bridge's filter should protect a local address"
    third = rig.h1 if host is rig.h3 else rig.h3
    peer, bridge = peers[third.name], shared_bridge(rig, third)

    def open_vxlan() -> None:
        bridge.ip("link set vx type vxlan nolearning")

    def open_nftables() -> None:
        third.nft("add table inet corral_fence; delete table inet corral_fence")

    def is_repaired() -> bool:
        has_table = "corral_fence" in third.run("nft", "list", "tables")
        is_learning = "nolearning" not in bridge.run("ip", "-details", "link", "show", "vx", check=False)
        # The agent replaces the device, which fences only once it has its permanent entries again.
        entries = bridge.run("bridge", "fdb", "show", "dev", "vx", check=False).splitlines()
        has_entry = any(mac(old.address) in line and " dst " in line and "permanent" in line for line in entries)
        return has_table and is_learning and has_entry

    for open_one in (open_vxlan, open_nftables):
        open_one()
        assert not delivers(old, peer), f"one fence should suffice after {open_one.__name__}"
        until(is_repaired, "the agent restores the fences")
    control(lambda: (open_vxlan(), open_nftables()), lambda: delivers(old, peer), "the old guest gets through")
    await_repair(lambda: delivers(old, peer), "the fences")


@scenario
def spoofing(rig: Rig) -> None:
    """A guest sends only from its own addresses, and a guest receives only for its own."""
    sender, victim, other = rig.deploy("sender", rig.h1), rig.deploy("victim", rig.h1), rig.deploy("other", rig.h2)
    until(lambda: delivers(sender, victim) and delivers(sender, other), "honest frames arrive")
    bridge = shared_bridge(rig, rig.h1)
    forgeries: list[dict[str, str | int]] = [
        {"source": other.address},
        {"source": "0.0.0.0"},
        {"source_mac": mac(other.address)},
        {"vlan": 7},
        {"port": 68},
        {"source": ROUTER, "source_mac": mac(ROUTER), "port": 68},
        # A broadcast address would evade the victim's security groups.
        {"target": "10.77.0.255"},
    ]
    for forged in forgeries:
        assert not delivers(sender, victim, **forged) and not delivers(sender, other, **forged), forged
    for forged in forgeries:
        succeeds = lambda forged=forged: delivers(sender, victim, **forged)  # noqa: E731
        control(lambda: bridge.nft("flush table bridge corral"), succeeds, f"{forged} arrives")
    await_repair(lambda: delivers(sender, victim, source=other.address), "the filter")

    other.serve(80)
    victim.reach(other.address, 80)
    sender.ip(f"address add {other.address}/32 dev {sender.interface()}")
    sender.run("arping", "-U", "-c", "2", "-I", sender.interface(), other.address, check=False)
    assert mac(other.address) in victim.run("ip", "neigh", "show", other.address), "ARP should not be forged"


@scenario
def tunnel_ports(rig: Rig) -> None:
    """A guest cannot send to the VXLAN and WireGuard ports with its host's address."""
    guest = rig.deploy("guest", rig.h1)
    bridge = shared_bridge(rig, rig.h1)

    def arrives(port: int) -> bool:
        with guest.open_socket(socket.SOCK_DGRAM) as sender:
            return is_seen(rig.outside, lambda data: sender.sendto(data, (SERVER, port)))

    def open_bridge() -> None:
        bridge.nft("flush table bridge corral")

    def open_host() -> None:
        rig.h1.nft("flush table inet corral_fence")

    def is_repaired() -> bool:
        return all("8096" in node.run("nft", "list", "table", *table.split()) for node, table in tables)

    tables = [(bridge, "bridge corral"), (rig.h1, "inet corral_fence")]
    until(lambda: arrives(8098), "other ports are open")
    for open_one in (open_bridge, open_host):
        open_one()
        assert not arrives(8096) and not arrives(8097), f"one rule should suffice after {open_one.__name__}"
        until(is_repaired, "the agent restores the rules")
    control(lambda: (open_bridge(), open_host()), lambda: arrives(8096), "the packet leaves the host")


@bare_scenario
def cluster_ports(rig: Rig) -> None:
    """A guest cannot reach the port for disks, and the rule returns after the host's firewall has deleted it."""
    rig.start("--no-encryption")
    guest = rig.deploy("guest", rig.h1)
    rig.h1.serve(80, 8094)
    guest.reach(ROUTER, 80)
    assert guest.ask(ROUTER, 8094) is None
    control(lambda: rig.h1.nft("flush table inet corral_8091"), lambda: guest.ask(ROUTER, 8094), "the port is open")
    await_repair(lambda: guest.ask(ROUTER, 8094), "the block")


@scenario
def exit_during_start(rig: Rig) -> None:
    """Corral leaves its fence in place if it exits while a tap is not connected yet."""
    rig.api("stopVirtualMachine", id=rig.deploy("earlier", rig.h1).id)
    until(lambda: "cnic" not in shared_bridge(rig, rig.h1).run("ip", "link"), "no VM is attached")
    rig.h1.ip("link add cnicstarting up type veth peer name guest")
    rig.h1.stop()
    assert "corral_fence" in rig.h1.run("nft", "list", "tables")


@scenario
def security_groups(rig: Rig) -> None:
    """Groups filter by range and by membership, in both directions, on one host and across hosts."""
    web_group = rig.api("createSecurityGroup", name="web")["id"]
    rig.api("createSecurityGroup", name="trusted")
    web = rig.deploy("web", rig.h1, securitygroupnames="web")
    strangers = [rig.deploy("near", rig.h1), rig.deploy("far", rig.h2)]
    for node in (web, rig.outside, *strangers):
        node.serve(80, 81)
    for stranger in strangers:
        web.reach(stranger.address, 80)
        assert stranger.ask(web.address, 80) is None and not stranger.pings(web.address)
    far, bridge = strangers[1], shared_bridge(rig, rig.h1)
    control(lambda: bridge.nft("flush table ip corral_groups"), lambda: far.ask(web.address, 80), "the port is open")
    await_repair(lambda: far.ask(web.address, 80), "the groups")

    def authorize(direction: str, **rule: object) -> str:
        group = rig.api(f"authorizeSecurityGroup{direction}", securitygroupid=web_group, **rule)
        return group[f"{direction.lower()}rule"][0]["ruleid"]

    rule = authorize("Ingress", protocol="tcp", startport=80, endport=80, cidrlist=f"{far.address}/32")
    authorize("Ingress", protocol="icmp", icmptype=8, icmpcode=-1, cidrlist="0.0.0.0/0")
    members = {"usersecuritygrouplist[0].account": "admin", "usersecuritygrouplist[0].group": "trusted"}
    authorize("Ingress", protocol="udp", startport=81, endport=90, **members)
    friend = rig.deploy("friend", rig.h3, securitygroupnames="trusted")
    friend.reach(web.address, 81, udp=True)
    assert far.reach(web.address, 80) and far.pings(web.address)
    assert not strangers[0].ask(web.address, 80) and not far.ask(web.address, 81, udp=True)
    assert not friend.ask(web.address, 81)
    rig.api("revokeSecurityGroupIngress", id=rule)
    until(lambda: not far.ask(web.address, 80), "a revoked rule closes the port")

    authorize("Egress", protocol="tcp", startport=81, endport=81, cidrlist=f"{SERVER}/32")
    until(lambda: not web.ask(SERVER, 80), "an egress rule closes all other destinations")
    assert web.reach(SERVER, 81) and not web.ask(far.address, 81) and far.pings(web.address)
    web.dhcp(web.address)


@scenario
def address_reuse(rig: Rig) -> None:
    """A UDP flow to an expunged VM does not pass the security groups of the next VM with that address."""
    rig.api("createSecurityGroup", name="closed")
    # This VM makes the host track connections.
    rig.deploy("bystander", rig.h1, securitygroupnames="closed")
    first, client = rig.deploy("first", rig.h1), rig.deploy("client", rig.h2)
    first.serve(80)
    client.reach(first.address, 80)
    with client.connect(first.address, 80, udp=True, timeout=1) as flow:
        deadline = time.monotonic() + 3
        while time.monotonic() < deadline:
            assert exchange(flow)
            time.sleep(0.2)
        rig.api("destroyVirtualMachine", id=first.id, expunge=True)
        second = rig.deploy("second", rig.h1, securitygroupnames="closed", ipaddress=first.address)
        second.serve(80)
        until(lambda: second.pings(client.address), "the new VM is connected")
        assert exchange(flow) is None


@scenario
def migration_grace(rig: Rig) -> None:
    """A filtered VM keeps idle outgoing connections through a migration, even if the other side speaks first."""
    rig.api("createSecurityGroup", name="closed")
    client, server = rig.deploy("client", rig.h1, securitygroupnames="closed"), rig.deploy("server", rig.h3)
    client.serve(80)
    server.serve(80)
    client.reach(server.address, 80)
    with server.open_socket() as listener:
        listener.bind(("", 82))
        listener.listen()
        first, second = [(client.connect(server.address, 82, timeout=3), listener.accept()[0]) for _ in range(2)]

    def is_pushed(ends: tuple[socket.socket, socket.socket]) -> bool:
        ends[1].sendall(b"x")
        try:
            return ends[0].recv(1) == b"x"
        except TimeoutError:
            return False

    rig.migrate(client, rig.h2)
    client.reach(server.address, 80)
    rig.h2.stop()
    rig.h2.start()
    assert is_pushed(first), "the grace period should outlast the agent"
    assert server.ask(client.address, 80) is None, "the grace period should open no port"
    shared_bridge(rig, rig.h2).nft("flush set ip corral_grace migrated")
    assert is_pushed(first), "a connection that was used should outlast the grace period"
    assert not is_pushed(second), "control: without the grace period, the connection should hang"
    rig.migrate(client, rig.h1)
    first[0].settimeout(20)
    assert is_pushed(first), "the connection should survive the return to a host that remembers it"


@scenario
def hot_plug(rig: Rig) -> None:
    """A running VM gets a second NIC, migrates with both, and loses the NIC again."""
    network = rig.create_network("back")
    database, guest = rig.deploy("db", rig.h1, network), rig.deploy("web", rig.h2)
    database.serve(80)
    nic = rig.api("addNicToVirtualMachine", virtualmachineid=guest.id, networkid=network)["nic"][1]
    guest.dhcp(nic["ipaddress"])
    assert guest.reach(database.address, 80).client == nic["ipaddress"]
    rig.migrate(guest, rig.h3)
    guest.reach(database.address, 80)
    until(lambda: guest.pings(ROUTER), "the first NIC works on the new host")
    rig.api("removeNicFromVirtualMachine", virtualmachineid=guest.id, nicid=nic["id"])
    assert guest.ask(database.address, 80) is None and guest.pings(ROUTER)


@bare_scenario
def outages(rig: Rig) -> None:
    """No packet is lost while agents restart and compare their tables, or while the ensemble is away."""
    rig.start()
    rig.api("createSecurityGroup", name="closed")
    client, server = rig.deploy("client", rig.h1, securitygroupnames="closed"), rig.deploy("server", rig.h2)
    server.serve(80)
    client.reach(server.address, 80)

    def talk(seconds: float) -> None:
        deadline = time.monotonic() + seconds
        with client.connect(server.address, 80, udp=True, timeout=10) as connection:
            while time.monotonic() < deadline:
                assert exchange(connection), "a datagram was lost"
                time.sleep(0.002)

    for host in (rig.h1, rig.h2):
        host.stop()
        host.start(wait=False)
    talk(14)
    rig.s.send_signal(signal.SIGSTOP)
    talk(12)
    rig.s.send_signal(signal.SIGCONT)

    bridge = shared_bridge(rig, rig.h1)
    bridge.ip("link delete br0")
    assert not client.ask(server.address, 80)
    client.reach(server.address, 80)


@scenario
def filter_swaps(rig: Rig) -> None:
    """No packet is lost while a bridge's filter is replaced, as it is at each change and each comparison."""
    client, server = rig.deploy("client", rig.h1), rig.deploy("server", rig.h1)
    server.serve(80)
    client.reach(server.address, 80)
    table, script = "table bridge corral", Path("/run/filter.nft")
    bridge = shared_bridge(rig, rig.h1)
    # nft cannot read back its own listing of the DHCP rules.
    rules = [line for line in run(*bridge.command("nft", "list", *table.split())).splitlines() if "@th," not in line]
    script.write_text("\n".join([f"delete {table}", *rules, ""]))
    swaps = bridge.command("sh", "-ec", 'for _ in $(seq 400); do nft -f "$0"; done', str(script))
    with client.connect(server.address, 80, udp=True, timeout=10) as connection, subprocess.Popen(swaps) as swapper:
        while swapper.poll() is None:
            assert exchange(connection), "a datagram was lost"
    assert swapper.returncode == 0


@scenario
def removal(rig: Rig) -> None:
    """A deleted network leaves nothing behind, and neither does a host that stops without VMs."""
    network = rig.create_network("short-lived")
    guests = [rig.deploy("one", rig.h1, network), rig.deploy("two", rig.h2, network), rig.deploy("three", rig.h1)]
    for guest in guests[:2]:
        rig.api("destroyVirtualMachine", id=guest.id, expunge=True)
    rig.api("deleteNetwork", id=network)
    until(lambda: not any(network in name for name in namespaces()), "the network's namespaces are gone")

    rig.h1.stop()
    assert guests[2].pings(ROUTER), "a running VM should keep its network"
    rig.h1.start()
    rig.api("stopVirtualMachine", id=guests[2].id)
    for host in rig.hosts:
        host.stop()
        leftovers = host.run("nft", "list", "tables") + host.run("ip", "link") + host.run("ip", "rule")
        assert not any(name in leftovers for name in ("corral_fence", "corral1", "corral-nat", "8096:")), leftovers
    assert not [name for name in namespaces() if name.startswith("corral-")]
