"""Stands between one agent and libvirtd, to see what libvirt has for that host.

The test driver keeps a host's domains with its connection, so nobody can ask for them over another one.
"""
import asyncio
import re
import struct
import time

PROGRAM = 0x20008086
OPEN, CREATE_XML, EVENTS_REGISTER, LIST_ALL_DOMAINS = 1, 10, 105, 273
OWN_SERIAL = 0xFFFFFFFF
NAME = re.compile(rb"corral-([-0-9a-f]{36})")


class Messages(asyncio.Protocol):
    """Cuts what comes into libvirt's messages."""

    def __init__(self, take):
        self.take, self.rest, self.transport = take, b"", None

    def connection_made(self, transport):
        self.transport = transport

    def data_received(self, data):
        self.rest += data
        while len(self.rest) >= 28 and len(self.rest) >= (length := int.from_bytes(self.rest[:4], "big")):
            message, self.rest = self.rest[:length], self.rest[length:]
            procedure, _, serial = struct.unpack_from(">III", message, 12)
            self.take(procedure, serial, message)


class Tap:
    """One host. `starts` gets the moments at which libvirt was told to start each machine."""

    def __init__(self, starts, start_delay: float):
        self.start_delay = start_delay
        self.starts, self.agent, self.daemon, self.answer = starts, None, None, None
        self.opened = {}

    async def open(self, socket, daemon):
        loop = asyncio.get_running_loop()
        self.daemon, _ = await loop.create_unix_connection(lambda: Messages(self.from_daemon), daemon)
        await loop.create_unix_server(self.accept, socket)

    def accept(self):
        self.agent = Messages(self.from_agent)
        return self.agent

    def from_agent(self, procedure, serial, message):
        if procedure in self.opened:
            # An agent that has begun anew finds its host as it was: the connection is open already.
            answer = self.opened[procedure]
            return self.agent.transport.write(answer[:20] + struct.pack(">I", serial) + answer[24:])
        if procedure == CREATE_XML:
            self.starts.setdefault(NAME.search(message)[1].decode(), []).append(time.monotonic())
            if self.start_delay:
                return asyncio.get_running_loop().call_later(self.start_delay, self.daemon.write, message)
        self.daemon.write(message)

    def from_daemon(self, procedure, serial, message):
        if procedure in (OPEN, EVENTS_REGISTER):
            self.opened[procedure] = message
        if serial == OWN_SERIAL:
            self.answer.set_result(message)
        elif not self.agent.transport.is_closing():
            self.agent.transport.write(message)

    async def machines(self):
        """The machines that run on this host, as libvirt says."""
        self.answer = asyncio.get_running_loop().create_future()
        self.daemon.write(struct.pack(">9I", 36, PROGRAM, 1, LIST_ALL_DOMAINS, 0, OWN_SERIAL, 0, 1, 1))
        return [name.decode() for name in NAME.findall(await asyncio.wait_for(self.answer, 120))]
