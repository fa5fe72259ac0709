"""Hardware profiles as a Linux guest sees them, on two hosts with a storage host."""

from pathlib import Path

from rig.node import until
from rig.scenarios import registrar
from vms import linux, two_hosts
from vms.linux import Guest

# The CPUs' sockets, the queues of the NICs, the HPET, and the PCI devices with the features that their drivers use.
INVENTORY = """echo sockets $(grep 'physical id' /proc/cpuinfo | sort -u | wc -l)
echo queues $(ls -d /sys/class/net/eth*/queues/rx-* | wc -l)
echo hpet $(ls /sys/firmware/acpi/tables | grep -c HPET)
grep . /sys/bus/pci/devices/*/device /sys/bus/virtio/devices/*/features"""


class Rig(two_hosts.Rig):
    is_shared = False

    @classmethod
    def prepare(cls, assets: Path, names: list[str]) -> None:
        linux.build_image(assets)

    def start(self) -> None:
        self.prepare_hosts()
        self.start_corral(self.s, "api,controller,storage")
        self.join(self.a)
        self.join(self.b)
        self.corral("image", "add", "test", str(self.options.assets / "image.qcow2"))

    def check(self) -> None:
        """These scenarios do not read the guest's journal."""

    def deploy(self, *options: str) -> None:
        """Starts the VM `web` on host a."""
        self.corral("host", "drain", "b")
        self.corral("run", "test", "--name", "web", "--cpus", "2", "--memory", "256M", *options)
        self.corral("host", "return", "b")
        self.vm = self.s.api("listVirtualMachines")[0]["id"]
        self.guest.await_boot(1, 300)


def summary(guest: Guest) -> list[str]:
    return guest.run(INVENTORY).splitlines()[:3]


scenario = registrar(Rig)


@scenario
def variants(rig: Rig) -> None:
    """Both profiles boot, hot-plugged devices get the same options, and all of it survives a migration."""
    rig.deploy()
    assert summary(rig.guest) == ["sockets 1", "queues 2", "hpet 0"], summary(rig.guest)
    assert '"free-page-reporting":true' in rig.arguments(rig.a)
    rig.corral("stop", "--force", "web")
    rig.corral("hardware", "web", "windows")
    rig.corral("start", "web")
    rig.guest.await_boot(2, 300)
    source, target = (rig.a, rig.b) if rig.a.qemu(rig.vm) else (rig.b, rig.a)

    rig.corral("disk-offering", "add", "near", "--local")
    rig.corral("volume", "create", "data", "1G", "--offering", "near", "--attach", "web")
    rig.corral("net", "create", "back")
    rig.corral("net", "attach", "back", "web")
    until(lambda: "queues 4" in rig.guest.attempt(INVENTORY), "the second NIC has two queues")
    until(lambda: "/dev/vdc" in rig.guest.attempt("ls /dev/vd?"), "the data disk appears")
    rig.guest.run("echo kept | dd of=/dev/vdc conv=fsync")
    before = rig.guest.run(INVENTORY)

    rig.corral("move", "web", target.name, "--with-disks")
    rig.guest.await_boot(2)
    assert rig.guest.run(INVENTORY) == before, "the migration has changed the hardware"
    assert "kept" in rig.guest.run("echo 3 >/proc/sys/vm/drop_caches; head -c 5 /dev/vdc")
    arguments = rig.arguments(target)
    for option in ("base=localtime", "sockets=1"):
        assert option in arguments, f"{option} in {arguments}"
    assert not source.qemu(rig.vm)
    rig.corral("volume", "detach", "data")
