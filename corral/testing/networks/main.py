"""Runs network scenarios. Each gets a new cloud in its own network, mount and PID namespaces."""

import argparse
import importlib
import os
import shutil
import subprocess
import sys
import tempfile
import time
import traceback
from pathlib import Path

from rig import SCENARIOS, Rig

# The files whose scenarios run by default. `benchmark` runs only on request.
DEFAULT_FILES = ["guests", "gateways", "health", "encryption"]
PROGRAMS = [
    "arping",
    "busybox",
    "conntrack",
    "dnsmasq",
    "haproxy",
    "ip",
    "nft",
    "nsenter",
    "unshare",
    "wg",
    "wireguard-go",
]
TIMEOUT_S = 900

# The shell is the first process of the PID namespace. It reaps daemons, and everything ends when it exits.
ISOLATED = ["unshare", "--net", "--mount", "--pid", "--fork", "--kill-child", "--mount-proc", "bash", "-c"]
INIT = 'mount -t tmpfs -o mode=755 rig /run && "$@"; exit $?'


def run_inside(name: str) -> int:
    function, starts_cloud = SCENARIOS[name]
    rig = Rig()
    try:
        if starts_cloud:
            rig.start()
        function(rig)
    except Exception:
        traceback.print_exc()
        rig.print_logs()
        return 1
    return 0


def run_isolated(names: list[str]) -> int:
    failed = []
    with tempfile.TemporaryDirectory() as directory:
        # A copy, because another build may replace the binary during the run.
        environment = os.environ | {"CORRAL_BIN": shutil.copy(os.environ["CORRAL_BIN"], f"{directory}/corral")}
        for name in names:
            print(f"== {name}", flush=True)
            began = time.monotonic()
            command = [*ISOLATED, INIT, "-", sys.executable, "-B", "-u", __file__, "--inside", name]
            try:
                passed = subprocess.run(command, env=environment, timeout=TIMEOUT_S).returncode == 0
            except subprocess.TimeoutExpired:
                passed = False
            print(f"   {'passed' if passed else 'FAILED'} ({time.monotonic() - began:.0f} s)", flush=True)
            if not passed:
                failed.append(name)
    print(f"failed: {' '.join(failed)}" if failed else "passed")
    return 1 if failed else 0


def main() -> int:
    for file in [*DEFAULT_FILES, "benchmark"]:
        if (Path(__file__).parent / f"{file}.py").exists():
            importlib.import_module(file)
    parser = argparse.ArgumentParser(prog="corral/testing/network", description=__doc__)
    parser.add_argument("names", nargs="*", metavar="NAME", help="a file such as gateways, or one of its scenarios")
    parser.add_argument("--list", action="store_true", help="list the scenarios")
    parser.add_argument("--inside", help=argparse.SUPPRESS)
    arguments = parser.parse_args()
    if arguments.inside:
        # The rig mounts over system files and changes interfaces, which is safe only in its own namespaces.
        if os.getppid() != 1 or os.listdir("/run"):
            parser.error("--inside is only for the rig's own use")
        return run_inside(arguments.inside)
    if arguments.list:
        for name, (function, _) in SCENARIOS.items():
            print(f"{name}: {(function.__doc__ or '').strip()}")
        return 0
    wanted = set(arguments.names or DEFAULT_FILES)
    aliases = {name: {name, *name.split(".")} for name in SCENARIOS}
    if unknown := set(arguments.names).difference(*aliases.values()):
        parser.error(f"no file or scenario is named {', '.join(sorted(unknown))}; see --list")
    if missing := [program for program in PROGRAMS if not shutil.which(program)]:
        parser.error(f"{', '.join(missing)} not found; run .ci/install long")
    if os.geteuid() != 0:
        parser.error("creating network namespaces needs root")
    return run_isolated([name for name in SCENARIOS if aliases[name] & wanted])


if __name__ == "__main__":
    sys.exit(main())
