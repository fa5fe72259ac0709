#!/usr/bin/env python3
"""Publishes a service on an isolated network through `cs`, the CloudStack client on PyPI.

Run it against `corral up --pretend`, after `eval "$(corral env)"`. It prints `passed` if every check succeeds.
"""

import os
import time
from typing import Any

from cs import CloudStack, CloudStackApiException

OFFERING = "DefaultIsolatedNetworkOfferingWithSourceNatService"


def deploy(cs: CloudStack, zone: str, **settings: Any) -> dict[str, Any]:
    while not (templates := cs.listTemplates(templatefilter="executable")):
        time.sleep(0.1)
    size = cs.listServiceOfferings(name="tiny")["serviceoffering"][0]["id"]
    template = templates["template"][0]["id"]
    return cs.deployVirtualMachine(zoneid=zone, templateid=template, serviceofferingid=size, **settings)[
        "virtualmachine"
    ]


def check_isolated_network(cs: CloudStack, zone: str) -> None:
    [offering] = cs.listNetworkOfferings(name=OFFERING, fetch_list=True)
    network = cs.createNetwork(name="app", zoneid=zone, networkofferingid=offering["id"])["network"]["id"]
    first = deploy(cs, zone, networkids=[network])
    second = deploy(cs, zone, iptonetworklist=[{"networkid": network, "ip": "10.1.1.20"}])
    assert second["nic"][0]["ipaddress"] == "10.1.1.20", second

    address = cs.associateIpAddress(networkid=network)["ipaddress"]
    balancer = cs.createLoadBalancerRule(
        name="web", algorithm="leastconn", publicipid=address["id"], publicport=80, privateport=8080
    )["loadbalancer"]
    assert (balancer["publicip"], balancer["publicport"]) == (address["ipaddress"], "80"), balancer
    assert cs.assignToLoadBalancerRule(id=balancer["id"], virtualmachineids=[first["id"], second["id"]])["success"]
    members = cs.listLoadBalancerRuleInstances(id=balancer["id"], fetch_list=True)
    assert [member["corralstate"] for member in members] == ["up", "up"], members

    forward = {"ipaddressid": address["id"], "protocol": "tcp", "privateport": 22, "virtualmachineid": first["id"]}
    cs.createPortForwardingRule(publicport=2222, **forward)
    try:
        cs.createPortForwardingRule(publicport=80, **forward)
    except CloudStackApiException as error:
        assert error.error["errorcode"] == 537, error
    else:
        raise AssertionError("port 80 was used twice")
    assert [rule["startport"] for rule in cs.listFirewallRules(fetch_list=True)] == [80, 2222]

    for vm in (first, second):
        cs.destroyVirtualMachine(id=vm["id"], expunge=True)
    assert cs.deleteNetwork(id=network)["success"]
    assert cs.listLoadBalancerRules(fetch_list=True) == []


def check_security_group(cs: CloudStack, zone: str) -> None:
    group = cs.createSecurityGroup(name="web")["securitygroup"]
    [rule] = cs.authorizeSecurityGroupIngress(
        securitygroupid=group["id"], protocol="icmp", usersecuritygrouplist=[{"account": "admin", "group": "web"}]
    )["securitygroup"]["ingressrule"]
    assert (rule["securitygroupname"], rule["icmptype"]) == ("web", -1), rule
    vm = deploy(cs, zone, securitygroupnames=["web"])
    assert [member["name"] for member in vm["securitygroup"]] == ["web"], vm


def main() -> None:
    endpoint, key, secret = (os.environ[f"CLOUDSTACK_{name}"] for name in ("ENDPOINT", "KEY", "SECRET"))
    cs = CloudStack(endpoint, key, secret, poll_interval=0.1, fetch_result=True)
    zone = cs.listZones()["zone"][0]["id"]
    check_isolated_network(cs, zone)
    check_security_group(cs, zone)
    print("passed")


if __name__ == "__main__":
    main()
