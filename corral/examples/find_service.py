"""Prints the addresses of the VMs that `corral mirror` has registered for a service.

Usage: python3 find_service.py SERVERS SERVICE

Needs `pip install kazoo`.
"""

import argparse
import json
import threading

from kazoo.client import KazooClient  # type: ignore[import-not-found]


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

    while not (client.exists(path, watch=notify) and (vms := client.get_children(path, watch=notify))):
        changed.wait()
        changed.clear()
    for vm in vms:
        instance = json.loads(client.get(f"{path}/{vm}")[0])
        print(instance["name"], instance["address"])
    client.stop()


if __name__ == "__main__":
    main()
