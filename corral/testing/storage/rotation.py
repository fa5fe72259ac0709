"""A rotation of the cloud's key under a VM that writes to local storage, a storage host and Ceph."""

from rig.rotation import stage, switch
from storage.backups import LAYOUTS, BackupRig, Subject, scenario
from storage.cloud import Vm


def private_host_key(vm: Vm) -> bytes:
    """Returns the SSH host key on the VM's seed disk."""
    return (vm.host.data / f"seeds/{vm.id}.img").read_bytes().split(b"OPENSSH PRIVATE KEY")[1]


@scenario
def running_vm(rig: BackupRig) -> None:
    """VMs lose no write, migrate, keep their SSH host keys, and are restored from an earlier backup."""
    db = Subject(rig, *LAYOUTS["mixed"])
    web = rig.deploy("web", "nbd", rig.h1)
    db.mark(0, 1)
    backup = db.back_up([])
    host_key = private_host_key(db.vm)
    with db.unharmed(), web.unharmed():
        # The hosts share one key file, as they may on a network file system.
        stage(rig.all_hosts, key := rig.server.corral("key"))
        report = switch(rig.h2, key)
        rig.start_corral()
        rig.corral("move", "web", "h2")
    assert "keys of Ceph pools: ceph" in report and "backup repositories: vault" in report, report

    db.mark(0, 2)
    rig.corral("stop", "db")
    rig.corral("backup", "restore", backup.id, "--yes", "--no-start")
    db.revert(backup)
    db.check_copies("the restored VM", backup, db.disks())
    (rig.h1.data / f"seeds/{db.vm.id}.img").unlink(missing_ok=True)
    db.start()
    assert private_host_key(db.vm) == host_key
    db.back_up(None)
