"""Scenarios that break a host's NAT or uplink, and require a repair or a report."""

import subprocess

from networks.cloud import SERVER, Rig, scenario
from networks.services import gateway_host, prepare_failover
from rig.node import until


def await_reports(rig: Rig, cause: str, alert: str, *subjects: str) -> None:
    """Waits until an alert, `corral hosts`, the console and `corral why` for each subject name the cause."""

    def is_raised() -> bool:
        return any(it["kind"] == alert and cause in it["summary"] for it in rig.api("listAlerts"))

    until(is_raised, f"the alert {alert} says: {cause}")
    hosts = rig.s.run("sh", "-c", f'CORRAL_DATA={rig.s.data} "$CORRAL_BIN" hosts 2>&1')
    for report in (hosts, rig.api.console("cloud"), *(rig.s.corral("why", subject) for subject in subjects)):
        assert cause in report, report


def await_ready(rig: Rig, network: str) -> None:
    until(lambda: f"Network {network} is ready." in rig.s.corral("why", network), f"{network} is ready")


@scenario
def nat_is_restored(rig: Rig) -> None:
    """Corral replaces libvirt's NAT rules after a flush, and withdraws its own when they return."""
    web = rig.deploy("web", rig.h1)
    web.serve(80)
    rig.outside.serve(80, address=SERVER)
    web.reach(SERVER, 80)
    libvirt = rig.h1.run("nft", "list table ip libvirt")
    assert "corral_nat" not in rig.h1.run("nft", "list tables")
    for flush in ("flush ruleset", "flush table ip corral_nat"):
        rig.h1.nft(flush)
        assert web.reach(SERVER, 80).client == rig.h1.address
    rig.outside.ip(f"route add 10.77.0.0/24 via {rig.h1.address}")
    assert not rig.outside.ask(web.address, 80), "the outside should not reach the guests"
    rig.h1.nft(libvirt)
    until(lambda: "corral_nat" not in rig.h1.run("nft", "list tables"), "Corral removes its table")
    assert rig.outside.ask(web.address, 80), "control: without Corral's table, the route should reach the guest"


@scenario
def lost_nat_is_reported(rig: Rig) -> None:
    """NAT that Corral cannot restore appears in every report."""
    web = rig.deploy("web", rig.h2)
    rig.outside.serve(80, address=SERVER)
    # Only the process that owns a table can change it, and the table ends with that process.
    with subprocess.Popen(rig.h2.command("nft", "-i"), stdin=subprocess.PIPE, stdout=subprocess.DEVNULL) as owner:
        assert owner.stdin
        owner.stdin.write(b"add table ip corral_nat { flags owner; }\n")
        owner.stdin.flush()
        until(lambda: "corral_nat" in rig.h2.run("nft", "list tables"), "another program owns the table")
        rig.h2.nft("delete table ip libvirt")
        await_reports(rig, "NAT rules are missing", "nat-lost", "guests", "web", "h2")
        assert rig.s.corral("why", "web").startswith("web is degraded.")
    await_ready(rig, "guests")
    web.reach(SERVER, 80)

    rig.h2.run("busybox", "sysctl", "-w", "net.ipv4.ip_forward=0")
    await_reports(rig, "IP forwarding is off", "nat-lost", "guests", "web", "h2")


@scenario
def lost_filter_rules(rig: Rig) -> None:
    """A filter table with drop policies and without libvirt's chains appears in every report."""
    web = rig.deploy("web", rig.h2)
    rig.outside.serve(80, address=SERVER)
    web.reach(SERVER, 80)
    rig.h2.run("sh", "-c", r"printf '*filter\n:FORWARD DROP [0:0]\nCOMMIT\n' | iptables-restore")
    await_reports(rig, "rules for corral0 are missing", "nat-lost", "guests", "web", "h2")
    assert not web.ask(SERVER, 80), "control: the firewall should drop the guest's packets"
    for direction in ("-i", "-o"):
        rig.h2.run("iptables", "-I", "FORWARD", direction, "corral0", "-j", "ACCEPT")
    await_ready(rig, "guests")
    web.reach(SERVER, 80)


@scenario
def dead_uplink(rig: Rig) -> None:
    """A gateway leaves a host whose uplink has no carrier. If all uplinks are dead, it stays and says so."""
    network, public = prepare_failover(rig)
    rig.api("updateNetwork", id=network, name="app")
    old = gateway_host(rig, network)
    old.set_cables("down", "up0")
    until(lambda: gateway_host(rig, network) is not old, "the controller moves the gateway", timeout=30)
    rig.outside.reach(public, 80)
    await_ready(rig, "app")
    await_reports(rig, "the uplink up0 has no carrier", "uplink-down", old.name)

    for host in rig.hosts:
        host.set_cables("down", "up0")
    await_reports(rig, "the uplink up0 has no carrier", "gateway-cut-off", "app", "web")
    old.set_cables("up", "up0")
    rig.outside.reach(public, 80)
    assert gateway_host(rig, network) is old


@scenario
def silent_router(rig: Rig) -> None:
    """A gateway whose uplink has a carrier but does not lead to the router is not ready."""
    rig.add_public_range()
    network = rig.create_network("app")
    await_ready(rig, "app")
    port = f"{gateway_host(rig, network).name}up0"
    rig.wire.ip(f"link set {port} nomaster")
    await_reports(rig, "the router 198.51.100.1 does not answer", "gateway-cut-off", "app")
    rig.wire.ip(f"link set {port} master uplink")
    await_ready(rig, "app")
