"""The operator's steps of `corral key rotate`."""

from collections.abc import Iterable, Sequence
from pathlib import Path

from rig.host import Host


def key_file(host: Host) -> Path:
    command = host.up_command()
    return Path(command[command.index("--key") + 1])


def has_key(host: Host, key: str) -> bool:
    return key_file(host).read_text().strip() == key.strip()


def copy_key(host: Host, key: Path) -> Path:
    """Gives a host a key file of its own, as it would have on a machine of its own."""
    own = host.directory / "corral.key"
    own.write_text(key.read_text())
    own.chmod(0o600)
    return own


def stage(hosts: Iterable[Host], key: str) -> None:
    for host in hosts:
        assert "This host has the new key" in host.corral("key", "rotate", "-", stdin=key)


def switch(host: Host, key: str, without: Sequence[Host] = ()) -> str:
    """Runs the command to its end, and returns its output."""
    options = ["--without", ",".join(it.name for it in without)] if without else []
    output = host.corral("key", "rotate", "-", "--yes", *options, stdin=key)
    assert "The cloud uses the new key" in output and has_key(host, key), output
    return output
