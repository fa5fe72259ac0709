"""Creates a VM, stops and starts it, and deletes it.

Usage: python3 vm_lifecycle.py [IMAGE]

Needs `pip install cs`, and the variables that `eval "$(corral env)"` sets.
"""

import sys

from cs import CloudStack, read_config  # type: ignore[import-not-found]


def main(image_name: str = "hello") -> None:
    # With fetch_result, each call waits for its asynchronous job and raises an exception if the job fails.
    cloud = CloudStack(**read_config(), fetch_result=True)
    images = cloud.listTemplates(templatefilter="executable", name=image_name).get("template")
    if not images:
        sys.exit(f"There is no image named {image_name}. `corral image ls` lists the images.")

    vm = cloud.deployVirtualMachine(
        name="example",
        zoneid=cloud.listZones()["zone"][0]["id"],
        templateid=images[0]["id"],
        serviceofferingid=cloud.listServiceOfferings(name="small")["serviceoffering"][0]["id"],
    )["virtualmachine"]
    print("created:", vm["state"], vm["ipaddress"])
    try:
        print("stopped:", cloud.stopVirtualMachine(id=vm["id"])["virtualmachine"]["state"])
        print("started:", cloud.startVirtualMachine(id=vm["id"])["virtualmachine"]["state"])
    finally:
        cloud.destroyVirtualMachine(id=vm["id"], expunge=True)
        print("deleted")


if __name__ == "__main__":
    main(*sys.argv[1:2])
