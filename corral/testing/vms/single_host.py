"""A cloud of one host, whose libvirt is set up like Debian's. Corral runs as the user `nobody`, or as CORRAL_USER."""

import copy
import os
import pwd
import subprocess
from pathlib import Path

from rig.ceph import install_ceph
from rig.cloudstack import Json
from rig.host import TESTING, Host, add_wire
from rig.node import run, until
from rig.scenarios import Cloud, Options, registrar
from vms import linux
from vms.linux import SECOND, Guest

INTEROP = TESTING.parent.parent / "testing/interop"


class Rig(Cloud):
    @classmethod
    def install(cls, names: list[str]) -> None:
        linux.install_tools()
        if "ceph_pause" in names:
            install_ceph()
        if "cs" in names:
            subprocess.run([INTEROP / "install", "cs"], check=True)

    @classmethod
    def prepare(cls, assets: Path, names: list[str]) -> None:
        linux.build_image(assets)
        run("qemu-img", "create", "-f", "qcow2", str(assets / "blank.qcow2"), "16M")

    def __init__(self, options: Options) -> None:
        super().__init__(options)
        user = os.environ.get("CORRAL_USER", "nobody")
        self.uid = pwd.getpwnam(user).pw_uid
        self.host = Host("guest", 1, add_wire(), self.work)
        self.host.program[:0] = ["setpriv", "--reuid", user, "--regid", "nogroup", "--clear-groups"]
        self.host.arguments = ["--port", "0", "--libvirt", str(self.host.socket)]
        # Corral creates its data directory itself, with the permissions that it chooses.
        self.data = self.host.data = self.make_directory(self.work / "clouds") / "data"
        self.corral = self.host.corral
        self.first, self.second = Guest(self.host), Guest(self.host, SECOND)
        # Corral builds the image `hello` from the host's kernel, which containers and small VMs lack.
        system = options.assets / "system"
        modules = next(path for path in (system / "lib/modules", system / "usr/lib/modules") if path.exists())
        for source, target in ((system / "boot", "/boot"), (modules, "/lib/modules")):
            os.makedirs(target, exist_ok=True)
            run("mount", "--bind", str(source), target)

    def make_directory(self, path: Path) -> Path:
        path.mkdir()
        os.chown(path, self.uid, -1)
        return path

    def mount_tmpfs(self, path: Path, size: str) -> None:
        """Call this before `start`, because libvirt does not see later mounts."""
        path.mkdir()
        run("mount", "-t", "tmpfs", "-o", f"size={size},mode=711,uid={self.uid}", "small", str(path))

    def start(self) -> None:
        self.host.start_libvirt()
        self.host.start()

    def other_cloud(self, name: str) -> Host:
        """Returns the same host and libvirt, with the data directory of another cloud."""
        other = copy.copy(self.host)
        other.data, other.log = self.data.with_name(name), self.host.log.with_name(f"corral-{name}.log")
        return other

    def run_vm(self, image: str, name: str = "web", *options: str, size: str = "tiny", timeout: float = 180) -> None:
        self.corral("run", image, "--name", name, "--size", size, *options, timeout=timeout)

    def run_test_image(self) -> None:
        self.corral("image", "add", "test", str(self.options.assets / "image.qcow2"))
        self.run_vm("test")
        self.first.await_boot(1)

    def run_blank_image(self, name: str = "web") -> None:
        self.corral("image", "add", "blank", str(self.options.assets / "blank.qcow2"))
        self.run_vm("blank", name)

    def vm(self, name: str = "web") -> Json:
        (row,) = self.host.api("listVirtualMachines", name=name)
        return dict(row)

    def id(self, name: str = "web") -> str:
        return str(self.vm(name)["id"])

    def await_why(self, name: str, text: str, timeout: float = 60) -> None:
        until(lambda: self.host.prints(text, "why", name), f"corral why {name} says {text!r}", timeout, 0.5)

    def await_log(self, name: str, text: str, timeout: float = 60) -> None:
        until(lambda: self.host.prints(text, "log", name), f"the log of {name} has {text!r}", timeout, 0.5)


scenario = registrar(Rig)
bare_scenario = registrar(Rig, is_bare=True)
