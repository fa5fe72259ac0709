"""A rotation of the cloud's key, beside a host that keeps running with the old key."""

import contextlib
import socket
import ssl
import time

from networks.cloud import WORK, Host, Rig, bare_scenario
from networks.encryption import DISKS, Capture, Workload, start_with_three_servers
from rig.host import ENSEMBLE_PORT
from rig.node import exchange, until
from rig.rotation import copy_key, has_key, stage, switch


def open_ensemble(client: Host, server: Host) -> ssl.SSLSocket:
    """Connects with the client's certificate, and accepts any certificate of the server."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
    context.load_cert_chain(client.data / "tls/ensemble.pem")
    return context.wrap_socket(client.connect(server.address, ENSEMBLE_PORT))


def reaches_ensemble(client: Host, server: Host) -> bool:
    with contextlib.suppress(OSError), open_ensemble(client, server) as connection:
        connection.sendall(b"srvr\n")
        return b"Zxid" in connection.recv(1000)
    return False


def is_answered(connection: socket.socket) -> bool:
    return exchange(connection) is not None


@bare_scenario
def removed_host(rig: Rig) -> None:
    """The voter h3 is left out. Only that host loses the cluster state, the storage host and the overlay."""
    kept, removed = [rig.s, rig.h1, rig.h2], rig.h3
    for host in [*kept, removed]:
        host.key = copy_key(host, WORK / "key")
    start_with_three_servers(rig, "--session-timeout", "10")
    workload, spy = Workload(rig), rig.deploy("spy", removed)
    removed.reach(rig.s.address, DISKS)
    spy.reach(workload.server.address, 80)
    connections = [removed.connect(rig.s.address, DISKS), spy.connect(workload.server.address, 80)]
    assert all(map(is_answered, connections)) and reaches_ensemble(removed, rig.s)
    # The controller would otherwise restart the VM on a remaining host.
    rig.api("updateVirtualMachine", id=spy.id, haenable=False)

    capture, key = Capture(rig), rig.s.corral("key")
    stage(kept, key)
    assert "h3 does not have the new key" in rig.s.attempt("key", "rotate", "-", "--yes", stdin=key).stderr
    for stream in workload.streams:
        stream.longest_pause = 0
    began = time.monotonic()
    switch(rig.h2, key, without=[removed])
    took = time.monotonic() - began

    # WireGuard would keep the sessions of the old key for minutes, so these checks come first.
    assert not any(map(is_answered, connections))
    assert not removed.ask(rig.s.address, DISKS, timeout=8) and not spy.ask(workload.server.address, 80, timeout=3)
    assert not any(reaches_ensemble(removed, voter) for voter in (rig.s, rig.h2))
    assert reaches_ensemble(rig.h1, rig.s) and removed.pings(rig.s.address)
    workload.assert_alive()
    pause = max(stream.longest_pause for stream in workload.streams)
    print(f"   the rotation took {took:.1f} s, and paused a connection for {pause:.1f} s")
    capture.stop()
    secret = key.strip().encode()
    assert not any(secret in frame for frame in capture.frames)
    files = [file for file in removed.directory.rglob("*") if file.is_file()]
    assert not has_key(removed, key) and not any(secret in file.read_bytes() for file in files)

    rig.connect(rig.s)
    until(lambda: rig.api("listHosts", name="h3")[0]["state"] == "Disconnected", "h3 is disconnected")
    rig.s.corral("host", "rm", "h3", "--force")
    rig.migrate(workload.server, rig.h1)
    workload.assert_alive()
