"""Runs the commands of the manual."""

import re
import shlex

from kube import Context, expect
from kube.checks import Result


def blocks(k: Context, page: str, heading: str, language: str) -> list[str]:
    """Returns the code blocks of one section."""
    sections = (k.root / "docs" / page).read_text().split("\n## ")
    section = next((text for text in sections if text.startswith(f"{heading}\n")), "")
    found = re.findall(rf"^```{language}\n(.*?)^```", section, re.MULTILINE | re.DOTALL)
    expect(found, f"{page} has no {language} block under {heading!r}")
    return found


def shell(k: Context, commands: str, check: bool = True) -> Result:
    """Runs commands in the scenario's namespace, in a directory that has the chart under its released name."""
    for name in re.findall(r"zabra-[\w.]+-chart\.tgz", commands):
        if not (k.dir / name).exists():
            (k.dir / name).symlink_to(k.chart)
    setup = [
        f"cd {shlex.quote(str(k.dir))}",
        f"export HELM_NAMESPACE={k.namespace}",
        f'kubectl() {{ command kubectl --namespace {k.namespace} "$@"; }}',
    ]
    return k.run("bash", "-ec", "\n".join([*setup, commands]), check=check)


def follow(k: Context, page: str, heading: str) -> str:
    """Runs all commands of one section, and returns their output."""
    return "".join(shell(k, block).stdout for block in blocks(k, page, heading, "sh"))
