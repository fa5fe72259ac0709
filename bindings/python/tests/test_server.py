"""Servers inside the program, and the client when they fail."""

from __future__ import annotations

import multiprocessing
import pickle
import signal
import subprocess
import sys
import threading

import pytest

from zabra import Client
from zabra.exceptions import ConnectionClosedError, LockTimeout, NoNodeError, OperationTimeoutError, ServerError
from zabra.server import ZooEnsemble, ZooServer


class Registry(ZooServer):
    """A program that keeps its state in its server, as users write it."""

    def __init__(self) -> None:
        """Nothing is known at first."""
        super().__init__()
        self.heard = threading.Semaphore(0)
        self.events: list[str] = []

    def listen(self) -> None:
        """Notes what happens to services."""
        self.watch = self.register("/services", self.changed, recursive=True)

    def changed(self, event) -> None:
        """Called at each change."""
        self.events.append(f"{event.type} {event.path}")
        self.heard.release()


def test_subclass() -> None:
    """Create, read, change, delete, register, cancel."""
    with Registry() as registry:
        registry.listen()
        assert registry.create("/services/web", "one") == "/services/web"
        assert registry.get_data("/services/web") == b"one"
        assert registry.set_data("/services/web", "two").version == 1
        registry.delete("/services/web")
        for _ in range(4):
            assert registry.heard.acquire(timeout=20)
        assert registry.events == [
            "CREATED /services",
            "CREATED /services/web",
            "CHANGED /services/web",
            "DELETED /services/web",
        ]
        registry.cancel(registry.watch)
        registry.create("/services/mail")
        assert not registry.heard.acquire(timeout=0.3)
        with pytest.raises(NoNodeError, match="/services/web"):
            registry.get_data("/services/web")


def test_forked_processes_end(zabra_server, zabra_client) -> None:
    """A server keeps its own program from ending, and no other; the end of a child leaves it alone."""
    child = multiprocessing.get_context("fork").Process(target=int)
    child.start()
    child.join(20)
    ended = child.exitcode
    child.kill()
    assert ended == 0
    assert zabra_client.exists("/")


def test_forked_processes_have_their_own_sessions(zabra_server, zabra_client) -> None:
    """As the workers of multiprocessing or of a web server do, whose parent has used a client."""
    lock = zabra_client.Lock("/lock")
    lock.acquire()

    def work() -> None:
        assert not lock.is_held and not lock.release()
        with Client(zabra_server.connect_string) as own:
            heard = threading.Event()
            own.exists("/child", watch=lambda event: heard.set())
            with pytest.raises(ConnectionClosedError, match="in this process"):
                zabra_client.get("/")
            with zabra_client:
                zabra_client.create("/child")
            assert heard.wait(60)

    heard = threading.Event()
    zabra_client.exists("/parent", watch=lambda event: heard.set())
    zabra_client.create("/parent", ephemeral=True)
    assert heard.wait(60)
    child = multiprocessing.get_context("fork").Process(target=work)
    child.start()
    child.join(60)
    ended = child.exitcode
    child.kill()
    assert ended == 0
    assert zabra_client.exists("/child") and zabra_client.exists("/parent") and lock.release()


def test_lock_and_membership_that_nobody_keeps(zabra_client) -> None:
    """They last as long as the session, as kazoo's do."""
    zabra_client.Lock("/lock").acquire()
    zabra_client.Party("/party", "me").join()
    with pytest.raises(LockTimeout):
        zabra_client.Lock("/lock").acquire(timeout=0.3)
    assert list(zabra_client.Party("/party")) == ["me"]


def test_watch_that_nobody_keeps(zabra_client) -> None:
    """It goes on though the result of `add_watch` is thrown away."""
    heard = threading.Event()
    zabra_client.add_watch("/w", lambda event: heard.set())
    zabra_client.create("/w")
    assert heard.wait(60)


def test_expiry(zabra_server, zabra_client) -> None:
    """As the README has it: the very next request is one of the next session."""
    zabra_client.create("/alive", ephemeral=True)
    zabra_server.expire(zabra_client)
    assert zabra_client.exists("/alive") is None


def test_address_and_port() -> None:
    """A name does for an address, and what is no port is told."""
    with ZooServer(address="localhost") as server:
        assert server.client.exists("/")
    with pytest.raises(ValueError, match="70000"):
        ZooServer(port=70000)


def test_other_hosts(zabra_server) -> None:
    """They count for later sessions, too, and cannot move the client to another part of the tree."""
    with ZooServer() as first:
        client = Client(first.connect_string)
        client.set_hosts([zabra_server.connect_string])
        with client:
            client.create("/here")
    assert zabra_server.client.exists("/here")
    with pytest.raises(ValueError, match="different chroot"):
        client.set_hosts(f"{zabra_server.connect_string}/app")


def test_kazoos_exceptions(zabra_client) -> None:
    """Programs catch what they caught before, also from another process."""
    import kazoo.exceptions
    from kazoo.handlers.threading import KazooTimeoutError

    with pytest.raises(kazoo.exceptions.NoNodeError) as caught:
        zabra_client.get("/none")
    assert isinstance(caught.value, NoNodeError)
    sent = pickle.loads(pickle.dumps(caught.value))
    assert isinstance(sent, kazoo.exceptions.NoNodeError)
    assert (str(sent), sent.outcome) == (str(caught.value), "did not happen")
    with pytest.raises(KazooTimeoutError):
        Client("127.0.0.1:1").start(timeout=0.1)


def test_data_stays(tmp_path) -> None:
    """A directory outlives its server."""
    with ZooServer(data_dir=tmp_path) as server:
        server.create("/kept", "yes")
    with pytest.raises(ServerError, match="start"):
        _ = server.connect_string
    with ZooServer(data_dir=tmp_path) as server:
        assert server.get_data("/kept") == b"yes"


def test_failures(zabra_server, zabra_client) -> None:
    """A killed server, a cut connection, an expired session."""
    states: list[str] = []
    lost = threading.Event()
    zabra_client.add_listener(lambda state: states.append(state) or (lost.set() if state == "LOST" else None))
    zabra_client.create("/mine", ephemeral=True)
    zabra_server.kill()
    zabra_server.restart()
    zabra_client.retry(zabra_client.sync, "/")
    assert zabra_client.exists("/mine")
    zabra_server.expire(zabra_client)
    assert lost.wait(20)
    assert zabra_client.exists("/mine") is None
    assert "SUSPENDED" in states


def test_ensemble(zabra_ensemble) -> None:
    """The leader dies, the data stays."""
    with Client(zabra_ensemble.connect_string) as client:
        client.create("/kept", b"yes")
        leader = zabra_ensemble.leader()
        zabra_ensemble.kill(leader)
        assert zabra_ensemble.leader() != leader
        with Client(zabra_ensemble.connect_string) as other:
            other.sync("/")
            assert other.get("/kept")[0] == b"yes"


def test_reconfig_outlives_a_restart() -> None:
    """Embedded servers record the new members as other servers do."""
    with ZooEnsemble(3, observers=1, settings={"reconfigEnabled": "true", "skipACL": "yes"}) as ensemble:
        first = ensemble.connect_string.split(",")[0]
        with Client(first) as client:
            members, _ = client.reconfig(None, "4", None)
        assert b"server.3=" in members and b"server.4=" not in members
        ensemble.kill(0)
        ensemble.restart(0)
        with Client(first) as client:
            assert client.get("/zookeeper/config")[0] == members


def test_no_server(zabra_server) -> None:
    """The error says what stood in the way."""
    address = zabra_server.connect_string
    zabra_server.stop()
    with pytest.raises(OperationTimeoutError, match="no session within 2 s: .*refused"):
        Client(address).start(timeout=2)


def _start(program: str) -> subprocess.Popen[str]:
    """Starts a program that hears Ctrl-C, also where the tests run in the background, which ignores it."""
    return subprocess.Popen(
        [sys.executable, "-c", program],
        stdout=subprocess.PIPE,
        stderr=subprocess.PIPE,
        text=True,
        preexec_fn=lambda: signal.signal(signal.SIGINT, signal.SIG_DFL),
    )


def test_program_goes_on_until_interrupted() -> None:
    """A program that only starts a server serves on behind its last line."""
    program = """
import threading, time
from zabra.server import ZooServer, _changed
server = ZooServer(port=0).start()
def tell():
    # Until the program has come to its end, and waits for the server.
    while not _changed._waiters:
        time.sleep(0.01)
    print(server.connect_string, flush=True)
threading.Thread(target=tell, daemon=True).start()
"""
    running = _start(program)
    assert running.stdout is not None
    with Client(running.stdout.readline().strip()) as client:
        assert client.create("/here") == "/here"
        running.send_signal(signal.SIGINT)
        _, errors = running.communicate(timeout=60)
    assert (running.returncode, errors) == (0, "")


def test_program_that_is_interrupted_at_work_ends() -> None:
    """Its server does not keep it."""
    program = """
import time
from zabra.server import ZooServer
ZooServer(port=0).start()
print("working", flush=True)
# If a thread of the server gets the signal, Python raises KeyboardInterrupt only after the current sleep.
for _ in range(3000):
    time.sleep(0.1)
"""
    running = _start(program)
    assert running.stdout is not None
    assert running.stdout.readline() == "working\n"
    running.send_signal(signal.SIGINT)
    _, errors = running.communicate(timeout=60)
    assert "KeyboardInterrupt" in errors
