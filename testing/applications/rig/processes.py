"""Starts the processes of an application."""

import contextlib
import os
import signal
import subprocess
import threading
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from xml.sax.saxutils import escape

from .checks import CRASH_CHECKS, CheckError, UnavailableError, expect, say, wait
from .ensemble import Ensemble
from .install import RIG, jdk_program

SMALL_JVM = ["-Xmx512m", "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-XX:-UsePerfData"]


def opens(*packages: str) -> list[str]:
    """Returns the JVM options that open packages of java.base to reflection."""
    return [f"--add-opens=java.base/{package}=ALL-UNNAMED" for package in packages]


class Process:
    def __init__(self, log: Path, command: Sequence[str | Path], env: Mapping[str, str], is_driver: bool) -> None:
        self.name = log.stem
        self.log = log
        self._command = command
        self._env = {**os.environ, **env}
        self._is_driver = is_driver
        self._lock = threading.Lock()
        self.start()
        CRASH_CHECKS.append(self._check)

    def _check(self) -> None:
        if (status := self._child.poll()) and not self._is_killed:
            raise CheckError(f"{self.name} exited with status {status}; see {self.log}")

    def start(self) -> None:
        with self.log.open("a") as log:
            self._child = subprocess.Popen(
                self._command,
                cwd=self.log.parent,
                env=self._env,
                stdin=subprocess.PIPE,
                stdout=subprocess.PIPE if self._is_driver else log,
                stderr=log,
                text=True,
                start_new_session=True,
            )
        self._is_killed = False

    def is_running(self) -> bool:
        return self._child.poll() is None

    def revive(self) -> None:
        """Starts the process again if it has exited, as a service manager would."""
        if not self.is_running():
            say(f"restarting {self.name}, which exited with status {self._child.returncode}")
            self.start()

    def finish(self) -> None:
        """Waits for the process to exit with status 0."""
        wait(f"{self.name} to exit", lambda: not self.is_running())
        expect(f"exit status of {self.name}", self._child.returncode, 0)

    def kill(self) -> None:
        self._is_killed = True
        with contextlib.suppress(ProcessLookupError):
            os.killpg(self._child.pid, signal.SIGKILL)
        self._child.wait()
        say(f"killed {self.name}")

    def ask(self, command: str) -> str:
        """Sends one line to a driver, and returns its reply."""
        assert self._child.stdin and self._child.stdout
        with self._lock:
            with contextlib.suppress(BrokenPipeError):
                print(command, file=self._child.stdin, flush=True)
            status, _, reply = self._child.stdout.readline().rstrip("\n").partition(" ")
        if status == "error":
            raise UnavailableError(f"{self.name}: {command}: {reply}")
        if status != "ok":
            raise CheckError(f"{self.name} exited during {command!r}; see {self.log}")
        return reply


@dataclass(frozen=True)
class Rig:
    """`home` is the working directory of the run, and `cache` holds the installed application."""

    home: Path
    cache: Path
    ensemble: Ensemble

    @property
    def class_path(self) -> str:
        """Includes the run's directory `conf`, and this directory for its log4j.properties."""
        return f"{self.home}/conf:{RIG}:{self.cache}/classes:{self.cache}/jars/*"

    def write(self, name: str, text: str) -> Path:
        path = self.home / name
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text(text)
        return path

    def write_properties(self, name: str, settings: Mapping[str, object]) -> Path:
        return self.write(name, "".join(f"{key}={value}\n" for key, value in settings.items()))

    def write_site(self, name: str, settings: Mapping[str, object]) -> Path:
        """Writes a configuration file in Hadoop's format."""
        rows = (f"<property><name>{k}</name><value>{escape(str(v))}</value></property>\n" for k, v in settings.items())
        return self.write(name, f"<configuration>\n{''.join(rows)}</configuration>\n")

    def start(
        self, name: str, *command: str | Path, env: Mapping[str, str] | None = None, is_driver: bool = False
    ) -> Process:
        return Process(self.home / f"{name}.log", command, env or {}, is_driver)

    def java(self, name: str, *arguments: str | Path, env: Mapping[str, str] | None = None) -> Process:
        """Starts a JVM. A main class named `Driver` answers `ask`."""
        options = [*SMALL_JVM, f"-Djava.io.tmpdir={self.home}", f"-Duser.home={self.home}", "-cp", self.class_path]
        java = jdk_program(self.cache.name, "java")
        return self.start(name, java, *options, *arguments, env=env, is_driver="Driver" in arguments)
