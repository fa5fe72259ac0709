"""A scenario for imported VMs that keep their MAC addresses."""

import json

from networks.cloud import SERVER, WORK, Guest, Rig, mac, scenario
from networks.guests import delivers
from networks.paths import dhcp_checksums
from rig.cloudstack import Json
from rig.node import exchange, until

# In libvirt's range, as Corral's own addresses are, and in VMware's.
FIRST, SECOND = "52:54:00:ab:cd:ef", "00:50:56:01:02:03"


class ImportedGuest(Guest):
    def __init__(self, vm: Json) -> None:
        self.macs = {nic["ipaddress"]: nic["macaddress"] for nic in vm["nic"]}
        super().__init__(vm)

    def interface(self, address: str = "") -> str:
        links: list[dict[str, str]] = json.loads(self.run("ip", "-json", "link"))
        return next(link["ifname"] for link in links if link.get("address") == self.macs[address or self.address])


def import_guest(rig: Rig, name: str, *networks: str) -> ImportedGuest:
    disk = WORK / f"{name}.raw"
    disk.write_bytes(bytes(1 << 20))
    nics = [f"--net={network}" for network in networks] + [f"--mac={FIRST}", f"--mac={SECOND}"]
    vm = json.loads(rig.h1.corral("import", str(disk), "--size", "tiny", "--json", *nics))["virtualmachine"]
    guest = ImportedGuest(rig.api("startVirtualMachine", id=vm["id"]))
    assert list(guest.macs.values()) == [FIRST, SECOND]
    return guest


def check_guest(rig: Rig, name: str, networks: list[str], *default: str) -> None:
    """Imports a guest, and checks it against peers in the network `default`, or else in the shared one."""
    guest = import_guest(rig, name, *networks)
    assert "router" in guest.leases[0] and "router" not in guest.leases[1]
    if default:
        assert set(dhcp_checksums(guest)) == {0}
    guest.serve(80)
    guest.reach(SERVER, 80)
    peers = [rig.deploy(f"{name}-{host.name}", host, *default) for host in rig.hosts]
    for peer in peers:
        peer.serve(80)
        assert peer.reach(guest.address, 80).name == name
        assert guest.reach(peer.address, 80).client == guest.address
        assert delivers(guest, peer, source_mac=FIRST)
    peer, victim = peers[:2]
    for forged in (mac(victim.address), mac(guest.leases[0]["router"]), SECOND):
        assert not delivers(guest, peer, source_mac=forged)
    assert not delivers(guest, peer, source_mac=FIRST, source=victim.address)
    assert not delivers(peer, victim, source_mac=FIRST)

    added = rig.api("addIpToNic", nicid=rig.vm(guest)["nic"][0]["id"])["ipaddress"]
    guest.ip(f"address add {added}/24 dev {guest.interface()}")
    until(lambda: all(it.ask(added, 80) for it in peers), "the second address works")

    with peer.connect(guest.address, 80, timeout=20) as connection:
        rig.migrate(guest, next(host for host in rig.hosts if host.id != rig.vm(guest)["hostid"]))
        assert exchange(connection), "the connection should survive the migration"
    guest.dhcp(guest.address)


@scenario
def imported_guest(rig: Rig) -> None:
    """A guest with kept MAC addresses gets its leases, reaches all peers, migrates, and cannot pose as another."""
    rig.add_public_range()
    network = rig.create_network("app")
    rig.outside.serve(80, address=SERVER)
    check_guest(rig, "old", ["guests", "app"])
    check_guest(rig, "older", ["app", "guests"], network)
