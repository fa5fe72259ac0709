"""Prints the addresses of the VMs that `corral mirror` has registered for a service.

Usage: python3 find_service.py SERVERS SERVICE

Needs `pip install kazoo`.
"""

import argparse
import contextlib
import json
import threading

from kazoo.client import KazooClient  # type: ignore[import-not-found]
from kazoo.exceptions import NoNodeError  # type: ignore[import-not-found]


def main() -> None:
    parser = argparse.ArgumentParser(description="Waits until a service has VMs, and prints their addresses.")
    parser.add_argument("servers", help="the ensemble that the mirror writes to, such as 127.0.0.1:2181")
    parser.add_argument("service", help="the name of a VM, or a name in its tag `service`")
    args = parser.parse_args()

    client = KazooClient(args.servers)
    client.start()
    path = f"/cloudstack/services/{args.service}"
    changed = threading.Event()

    def notify(_event: object) -> None:
        changed.set()

    while True:
        changed.clear()
        # The mirror may remove a znode between two reads. One of the watches then fires.
        with contextlib.suppress(NoNodeError):
            if client.exists(path, watch=notify) and (vms := client.get_children(path, watch=notify)):
                instances = [json.loads(client.get(f"{path}/{vm}")[0]) for vm in vms]
                break
        changed.wait()
    for instance in instances:
        print(instance["name"], instance["address"])
    client.stop()


if __name__ == "__main__":
    main()
