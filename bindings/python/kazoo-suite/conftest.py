"""Makes kazoo's tests use Zabra's client and servers. `run` copies this file into kazoo's source tree."""

import fnmatch
import functools
import importlib
import subprocess
import sys
import tempfile
import types
from pathlib import Path

import kazoo.client
import pytest
from kazoo.protocol.connection import _CONNECTION_DROP, _SESSION_EXPIRED

import zabra
from zabra.server import ZooEnsemble

RECIPES = {
    "barrier": ["Barrier", "DoubleBarrier"],
    "counter": ["Counter"],
    "election": ["Election"],
    "lease": ["NonBlockingLease", "MultiNonBlockingLease"],
    "lock": ["Lock", "ReadLock", "WriteLock", "Semaphore"],
    "partitioner": ["SetPartitioner"],
    "party": ["Party", "ShallowParty"],
    "queue": ["Queue", "LockingQueue"],
    "watchers": ["ChildrenWatch", "DataWatch"],
    "cache": [],
}
CLIENT_TESTS_WITHOUT_SERVERS = ("TestClientConstructor", "TestSessionCallbacks")


class Member:
    """One server of a `Cluster`."""

    def __init__(self, cluster, number):
        """The server runs after the cluster's `start`."""
        self.cluster, self.number, self.running = cluster, number, False

    @property
    def address(self):
        """The client port, which also accepts TLS."""
        return self.cluster.ensemble.connect_string.split(",")[self.number]

    secure_address = address

    def run(self):
        """Starts the server again."""
        if not self.running:
            self.cluster.ensemble.restart(self.number)
            self.running = True

    def stop(self):
        """Stops the server and keeps its data."""
        self.running = False
        self.cluster.ensemble.kill(self.number)


class Cluster(list):
    """An ensemble in this process, in place of the Java servers that kazoo's harness starts."""

    current = None

    def __init__(self, size, configuration_entries, java_system_properties, jaas_config, **_java):
        """Takes the settings that the harness gives to ZooKeeper."""
        super().__init__(Member(self, number) for number in range(size))
        self.directory = tempfile.TemporaryDirectory()
        self.files = Path(self.directory.name)
        for name in ("server", "client"):
            command = f"openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:prime256v1 -nodes -subj /CN={name}"
            command += f" -addext subjectAltName=IP:127.0.0.1 -keyout {name}.key -out {name}.crt"
            subprocess.run(command.split(), cwd=self.files, check=True, capture_output=True)
        (self.files / "server.pem").write_bytes(self._read("server.key") + self._read("server.crt"))
        lines = [*configuration_entries, *(flag.removeprefix("-D") for flag in java_system_properties)]
        settings = {
            **dict(line.split("=", 1) for line in lines),
            "readonlymode.enabled": "true",
            "authProvider.1": "org.apache.zookeeper.server.auth.SASLAuthenticationProvider",
            "client.portUnification": "true",
            "ssl.keyStore.location": self.files / "server.pem",
            "ssl.trustStore.location": self.files / "client.crt",
            "ssl.trustStore.type": "PEM",
        }
        if jaas_config:
            (self.files / "jaas.conf").write_text(jaas_config)
            settings["java.security.auth.login.config"] = self.files / "jaas.conf"
        self.ensemble = ZooEnsemble(size, settings=settings)

    def _read(self, name):
        return (self.files / name).read_bytes()

    def start(self):
        """Starts new servers without data."""
        self.terminate()
        self.ensemble.start()
        Cluster.current = self
        for member in self:
            member.running = True

    def terminate(self):
        """Stops all servers."""
        self.ensemble.stop()
        for member in self:
            member.running = False

    def get_logs(self):
        """Embedded servers have no log files."""
        return []

    def get_ssl_client_configuration(self):
        """The client's PEM files."""
        names = {"client_key": "client.key", "client_cert": "client.crt", "ca_cert": "server.crt"}
        return {key: self._read(name) for key, name in names.items()}


class Client(zabra.KazooClient):
    """Adds the one private method through which kazoo's harness injects faults."""

    def _call(self, fault, _result):
        """Has the servers break the connection or end the session. kazoo only simulates both inside its client."""
        servers = Cluster.current.ensemble.native
        inject = {_CONNECTION_DROP: servers.cut, _SESSION_EXPIRED: servers.expire}[fault]
        inject(self.client_id[0]).wait()


def pytest_addoption(parser):
    """Adds `--recipes`."""
    parser.addoption("--recipes", choices=["zabra", "kazoo"], required=True, help="whose classes client.Lock() etc. return")


def pytest_configure(config):
    """Replaces the client and the servers before any test module imports them."""
    kazoo.client.KazooClient = Client
    sys.modules["kazoo.testing.common"] = types.SimpleNamespace(ZookeeperCluster=Cluster)
    if config.getoption("recipes") == "kazoo":
        for module, names in RECIPES.items():
            for name in names:
                recipe = getattr(importlib.import_module(f"kazoo.recipe.{module}"), name)
                setattr(Client, name, functools.partialmethod(lambda *args, _recipe, **kw: _recipe(*args, **kw), _recipe=recipe))
        # TreeCache is tested with the first handler that can be imported, which was gevent's in the first pass.
        sys.modules["kazoo.handlers.gevent"] = sys.modules["kazoo.handlers.eventlet"] = None


def read_expectations(path):
    """Yields the outcome, the passes, the test pattern and the reason of each entry."""
    reason = ""
    for line in path.read_text().splitlines():
        if line.startswith("## "):
            reason = line[3:]
        elif line and not line.startswith("#"):
            yield *line.split(), reason


def pytest_collection_modifyitems(config, items):
    """Keeps the tests that use a client, and marks the expected failures."""
    from kazoo.testing import KazooTestHarness

    recipes = config.getoption("recipes")

    def is_selected(item):
        if recipes == "kazoo" and item.path.stem.removeprefix("test_") not in RECIPES:
            return False
        return item.cls is not None and (
            issubclass(item.cls, KazooTestHarness) or item.cls.__name__ in CLIENT_TESTS_WITHOUT_SERVERS
        )

    config.hook.pytest_deselected(items=[item for item in items if not is_selected(item)])
    items[:] = filter(is_selected, items)
    for outcome, passes, pattern, reason in read_expectations(Path(__file__).with_name("expected-failures.txt")):
        if passes not in (recipes, "both"):
            continue
        matches = [item for item in items if fnmatch.fnmatchcase(f"{item.cls.__name__}::{item.name}", pattern)]
        if not matches:
            raise pytest.UsageError(f"expected-failures.txt: no test matches {pattern}; correct or remove the entry")
        options = {"fails": {"strict": True}, "races": {"strict": False}, "hangs": {"run": False}}[outcome]
        for item in matches:
            item.add_marker(pytest.mark.xfail(reason=reason, **options))
