"""Debian's cloud-init. The package is only unpacked, so that it never runs when this machine boots."""

import subprocess
from pathlib import Path

from rig.host import libvirt_function

LIBRARIES = ["configobj", "jinja2", "jsonpatch", "jsonschema", "netifaces", "requests", "serial", "yaml"]


def install_dependencies() -> None:
    packages = [f"python3-{name}" for name in LIBRARIES]
    needed = " ".join(["ssh-keygen", "wget", *(f"/usr/share/doc/{name}" for name in packages)])
    libvirt_function("install_missing", needed, "openssh-client", "wget", *packages)


def unpack(assets: Path) -> None:
    """Downloads the package, and unpacks it into the directory `cloud-init`."""
    script = "apt-get -o APT::Sandbox::User=root download -qq cloud-init && dpkg -x cloud-init*.deb cloud-init"
    subprocess.run(["sh", "-c", script], cwd=assets, check=True)
