"""The Linux guest that the script `image` builds. It answers HTTP, and runs shell commands."""

import subprocess
from dataclasses import dataclass
from pathlib import Path

from rig.host import libvirt_function
from rig.node import Node, until

HERE = Path(__file__).resolve().parent
# The guests of a new cloud get these addresses.
FIRST, SECOND, THIRD = "10.77.0.2", "10.77.0.3", "10.77.0.4"


def install_tools() -> None:
    libvirt_function("install_libvirt")
    libvirt_function("install_image_tools")
    libvirt_function("install_missing", "busybox", "busybox")


def build_image(assets: Path) -> None:
    """Builds image.qcow2, and leaves the kernel's package unpacked in `system`."""
    command = [f"{HERE}/image", f"{assets}/image.qcow2", f"{assets}/system"]
    subprocess.run(command, check=True)


def build_uefi_image(assets: Path, file: Path) -> None:
    libvirt_function("make_uefi_image", str(assets / "image.qcow2"), str(file))


@dataclass(frozen=True)
class Guest:
    """The guest at `address`, as `client` reaches it."""

    client: Node
    address: str = FIRST

    def request(self, path: str = "", body: str | None = None, timeout: int = 120) -> str | None:
        """Returns the body of the response, or None if the request fails."""
        data = [] if body is None else ["--data-binary", body]
        command = self.client.command("curl", "-sf", "-m", str(timeout), *data, f"http://{self.address}/{path}")
        done = subprocess.run(command, capture_output=True, errors="replace")
        return done.stdout if done.returncode == 0 else None

    def boots(self, timeout: int = 2) -> int:
        """Returns how often the guest has booted from its disk, or 0 if it does not answer."""
        return int((self.request(timeout=timeout) or "").strip() or 0)

    def await_boot(self, number: int, timeout: float = 120) -> None:
        until(lambda: self.boots() == number, f"{self.address} reports boot {number}", timeout, 0.5)

    def await_shell(self) -> None:
        until(lambda: self.attempt("echo ready"), f"{self.address} runs a command", 300, 0.5)

    def attempt(self, script: str, timeout: int = 120) -> str:
        """Runs a shell command, and returns its output. Returns nothing if the guest does not answer."""
        return self.request("cgi-bin/run", script, timeout) or ""

    def run(self, script: str, timeout: int = 120) -> str:
        output = self.request("cgi-bin/run", script, timeout)
        assert output is not None, f"{self.address} did not run: {script}"
        return output

    def spawn(self, script: str) -> None:
        """Starts a shell command after which the guest cannot answer. The delay lets the response leave first."""
        self.attempt(f"(sleep 1; {script}) >/dev/null 2>&1 &")

    def resolves(self, name: str, address: str) -> bool:
        return f"Address: {address}" in self.attempt(f"nslookup -type=a {name} 10.77.0.1").splitlines()

    def pings(self, address: str) -> bool:
        return " 0% packet loss" in self.run(f"ping -c 1 -W 20 {address}")


def numbers(count: int) -> str:
    """Returns a word that is long enough to need several full-size packets."""
    return "-".join(map(str, range(1, count + 1)))
