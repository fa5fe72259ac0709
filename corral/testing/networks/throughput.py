"""Compares the throughput of Corral's networks with that of a VXLAN and a NAT that are made by hand on the same hosts.

The results are printed and never asserted, because they depend on the machine.
"""

import statistics

from networks.cloud import SERVER, Host
from networks.services import gateway_host, source_nat_address
from networks.traffic import PlainRig, rates
from rig.node import Node, add_node
from rig.scenarios import registrar

ROUNDS = 9
TARGET = 0.9

# A client, a server, and the address at which the client reaches the server.
Route = tuple[Node, Node, str]


def add_vxlan(host: Host, peer: Host, mtu: str) -> None:
    host.ip(
        f"link add plain up mtu {mtu} type bridge",
        f"link add tunnel up mtu {mtu} master plain type vxlan id 1 remote {peer.address} dstport 4789 dev e0",
    )


def add_port(name: str, host: Host, address: str, mtu: str) -> Node:
    """Creates a namespace on the bridge of `add_vxlan`."""
    node = add_node(name)
    host.ip(f"link add {name} up mtu {mtu} master plain type veth peer name e0 mtu {mtu} netns {name}")
    node.ip(f"address add {address}/24 dev e0", "link set e0 up")
    return node


def add_nat(host: Host, address: str, mtu: str) -> None:
    router = add_port("router", host, address, mtu)
    host.ip("link add out link up0 netns router type macvlan mode bridge")
    router.ip("address add 198.51.100.200/24 dev out", "link set out up", "route add default via 198.51.100.1")
    router.run("busybox", "sysctl", "-w", "net.ipv4.ip_forward=1")
    router.nft("table ip nat { chain out { type nat hook postrouting priority srcnat; oifname out masquerade; }; }")


def compare(what: str, corral: Route, by_hand: Route) -> None:
    # The two take turns, so that other load on the machine slows down both.
    rounds = [(rates(*corral, 0.5, 0.1), rates(*by_hand, 0.5, 0.1)) for _ in range(ROUNDS)]
    for index, direction in enumerate(("sent", "received")):
        pairs = [(ours[index], plain[index]) for ours, plain in rounds]
        ours, plain = (statistics.median(column) / 1000 for column in zip(*pairs, strict=True))
        ratios = sorted(first / second for first, second in pairs)
        ratio = statistics.median(ratios)
        print(
            f"   {what}, {direction}: {ours:.2f} Gbit/s, by hand {plain:.2f}; median ratio {ratio:.0%} "
            f"({ratios[0]:.0%} to {ratios[-1]:.0%}); target {TARGET:.0%} {'met' if ratio >= TARGET else 'MISSED'}"
        )


@registrar(PlainRig, is_default=False)
def against_plain_vxlan(rig: PlainRig) -> None:
    """One TCP connection between guests on two hosts, and from a guest through a gateway on another host."""
    rig.add_public_range()
    network = rig.create_network("bench")
    guests = {host: rig.deploy(f"on-{host.name}", host, network) for host in rig.hosts}
    source_nat_address(rig, network)
    far = gateway_host(rig, network)
    near = next(host for host in rig.hosts if host is not far)

    mtu = guests[near].leases[0]["mtu"]
    add_vxlan(near, far, mtu)
    add_vxlan(far, near, mtu)
    client, server = add_port("client", near, "10.2.0.2", mtu), add_port("server", far, "10.2.0.3", mtu)
    add_nat(far, "10.2.0.1", mtu)
    client.ip("route add default via 10.2.0.1")

    compare("between hosts", (guests[near], guests[far], guests[far].address), (client, server, "10.2.0.3"))
    compare("through a gateway", (guests[near], rig.outside, SERVER), (client, rig.outside, SERVER))
