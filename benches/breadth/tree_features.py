"""Zabra's features whose cost depends on a tree, beside zkCli and ZooKeeper's toolkits."""

import json
import shutil
from collections.abc import Callable
from pathlib import Path
from random import Random

import programs
import wire
from features import Feature, Step, Suite
from meter import WrongResultError, expect
from server import ADDRESS, AS_SUPER, Server, counts, says
from shapes import NEEDLE, ROOT, SHAPES, Tree

from rig.node import until

type Output = Callable[[Filled], bytes]

COPY, MOVED, EXTRA = "/copy", "/moved", "/extra"
LEFT, RIGHT = "snapshot.1", "snapshot.2"
# EXTRA, /, /zookeeper, /zookeeper/config and /zookeeper/quota
OTHER_ZNODES = 5


class Filled(Server):
    """A server with a tree, and two snapshots, the logs and an archive of that tree."""

    def __init__(self, work: Path, shape: Callable[[Random, float], Tree]) -> None:
        super().__init__(work)
        self.shape = shape

    def fill(self, random: Random, amount: float) -> None:
        self.tree = self.shape(random, amount)
        self.description = str(self.tree)
        self.restart({"archive.url": (self.work / "archive").as_uri(), "snapCount": 10**9})
        until(lambda: self.archived() > 0, "the archive has a base snapshot")
        self.send(self.tree.requests(random))
        self.logs = [f"frozen/version-2/{log.name}" for log in self.work.glob("data/version-2/log.*")]
        (self.work / LEFT).write_bytes(self.http("/commands/snapshot"))
        self.send([wire.create(EXTRA, "only in the right snapshot")])
        (self.work / RIGHT).write_bytes(self.http("/commands/snapshot"))
        until(lambda: self.archived() > self.tree.size, "the archive has the tree", 600, 1)
        # The archive's work would count as that of later features, and a new process holds no freed memory.
        self.restart()
        self.facts["memory"] = self.meter.server.memory("VmRSS")
        shutil.copytree(self.work / "data", self.work / "frozen")

    def archived(self) -> int:
        """Returns the last zxid that can be restored from the archive, or 0."""
        try:
            return int(json.loads(self.zabra("archive verify archive --json"))["restorable_zxid"], 16)
        except WrongResultError:
            return 0


def size(more: int = 0) -> Callable[[Filled], int]:
    return lambda it: it.tree.size + more


def shell(words: str) -> Output:
    return lambda it: it.shell(words)


def zabra(words: str) -> Output:
    return lambda it: it.zabra(words)


def zkcli(words: str) -> Output:
    return lambda it: it.meter.run(
        *programs.java("org.apache.zookeeper.ZooKeeperMain"), "-server", ADDRESS, *words.split()
    )


def toolkit(name: str, words: str) -> Output:
    return lambda it: it.meter.run(*programs.java(f"org.apache.zookeeper.server.{name}"), *words.split())


def read(command: str, check: Callable[[Output], Step[Filled]]) -> Feature[Filled]:
    """A command that the shell and zkCli both have."""
    name = command.removesuffix(f" {ROOT}")
    return Feature("shell", name, check(shell(command)), peers={"zkCli": check(zkcli(command))})


def data(name: str, words: str, peer: Output, check: Callable[[Output], Step[Filled]]) -> Feature[Filled]:
    return Feature("command", f"data {name}", check(zabra(f"data {name} {words}")), peers={"toolkit": check(peer)})


def each_log(output: Callable[[str], Output]) -> Step[Filled]:
    return counts(lambda it: b"".join(output(log)(it) for log in it.logs), ROOT, size())


def has(path: str, is_present: bool) -> Step[Filled]:
    return lambda it: expect(f"the znodes in {path}", it.count(path), it.tree.size * is_present)


def remove(server: Filled, path: str) -> None:
    if server.count(path):
        server.shell(f"deleteall {path}")


def with_copy(server: Filled) -> None:
    remove(server, MOVED)
    if server.count(COPY) != server.tree.size:
        remove(server, COPY)
        server.shell(f"cp {ROOT} {COPY}")


def with_export(server: Filled) -> None:
    if not (server.work / "tree.json").exists():
        server.shell(f"export {ROOT} tree.json")


def with_backup(server: Filled) -> None:
    if not (server.work / "tree.backup").exists():
        server.zabra("backup tree.backup --from frozen")


def copying(interface: str, name: str, run: Output, source: Step[Filled] | None = None) -> Feature[Filled]:
    def before(server: Filled) -> None:
        remove(server, COPY)
        if source:
            source(server)

    return Feature(interface, name, run, before, has(COPY, True), targets=("growth", "memory"))


def deleting(interface: str, name: str, run: Step[Filled], **peers: Step[Filled]) -> Feature[Filled]:
    return Feature(interface, name, run, with_copy, has(COPY, False), peers)


def whole(words: str) -> Step[Filled]:
    """Runs a command that reports the size of a whole database. As in ZooKeeper, the root counts twice."""

    def run(server: Filled) -> None:
        expect("the znodes", json.loads(server.zabra(f"{words} --json"))["nodes"], server.tree.size + OTHER_ZNODES + 1)

    return run


def all_pages(route: str, field: str, expected: Callable[[Filled], int], **query: str) -> Step[Filled]:
    def run(server: Filled) -> None:
        page = server.console(route, path=ROOT, **query)
        found = len(page[field])
        while page.get("after"):
            page = server.console(route, path=ROOT, after=page["after"], **query)
            found += len(page[field])
        expect(field, found, expected(server))

    return run


def children(server: Filled) -> None:
    page = server.console("children", path=ROOT, limit=2000)
    found = len(page["children"])
    while page["left"]:
        page = server.console("children", path=ROOT, limit=2000, after=page["children"][-1]["name"])
        found += len(page["children"])
    expect("the children", found, page["total"])


def delete_in_console(server: Filled) -> None:
    stat = server.console("node", path=COPY)["stat"]
    conditions = {"version": stat["version"], "czxid": stat["czxid"], "nodesMax": server.tree.size}
    server.console("node", "DELETE", path=COPY, recursive="true", **conditions)


def delete_with_zkcli(server: Filled) -> None:
    # Its default batch of 1,000 paths can exceed the size limit of a request.
    batch = " -b 100" if server.tree.form.endswith("one chain") else ""
    zkcli(f"deleteall {COPY}{batch}")(server)


def before_restore(server: Filled) -> None:
    with_backup(server)
    shutil.rmtree(server.work / "drill", ignore_errors=True)
    if server.count(EXTRA):
        server.send([wire.delete(EXTRA)])


def needles(server: Filled) -> int:
    return server.tree.needles


CONSOLE_DELETE = deleting("console", "recursive delete", delete_in_console)
# The console refuses to delete more than 100,000 znodes, which the other large trees have.
DELETABLE_SHAPES = ("deep", "chain", "values", "acls")

# Reads come first, because they expect only the tree. Each change then leaves what the next one needs.
FEATURES: list[Feature[Filled]] = [
    read(f"ls -R {ROOT}", lambda it: counts(it, ROOT, size())),
    read(f"getAllChildrenNumber {ROOT}", lambda it: says(it, lambda server: f"{server.tree.size - 1}\n")),
    Feature("shell", "tree", counts(shell(f"tree --width 1000000 {ROOT}"), "── ", size(-1))),
    Feature("shell", "find", counts(shell(f"find {ROOT}"), "\n", size())),
    Feature("shell", "grep", counts(shell(f"grep -l {NEEDLE} {ROOT}"), "\n", needles)),
    Feature("shell", "export", counts(shell(f"export {ROOT}"), '{"path":', size())),
    Feature("console", "children, all pages", children),
    Feature("console", "search, all pages", all_pages("search", "matches", needles, text=NEEDLE, data="true")),
    Feature("console", "export, all pages", all_pages("export", "nodes", size())),
    Feature("admin", "snapshot", says(lambda it: it.http("/commands/snapshot"), lambda _: EXTRA)),
    Feature("command", "backup", whole(f"backup new.backup {AS_SUPER}")),
    Feature("command", "backup --from", whole("backup new.backup --from frozen")),
    Feature("command", "history -r", counts(zabra(f"history -r {ROOT} --from frozen"), ROOT, size())),
    Feature("command", "archive verify", lambda it: expect("the archive is whole", it.archived() > it.tree.size, True)),
    Feature(
        "command",
        "migrate verify --backup",
        zabra(f"migrate verify --backup tree.backup {AS_SUPER}"),
        before=with_backup,
    ),
    data("snapshot", LEFT, toolkit("SnapshotFormatter", LEFT), lambda it: counts(it, f"\n{ROOT}", size())),
    data(
        "compare",
        f"-l {LEFT} -r {RIGHT} -b 1 -n 0",
        toolkit("SnapshotComparer", f"-l {LEFT} -r {RIGHT} -b 1 -n 0"),
        lambda it: says(it, lambda _: f"{EXTRA} found only in right"),
    ),
    data(
        "summary",
        f"{LEFT} {ROOT} 1",
        toolkit("SnapshotRecursiveSummary", f"{LEFT} {ROOT} 1"),
        lambda it: says(it, lambda server: f"children: {server.tree.size - 1}\n"),
    ),
    Feature(
        "command",
        "data log",
        each_log(lambda log: zabra(f"data log {log}")),
        peers={"toolkit": each_log(lambda log: toolkit("persistence.TxnLogToolkit", log))},
    ),
    Feature("command", "data export", counts(zabra(f"data export {LEFT} {ROOT}"), '{"path":', size())),
    Feature("command", "restart of `server`", Filled.restart, after=has(ROOT, True)),
    copying("shell", "import", shell(f"import tree.json {COPY}"), with_export),
    deleting("shell", "deleteall", shell(f"deleteall {COPY}"), zkCli=delete_with_zkcli),
    copying("shell", "cp", shell(f"cp {ROOT} {COPY}")),
    CONSOLE_DELETE,
    copying(
        "command",
        "restore --path",
        zabra(f"restore tree.backup --path {ROOT} --as {COPY} --yes --accept-exposure {AS_SUPER}"),
        with_backup,
    ),
    Feature("shell", "mv", shell(f"mv {COPY} {MOVED}"), with_copy, has(MOVED, True)),
    Feature("command", "restore --to", whole("restore tree.backup --to drill --drill --yes"), before_restore),
    Feature(
        "command",
        "restore",
        zabra(f"restore tree.backup --yes {AS_SUPER}"),
        before_restore,
        lambda it: expect("the znodes", it.count("/"), it.tree.size + OTHER_ZNODES),
    ),
]


def features_of(shape: str) -> list[Feature[Filled]]:
    return [it for it in FEATURES if it is not CONSOLE_DELETE or shape in DELETABLE_SHAPES]


SUITES = [Suite("zabra", it.__name__, Filled.opener(it), features_of(it.__name__)) for it in SHAPES]
