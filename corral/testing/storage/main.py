"""Runs storage scenarios. The scenarios of one file share a cloud in its own network, mount and PID namespaces."""

import argparse
import importlib
import os
import shutil
import subprocess
import sys
import tempfile
import time
import traceback
from concurrent.futures import ThreadPoolExecutor
from itertools import pairwise
from pathlib import Path

import steps
from drills import Driller
from hosts import HERE, libvirt_function
from rig import SCENARIOS, Rig

# For each file: the number of hosts that run VMs, and the options of `corral up`.
FILES = {
    "volumes": (2, ["--session-timeout", "10"]),
    "faults": (4, ["--session-timeout", "3", "--no-encryption"]),
    "benchmark": (2, []),
}
DEFAULT_FILES = ["volumes", "faults"]
DRILL_OPTIONS = ["--session-timeout", "4", "--no-encryption"]

# The shell is the first process of the PID namespace. It reaps daemons, and everything ends when it exits.
ISOLATED = ["unshare", "--net", "--mount", "--pid", "--fork", "--kill-child", "--mount-proc", "bash", "-c"]
INIT = 'mount -t tmpfs -o mode=755 rig /run && "$@"; exit $?'


def run_scenario(rig: Rig, name: str) -> None:
    """Runs a scenario, and the checks that all scenarios share."""
    print(f"== {name}")
    began = time.monotonic()
    SCENARIOS[name](rig)
    rig.check_key_is_secret()
    rig.remove_everything()
    rig.check_no_leftovers()
    print(f"   passed ({time.monotonic() - began:.0f} s)")


def run_inside(arguments: argparse.Namespace) -> int:
    hosts, options = FILES[arguments.names[0].partition(".")[0]]
    rig = Rig(arguments.inside, hosts, arguments.seed, arguments.runs)
    try:
        rig.start(*options)
        for name in arguments.names:
            run_scenario(rig, name)
    except Exception:
        traceback.print_exc()
        rig.print_logs()
        return 1
    return 0


def run_drills_inside(arguments: argparse.Namespace) -> int:
    rig = Rig(arguments.inside, 2, arguments.seed, arguments.runs, is_for_drills=True)
    drills = {f"seed {seed}": steps.generate(seed) for seed in range(arguments.seed, arguments.seed + arguments.seeds)}
    if arguments.steps:
        drills = {f"sequence {number}": steps.parse(text) for number, text in enumerate(arguments.steps, 1)}
    try:
        rig.start(*DRILL_OPTIONS)
        driller = Driller(rig)
        failed = [title for title in drills if not driller.run(title, drills[title], shrinks=arguments.shrink)]
        return 1 if failed else 0
    except Exception:
        traceback.print_exc()
        rig.print_logs()
        return 1


def run_drills(arguments: argparse.Namespace) -> bool:
    """Divides the seeds among `--jobs` rigs."""
    common = ["drills", *(["--shrink"] if arguments.shrink else [])]
    if arguments.steps:
        return run_isolated([*common, *(f"--steps={text}" for text in arguments.steps)])
    bounds = [arguments.seed + arguments.seeds * job // arguments.jobs for job in range(arguments.jobs + 1)]
    shares = [[*common, f"--seed={first}", f"--seeds={end - first}"] for first, end in pairwise(bounds) if first < end]
    with ThreadPoolExecutor(len(shares)) as threads:
        return all(list(threads.map(run_isolated, shares)))


def run_isolated(options: list[str]) -> bool:
    with tempfile.TemporaryDirectory() as work:
        # Guests run as libvirt-qemu.
        os.chmod(work, 0o755)
        # A copy, because another build may replace the binary during the run.
        environment = {name: value for name, value in os.environ.items() if "proxy" not in name.lower()}
        environment["CORRAL_BIN"] = shutil.copy(os.environ["CORRAL_BIN"], f"{work}/corral")
        command = [*ISOLATED, INIT, "-", sys.executable, "-B", "-u", __file__, "--inside", work, *options]
        return subprocess.run(command, env=environment).returncode == 0


def install() -> None:
    libvirt_function("install_libvirt")
    libvirt_function(
        "install_missing", "as ld gcc wg wireguard-go", "binutils", "gcc", "wireguard-tools", "wireguard-go"
    )
    subprocess.run([HERE.parent / "ceph-rig", "install"], check=True)


def positive(text: str) -> int:
    if int(text) < 1:
        raise ValueError
    return int(text)


def main() -> int:
    for file in FILES:
        importlib.import_module(file)
    parser = argparse.ArgumentParser(prog="corral/testing/storage/run", description=__doc__)
    parser.add_argument("names", nargs="*", metavar="NAME", help=f"drills, {', '.join(FILES)}, or a scenario")
    parser.add_argument("--list", action="store_true", help="list the scenarios")
    parser.add_argument("--runs", type=int, default=50, help="the number of faults in the campaign (default: 50)")
    parser.add_argument("--seed", type=int, default=1, help="chooses the faults and their details (default: 1)")
    drills = parser.add_argument_group("drills")
    drills.add_argument("--seeds", type=positive, default=1, help="the number of seeds, from --seed on (default: 1)")
    drills.add_argument("--jobs", type=positive, default=1, help="the number of clouds that run at once (default: 1)")
    drills.add_argument("--steps", action="append", help="run this sequence instead of a seed; may be repeated")
    drills.add_argument("--shrink", action="store_true", help="search for a shorter sequence after a failure")
    parser.add_argument("--inside", type=Path, help=argparse.SUPPRESS)
    arguments = parser.parse_args()
    if arguments.inside:
        # The rig mounts file systems and kills whole hosts, which is safe only in its own namespaces.
        if os.getppid() != 1 or os.listdir("/run"):
            parser.error("--inside is only for the rig's own use")
        return run_drills_inside(arguments) if arguments.names == ["drills"] else run_inside(arguments)
    if arguments.list:
        for seed in range(arguments.seed, arguments.seed + arguments.seeds):
            print(f"drills --seed {seed}: {steps.spell(steps.generate(seed))}")
        for name, function in SCENARIOS.items():
            print(f"{name}: {function.__doc__}")
        return 0
    aliases = {name: {name, *name.split(".")} for name in SCENARIOS}
    if unknown := set(arguments.names).difference(["drills"], *aliases.values()):
        parser.error(f"no file or scenario is named {', '.join(sorted(unknown))}; see --list")
    if "drills" not in arguments.names and (
        arguments.steps or arguments.shrink or arguments.seeds * arguments.jobs > 1
    ):
        parser.error("--seeds, --jobs, --steps and --shrink apply only to drills; add the name `drills`")
    try:
        for text in arguments.steps or []:
            steps.parse(text)
    except ValueError as error:
        parser.error(str(error))
    if os.geteuid() != 0:
        parser.error("creating network namespaces needs root")
    install()
    chosen = [name for name in SCENARIOS if aliases[name] & set(arguments.names or DEFAULT_FILES)]
    groups = {file: [name for name in chosen if file in aliases[name]] for file in FILES}
    options = [f"--seed={arguments.seed}", f"--runs={arguments.runs}"]
    failed = [file for file, names in groups.items() if names and not run_isolated([*options, *names])]
    if "drills" in arguments.names and not run_drills(arguments):
        failed.append("drills")
    print(f"failed: {' '.join(failed)}" if failed else "passed")
    return 1 if failed else 0


if __name__ == "__main__":
    sys.exit(main())
