"""Rotations of the cloud's key that are interrupted, that a host misses, and that precede a restore."""

import json
import signal
import subprocess
from collections.abc import Callable

from rig.host import Host
from rig.node import until
from rig.rotation import copy_key, has_key, stage, switch
from rig.scenarios import Options, registrar
from voters.cloud import TIMEOUT_S, Rig, await_changes, change, has_printed, kill, launch, start


class RotationRig(Rig):
    """Three voters and h4, each with its own key file."""

    def __init__(self, options: Options) -> None:
        super().__init__(options)
        del self.hosts[4:]
        for host in self.hosts:
            host.arguments[host.arguments.index("--key") + 1] = str(copy_key(host, self.work / "key"))

    def start(self) -> None:
        super().start()
        (self.work / "script").write_text("#!/bin/sh\n")
        self.hosts[0].corral("run", "hello", "--name", "db", "--user-data", str(self.work / "script"))

    def check_cloud(self, key: str, changes: set[str]) -> None:
        """Checks that all hosts work with the key, and that the VM's sealed user data opens."""
        until(lambda: all(has_key(host, key) for host in self.hosts), "all hosts have the key", TIMEOUT_S)
        await_changes(self.hosts, changes)
        h1 = self.hosts[0]
        self.await_voters(h1)
        until(lambda: {it["state"] for it in h1.api("listHosts")} == {"Up"}, "all hosts are up", TIMEOUT_S, 1)
        (vm,) = h1.api("listVirtualMachines", userdata=True)
        assert vm["userdata"] == "IyEvYmluL3NoCg==", vm


scenario = registrar(RotationRig)


def admin_key(host: Host) -> str:
    return str(json.loads((host.data / "api.json").read_text())["key"])


def interrupt(rig: RotationRig, has_reached: Callable[[str], bool], victims: list[Host]) -> None:
    """Kills the command and `victims` at a step of a rotation, and then does what the manual says."""
    h1 = rig.hosts[0]
    key, before = h1.corral("key"), admin_key(h1)
    stage(rig.hosts, key)
    (rig.work / "new.key").write_text(key)
    for host in rig.hosts:
        host.log_start = host.log.stat().st_size
    command = h1.corral_command("key", "rotate", str(rig.work / "new.key"), "--yes")
    with subprocess.Popen(command, stdout=subprocess.DEVNULL) as process:
        try:
            until(lambda: has_reached(key), "the rotation reaches the step", TIMEOUT_S, 0.002)
            for host in victims:
                host.send_signal(signal.SIGKILL)
        finally:
            process.kill()
    kill(*victims)
    print(f"   killed with the new key on {[host.name for host in rig.hosts if has_key(host, key)]}")
    launch(*victims)

    def is_complete() -> bool:
        return "The cloud uses the new key" in h1.corral("key", "rotate", "-", "--yes", stdin=key, check=False)

    until(is_complete, "the repeated command completes the rotation", TIMEOUT_S, 1)
    rig.check_cloud(key, {"first"})
    assert admin_key(h1) != before


def steps(rig: RotationRig) -> dict[str, Callable[[str], bool]]:
    h1 = rig.hosts[0]
    return {
        "all hosts have the new key": lambda _: True,
        "one host has replaced its key file": lambda key: has_key(h1, key),
        "all hosts have replaced their key files": lambda key: all(has_key(host, key) for host in rig.hosts),
        "the conversion has begun": lambda _: any(has_printed(it, "converting the cluster") for it in rig.hosts),
        "the conversion has ended": lambda _: any(has_printed(it, "converted the cluster") for it in rig.hosts),
    }


@scenario
def all_hosts_killed(rig: RotationRig) -> None:
    """The command and all hosts are killed at each step of a rotation."""
    for name, has_reached in steps(rig).items():
        print(f"   {name}")
        interrupt(rig, has_reached, rig.hosts)


@scenario
def some_hosts_killed(rig: RotationRig) -> None:
    """The command is killed by itself, with its own host, and with the other voters."""
    h1, h2, h3, _ = rig.hosts
    for victims in ([], [h1], [h2, h3]):
        interrupt(rig, lambda key: has_key(h1, key), victims)


@scenario
def sleeping_hosts(rig: RotationRig) -> None:
    """A suspended voter and a stopped host miss two rotations. The command with the latest key brings each back."""
    h1, h2, suspended, stopped = rig.hosts
    stopped.stop()
    suspended.send_signal(signal.SIGSTOP)
    key = h1.corral("key")
    until(lambda: "h3 is offline" in h1.corral("key", "rotate", "-", stdin=key, check=False), "h3 is missed", 90, 1)
    refusal = h1.attempt("key", "rotate", "-", "--yes", "--without", "h2,h3,h4", stdin=key)
    assert refusal.returncode == 1 and "only 1 of 3 voters" in refusal.stderr, refusal
    for _ in range(2):
        stage([h2], key := h1.corral("key"))
        switch(h1, key, without=[suspended, stopped])
    change(h1, "second")

    stopped.start(wait=False)
    assert stopped.process and stopped.process.wait(TIMEOUT_S) == 1 and has_printed(stopped, "corral key rotate")
    assert "Start Corral" in stopped.attempt("key", "rotate", "-", stdin=key).stderr
    start(stopped)
    suspended.send_signal(signal.SIGCONT)
    switch(suspended, key)
    rig.check_cloud(key, {"first", "second"})


@scenario
def earlier_state(rig: RotationRig) -> None:
    """A backup and a retired copy from before a rotation are restored. The old API keys stay invalid."""
    h1, *_, h4 = rig.hosts
    rig.back_up(h1)
    stage(rig.hosts, key := h1.corral("key"))
    switch(h1, key)
    rig.check_cloud(key, {"first"})
    admin = admin_key(h1)
    change(h1, "undone")
    kill(*rig.hosts)
    rig.restore(rig.hosts[:3])
    # This host stands for one that has joined after the rotation.
    for file in (h4.data / "keys/earlier").iterdir():
        file.unlink()
    start(*rig.hosts)
    rig.check_cloud(key, {"first"})
    assert admin_key(h1) != admin

    rig.replace(h4, [h1])
    until((h1.data / "records/retired").exists, "h1 retires its copy", TIMEOUT_S)
    stage(rig.hosts, key := h1.corral("key"))
    switch(h1, key)
    admin = admin_key(h1)
    change(h1, "undone")
    h1.corral("voters", "restore", "--yes")
    rig.check_cloud(key, {"first"})
    assert admin_key(h1) != admin
