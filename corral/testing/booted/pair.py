"""Two booted hosts that join the cloud of a namespace host."""

import os
import re
import secrets

from booted.cloud import EARLIER_RELEASE, SESSION_TIMEOUT_S, Rig, Vm, eventually
from rig.booted import BootedHost
from rig.host import Host, install_wireguard, libvirt_function
from rig.scenarios import Options, registrar


class PairRig(Rig):
    host_count = 2

    @classmethod
    def install(cls, names: list[str]) -> None:
        super().install(names)
        libvirt_function("install_libvirt")
        install_wireguard()

    def __init__(self, options: Options) -> None:
        super().__init__(options)
        self.h2 = self.hosts[1]
        self.server = self.control = Host("control", 8, self.wire, self.work)
        self.key = self.work / "key"
        self.key.touch(0o600)
        self.key.write_text(secrets.token_hex(32))

    def found(self) -> None:
        # Without a libvirt, the new cloud would simulate its VMs.
        self.control.start_libvirt()
        options = ["--key", str(self.key), "--session-timeout", str(SESSION_TIMEOUT_S)]
        options += ["--libvirt", str(self.control.socket), "--hosts", self.control.address]
        self.control.start(*options, "--only", "api,controller")
        # An emulated host can be too busy to keep its session.
        self.corral("set", "failover.delay", "3600")

    def join(self, host: BootedHost, roles: str) -> None:
        self.set_up(host, "--join", self.control.address, "--key", "-", "--only", roles, key=self.key.read_text())

    def await_hosts(self) -> None:
        def are_up() -> bool:
            return {"h1", "h2"} <= {it["name"] for it in self.control.api("listHosts") if it["state"] == "Up"}

        eventually(are_up, "both hosts are up")

    def host_id(self, host: BootedHost) -> str:
        return str(self.control.api("listHosts", name=host.name, type="Routing")[0]["id"])

    def deploy_on(self, host: BootedHost, name: str) -> Vm:
        api = self.control.api
        ids = {
            "zoneid": api("listZones")[0]["id"],
            "templateid": api("listTemplates", templatefilter="self", name="guest")[0]["id"],
            "serviceofferingid": api("listServiceOfferings", name="least")[0]["id"],
            "hostid": self.host_id(host),
        }
        api.send("deployVirtualMachine", name=name, **ids)
        vm = Vm(self, name)
        state = eventually(lambda: {vm.row()["state"]} & {"Running", "Error"}, f"{name} starts")
        assert state == {"Running"}, self.corral("why", name)
        return vm


scenario = registrar(PairRig)


def hardware(vm: Vm, host: BootedHost) -> list[str]:
    """Describes what the guest sees: the machine, its CPUs, and QEMU's devices with their addresses and properties."""
    arguments = host.read(f"/proc/{vm.process(host)}/cmdline").decode().split("\0")
    machine = [
        f"{it} {arguments[arguments.index(it) + 1]}" for it in ("-machine", "-cpu", "-smp", "-m", "-rtc", "-uuid")
    ]
    # The names of back ends are not visible in the guest.
    return machine + [
        it for it in vm.monitor(host, "info qtree").splitlines() if not re.match(r" *(drive|netdev|chardev) = ", it)
    ]


@scenario
def upgrade(rig: PairRig) -> None:
    """A VM of the previous release runs through its host's upgrade, migrates, and restarts with the same hardware.

    Its first host is also the storage host, which serves the disk throughout.
    """
    old, new = rig.h1, rig.h2
    with rig.step("set up the previous release, and start a VM"):
        current, rig.control.program = rig.control.program, [os.environ["CORRAL_OLD_BIN"]]
        rig.found()

        def set_up(host: BootedHost) -> None:
            # One upgrade is enough, so the other host joins with this release.
            rig.install_packages(host, EARLIER_RELEASE if host is old else "corral")
            rig.join(host, "agent,api,storage" if host is old else "agent")

        rig.on_each_host(set_up)
        rig.await_hosts()
        rig.add_guest()
        vm = rig.deploy_on(old, "web")
        boot, process, before = vm.await_writes(old), vm.process(old), hardware(vm, old)
    with rig.step("upgrade"):
        rig.install_packages(old, "corral")
        old.shell("test /proc/$(systemctl show --value --property=MainPID corral)/exe -ef /usr/bin/corral")
        journal = "journalctl _SYSTEMD_INVOCATION_ID=$(systemctl show --value --property=InvocationID corral)"
        eventually(lambda: "Corral is ready" in old.shell(journal), "this release is ready")
        assert old.shell("systemctl is-active corral-guests") == "active"
        rig.control.stop()
        rig.control.program = current
        rig.control.start()
        rig.await_hosts()
        assert (vm.await_writes(old), vm.process(old)) == (boot, process), "the upgrade has restarted the VM"
    with rig.step("migrate"):
        rig.corral("move", "web", new.name)
        assert vm.await_writes(new) == boot, "the migration has restarted the VM"
        vm.check_confinement(new)
    with rig.step("restart"):
        # The restart must not choose the former host.
        rig.control.api("updateHost", id=rig.host_id(old), allocationstate="Disable")
        rig.corral("reboot", "web")
        assert vm.await_writes(new) != boot
        after = hardware(vm, new)
        assert after == before, [it for it in before + after if (it in before) != (it in after)]
        vm.check_confinement(new)
        vm.check_disk(old, vm.acknowledged(old) | vm.acknowledged(new))
