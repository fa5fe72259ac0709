"""The snapshots, backups and unknown VMs that Corral finds after a restore of the cluster state."""

from rig.node import until
from rig.scenarios import registrar
from storage.cloud import KINDS
from storage.drills import Drill
from storage.ledger import build_image
from storage.state_drills import StateRig, findings
from storage.steps import POOLS


@registrar(StateRig, is_default=False, is_last=True)
def listed(rig: StateRig) -> None:
    """`corral findings` lists what has no record or no data on each kind of storage, and Corral deletes none of it."""
    drill = Drill(rig, build_image(rig.work))
    drill.add_repository()

    def snapshots() -> dict[str, dict[str, str]]:
        return {it["name"]: it for it in rig.api("listSnapshots")}

    def undecided() -> set[tuple[str, str]]:
        return {(it["type"], it["name"]) for it in findings(rig) if it["state"] != "Adopted"}

    vms = [rig.deploy(kind, kind, rig.h1) for kind in KINDS]
    for kind in KINDS:
        for name in ("deleted", "kept"):
            rig.corral("snapshot", "create", kind, f"{name}-{kind}")
    drill.act("backup")
    for kind in KINDS:
        rig.corral("snapshot", "rm", f"deleted-{kind}")
        rig.corral("snapshot", "create", kind, f"new-{kind}")
    rig.corral("backup", "create", "local")
    unknown, before = rig.deploy("unknown", "nbd", rig.h2), snapshots()
    expected = {("vm", unknown.id), ("disk", unknown.id), ("repository", "vault")}
    expected |= {("snapshot", it) for kind in KINDS for it in (f"deleted-{kind}", before[f"new-{kind}"]["id"])}
    # This stands for a file system that is not mounted.
    file = rig.volumes / f"snapshots/{before['kept-nbd']['id']}.qcow2"
    file.rename(file.with_suffix(".away"))

    with vms[0].unharmed(), vms[1].unharmed(), vms[2].unharmed():
        drill.restore()
        rig.corral("backup", "repo", "sync", "vault")
        until(lambda: undecided() == expected | {("snapshot", "kept-nbd")}, f"the findings are {expected}", 90, 1)
        print(rig.corral("findings"))
    assert {name for name, it in snapshots().items() if it["state"] != "Error"} == {"kept-local", "kept-ceph"}
    unknown.await_writes()

    file.with_suffix(".away").rename(file)
    until(lambda: snapshots()["kept-nbd"]["state"] == "BackedUp", "the snapshot is usable again", 180, 1)
    rig.corral("backup", "repo", "adopt", "vault", "--yes")
    for kind in KINDS:
        rig.corral("snapshot", "rm", f"deleted-{kind}")
    left = {it for it in expected if it[0] != "repository" and not it[1].startswith("deleted")}
    until(lambda: undecided() == left, f"the findings are {left}", 60, 1)
    assert (rig.volumes / f"snapshots/{before['new-nbd']['id']}.qcow2").exists()


@registrar(StateRig, is_default=False, is_last=True)
def fenced(rig: StateRig) -> None:
    """An instance that was fenced after the backup is powered off, although the restored state names it."""
    drill = Drill(rig, build_image(rig.work))
    vms = [rig.deploy(pool, pool, rig.h1) for pool in POOLS]
    processes = {vm: rig.h1.qemu(vm.id) for vm in vms}
    drill.act("backup")
    rig.h1.kill()
    for vm in vms:
        until(lambda: vm.row().get("hostname") == "h2" and rig.h2.qemu(vm.id), "it fails over", 120, 0.5)  # noqa: B023
        vm.await_writes()
        # No other instance shows the fence then.
        rig.corral("stop", vm.name, "--force")
    assert all(processes.values()) and processes == {vm: rig.h1.qemu(vm.id) for vm in vms}
    drill.restore()
    until(lambda: all(rig.h1.qemu(vm.id) != it for vm, it in processes.items()), "the fenced guests end", 60, 0.5)
    for vm in vms:
        vm.await_writes()
        vm.check()
