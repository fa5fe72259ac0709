"""Scenarios for the metadata service: each guest gets its own data, and no other client gets any."""

import base64
import contextlib
import http.client
import json
import socket
import subprocess
from collections.abc import Callable
from pathlib import Path

from networks.cloud import CLOSED_EGRESS, SERVER, WORK, Guest, Host, Rig, bare_scenario, mac, scenario
from networks.guests import ROUTER, control, frame, is_seen
from networks.services import balance, forward, gateway_host, source_nat_address
from rig import cloud_init
from rig.node import Node, add_node, run, until
from rig.scenarios import registrar

GATEWAY = "10.1.0.1"
PORTS = (80, 8080, 290)
LLMNR, MDNS, NETBIOS = 5355, 5353, 137


def get(client: Node, server: str, path: str = "/latest/user-data", port: int = 80) -> tuple[int, str] | None:
    """Returns the status and the body of a response, or None if the connection fails."""
    with contextlib.suppress(OSError), contextlib.closing(http.client.HTTPConnection(server)) as connection:
        connection.sock = client.connect(server, port, timeout=2)
        connection.sock.settimeout(8)
        connection.request("GET", path)
        response = connection.getresponse()
        return response.status, response.read().decode()
    return None


def read(client: Node, server: str, path: str = "/latest/user-data", port: int = 80) -> str:
    """Repeats a request until the service is available, as cloud-init does, and returns the first real response."""

    def attempt() -> tuple[int, str] | None:
        response = get(client, server, path, port)
        return response if response and response[0] != 503 else None

    status, body = until(attempt, f"{client.name} reads {path}", interval=0.2)
    assert status == 200, f"{client.name} got status {status} for {path}"
    return body


def is_refused(client: Node, server: str) -> bool:
    response = get(client, server)
    return response is None or response[0] == 503


def encode(user_data: str) -> str:
    return base64.b64encode(user_data.encode()).decode()


def deploy(rig: Rig, name: str, host: Host, *networks: str, **parameters: object) -> Guest:
    """Starts a VM whose user data is its name."""
    return rig.deploy(name, host, *networks, userdata=encode(name), **parameters)


def assert_own_data(guest: Guest) -> None:
    assert read(guest, guest.leases[0]["serverid"]) == guest.name


@scenario
def own_data(rig: Rig) -> None:
    """Guests read their own data in networks with the same addresses, despite security groups and blocked egress."""
    rig.add_public_range()
    one, two = rig.create_network("one", CLOSED_EGRESS), rig.create_network("two")
    group = rig.api("createSecurityGroup", name="closed")["id"]
    rule = {"protocol": "tcp", "startport": 81, "endport": 81, "cidrlist": f"{SERVER}/32"}
    rig.api("authorizeSecurityGroupEgress", securitygroupid=group, **rule)
    first = deploy(rig, "first", rig.h1, one, ipaddress="10.1.0.10")
    twin = deploy(rig, "twin", rig.h1, two, ipaddress="10.1.0.10")
    shared = [deploy(rig, "filtered", rig.h1, securitygroupnames="closed"), deploy(rig, "near", rig.h1)]
    for guest in (first, twin, deploy(rig, "second", rig.h2, one), deploy(rig, "far", rig.h2), *shared):
        assert_own_data(guest)
        assert read(guest, guest.leases[0]["serverid"], "/latest/meta-data/instance-id") == guest.id
        assert read(guest, guest.leases[0]["serverid"], "/", 8080) == "saved_password"

    deploy(rig, "data-server", rig.h1, one)
    later = deploy(rig, "later", rig.h1, one)
    until(lambda: first.resolve("later") == later.address, "the gateway publishes the names of both VMs")
    assert first.resolve("data-server") == GATEWAY, "a VM took the name of the metadata service"
    assert read(first, GATEWAY, "/latest/public-ipv4") == source_nat_address(rig, one)["ipaddress"]
    assert get(first, GATEWAY, "/latest/meta-data/unknown")[0] == 404
    assert read(rig.deploy("plain", rig.h3), ROUTER) == ""


@scenario
def migration(rig: Rig) -> None:
    """The data follows a VM that migrates, and the service returns after its gateway or its agent restarts."""
    network = rig.create_network("one")
    guests = [deploy(rig, "shared", rig.h1), deploy(rig, "isolated", rig.h1, network)]
    for host in (rig.h2, rig.h3):
        for guest in guests:
            assert_own_data(guest)
            rig.migrate(guest, host)
            assert_own_data(guest)
    rig.api("restartNetwork", id=network)
    assert_own_data(guests[1])
    for host in {rig.h3, gateway_host(rig, network)}:
        host.kill()
        host.start()
    for guest in guests:
        assert_own_data(guest)


@scenario
def address_reuse(rig: Rig) -> None:
    """The next VM with an address gets its own data in the first response, on the same host or another."""
    for networks, address in (([], "10.77.0.50"), ([rig.create_network("one")], "10.1.0.50")):
        for number, host in enumerate((rig.h1, rig.h1, rig.h2)):
            guest = deploy(rig, f"vm{number}", host, *networks, ipaddress=address)
            assert_own_data(guest)
            rig.api("destroyVirtualMachine", id=guest.id, expunge=True)


@scenario
def cut_from_ensemble(rig: Rig) -> None:
    """A host without the ensemble serves no data, and its outdated guests never get the data of their successors."""
    network = rig.create_network("one")
    lost = gateway_host(rig, network)
    other = next(host for host in rig.hosts if host is not lost)
    stale = {ROUTER: deploy(rig, "shared", lost), GATEWAY: deploy(rig, "isolated", lost, network)}
    for guest in stale.values():
        assert_own_data(guest)
    lost.cut_from_ensemble()
    for (router, old), networks in zip(stale.items(), ([], [network]), strict=True):
        assert get(old, router)[0] == 503
        until(
            lambda old=old: (vm := rig.vm(old))["state"] == "Running" and vm["hostname"] != lost.name, "failover", 120
        )
        assert_own_data(Guest(rig.vm(old)))
        rig.api("destroyVirtualMachine", id=old.id, expunge=True)
        assert_own_data(deploy(rig, f"next-{old.name}", other, *networks, ipaddress=old.address))
        assert get(old, router)[0] == 503
    assert "failed to answer a guest's request for metadata" in lost.log.read_text()

    def is_gone() -> bool:
        assert all(is_refused(old, router) for router, old in stale.items())
        return not any(Path("/run/netns", old.namespace).exists() for old in stale.values())

    lost.rejoin_ensemble()
    until(is_gone, "the host stops its outdated guests")


def plug_into_libvirt_bridge(host: Host, name: str, address: str, tap_address: str) -> Node:
    """Connects a namespace to corral0 as libvirt connects the VM with `tap_address`, but without libvirt's filter."""
    node = add_node(name)
    tap = f"{name} up master corral0 address fe{mac(tap_address)[2:]}"
    host.ip(f"link add {tap} type veth peer name e0 address {mac(address)} netns {name}")
    node.ip(f"address add {address}/24 dev e0", "link set e0 up")
    return node


def passes(sender: Node, receiver: Node, source: str, target: str, port: int, target_mac: str = "") -> bool:
    """Returns whether a UDP datagram crosses corral0. By default, the frame is a broadcast."""
    with sender.open_socket(socket.SOCK_RAW, socket.AF_PACKET) as raw:
        raw.bind(("e0", 0))
        macs = raw.getsockname()[4].hex(":"), target_mac or "ff:ff:ff:ff:ff:ff"
        return is_seen(receiver, lambda data: raw.send(frame(*macs, source, target, port, data)))


def assert_no_answers_from_neighbor(host: Host, web: Node, web_address: str, db: Node, db_address: str) -> None:
    """Checks that db can neither answer the name lookups of web, nor act as its DHCP or DNS server."""
    web.serve(LLMNR, 9)
    forbidden: dict[str, Callable[[], object]] = {
        "an LLMNR query": lambda: passes(web, db, web_address, "224.0.0.252", LLMNR),
        "a NetBIOS query": lambda: passes(web, db, web_address, "10.77.0.255", NETBIOS),
        "LLMNR over TCP": lambda: db.ask(web_address, LLMNR),
        "a routed LLMNR answer": lambda: passes(db, web, db_address, web_address, LLMNR, mac(ROUTER)),
        "a DHCP offer": lambda: passes(db, web, "192.0.2.1", "255.255.255.255", 68),
        "a datagram from the router's address": lambda: passes(db, web, ROUTER, web_address, 9, mac(web_address)),
    }
    assert db.reach(web_address, 9).name == "web"
    assert passes(web, db, web_address, "224.0.0.251", MDNS), "mDNS should pass"
    for what, succeeds in forbidden.items():
        assert not succeeds(), f"{what} passes"
    for what, succeeds in forbidden.items():
        control(lambda: host.nft("flush table bridge corral_metadata"), succeeds, f"{what} passes")

    with host.open_socket() as listener:
        listener.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        listener.bind(("", 80))
        listener.listen()
        until(lambda: f"listens on {ROUTER}:80;" in host.log.read_text(), "the host's server displaces the service")
        assert not forbidden["an LLMNR query"](), "LLMNR passes while the host uses port 80"
    assert read(web, ROUTER) == "web"


@bare_scenario
def without_overlay(rig: Rig) -> None:
    """On libvirt's own bridge, only a VM's tap gets its data and only the router answers it, without other filters."""
    # A cloud starts without the overlay if the first host's nft fails.
    (rig.s.bin / "nft").symlink_to("/bin/false")
    rig.start("--no-encryption")
    assert rig.api("listConfigurations", name="network.overlay")[0]["value"] == "false"
    template = until(lambda: rig.api("listTemplates", templatefilter="executable"), "a template is ready")[0]
    offering = rig.api("listServiceOfferings", name="tiny")[0]
    ids = {"zoneid": rig.zone, "templateid": template["id"], "serviceofferingid": offering["id"], "hostid": rig.h1.id}
    vms = [rig.api("deployVirtualMachine", name=name, userdata=encode(name), **ids) for name in ("web", "db")]
    web_address, db_address = (vm["nic"][0]["ipaddress"] for vm in vms)
    web = plug_into_libvirt_bridge(rig.h1, "web", web_address, web_address)
    db = plug_into_libvirt_bridge(rig.h1, "db", db_address, db_address)
    assert (read(web, ROUTER), read(db, ROUTER)) == ("web", "db")
    assert_no_answers_from_neighbor(rig.h1, web, web_address, db, db_address)

    web.ip("link set e0 down")
    db.ip(f"link set e0 address {mac(web_address)}", "address flush dev e0", f"address add {web_address}/24 dev e0")
    until(lambda: db.pings(ROUTER), "db uses the addresses of web")
    assert get(db, ROUTER) is None
    control(lambda: rig.h1.nft("flush table bridge corral_metadata"), lambda: get(db, ROUTER), "db gets a response")
    db.ip("link set e0 down")
    web.ip("link set e0 up")

    assert read(web, ROUTER) == "web"
    plug_into_libvirt_bridge(rig.h1, "outdated", "10.77.0.200", web_address)
    until(lambda: get(web, ROUTER) is None, "an address with two taps has no service")
    rig.h1.ip("link delete outdated")
    assert read(web, ROUTER) == "web"


@scenario
def outsiders(rig: Rig) -> None:
    """The service answers neither the uplink, hosts and other networks, nor a client with a VM's address."""
    behind_nat = deploy(rig, "behind-nat", rig.h1, rig.create_network("nat", gateway="10.2.0.1"))
    until(lambda: behind_nat.pings(ROUTER), "a gateway with an address in the shared network reaches its router")
    rig.add_public_range()
    network = rig.create_network("one")
    shared, isolated = deploy(rig, "shared", rig.h1), deploy(rig, "isolated", rig.h1, network)
    assert_own_data(shared)
    assert_own_data(isolated)
    address = source_nat_address(rig, network)
    public = address["ipaddress"]
    firewall = rig.api("createFirewallRule", ipaddressid=address["id"], protocol="tcp", startport=1, endport=65535)
    rig.outside.ip(f"route add 10.1.0.0/24 via {public}", f"route add 10.77.0.0/24 via {rig.h1.address}")
    assert rig.outside.pings(ROUTER)
    for client, server in (
        *((rig.outside, server) for server in (public, GATEWAY, ROUTER, rig.h1.address)),
        (isolated, public),
        (behind_nat, ROUTER),
        (rig.h1, ROUTER),
    ):
        assert not any(get(client, server, port=port) for port in PORTS), f"{client.name} reaches {server}"
    assert get(shared, ROUTER, port=290) is None and get(isolated, GATEWAY, port=290) is None

    rig.api("deleteFirewallRule", id=firewall["id"])
    isolated.serve(80)
    forward(rig, address, 80, isolated)
    balance(rig, address, 8080, [isolated])
    for client in (rig.outside, isolated):
        assert {client.reach(public, port).name for port in (80, 8080)} == {"isolated"}
    assert_own_data(isolated)

    stranger = plug_into_libvirt_bridge(rig.h1, "stranger", shared.address, "10.77.0.200")
    until(lambda: stranger.pings(ROUTER), "another program's VM uses the address of a guest")
    assert get(stranger, ROUTER) is None
    control(lambda: rig.h1.nft("flush table bridge corral_metadata"), lambda: get(stranger, ROUTER), "it is served")


@scenario
def host_ports(rig: Rig) -> None:
    """A host's own server can take port 80 or 8080 at any time, and security groups then protect that server."""
    group = rig.api("createSecurityGroup", name="closed")["id"]
    rule = {"protocol": "tcp", "startport": 81, "endport": 81, "cidrlist": f"{SERVER}/32"}
    rig.api("authorizeSecurityGroupEgress", securitygroupid=group, **rule)
    guest, filtered = deploy(rig, "open", rig.h1), deploy(rig, "filtered", rig.h1, securitygroupnames="closed")
    for port in (80, 8080):
        assert_own_data(filtered)
        with rig.h1.open_socket() as listener:
            listener.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
            listener.bind(("", port))
            listener.listen()
            listener.settimeout(5)
            until(lambda port=port: f"listens on {ROUTER}:{port};" in rig.h1.log.read_text(), "the conflict is logged")
            with guest.connect(ROUTER, port), listener.accept()[0] as accepted:
                assert accepted.getpeername()[0] == guest.address
            assert get(guest, ROUTER, port=80 + 8080 - port) is None, "the service needs both ports"
            with contextlib.suppress(TimeoutError), filtered.connect(ROUTER, port, timeout=2):
                raise AssertionError("the security group should block the host's server")
    assert_own_data(guest)
    rig.h1.nft("flush ruleset")
    assert_own_data(guest)
    rig.h1.stop()
    assert "corral_metadata" not in rig.h1.run("nft", "list", "tables")


@scenario
def limits(rig: Rig) -> None:
    """Idle connections and bad requests of one guest are cut off, and do not affect its neighbor."""
    greedy, neighbor = deploy(rig, "greedy", rig.h1), deploy(rig, "neighbor", rig.h1)
    assert_own_data(greedy)
    assert_own_data(neighbor)
    for request, status in (
        (b"POST /latest/user-data HTTP/1.1\r\nContent-Length: 1000000000\r\n\r\n", b" 405 "),
        (b"GET / HTTP/1.1\r\nLong: " + b"x" * 9000, b" 431 "),
        (b"\x00\xff\r\n\r\n", b" 400 "),
    ):
        with greedy.connect(ROUTER, 80) as connection:
            connection.sendall(request)
            assert status in connection.recv(100)

    idle = []
    for _ in range(300):
        with contextlib.suppress(ConnectionResetError):
            idle.append(greedy.connect(ROUTER, 80, timeout=30))
    assert get(neighbor, ROUTER) == (200, "neighbor")
    for connection in idle:
        with connection, contextlib.suppress(ConnectionResetError):
            assert connection.recv(1) == b""
    assert_own_data(greedy)


class CloudInitRig(Rig):
    @classmethod
    def install(cls, names: list[str]) -> None:
        super().install(names)
        cloud_init.install_dependencies()

    @classmethod
    def prepare(cls, assets: Path, names: list[str]) -> None:
        cloud_init.unpack(assets)


def boot_cloud_init(rig: Rig, guest: Guest) -> Path:
    """Runs cloud-init in a guest that can reach only DNS and the service on its router. Returns the root directory."""
    root, router = WORK / f"root-{guest.name}", guest.leases[0]["serverid"]
    # cloud-init would log a warning if it had to wait for the service.
    read(guest, router)
    allowed = f"ip daddr {router} meta l4proto . th dport {{ udp . 53, tcp . 80, tcp . 8080 }} accept"
    # The guest's kernel sends ICMPv6 by itself, so the counter ignores it.
    rules = f"{allowed}; meta l4proto ipv6-icmp drop; counter drop"
    guest.nft(f"table inet only {{ chain out {{ type filter hook output priority 0; {rules}; }}; }}")
    command = [str(Path(__file__).with_name("cloud-init")), str(rig.options.assets / "cloud-init"), str(root), router]
    done = subprocess.run(guest.command(*command), stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True)
    warnings = [line for line in done.stdout.splitlines() if "[WARNING]" in line or "[ERROR]" in line]
    assert done.returncode == 0 and not warnings, f"{warnings}\n{done.stdout[-3000:]}"
    assert "packets 0 " in guest.nft("list table inet only"), "cloud-init tried another address"
    guest.nft("delete table inet only")
    return root


@registrar(CloudInitRig)
def real_cloud_init(rig: Rig) -> None:
    """Debian's cloud-init configures a guest without a warning, and does not repeat that after a migration."""
    keys = []
    for name in ("one", "two"):
        run("ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", str(WORK / name))
        keys.append((WORK / f"{name}.pub").read_text().strip())
        rig.api("registerSSHKeyPair", name=name, publickey=keys[-1])
    user_data = "#cloud-config\nwrite_files: [{path: /runs, content: x, append: true}]\n"
    # The rig's corral0 does not know the name data-server, so cloud-init falls back to the default route there.
    for name, networks in (("isolated", [rig.create_network("one", CLOSED_EGRESS)]), ("shared", [])):
        guest = rig.deploy(name, rig.h1, *networks, userdata=encode(user_data), keypairs="one,two")
        boot_cloud_init(rig, guest)
        rig.migrate(guest, rig.h2)
        root = boot_cloud_init(rig, guest)
        assert (root / "runs").read_text() == "x"
        assert (root / "etc/hostname").read_text().strip() == name
        assert sorted((root / "root/.ssh/authorized_keys").read_text().splitlines()) == sorted(keys)
        # The Kubernetes CSI driver reads these fields.
        found = json.loads((root / "run/cloud-init/instance-data.json").read_text())["v1"]
        expected = {"cloud_name": "cloudstack", "instance_id": guest.id, "availability_zone": rig.vm(guest)["zonename"]}
        assert expected.items() <= found.items(), found
    boot_cloud_init(rig, rig.deploy("plain", rig.h1))
