#!/usr/bin/env python3
"""Manages networks, rules and load balancers through Apache Libcloud's compute and load balancer drivers.

Run it against `corral up --pretend`, after `eval "$(corral env)"`. It prints `passed` if every check succeeds.
"""

import os
import time
from urllib.parse import urlsplit

from libcloud.compute.base import Node
from libcloud.compute.drivers.cloudstack import CloudStackNetwork, CloudStackNodeDriver
from libcloud.loadbalancer.base import Algorithm, Member
from libcloud.loadbalancer.drivers.cloudstack import CloudStackLBDriver
from libcloud.loadbalancer.types import State

OFFERING = "DefaultIsolatedNetworkOfferingWithSourceNatService"


def deploy(compute: CloudStackNodeDriver, name: str, networks: list[CloudStackNetwork] | None) -> Node:
    while not (images := compute.list_images()):
        time.sleep(0.1)
    [size] = [size for size in compute.list_sizes() if size.name == "tiny"]
    return compute.create_node(name=name, image=images[0], size=size, networks=networks, ex_start_vm=True)


def check_balancer(driver: CloudStackLBDriver, nodes: list[Node], network: str | None) -> None:
    members = [Member(node.id, node.private_ips[0], 8080) for node in nodes]
    balancer = driver.create_balancer(
        "web", members, port=80, private_port=8080, algorithm=Algorithm.LEAST_CONNECTIONS, network_id=network
    )
    [listed] = driver.list_balancers()
    assert (listed.ip, listed.port, listed.state) == (balancer.ip, "80", State.RUNNING), listed
    assert [member.ip for member in balancer.list_members()] == [member.ip for member in members]
    balancer.detach_member(members[0])
    assert [member.id for member in driver.get_balancer(balancer.id).list_members()] == [members[1].id]
    balancer.destroy()
    assert driver.list_balancers() == []


def check_rules(compute: CloudStackNodeDriver, network: CloudStackNetwork, node: Node) -> None:
    address = compute.ex_allocate_public_ip(network_id=network.id)
    forward = compute.ex_create_port_forwarding_rule(node, address, 22, 2222, "tcp", openfirewall=False)
    firewall = compute.ex_create_firewall_rule(address, "198.51.100.0/24", "tcp", start_port=2222, end_port=2222)
    egress = compute.ex_create_egress_firewall_rule(network.id, "10.9.0.0/24", "udp", start_port=53, end_port=53)
    assert [rule.id for rule in compute.ex_list_port_forwarding_rules()] == [forward.id]
    assert [rule.id for rule in compute.ex_list_firewall_rules()] == [firewall.id]
    assert [rule.id for rule in compute.ex_list_egress_firewall_rules()] == [egress.id]
    [listed] = [other for other in compute.list_nodes() if other.id == node.id]
    assert [rule.id for rule in listed.extra["port_forwarding_rules"]] == [forward.id]
    assert compute.ex_delete_firewall_rule(firewall)
    assert compute.ex_delete_egress_firewall_rule(egress)
    assert compute.ex_delete_port_forwarding_rule(node, forward)
    assert compute.ex_release_public_ip(address)


def main() -> None:
    url = urlsplit(os.environ["CLOUDSTACK_ENDPOINT"])
    keys = os.environ["CLOUDSTACK_KEY"], os.environ["CLOUDSTACK_SECRET"]
    server = {"secure": False, "host": url.hostname, "port": url.port, "path": url.path}
    compute, balancers = CloudStackNodeDriver(*keys, **server), CloudStackLBDriver(*keys, **server)

    [location] = compute.list_locations()
    [offering] = [offering for offering in compute.ex_list_network_offerings() if offering.name == OFFERING]
    network = compute.ex_create_network("App", "app", offering, location, gateway="10.9.0.1", netmask="255.255.255.0")
    nodes = [deploy(compute, name, [network]) for name in ("one", "two")]
    check_balancer(balancers, nodes, network.id)
    check_rules(compute, network, nodes[0])
    # Without a network, the address and the load balancer are on the shared network.
    check_balancer(balancers, [deploy(compute, name, None) for name in ("three", "four")], None)

    for node in nodes:
        assert compute.destroy_node(node, ex_expunge=True)
    assert compute.ex_delete_network(network)
    assert [network.name for network in compute.ex_list_networks()] == ["guests"]
    print("passed")


if __name__ == "__main__":
    main()
