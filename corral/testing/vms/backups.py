"""A Debian VM outlives its whole cloud, because it has a backup in S3."""

import json
import os
import secrets
import shlex
from pathlib import Path

from rig.host import libvirt_function
from rig.node import run, until
from rig.restic import Minio, Repository, find_minio
from rig.scenarios import registrar
from vms.first_steps import BOOT_TIMEOUT_S, Workstation, debian_image

VARIABLE = "/sys/firmware/efi/efivars/Witness-0c0aa100-0000-4000-8000-000000000002"
HOOK = "/usr/local/sbin/slow-hook"
DATA_DISK = "$(lsblk -dnbpo NAME,SIZE | awk '$2 == 2^30 { print $1 }')"


class DebianRig(Workstation):
    @classmethod
    def install(cls, names: list[str]) -> None:
        super().install(names)
        libvirt_function("install_missing", "dumpe2fs", "e2fsprogs")
        find_minio()
        debian_image()

    @classmethod
    def prepare(cls, assets: Path, names: list[str]) -> None:
        super().prepare(assets, names)
        run("cp", str(debian_image()), str(assets / "debian.qcow2"))

    def shell(self, script: str) -> str:
        """Runs commands as root in the VM `db`."""
        command = f"sudo sh -ec {shlex.quote(script)}"
        return self.corral("ssh", "--timeout", str(BOOT_TIMEOUT_S), "db", command, timeout=BOOT_TIMEOUT_S + 60)

    def back_up(self, *options: str) -> str:
        return str(json.loads(self.corral("backup", "create", "db", "--json", *options))["id"])

    def delete_cloud(self) -> None:
        """Leaves nothing of the cloud: no VM, disk, image, cluster state or key."""
        self.corral("stop", "db", "--force")
        self.corral("down")
        until(lambda: not self.host.is_running, "corral up ends")
        self.host.erase()
        assert not list(self.data.iterdir())


def check_frozen(rig: DebianRig, disk: Path) -> None:
    """Checks that a mounted ext4 file system was frozen, which is the only time that its journal is marked empty."""
    run("qemu-img", "convert", "-Oraw", str(disk), str(raw := rig.work / "data.raw"))
    features = next(line for line in run("dumpe2fs", "-h", str(raw)).splitlines() if "Filesystem features" in line)
    assert "has_journal" in features and "needs_recovery" not in features, features


def check_saved_state(rig: DebianRig, repository: Repository, vm: str) -> None:
    file = repository.fetch(repository.snapshots("state")[-1]["id"]) / "cluster-state.backup"
    run(os.environ["ZABRA_BIN"], "restore", str(file), "--to", str(restored := rig.work / "restored"), "--drill")
    files = list(restored.glob("version-2/*"))
    assert any(vm.encode() in it.read_bytes() for it in files), f"the restored cluster state lacks the VM: {files}"


@registrar(DebianRig, is_bare=True)
def lost_cloud(rig: DebianRig) -> None:
    """A Debian VM is frozen, backed up to S3 and tested. An empty cloud restores it with only the password."""
    rig.log_in(0, 0o700)
    rig.host.start()
    repository = Repository(rig.work, rig.host, Minio(rig.work / "minio", rig.host, "127.0.0.1"))
    rig.corral(*repository.add_command("vault"))
    rig.corral("image", "add", "debian", str(rig.options.assets / "debian.qcow2"), "--uefi", "--user", "debian")
    rig.corral("run", "debian", "--name", "db", "--key", str(rig.home / ".ssh/id_ed25519.pub"))
    rig.corral("volume", "create", "data", "1G", "--attach", "db")
    first, second = secrets.token_hex(8), secrets.token_hex(8)
    rig.shell(f"""
        mkfs.ext4 -q -L data {DATA_DISK}; mount -L data /mnt
        echo {first} >/mnt/first
        printf '\\7\\0\\0\\0%s' {first} >{VARIABLE}
        printf '#!/bin/sh\\nsleep 12\\n' >{HOOK}; chmod +x {HOOK}
        mkdir -p /etc/qemu; printf '[general]\\nfsfreeze-hook={HOOK}\\n' >/etc/qemu/qemu-ga.conf
        systemctl restart qemu-guest-agent""")
    # The hook takes longer than a guest may stay frozen.
    rig.back_up("--freeze", "required")
    rig.shell(f"echo '#!/bin/sh' >{HOOK}")
    # Nothing syncs these files but the freeze.
    rig.shell(f"echo {second} | tee /mnt/second /root/second")
    backup = rig.back_up()
    rig.shell("echo late >/mnt/late; sync")

    manifests = repository.manifests()
    root, data = manifests[backup]["volumes"]
    assert manifests[backup]["consistency"] == "frozen" and "parent" in root and "parent" in data, manifests[backup]
    check_frozen(rig, repository.disk(manifests, backup, data["id"]))
    row = json.loads(rig.corral("backup", "verify", backup, "--json", timeout=BOOT_TIMEOUT_S))
    print(f"   frozen for {row['corralpausedms']} ms; the restore test passed: {row['corralverificationdetail']}")
    rig.corral("backup", "repo", "save-state", "vault")
    vm = rig.id("db")

    rig.delete_cloud()
    rig.host.start()
    assert not rig.host.api("listVirtualMachines") and not rig.host.api("listBackups")
    rig.corral(*repository.add_command("vault"))
    rig.corral("backup", "restore", "db", timeout=BOOT_TIMEOUT_S)
    found = rig.shell(f"mount -L data /mnt; cat /mnt/first /mnt/second /root/second; ls /mnt; tail -c 16 {VARIABLE}")
    assert found.split() == [first, second, second, "first", "lost+found", "second", first], found
    check_saved_state(rig, repository, vm)
