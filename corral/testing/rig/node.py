"""Programs, sockets and small servers inside a network namespace."""

import contextlib
import ctypes
import os
import signal
import socket
import subprocess
import threading
import time
from collections.abc import Callable, Iterable, Iterator
from pathlib import Path
from typing import NamedTuple

from pykit.waiting import until as until

CLONE_NEWNET = 0x40000000
LIBC = ctypes.CDLL(None, use_errno=True)


def run(*command: str, stdin: str = "", check: bool = True, timeout: float = 120) -> str:
    """Runs a program and returns its output."""
    done = subprocess.run(command, input=stdin, capture_output=True, errors="replace", timeout=timeout)
    if check and done.returncode != 0:
        raise RuntimeError(f"{' '.join(command)} failed: {done.stderr}{done.stdout}")
    return done.stdout


def spawn(function: Callable[..., object], *arguments: object) -> threading.Thread:
    thread = threading.Thread(target=function, args=arguments, daemon=True)
    thread.start()
    return thread


def send_signal(processes: Iterable[int], number: int) -> None:
    for process in processes:
        with contextlib.suppress(ProcessLookupError):
            os.kill(process, number)


@contextlib.contextmanager
def stopped(*processes: int) -> Iterator[None]:
    send_signal(processes, signal.SIGSTOP)
    try:
        yield
    finally:
        send_signal(processes, signal.SIGCONT)


def end_process(process: int, number: int = signal.SIGKILL) -> None:
    """Sends a signal, and waits until all threads of the process have ended."""

    def has_ended() -> bool:
        try:
            return all("State:\tZ" in status.read_text() for status in Path(f"/proc/{process}/task").glob("*/status"))
        except OSError:
            return False

    os.kill(process, number)
    until(has_ended, f"process {process} ends")


@contextlib.contextmanager
def running(command: list[str], output: Path) -> Iterator[subprocess.Popen[bytes]]:
    """Runs a program in the background, and appends all that it prints to a file."""
    with output.open("a") as file:
        process = subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=file, stderr=file)
    try:
        yield process
    finally:
        process.terminate()
        process.wait()


def set_namespace(descriptor: int) -> None:
    if LIBC.setns(descriptor, CLONE_NEWNET) != 0:
        raise OSError(ctypes.get_errno(), "setns failed")


def family_of(address: str) -> int:
    return socket.AF_INET6 if ":" in address else socket.AF_INET


class Answer(NamedTuple):
    """A server's reply: its name, the client's address as the server saw it, and the server's port."""

    name: str
    client: str
    port: int


def exchange(connection: socket.socket, request: str = "hello") -> Answer | None:
    """Sends one request to a server of `Node.serve`. Returns None if no answer arrives."""
    try:
        connection.sendall(f"{request}\n".encode())
        name, client, port = connection.recv(2000).decode().split()
    except (OSError, ValueError):
        return None
    return Answer(name, client, int(port))


class Node:
    """A network namespace: a host, a guest, a gateway or the outside."""

    def __init__(self, namespace: str, name: str = "") -> None:
        self.namespace = namespace
        self.name = name or namespace
        # Whether the node's servers pass HTTP health checks.
        self.is_healthy = True

    def command(self, *command: str) -> list[str]:
        # `ip netns exec` would use a private mount namespace, and so hide the namespaces that an agent creates.
        return ["nsenter", f"--net=/run/netns/{self.namespace}", *command]

    def run(self, *command: str, stdin: str = "", check: bool = True) -> str:
        return run(*self.command(*command), stdin=stdin, check=check)

    def ip(self, *commands: str) -> str:
        return self.run("ip", "-batch", "-", stdin="\n".join(commands) + "\n")

    def nft(self, script: str) -> str:
        return self.run("nft", "-f", "-", stdin=script + "\n")

    def pings(self, address: str, *options: str) -> bool:
        return " 0% packet loss" in self.run("busybox", "ping", "-c1", "-W1", *options, address, check=False)

    def open_socket(
        self, kind: int = socket.SOCK_STREAM, family: int = socket.AF_INET, protocol: int = 0
    ) -> socket.socket:
        """Creates a socket in this namespace."""
        own = os.open("/proc/thread-self/ns/net", os.O_RDONLY)
        target = os.open(f"/run/netns/{self.namespace}", os.O_RDONLY)
        try:
            set_namespace(target)
            return socket.socket(family, kind, protocol)
        finally:
            set_namespace(own)
            os.close(own)
            os.close(target)

    def connect(
        self, address: str, port: int, *, udp: bool = False, source: str = "", timeout: float = 5
    ) -> socket.socket:
        """Returns a connected socket. Raises OSError if the connection fails."""
        connection = self.open_socket(socket.SOCK_DGRAM if udp else socket.SOCK_STREAM, family_of(address))
        try:
            connection.settimeout(timeout)
            if source:
                connection.bind((source, 0))
            connection.connect((address, port))
        except OSError:
            connection.close()
            raise
        return connection

    def ask(
        self,
        address: str,
        port: int,
        *,
        udp: bool = False,
        source: str = "",
        timeout: float = 1,
        request: str = "hello",
    ) -> Answer | None:
        """Sends one request on a new connection. Returns None if no answer arrives."""
        try:
            with self.connect(address, port, udp=udp, source=source, timeout=timeout) as connection:
                return exchange(connection, request)
        except OSError:
            return None

    def reach(self, address: str, port: int, *, udp: bool = False, source: str = "") -> Answer:
        """Like `ask`, but repeats the request until it is answered."""
        what = f"{self.name} reaches {address}:{port}"
        return until(lambda: self.ask(address, port, udp=udp, source=source), what, timeout=30)

    def serve(self, *ports: int, address: str = "") -> None:
        """Answers each line on these TCP and UDP ports with an `Answer`. `sleep SECONDS` delays the answer."""
        for port in ports:
            family = family_of(address)
            listener, datagrams = self.open_socket(family=family), self.open_socket(socket.SOCK_DGRAM, family)
            listener.bind((address, port))
            listener.listen(128)
            datagrams.bind((address, port))
            spawn(self._accept, listener, port)
            spawn(self._answer_datagrams, datagrams, port)

    def _answer_datagrams(self, server: socket.socket, port: int) -> None:
        while True:
            with contextlib.suppress(OSError):
                _, client = server.recvfrom(65535)
                server.sendto(f"{self.name} {client[0]} {port}\n".encode(), client)

    def _accept(self, listener: socket.socket, port: int) -> None:
        while True:
            connection, (client, *_) = listener.accept()
            spawn(self._answer_lines, connection, client, port)

    def _answer_lines(self, connection: socket.socket, client: str, port: int) -> None:
        with contextlib.suppress(OSError), connection, connection.makefile() as lines:
            for line in lines:
                match line.split():
                    case ["PROXY", _, source, *_]:
                        client = source
                        continue
                    case ["GET", *_]:
                        connection.sendall(f"HTTP/1.0 {200 if self.is_healthy else 503} Status\r\n\r\n".encode())
                        return
                    case ["sleep", seconds]:
                        time.sleep(float(seconds))
                connection.sendall(f"{self.name} {client} {port}\n".encode())


def add_node(name: str) -> Node:
    run("ip", "netns", "add", name)
    node = Node(name)
    node.ip("link set lo up")
    return node
