"""Changes the members with kazoo: reconfig.py SERVER ITS-LINE LINE-OF-SERVER-2. Server 2 is the only member afterwards."""

import contextlib
import sys
import threading

from kazoo.client import KazooClient
from kazoo.exceptions import BadArgumentsError, BadVersionError, ConnectionLoss, NewConfigNoQuorumError, NoAuthError

server, first, second = sys.argv[1:]
zk = KazooClient(server, timeout=20)
zk.start(timeout=120)


def refused(error, joining=None, members=None, version=-1):
    try:
        zk.reconfig(joining, None, members, version)
    except error:
        return
    sys.exit(f"no {error.__name__}")


def version_of(text):
    return int(text.decode().rpartition("version=")[2], 16)


refused(NoAuthError, members=first)
zk.add_auth("digest", "super:secret")
changed = threading.Event()
version = version_of(zk.get("/zookeeper/config", watch=lambda _: changed.set())[0])
refused(BadVersionError, joining=second, version=version + 1)
refused(BadArgumentsError, joining="server.2=nonsense")
refused(NewConfigNoQuorumError, joining=second.replace("server.2", "server.9"))

text, stat = zk.reconfig(second, None, None, version)
assert second in text.decode() and version_of(text) == stat.mzxid, (text, stat)
assert changed.wait(120)
text, _ = zk.reconfig(None, "2", None)
assert second not in text.decode(), text
# The answer of a leader that hands over may be lost.
with contextlib.suppress(ConnectionLoss):
    zk.reconfig(None, None, second)
zk.stop()
