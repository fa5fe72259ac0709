"""Three servers with the timeouts of ZooKeeper's sample configuration."""

import base64
import json
import os
import re
import socket
import subprocess
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from pykit.ensemble import Server, harness, member

from .checks import CheckError, UnavailableError, expect, say, wait

SERVERS = "zk1:2181,zk2:2181,zk3:2181"
HOSTS = "127.0.0.1 localhost\n127.0.1.1 zk1\n127.0.1.2 zk2\n127.0.1.3 zk3\n"
JAAS_PROPERTY = "java.security.auth.login.config"
SUPER_USER = "admin"


class FirstStartDone(BaseException):
    """Ends a scenario that only has to start. Like SystemExit, it is not an error."""


@dataclass(frozen=True)
class Znode:
    data: bytes
    owner: str | None


def ask(n: int, word: str) -> str:
    try:
        with socket.create_connection((f"zk{n}", 2181), timeout=10) as connection:
            connection.sendall(word.encode())
            return connection.makefile().read()
    except OSError as error:
        raise UnavailableError(f"zk{n}: {error}") from error


def password(user: str) -> str:
    return f"{user}-secret"


class Ensemble:
    def __init__(self, kind: str, home: Path, settings: dict[str, str], sasl_users: Sequence[str]) -> None:
        """`kind` is "zabra", "zookeeper", or "migrate" for ZooKeeper servers that `disrupt` replaces with Zabra.

        With "first-start", the servers are Zabra, and `disrupt` ends the scenario instead of killing them.
        With `sasl_users`, the servers accept their logins, and that of a super user.
        """
        self._kind = kind
        self._home = home
        self._config: dict[str, str | None] = {
            # None removes the harness's value, which leaves the server's default.
            "maxClientCnxns": None,
            "tickTime": "2000",
            **{f"server.{n}": f"zk{n}:2888:3888" for n in (1, 2, 3)},
            **settings,
            "4lw.commands.whitelist": f"cons,{settings.get('4lw.commands.whitelist', 'srvr')}",
        }
        self._properties: dict[str, Path] = {}
        if sasl_users:
            users = {f"user_{user}": password(user) for user in (*sasl_users, SUPER_USER)}
            self._properties[JAAS_PROPERTY] = self._write_jaas("servers", "Server", users)
            self._config["authProvider.1"] = "org.apache.zookeeper.server.auth.SASLAuthenticationProvider"
            self._config["superUser"] = SUPER_USER
        self._seen: dict[str, Znode] = {}
        self._members = {n: self._start(n, is_zabra=kind in ("zabra", "first-start")) for n in (1, 2, 3)}
        self._leader()

    def _write_jaas(self, name: str, section: str, options: dict[str, str]) -> Path:
        path = self._home / f"{name}.jaas"
        module = "org.apache.zookeeper.server.auth.DigestLoginModule"
        settings = " ".join(f'{key}="{value}"' for key, value in options.items())
        path.write_text(f"{section} {{ {module} required {settings}; }};\n")
        return path

    def sasl_option(self, user: str) -> str:
        """Returns the JVM option with which a client logs in as one of the SASL users."""
        path = self._home / f"{user}.jaas"
        if not path.exists():
            self._write_jaas(user, "Client", {"username": user, "password": password(user)})
        return f"-D{JAAS_PROPERTY}={path}"

    def zabra(self, *words: str, sasl_user: str | None = SUPER_USER) -> subprocess.CompletedProcess[str]:
        """Runs a command of `zabra` against the ensemble. It logs in only if the servers have SASL users."""
        flags = self.sasl_option(sasl_user) if sasl_user and self._properties else ""
        env = {**os.environ, "ZABRA_SERVER": SERVERS, "CLIENT_JVMFLAGS": flags}
        return subprocess.run([harness.zabra_binary(), *words], capture_output=True, text=True, timeout=60, env=env)

    def _start(self, n: int, is_zabra: bool) -> Server:
        config = {**self._config, "clientPortAddress": f"zk{n}"}
        server = member("zabra" if is_zabra else "genuine", n, config, self._home / f"server{n}", port=2181)
        server.properties.update(self._properties)
        server.log_path = self._home / f"server{n}.log"
        return server.start(wait=False)

    def _leader(self) -> int:
        """Waits until all members are serving, and returns the leader's id."""

        def find() -> int | None:
            for server in self._members.values():
                if reason := server.died():
                    raise CheckError(reason)
            replies = {n: ask(n, "srvr") for n in self._members}
            leaders = [n for n, reply in replies.items() if "Mode: leader" in reply]
            return leaders[0] if leaders and all("Mode:" in reply for reply in replies.values()) else None

        return wait("all three servers to serve", find)

    def disrupt(self, advance: Callable[[], object], kept: str | None = None) -> None:
        """Kills the leader and then each other member, so that every client loses its connection at least once.

        `advance` waits for the application to make progress. It runs while each member is down.
        The ephemeral znodes whose paths match the regular expression `kept` must keep their sessions.
        """

        def owners() -> dict[str, str]:
            tree = self.tree()
            return {path: node.owner for path, node in tree.items() if node.owner and kept and re.match(kept, path)}

        before = owners()
        expect(f"ephemeral znodes match {kept}", bool(before), bool(kept))
        if self._kind == "first-start":
            advance()
            raise FirstStartDone
        if self._kind == "migrate":
            leader = self._leader()
            for n in sorted(self._members, key=lambda n: n == leader):
                self._members[n].stop()
                self._members[n] = self._start(n, is_zabra=True)
                self._leader()
                advance()
                say(f"replaced ZooKeeper with Zabra on server {n}")
        leader = self._leader()
        for n in sorted(self._members, key=lambda n: n != leader):
            role = "the leader" if n == self._leader() else "a follower"
            self._members[n].kill()
            say(f"killed server {n}, {role}")
            advance()
            self._members[n] = self._start(n, is_zabra=self._kind != "zookeeper")
        self._leader()

        # The znodes of a client that never reconnects would also remain, for a whole session timeout.
        def have_reconnected() -> bool:
            connections = "".join(ask(n, "cons") for n in self._members)
            return all(f"sid={session}," in connections for session in before.values())

        wait("the sessions that own these znodes to reconnect", have_reconnected)
        expect("ephemeral znodes and their sessions after the kills", owners(), before)

    def tree(self, root: str = "/") -> dict[str, Znode]:
        """Reads a subtree, and remembers its znodes for `check_guide`."""

        def export() -> Any:
            result = self.zabra("shell", "export", root)
            if result.returncode:
                raise UnavailableError(result.stderr)
            return json.loads(result.stdout)

        tree = {}
        for node in wait(f"an export of {root}", export)["nodes"]:
            data = base64.b64decode(node["dataBase64"]) if "dataBase64" in node else (node["data"] or "").encode()
            tree[node["path"]] = Znode(data, node.get("ephemeralOwner"))
        self._seen |= tree
        return tree

    def check_guide(self, guide: Path, application: str) -> None:
        """Checks that each znode in the application's section has existed, with the type that the table states."""
        self.tree()
        listing = (f"{path} {len(node.data)} bytes {node.owner or ''}\n" for path, node in self._seen.items())
        (self._home / "znodes.txt").write_text("".join(sorted(listing)))
        sections = guide.read_text().split("\n## ")
        section = next((text for text in sections if text.lower().startswith(f"{application}\n")), "")
        rows = re.findall(r"(?m)^\| `(/\S*)` \| (\w+) \|", section)
        if not rows:
            raise CheckError(f"{guide} has no table of znodes for {application}")
        for path, kind in rows:
            pattern = re.sub(r"<\w+>", "[^/]+", re.escape(path))
            found = [node for name, node in self._seen.items() if re.fullmatch(pattern, name)]
            if {"ephemeral" if node.owner else "persistent" for node in found} != {kind}:
                raise CheckError(f"{guide} lists {path} as {kind}, which does not match znodes.txt")
        say(f"found the {len(rows)} znodes that the guide lists")
