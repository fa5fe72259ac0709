"""Pastes the printed steps into each host's shell, while clients write."""

import json
import logging
import re
import socket
import threading
from contextlib import suppress
from dataclasses import dataclass
from typing import Any

from applications.rig.checks import CheckError, expect, say, wait
from applications.rig.install import REPOSITORY
from kazoo.client import KazooClient  # type: ignore[import-not-found]
from kazoo.exceptions import KazooException  # type: ignore[import-not-found]

from .hosts import Host
from .installations import PASSWORD, Installation, install_debian, install_tarball

GUIDE = REPOSITORY / "docs/start/migrate.md"
STEP = re.compile(r"^\d+\. (.*(?:\n {3}\S.*)*)\n\n((?: {5}.*\n?)+)", re.MULTILINE)


@dataclass
class Step:
    text: str
    commands: str


class Writer(threading.Thread):
    """Creates about 10 znodes a second in one session, and remembers those that were acknowledged."""

    def __init__(self, hosts: list[Host], login: dict[str, Any]) -> None:
        super().__init__(daemon=True)
        retry = {"max_tries": -1, "max_delay": 1}
        self.client = KazooClient([host.address for host in hosts], timeout=40, connection_retry=retry, **login)
        self.client.start(60)
        self.session = self.client.client_id[0]
        self.acknowledged: list[str] = []
        self.done = threading.Event()
        self.start()

    def run(self) -> None:
        while not self.done.wait(0.1):
            with suppress(KazooException):
                self.acknowledged.append(self.client.create("/load/n", b"x" * 100, sequence=True, makepath=True))

    def advance(self) -> None:
        goal = len(self.acknowledged) + 3
        wait("more writes", lambda: len(self.acknowledged) >= goal)


def srvr(host: Host) -> str:
    with suppress(OSError), socket.create_connection((host.address, 2181), timeout=5) as connection:
        connection.sendall(b"srvr")
        return connection.makefile().read()
    return ""


def printed_steps(host: Host) -> list[list[Step]]:
    """Returns the steps to Zabra and the steps back."""
    report = host.run(f"set -o pipefail; exec 2>&1; {GUIDE.read_text().split('```sh')[1].split('```')[0]}")
    if host.number == 1:
        print(report, flush=True)
    expect("the password in the output", PASSWORD in report + host.run("zabra migrate check --json"), False)
    parts = report.split("\nThe way back\n")
    return [[Step(" ".join(text.split()), commands) for text, commands in STEP.findall(part)] for part in parts]


def check_findings(host: Host) -> None:
    """Plants one fault at a time beside the tarball's running server, which does not read its file again."""
    host.run(f"printf '%s\\n' 'addauth digest app:{PASSWORD}' 'create -t 3600000 /ttl' | zabra shell -s localhost:2181")
    add = "echo {} >>/opt/zookeeper/conf/zoo.cfg".format
    for fault, section, text in [
        ("chmod u-w /srv/zk/version-2", "blockers", "The user zk cannot use /srv/zk/version-2"),
        (add("serverCnxnFactory=com.example.TlsFactory"), "blockers", "serverCnxnFactory: names a Java class"),
        (add("extendedTypesEnabled=false"), "blockers", "TTL znodes, such as /ttl"),
        (add("extendedTypesEnabled=false"), "blockers", "TTL znodes are enabled on server 2"),
        (add("jute.maxbuffer=5000000"), "differences", "but only 4000000 on server 3"),
    ]:
        host.run(f"cp /opt/zookeeper/conf/zoo.cfg saved.cfg && {fault}")
        report = json.loads(host.attempt("zabra migrate check --json").stdout)
        host.run("cp saved.cfg /opt/zookeeper/conf/zoo.cfg && chmod u+w /srv/zk/version-2")
        if not any(text in finding["text"] for finding in report[section]):
            raise CheckError(f"the {section} lack {text!r}: {report}")


def check_host(host: Host, installation: Installation, product: str) -> None:
    expect(f"Zabra on host {host.number}", "zabra" in srvr(host), product == "zabra")
    expect("the server's user", host.run(f"ps -o user:20= -C {product}").split(), [installation.user])
    if installation.install is install_debian and product == "zabra":
        mode = host.run("stat -c %a /etc/zookeeper/conf/java.env").strip()
        expect(f"the mode of java.env on host {host.number}", mode, "640" if host.number == 3 else "644")
    anonymous = host.attempt("env -u ZABRA_AUTH -u CLIENT_JVMFLAGS zabra shell -s localhost:2181 create /anonymous")
    expect(f"an anonymous write on host {host.number}", anonymous.returncode == 0, False)


def order(text: str, hosts: list[Host]) -> list[Host]:
    if text.startswith("On one server:"):
        return hosts[:1]
    if listed := re.search(r"in the order ([\d, ]+)\.", text):
        return [hosts[int(number) - 1] for number in listed[1].split(", ")]
    return sorted(hosts, key=lambda host: "Mode: leader" in srvr(host))


def run(installation: Installation, hosts: list[Host]) -> None:
    logging.disable()
    for host in hosts:
        host.run("install /mnt/zabra /usr/local/bin")
        host.environment.update([installation.variable])
        installation.install(host)
    wait("ZooKeeper", lambda: all("Mode: " in srvr(host) for host in hosts))
    writers = [Writer(hosts, installation.login) for _ in range(3)]
    if installation.install is install_tarball:
        check_findings(hosts[0])
    plans = {host: printed_steps(host) for host in hosts}
    for direction, product in enumerate(["zabra", "java"]):
        if not plans[hosts[0]][direction]:
            raise CheckError("the output has no steps")
        for number, step in enumerate(plans[hosts[0]][direction]):
            for host in order(step.text, hosts):
                say(f"host {host.number}: {step.text}")
                host.run(plans[host][direction][number].commands.replace("--for 10m", "--for 3s"))
                for writer in writers:
                    writer.advance()
        for host in hosts:
            check_host(host, installation, product)
    for writer in writers:
        writer.done.set()
        writer.join()
        expect("the writer's session", writer.client.client_id[0], writer.session)
    acknowledged = {path for writer in writers for path in writer.acknowledged}
    for host in hosts:
        reader = KazooClient(host.address, **installation.login)
        reader.start(60)
        reader.sync("/load")
        lost = acknowledged - {f"/load/{name}" for name in reader.get_children("/load")}
        expect(f"the writes that host {host.number} has lost", lost, set())
        expect("the anonymous znode", reader.exists("/anonymous"), None)
    say(f"all {len(acknowledged)} acknowledged writes and all sessions survived")
