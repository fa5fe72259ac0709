"""A member of the ensemble: its installation, and what its operator knows about it."""

import os
from abc import ABC, abstractmethod
from collections.abc import Mapping
from enum import StrEnum
from pathlib import Path
from typing import Any

from applications.rig.checks import CheckError, expect, wait
from applications.rig.install import REPOSITORY

from .hosts import ENVIRONMENT, Host, Login, Process
from .terminal import SHELL

GUIDE = REPOSITORY / "docs/start/migrate.md"
PASSWORD = "hunter2"
SMALL_JVM = "-Xms64m -Xmx128m -XX:TieredStopAtLevel=1 -XX:+UseSerialGC"
DIGEST_FLAGS = (
    f"{SMALL_JVM} -Dzookeeper.enforce.auth.enabled=true -Dzookeeper.enforce.auth.schemes=digest "
    f"-Dzookeeper.extendedTypesEnabled=true -Djute.maxbuffer=4000000 -Dzookeeper.ssl.keyStore.password={PASSWORD}"
)
# The limits are long enough for a busy machine.
TIMEOUTS = ["tickTime=500", "initLimit=120", "syncLimit=60", "maxSessionTimeout=120000"]
SERVERS = [f"server.{number}=10.81.0.{number}:2888:3888" for number in (1, 2, 3)]
SETTINGS = "\n".join([*TIMEOUTS, "clientPort=2181", *SERVERS])
LOGBACK = '<configuration><root level="WARN"/></configuration>'
UID = 1815


class Flag(StrEnum):
    """The traits that combine with every launcher."""

    # The directories of Zabra, of ZooKeeper and of the data are symbolic links.
    SYMLINKED = "symlinked"
    # The operator is the server's user, who has no home directory.
    HOMELESS = "homeless"
    # Another voter is down when the operator first pastes a step that replaces this server.
    MEMBER_DOWN = "member-down"


class Product(StrEnum):
    """The values are the names of the processes."""

    ZABRA = "zabra"
    ZOOKEEPER = "java"


class Member(ABC):
    """Every member requires a login, through JVM flags outside `zoo.cfg`."""

    init_system = "systemd"
    user = "zk"
    # The variable that the steps ask for, and the same login as arguments of KazooClient.
    variable = ("ZABRA_AUTH", f"digest:app:{PASSWORD}")
    client_login: Mapping[str, Any] = {"auth_data": [("digest", f"app:{PASSWORD}")]}

    def __init__(self, host: Host, flags: frozenset[Flag] = frozenset()) -> None:
        self.host = host
        self.flags = flags
        self.uid = UID
        # The product that the launcher must start.
        self.product = Product.ZOOKEEPER
        # The output of `zabra migrate check`.
        self.report = ""

    def __str__(self) -> str:
        return f"host {self.host.number}"

    @abstractmethod
    def install(self) -> None:
        """Installs ZooKeeper on the booted host, and starts it."""

    @abstractmethod
    def start(self) -> None:
        """Starts the server and its dependent services through the launcher."""

    @abstractmethod
    def stop(self) -> None:
        """Stops the server, so that the launcher does not start it again."""

    def restart(self) -> None:
        self.stop()
        self.start()

    def set_up(self) -> None:
        self.host.boot(self.init_system)
        if Flag.SYMLINKED in self.flags:
            self.host.run("install -D /mnt/zabra /opt/zabra-1/bin/zabra && ln -s zabra-1 /opt/zabra")
        else:
            self.host.run("install /mnt/zabra /usr/local/bin")
        self.install()

    def add_user(self) -> None:
        """Creates the server's user and `/srv/zk`."""
        data = "/srv/disk/zk" if Flag.SYMLINKED in self.flags else "/srv/zk"
        self.host.run(
            f"groupadd -g {UID} {self.user} && useradd -M -d /nonexistent -u {UID} -g {UID} {self.user} && "
            f"install -d -o {self.user} {data} && echo {self.host.number} >{data}/myid"
        )
        if Flag.SYMLINKED in self.flags:
            self.host.run("ln -s disk/zk /srv/zk")
        if Flag.HOMELESS in self.flags:
            self.host.write("/etc/sudoers.d/operator", f"{self.user} ALL=NOPASSWD: ALL", "440")

    @property
    def operator(self) -> Login:
        environment = dict([*ENVIRONMENT.items(), self.variable])
        if Flag.HOMELESS in self.flags:
            environment |= {"HOME": "/nonexistent", "PATH": "/usr/local/bin:/usr/bin:/bin"}
        if Flag.SYMLINKED in self.flags:
            environment["PATH"] += ":/opt/zabra/bin"
        return Login(self.uid if Flag.HOMELESS in self.flags else 0, environment)

    def shell(self) -> list[str]:
        """Returns the command of the operator's shell, for use after `Host.enter`."""
        return [*self.host.become(self.operator), *SHELL]

    def read_report(self, options: str) -> None:
        command = GUIDE.read_text().split("```sh")[1].split("```")[0].replace("check", f"check {options}")
        if Flag.HOMELESS in self.flags:
            command = command.split("|")[0]
        self.report = self.host.run(f"set -o pipefail; exec 2>&1; {command}", self.operator)
        json = self.host.run("zabra migrate check --json", self.operator)
        expect("the password in the output", PASSWORD in self.report + json, False)

    def follow(self, instructions: str, product: Product) -> None:
        """Does the part of a step that is not a command."""
        raise CheckError(f"the step on {self} has no commands for its launcher: {instructions}")

    def upgrade(self) -> None:
        """Moves the link to a new release, and deletes the old release."""
        self.host.run("cd /opt && cp -al zabra-1 zabra-2 && ln -sfn zabra-2 zabra && rm -r zabra-1")

    def servers(self) -> list[Process]:
        return self.host.processes(*Product)

    def signal_servers(self, number: int) -> None:
        """Returns when the servers have ended."""
        servers = self.servers()
        for server in servers:
            os.kill(server.pid, number)
        wait(f"the server on {self} to end", lambda: not set(servers) & set(self.servers()))

    def wait_until_serving(self) -> None:
        answer = wait(f"the server on {self}", lambda: (text := self.host.srvr()) * ("Mode: " in text))
        expect(f"the product on {self}", (Product.ZABRA if "zabra" in answer else Product.ZOOKEEPER), self.product)

    def verify(self) -> None:
        """Checks the host between two steps."""
        expect(f"a serving member on {self}", "Mode: " in self.host.srvr(), True)
        self.wait_until_serving()
        servers = [(server.name, server.uid) for server in self.servers()]
        expect(f"the servers on {self} and their users", servers, [(self.product.value, self.uid)])

    def path(self, name: str) -> Path:
        """Translates a path in the operator's shell into one for this process."""
        return Path(f"/proc/{self.host.init}/root{name.replace('~', self.operator.environment['HOME'])}")

    def state(self) -> set[str]:
        """Describes the processes and the files that a refused step must not change."""
        state = {str(process) for process in self.host.processes(*Product, "kafka")}
        for top in (self.host.upper, self.host.directory / "volumes"):
            for directory, directories, files in os.walk(top):
                directories[:] = set(directories) - {"version-2", "log", "logs"}
                state.add(directory)
                for file in (Path(directory, name) for name in files if not name.endswith(".out")):
                    status = file.lstat()
                    state.add(f"{file} {status.st_mode:o} {status.st_uid} {status.st_mtime_ns}")
        return state
