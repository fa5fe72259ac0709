#!/usr/bin/env python3
"""Manages volumes and snapshots through Apache Libcloud's compute driver.

Run it against `corral up --pretend`, after `eval "$(corral env)"`. It prints `passed` if every check succeeds.
"""

import os
import time
from urllib.parse import urlsplit

from libcloud.compute.drivers.cloudstack import CloudStackNodeDriver
from libcloud.compute.types import StorageVolumeState

GIB = 1 << 30


def main() -> None:
    url = urlsplit(os.environ["CLOUDSTACK_ENDPOINT"])
    key, secret = os.environ["CLOUDSTACK_KEY"], os.environ["CLOUDSTACK_SECRET"]
    compute = CloudStackNodeDriver(key, secret, secure=False, host=url.hostname, port=url.port, path=url.path)
    while not (images := compute.list_images()):
        time.sleep(0.1)
    [size] = [size for size in compute.list_sizes() if size.name == "tiny"]
    [small] = [offering for offering in compute.ex_list_disk_offerings() if offering.name == "small"]
    node = compute.create_node(name="web", image=images[0], size=size, diskoffering=small, ex_start_vm=True)
    assert [volume.size for volume in compute.list_volumes(node)][1:] == [5 * GIB]

    volume = compute.create_volume(2, "logs")
    assert volume.state == StorageVolumeState.AVAILABLE, volume
    assert volume.attach(node)
    attached = compute.ex_get_volume(volume.id)
    assert (attached.state, attached.size, attached.extra["device_id"]) == (StorageVolumeState.INUSE, 2 * GIB, 2)

    snapshot = compute.create_volume_snapshot(volume)
    assert [listed.extra["volume_id"] for listed in compute.list_snapshots()] == [volume.id]
    image = compute.ex_create_snapshot_template(snapshot, "copy", compute.ex_list_os_types()[0]["id"])
    assert image.id in [listed.id for listed in compute.list_images()]
    assert compute.destroy_volume_snapshot(snapshot)

    assert volume.detach()
    assert volume.destroy()
    assert volume.id not in [listed.id for listed in compute.list_volumes()]
    print("passed")


if __name__ == "__main__":
    main()
