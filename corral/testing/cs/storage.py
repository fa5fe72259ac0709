#!/usr/bin/env python3
"""Manages a Ceph pool, volumes and snapshots through `cs`, the CloudStack client on PyPI.

Run it against `corral up --pretend`, after `eval "$(corral env)"`. It prints `passed` if every check succeeds.
"""

import os
import time
from typing import Any

from cs import CloudStack, CloudStackApiException

GIB = 1 << 30
# The key belongs to no Ceph cluster. With simulated VMs, Corral never connects to the monitor.
POOL_URL = "rbd://corral:AQAAAAAAAAAAABAA+/+/AAAAAAAAAAAAAAAAAA==@127.0.0.1:3300/vms"


def deploy(cs: CloudStack, zone: str, **settings: Any) -> dict[str, Any]:
    while not (templates := cs.listTemplates(templatefilter="executable")):
        time.sleep(0.1)
    settings.setdefault("templateid", templates["template"][0]["id"])
    size = cs.listServiceOfferings(name="tiny")["serviceoffering"][0]["id"]
    return cs.deployVirtualMachine(zoneid=zone, serviceofferingid=size, **settings)["virtualmachine"]


def check_snapshots(cs: CloudStack, zone: str, vm: str, volume: str) -> None:
    snapshot = cs.createSnapshot(volumeid=volume, name="before", tags={"reason": "upgrade"})["snapshot"]
    assert (snapshot["state"], snapshot["tags"][0]["value"]) == ("BackedUp", "upgrade"), snapshot
    try:
        cs.revertSnapshot(id=snapshot["id"])
    except CloudStackApiException as error:
        assert error.error["errorcode"] == 431, error
    else:
        raise AssertionError("the volume of a running VM was reverted")
    cs.stopVirtualMachine(id=vm)
    cs.revertSnapshot(id=snapshot["id"])
    copy = cs.createVolume(name="copy", snapshotid=snapshot["id"])["volume"]
    assert (copy["state"], copy["size"]) == ("Ready", snapshot["virtualsize"]), copy
    assert "/download/" in cs.extractVolume(id=copy["id"], zoneid=zone, mode="HTTP_DOWNLOAD")["volume"]["url"]
    assert cs.deleteVolume(id=copy["id"])["success"]
    assert cs.deleteSnapshot(id=snapshot["id"])["success"]


def check_template(cs: CloudStack, zone: str, vm: str) -> None:
    [root] = cs.listVolumes(virtualmachineid=vm, type="ROOT", fetch_list=True)
    [system] = cs.listOsTypes(description="Other Linux (64-bit)", fetch_list=True)
    template = cs.createTemplate(name="golden", volumeid=root["id"], ostypeid=system["id"])["template"]
    clone = deploy(cs, zone, templateid=template["id"])
    assert (clone["state"], clone["templatename"]) == ("Running", "golden"), clone
    cs.destroyVirtualMachine(id=clone["id"], expunge=True)


def main() -> None:
    credentials = (os.environ[f"CLOUDSTACK_{name}"] for name in ("ENDPOINT", "KEY", "SECRET"))
    cs = CloudStack(*credentials, method="post", fetch_result=True, poll_interval=0.1)
    zone = cs.listZones()["zone"][0]["id"]
    [custom] = cs.listDiskOfferings(name="custom", fetch_list=True)
    vm = deploy(cs, zone, diskofferingid=custom["id"], size=1)["id"]
    [volume] = cs.listVolumes(virtualmachineid=vm, type="DATADISK", fetch_list=True)
    assert cs.resizeVolume(id=volume["id"], size=2)["volume"]["size"] == 2 * GIB

    pool = cs.createStoragePool(name="ceph", url=POOL_URL, zoneid=zone, scope="zone", hypervisor="KVM")["storagepool"]
    assert (pool["type"], pool["state"]) == ("RBD", "Up"), pool
    moved = cs.migrateVolume(volumeid=volume["id"], storageid=pool["id"], livemigrate=True)["volume"]
    assert (moved["storage"], moved["vmstate"]) == ("ceph", "Running"), moved

    check_snapshots(cs, zone, vm, volume["id"])
    check_template(cs, zone, vm)
    cs.destroyVirtualMachine(id=vm, expunge=True, volumeids=[volume["id"]])
    assert cs.listVolumes(fetch_list=True) == []
    print("passed")


if __name__ == "__main__":
    main()
