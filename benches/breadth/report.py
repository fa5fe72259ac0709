"""Compares the rows of a run with the targets, and formats both."""

import dataclasses
import json
from collections.abc import Iterable, Sequence
from dataclasses import dataclass, field
from pathlib import Path

from features import FACTOR, Row, TargetName
from meter import Cost
from programs import REPOSITORY

PAGES = {"zabra": "docs/reference/performance.md", "corral": "docs/corral/reference/performance.md"}
RESULTS = "benches/breadth/results.md"
BLOCK_END = "<!-- end of generated text -->"
WORST_GAPS = 20


@dataclass(frozen=True)
class Target:
    label: str
    name: str
    limit: float
    unit: str = "\N{MULTIPLICATION SIGN}"

    def format(self, value: float) -> str:
        return number(value) + self.unit


GROWTH = Target("growth", "CPU time for ten times the input", 12)
ONE_VM = Target("growth", "CPU time to change or show one VM, in a cloud ten times as large", 2)
MEMORY = Target("memory", "Peak memory, relative to a server with the same data", 1.5)
DISK = Target("disk", "Data directory after the large fill", 300, " MB")
PEER = Target("ours", "CPU time of the client, relative to its peer", 0.5)
TARGETS: dict[TargetName, Target] = {"growth": GROWTH, "one VM": ONE_VM, "memory": MEMORY, "peer": PEER}


@dataclass(frozen=True)
class Check:
    target: Target
    row: Row
    value: float
    subject: str

    @property
    def excess(self) -> float:
        return self.value / self.target.limit

    def __str__(self) -> str:
        missed = f" MISSES {self.target.format(self.target.limit)}" if self.excess > 1 else ""
        return self.target.format(self.value) + missed


@dataclass
class Run:
    seed: int
    scale: float
    machine: str
    rows: list[Row] = field(default_factory=list)

    def save(self, file: Path) -> None:
        file.write_text(json.dumps(dataclasses.asdict(self), indent=1) + "\n")

    @classmethod
    def load(cls, files: Sequence[Path]) -> Run:
        """Joins saved runs of one input. A row of a later file replaces the same row of an earlier one."""
        saved = [json.loads(file.read_text()) for file in files]
        if len({(it["seed"], it["scale"], it["machine"]) for it in saved}) > 1:
            raise SystemExit("breadth: the files differ in their seed, scale or machine; repeat a run with --seed")
        rows = (Row(**row | {"cost": Cost(**row["cost"])}) for it in saved for row in it["rows"])
        return cls(**saved[0] | {"rows": list({(it.title, it.shape, it.factor, it.peer): it for it in rows}.values())})

    def ours(self, like: Row, factor: int) -> Row | None:
        """Returns the product's own successful measurement of the same feature and shape."""
        key = (like.title, like.shape, factor, "", "")
        return next((it for it in self.rows if (it.title, it.shape, it.factor, it.peer, it.error) == key), None)

    def checks(self, row: Row) -> list[Check]:
        ratios: dict[TargetName, float] = {}
        subject = f"{row.title}, {row.shape}"
        if row.error:
            return []
        if row.peer:
            subject += f", {'usual' if row.factor == 1 else 'large'}, against {row.peer}"
            if ours := self.ours(row, row.factor):
                ratios["peer"] = ours.cost.command / row.cost.command
        elif row.factor == FACTOR:
            if usual := self.ours(row, 1):
                ratios["growth"] = ratios["one VM"] = row.cost.cpu / usual.cost.cpu
            if "memory" in row.facts:
                ratios["memory"] = row.cost.command_peak / row.facts["memory"]
        return [Check(TARGETS[name], row, ratio, subject) for name, ratio in ratios.items() if name in row.targets]

    def all_checks(self, product: str = "") -> list[Check]:
        """Returns the checks with the worst first."""
        rows = [row for row in self.rows if product in ("", row.product)]
        checks = [check for row in rows for check in self.checks(row)]
        if filled := next((row for row in rows if row.factor == FACTOR and "disk" in row.facts), None):
            checks.append(Check(DISK, filled, filled.facts["disk"] / 1e6, f"{filled.product} input: the fill"))
        return sorted(checks, key=lambda check: -check.excess)


def number(value: float) -> str:
    return f"{value:,.0f}" if value >= 10 else f"{value:.2g}"


def seconds(value: float) -> str:
    return f"{number(value)} s" if value >= 1 else f"{number(1000 * value)} ms"


def mebibytes(value: int) -> str:
    return f"{number(value / 2**20)} MiB"


def line(run: Run, row: Row) -> str:
    name, cost = f"  {row.peer}" if row.peer else f"{row.interface}: {row.name}", row.cost
    if row.error:
        return f"  {name:44} FAILED: {row.error}"
    parts = {"command": cost.command, "server": cost.server, "hosts": cost.hosts}
    split = ", ".join(f"{part} {seconds(cpu)}" for part, cpu in parts.items() if cpu)
    # The stricter target for growth comes last, and replaces the other.
    verdicts = ", ".join({it.target.label: f"{it.target.label} {it}" for it in run.checks(row)}.values())
    peak = mebibytes(cost.command_peak or cost.server_peak)
    return f"  {name:44} {seconds(cost.cpu):>8} {peak:>9}  {f'({split})':48} {verdicts}".rstrip()


def table(heading: Sequence[str], alignment: str, rows: Iterable[Sequence[str]]) -> str:
    head, *body = ("| " + " | ".join(cells) + " |\n" for cells in (heading, *rows))
    return head + "".join("|--:" if it == "r" else "|---" for it in alignment) + "|\n" + "".join(body)


def targets_table(run: Run, product: str = "") -> str:
    def cells(target: Target) -> list[str]:
        checks = [check for check in every if check.target is target]
        met = sum(check.excess <= 1 for check in checks)
        worst = f"{target.format(checks[0].value)} ({checks[0].subject.removeprefix(product).strip()})"
        verdict = "met" if met == len(checks) else "missed"
        return [target.name, target.format(target.limit), verdict, f"{met} of {len(checks)}", worst]

    every = run.all_checks(product)
    targets = [it for it in (GROWTH, ONE_VM, MEMORY, DISK, PEER) if any(check.target is it for check in every)]
    return table(("Target", "At most", "Verdict", "Rows within it", "Worst row"), "lrlrl", map(cells, targets))


def features_table(run: Run, product: str) -> str:
    """Shows each feature with the shape on which it grows most, and its worst result against a peer."""
    checks, cells = run.all_checks(product), []
    has_peers = any(check.target is PEER for check in checks)
    for title in dict.fromkeys(row.title for row in run.rows if row.product == product):
        own = {check.target: check for check in reversed(checks) if check.row.title == title}
        if (growth := own.get(GROWTH)) and (usual := run.ours(growth.row, 1)):
            large, peer = growth.row, own.get(PEER)
            times = [seconds(usual.cost.cpu), seconds(large.cost.cpu), GROWTH.format(growth.value)]
            peak = mebibytes(large.cost.command_peak) if large.cost.command_peak else ""
            more = [large.shape, f"{PEER.format(peer.value)} {peer.row.peer}" if peer else ""]
            if not has_peers:
                more = [GROWTH.format(large.cost.server / usual.cost.server)]
            cells.append([f"{large.interface}: {large.name}", *times, peak, *more])
    last = ["Shape", "Against peer"] if has_peers else ["Server's growth"]
    heading = ["Feature", "Usual", "Large", "Growth", "Command's memory", *last]
    return table(heading, "lrrrrll" if has_peers else "lrrrrr", cells)


def summary(run: Run) -> str:
    gaps = [check for check in run.all_checks() if check.excess > 1]
    # One line for each feature and target is enough, with the shape on which it is worst.
    worst = {(check.row.title, check.target): check for check in reversed(gaps)}
    lines = [f"  {check}: {check.subject} ({check.target.name})" for check in gaps if check in worst.values()]
    text = f"\n{targets_table(run)}"
    if lines:
        text += f"\nWorst gaps, {min(len(lines), WORST_GAPS)} of {len(lines)}:\n" + "\n".join(lines[:WORST_GAPS]) + "\n"
    for row in run.rows:
        if row.error:
            text += f"\nFAILED: {row.title}, {row.shape}, factor {row.factor} {row.peer}".rstrip() + f": {row.error}"
    return f"{text}\nRepeat this input with --seed {run.seed} --scale {run.scale:g}"


def write_block(file: str, name: str, content: str) -> None:
    page = REPOSITORY / file
    before, marker, rest = page.read_text().partition(f"<!-- generated by `benches/breadth/run --publish`: {name} -->")
    if not marker or BLOCK_END not in rest:
        raise SystemExit(f"{page} has no generated block `{name}`; restore its two comment lines")
    page.write_text(f"{before}{marker}\n\n{content}\n{rest[rest.index(BLOCK_END) :]}")
    print(f"Wrote {file}")


def publish(run: Run, product: str) -> None:
    method = f"\nThe run had the seed {run.seed}, on {run.machine}.\n"
    write_block(PAGES[product], "targets", targets_table(run, product) + method)
    write_block(RESULTS, product, features_table(run, product))
