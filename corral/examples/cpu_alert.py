"""Prints the CPU use of each running VM, and raises an alert for each VM that reaches a limit.

Usage: python3 cpu_alert.py PERCENT

Needs `pip install cs`, and the variables that `eval "$(corral env)"` sets.
"""

import argparse

from cs import CloudStack, read_config  # type: ignore[import-not-found]

# CloudStack reserves the lower numbers for its own types of alerts.
ALERT_TYPE = 100


def main() -> None:
    parser = argparse.ArgumentParser(description="Raises an alert for each VM that uses too much CPU time.")
    parser.add_argument("percent", type=float, help="the limit, relative to the VM's own CPUs")
    limit = parser.parse_args().percent

    cloud = CloudStack(**read_config(), fetch_result=True)
    active = {alert["description"] for alert in cloud.listAlerts(type=ALERT_TYPE, fetch_list=True)}
    for vm in cloud.listVirtualMachinesMetrics(state="Running", listall=True, fetch_list=True):
        # A VM that has just started has no measurement yet.
        used = vm.get("cpuused")
        print(f"{vm['name']}: {used or 'not measured yet'}")
        description = f"VM {vm['name']} uses at least {limit:g}% of its CPUs."
        if used and float(used.rstrip("%")) >= limit and description not in active:
            cloud.generateAlert(type=ALERT_TYPE, name=vm["name"], description=description)


if __name__ == "__main__":
    main()
