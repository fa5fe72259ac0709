"""Parts of kazoo's interface that kazoo's own suite does not test, or tests only through private attributes."""

import ast
import datetime
import logging
import subprocess
import sys
import threading
import time
from queue import SimpleQueue

import kazoo.client
import kazoo.exceptions
import kazoo.retry
import pytest
from kazoo.handlers.threading import SequentialThreadingHandler
from kazoo.recipe.cache import TreeCache, TreeEvent
from kazoo.recipe.lock import Lock
from kazoo.recipe.watchers import ChildrenWatch, DataWatch

import zabra
from zabra.exceptions import CancelledError, ConnectionClosedError, LockTimeout, LostError
from zabra.security import CREATOR_ALL_ACL, make_digest_acl


@pytest.fixture(params=["kazoo", "Client", "KazooClient"])
def connect(request, zabra_server):
    """Starts clients of each class in turn. kazoo's is the oracle."""
    clients = []

    def start(**arguments):
        kind = kazoo.client.KazooClient if request.param == "kazoo" else getattr(zabra, request.param)
        clients.append(kind(zabra_server.connect_string, **arguments))
        clients[-1].start(60)
        return clients[-1]

    yield start
    for client in clients:
        client.stop()
        client.close()


def wait_until(condition):
    """Polls a condition for up to a minute."""
    deadline = time.monotonic() + 60
    while not condition():
        assert time.monotonic() < deadline
        time.sleep(0.01)


def test_async_methods(connect):
    """Requests are executed in the order of the calls."""
    client, versions = connect(), SimpleQueue()
    client.create_async("/a")
    for _ in range(200):
        client.set_async("/a", b"x").rawlink(lambda result: versions.put(result.get().version))
    last = client.get_async("/a")
    assert sorted(versions.get(timeout=60) for _ in range(200)) == list(range(1, 201))
    assert last.get(timeout=60)[1].version == 200 and last.successful()
    assert client.last_zxid >= last.value[1].mzxid
    missing = client.get_children_async("/none")
    assert missing.wait(60) and isinstance(missing.exception, kazoo.exceptions.NoNodeError) and missing.exception.code == -101
    assert client.get_acls_async("/a").get()[0][0].acl_list == ["ALL"]
    assert (client.sync_async("/a").get(), client.delete_async("/a").get(), client.exists_async("/a").get()) == ("/a", True, None)
    transaction = client.transaction()
    transaction.create("/b")
    transaction.check("/none", 0)
    assert [type(one).__name__ for one in transaction.commit_async().get()] == ["RolledBackError", "NoNodeError"]
    client.stop()
    assert isinstance(client.get_async("/").exception, kazoo.exceptions.ConnectionClosedError)
    assert client.start_async().wait(60) and client.client_state == "CONNECTED"


def test_handler_logger_and_command(connect, caplog):
    """The given objects are the ones in use."""
    handler = SequentialThreadingHandler()
    client = connect(handler=handler, logger=logging.getLogger("mine"))
    assert client.handler is handler and handler.running
    assert client.command(b"ruok") == "imok" and client.server_version() >= (3, 9)
    client.add_listener(lambda state: 1 / 0)
    client.stop()
    assert not handler.running
    assert [record.name for record in caplog.records if record.exc_info] == ["mine"]


@pytest.mark.parametrize("policy", [dict, kazoo.retry.KazooRetry])
def test_command_retry(connect, policy):
    """The limit applies, and kazoo's exceptions are understood."""
    calls = []

    def fail():
        calls.append(None)
        raise kazoo.retry.ForceRetryError

    with pytest.raises(kazoo.retry.RetryFailedError):
        connect(command_retry=policy(max_tries=3, delay=0.001)).retry(fail)
    assert len(calls) == 3


def test_connection_retry_gives_up(connect, zabra_server):
    """The client ends up closed, long before its session could expire."""
    client = connect(timeout=100, connection_retry={"max_tries": 2, "delay": 0.01})
    zabra_server.kill()
    wait_until(lambda: client.client_state == "CLOSED")
    with pytest.raises(kazoo.exceptions.ConnectionClosedError):
        client.get("/")


def test_client_id_continues_a_session(connect, zabra_server):
    """The new client owns the ephemeral nodes of a process that has died."""
    program = f"""
import os, zabra
client = zabra.Client({zabra_server.connect_string!r}, timeout=100)
client.start(60)
client.create("/mine", ephemeral=True)
print(client.client_id, flush=True)
os._exit(0)
"""
    ticket = ast.literal_eval(subprocess.check_output([sys.executable, "-c", program], text=True))
    client = connect(client_id=ticket)
    assert client.client_id == ticket and client.exists("/mine").ephemeralOwner == ticket[0]


def test_requests_wait_for_the_next_connection(connect, zabra_server):
    """A request that is made while suspended is sent when the session is back."""
    client = connect(timeout=100)
    zabra_server.kill()
    wait_until(lambda: client.state == "SUSPENDED")
    result = client.create_async("/queued")
    assert not result.ready()
    zabra_server.restart()
    assert result.get(timeout=60) == "/queued"


def test_stop_fails_waiting_requests(zabra_server, zabra_client):
    """No result stays open."""
    zabra_server.kill()
    wait_until(lambda: not zabra_client.connected)
    result = zabra_client.get_async("/")
    zabra_client.stop()
    assert isinstance(result.exception, ConnectionClosedError)


def test_chroot_can_be_assigned(connect):
    """Programs create their root and then move into it."""
    client = connect()
    client.ensure_path("/app")
    client.chroot = "/app"
    assert client.create("/a") == "/a" and connect().exists("/app/a")
    assert client.unchroot("/app/a") == "/a"


def test_hosts_and_auth_data(connect, zabra_server):
    """They show the current settings, and credentials can be assigned before a start."""
    client = connect()
    client.stop()
    assert client.hosts == [("127.0.0.1", zabra_server.port)]
    client.set_hosts(f"localhost:{zabra_server.port}")
    client.auth_data = {("digest", "ann:secret")}
    client.start(60)
    assert client.hosts == [("localhost", zabra_server.port)]
    assert client.get_acls(client.create("/own", acl=CREATOR_ALL_ACL))[0][0].id.scheme == "digest"


def test_kazoos_recipe_classes(connect, zabra_server):
    """They also follow their nodes into the next session."""
    client, data, children, cached = connect(), SimpleQueue(), SimpleQueue(), SimpleQueue()
    client.create("/app", b"1")
    DataWatch(client, "/app", lambda value, stat: data.put(value))
    ChildrenWatch(client, "/app", children.put)
    cache = TreeCache(client, "/app")
    cache.listen(lambda event: event.event_type == TreeEvent.NODE_ADDED and cached.put(event.event_data.path))
    cache.start()
    assert (data.get(timeout=60), children.get(timeout=60), cached.get(timeout=60)) == (b"1", [], "/app")
    zabra_server.expire(client)
    wait_until(lambda: client.connected)
    with Lock(client, "/lock"):
        client.set("/app", b"2")
        client.create("/app/a")
    assert (data.get(timeout=60), children.get(timeout=60), cached.get(timeout=60)) == (b"2", ["a"], "/app/a")
    cache.close()


def test_persistent_lock(connect):
    """It outlives its session and excludes both kinds of contender."""
    holder, other = connect(), connect()
    assert holder.Lock("/lock").acquire(ephemeral=False)
    holder.stop()
    assert not other.Lock("/lock").acquire(blocking=False)
    with pytest.raises(kazoo.exceptions.LockTimeout):
        other.Lock("/lock").acquire(timeout=0.1, ephemeral=False)
    assert len(other.get_children("/lock")) == 1
    lock = other.Lock("/free")
    assert lock.acquire(ephemeral=False) and lock.release() and other.get_children("/free") == []


def test_recipes_are_shared_with_kazoo(connect, zabra_server):
    """Queue items, leases and partitions of one client are respected by kazoo's."""
    client, other = connect(), kazoo.client.KazooClient(zabra_server.connect_string)
    other.start(60)
    queue, theirs = client.LockingQueue("/queue"), other.LockingQueue("/queue")
    queue.put_all([b"1", b"2"])
    assert (queue.get(), theirs.get(60), queue.consume(), theirs.release(), queue.get()) == (b"1", b"2", True, True, b"2")
    hour = datetime.timedelta(hours=1)
    assert client.NonBlockingLease("/a", hour, "one") and not other.NonBlockingLease("/a", hour, "two")
    assert other.NonBlockingLease("/b", hour, "two") and not client.NonBlockingLease("/b", hour, "one")
    members = [
        one.SetPartitioner("/set", range(4), identifier=name, time_boundary=0.1) for name, one in [("a", client), ("b", other)]
    ]

    def is_divided():
        for member in members:
            if member.release:
                member.release_set()
        return all(member.acquired for member in members) and [list(member) for member in members] == [[0, 2], [1, 3]]

    wait_until(is_divided)
    for member in members:
        member.finish()
    other.stop()


def test_cancel_leaves_the_queue_of_a_lock(zabra_client):
    """The lock can be acquired afterwards."""
    lock, errors = zabra_client.Lock("/lock", "second"), SimpleQueue()

    def acquire():
        with pytest.raises(CancelledError) as caught:
            lock.acquire()
        errors.put(caught.value)

    with zabra_client.Lock("/lock", "first"):
        threading.Thread(target=acquire, daemon=True).start()
        wait_until(lambda: lock.contenders() == ["first", "second"])
        lock.cancel()
        assert "/lock" in str(errors.get(timeout=60))
        wait_until(lambda: lock.contenders() == ["first"])
    assert lock.acquire(timeout=60)


def test_acl_list():
    """It names the permissions."""
    assert make_digest_acl("ann", "secret", True, admin=True).acl_list == ["READ", "ADMIN"]


def test_client_keeps_its_own_behaviour(zabra_server, zabra_client):
    """These are the points in which only `KazooClient` follows kazoo."""
    zabra_client.create("/null", None)
    assert (zabra_client.get("/null")[0], zabra_client.ensure_path("/null")) == (b"", "/null")
    with pytest.raises(ValueError):
        zabra_client.set("/null", bytes(2 << 20))
    lock = zabra_client.Lock("/lock")
    lock.acquire()
    with pytest.raises(LockTimeout):
        lock.acquire(timeout=0.05)
    zabra_server.expire(zabra_client)
    with pytest.raises(LostError):
        lock.release()
