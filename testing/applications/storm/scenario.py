"""Storm with two Nimbus daemons and a supervisor runs topologies."""

import json
import re
import shutil
from pathlib import Path

from ..rig.checks import expect, wait
from ..rig.processes import SMALL_JVM, Process, Rig

# A Nimbus listens on all addresses, so each needs its own port. Clients expect the same port on every seed.
NIMBUSES = {6601: "127.0.2.1", 6602: "127.0.2.2"}
SEED_PORT = 6627
LOGGING = """<Configuration>
  <Appenders>
    <Console name="console" target="SYSTEM_ERR"><PatternLayout pattern="%d %p %c{1}: %m%n"/></Console>
  </Appenders>
  <Loggers><Root level="info"><AppenderRef ref="console"/></Root></Loggers>
</Configuration>"""


def start(rig: Rig, name: str, *arguments: str, port: int = SEED_PORT) -> Process:
    config = {
        "storm.zookeeper.servers": ["zk1", "zk2", "zk3"],
        "storm.zookeeper.port": 2181,
        "storm.local.dir": f"{rig.home}/{name}",
        "storm.local.hostname": NIMBUSES.get(port, "localhost"),
        "storm.metricstore.rocksdb.location": f"{rig.home}/{name}/metrics",
        "nimbus.seeds": list(NIMBUSES.values()),
        "nimbus.thrift.port": port,
        "worker.childopts": " ".join(SMALL_JVM),
        "topology.worker.logwriter.childopts": " ".join(SMALL_JVM),
    }
    path = rig.write(f"{name}.yaml", json.dumps(config))
    return rig.java(name, f"-Dstorm.home={rig.home}", f"-Dstorm.conf.file={path}", *arguments)


def run(rig: Rig) -> None:
    (rig.home / "lib-worker").symlink_to(rig.cache / "jars")
    rig.write("conf/log4j2.xml", LOGGING)
    rig.write("log4j2/worker.xml", LOGGING)
    jar = shutil.make_archive(str(rig.home / "topology"), "zip", rig.cache / "classes")
    rules = "".join(f"ip daddr {host} tcp dport {SEED_PORT} redirect to :{port}; " for port, host in NIMBUSES.items())
    rig.start(
        "nft", "nft", f"table ip seeds {{ chain output {{ type nat hook output priority 0; {rules}}}; }}"
    ).finish()
    main = "org.apache.storm.daemon.nimbus.Nimbus"
    daemons = {port: start(rig, f"nimbus{port}", main, port=port) for port in NIMBUSES}

    def leader() -> int | None:
        latches = {path[-10:]: node for path, node in rig.ensemble.tree().items() if "/leader-lock/" in path}
        address = re.search(rb":(\d+)", latches[min(latches)].data) if latches else None
        return int(address[1]) if address else None

    def registered() -> int:
        return sum(path.startswith(("/storm/leader-lock/", "/storm/supervisors/")) for path in rig.ensemble.tree())

    wait("both Nimbus daemons", lambda: registered() == 2)
    start(rig, "supervisor", "org.apache.storm.daemon.supervisor.Supervisor")
    wait("the supervisor", lambda: registered() == 3)
    client = start(rig, "client", f"-Dstorm.jar={jar}", "Driver")
    outputs: list[Path] = []

    def submit(name: str) -> None:
        outputs.append(rig.write(name, ""))
        wait(f"the submission of {name}", lambda: client.ask(f"submit {outputs[-1]}"))

    def heartbeats() -> bytes:
        return b"".join(node.data for node in rig.ensemble.tree("/storm/supervisors").values())

    def advance() -> None:
        sizes, last = {path: path.stat().st_size for path in outputs}, heartbeats()
        wait("more output", lambda: all(path.stat().st_size > size + 20 for path, size in sizes.items()))
        wait("a heartbeat of the supervisor", lambda: heartbeats() not in (last, b""))

    submit("first")
    advance()
    # A Nimbus can lead only with the topology's jar, code and configuration.
    wait(
        "two copies of each blob",
        lambda: sum(bool(n.owner) for n in rig.ensemble.tree("/storm/blobstore").values()) == 6,
    )
    rig.ensemble.disrupt(advance, kept="/storm/(supervisors|nimbuses)/")

    first = wait("a leading Nimbus", leader)
    daemons[first].kill()
    wait("the other Nimbus to take over", lambda: leader() not in (first, None))
    submit("second")
    advance()
    for path in outputs:
        # A restart of the worker would start the sequence again.
        numbers = [int(line) for line in path.read_text().split("\n")[:-1]]
        expect(f"output of {path.name}", numbers, list(range(len(numbers))))
