"""Restore tests, which boot the copy of a VM next to the VM itself."""

import shutil
import subprocess

from rig import uefi as shell
from rig.node import run, running, until
from rig.restic import FIXTURE, FIXTURE_PASSWORD
from vms import linux
from vms.single_host import Rig, scenario


def add_repository(rig: Rig) -> list[str]:
    """Returns the start of a restic command for the new repository."""
    vault, password = rig.work / "vault", rig.work / "password"
    shutil.copytree(FIXTURE, vault, ignore=shutil.ignore_patterns("data", "index", "snapshots"))
    password.write_text(FIXTURE_PASSWORD)
    run("chown", "-R", str(rig.uid), str(vault), str(password))
    rig.corral("backup", "repo", "add", "vault", str(vault), "--password-file", str(password))
    return ["restic", "--no-lock", "--no-cache", "-r", str(vault), "-p", str(password)]


def copies(rig: Rig) -> list[str]:
    return [name for name in rig.host.virsh("list", "--name").split() if name.startswith("corral-test-")]


def check_nothing_is_left(rig: Rig) -> None:
    until(lambda: not copies(rig) and not list((rig.data / "disks/partial").iterdir()), "the copy is removed", 60, 0.5)


@scenario
def boot(rig: Rig) -> None:
    """A chain of backups boots without a network. The copy ends with its test or with Corral, and is not a VM."""
    add_repository(rig)
    rig.run_test_image()
    rig.corral("backup", "create", "web")
    rig.corral("backup", "create", "web")
    rig.corral("backup", "verify", "web", "--text", "ready, boot 2")
    check_nothing_is_left(rig)
    rig.host.refuses("did not show", "backup", "verify", "web", "--text", "never", "--timeout", "10")
    check_nothing_is_left(rig)

    endless = rig.host.corral_command("backup", "verify", "web", "--text", "never", "--timeout", "600")
    with running(endless, rig.work / "verify.log"):
        (copy,) = until(lambda: copies(rig), "the copy starts", 120, 0.5)
        description = rig.host.virsh("dumpxml", copy)
        assert description.count("<interface") == description.count("<interface type='udp'") == 1, description
        assert [row["name"] for row in rig.host.api("listVirtualMachines")] == ["web"]
        rig.host.kill()
        until(lambda: not copies(rig), "libvirt ends the copy", 60, 0.5)

    # A restarted libvirt forgets which connection the copy belongs to.
    rig.host.start()
    until(lambda: copies(rig), "the test starts again", 120, 0.5)
    until(lambda: rig.host.virsh("domstate", copy).strip() == "running", "the copy runs", 60, 0.5)
    rig.host.restart_libvirt()
    check_nothing_is_left(rig)
    rig.first.await_boot(1)


@scenario
def uefi(rig: Rig) -> None:
    """A VM that boots only through its own boot entry passes its test, and boots after a restore under a new name."""
    add_repository(rig)
    image = rig.work / "uefi.raw"
    linux.build_uefi_image(rig.options.assets, image)
    run("mren", "-i", f"{image}@@1M", "::EFI/BOOT/BOOTX64.EFI", "unusual.efi")
    shell.add_script(image, "bcfg boot add 0 fs0:\\EFI\\BOOT\\unusual.efi Unusual\n" + shell.COUNTER)
    rig.corral("image", "add", "efi", str(image), "--uefi")
    rig.run_vm("efi", size="small")
    rig.await_log("web", "boots=x.", 180)
    rig.corral("stop", "web", "--force")
    rig.corral("backup", "create", "web")
    rig.corral("backup", "verify", "web", "--text", "ready, boot 1", "--timeout", "180")
    check_nothing_is_left(rig)
    rig.corral("backup", "restore", "web", "--as", "again")
    rig.await_log("again", "ready, boot 1", 180)


@scenario
def state(rig: Rig) -> None:
    """A cloud starts from the cluster state in its repository, and finds its running VM."""
    restic = add_repository(rig)
    rig.run_blank_image()
    rig.corral("backup", "repo", "save-state", "vault")
    rig.host.stop(timeout=30)
    file = rig.work / "corral.backup"
    with file.open("wb") as output:
        dump = ["dump", "--tag", "kind=state", "latest", "/cluster-state.backup"]
        subprocess.run([*restic, *dump], stdout=output, check=True)
    shutil.rmtree(rig.data / "records")
    rig.corral("voters", "restore", "--from", str(file), "--yes")
    rig.host.start()
    rig.await_why("web", "web is running")
    rig.corral("backup", "create", "web")
