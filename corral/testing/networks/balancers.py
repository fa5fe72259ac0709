"""Scenarios for the HAProxy processes of accounts on the shared network, and for the requests of health checks."""

import contextlib
import copy
import os
import re
import shutil
import signal
import socket
from pathlib import Path

from networks.cloud import Guest, Rig, processes, scenario
from networks.services import Load, balance, gateway_host
from rig.cloudstack import ApiError, Json
from rig.node import exchange, spawn, until


def shared_network(rig: Rig) -> str:
    return str(rig.api("listNetworks", type="shared")[0]["id"])


def process_of(rule: str) -> int:
    """Returns the HAProxy process that accepts the connections of a load balancer."""
    (config,) = (it for it in Path("/run/corral").rglob("haproxy.cfg") if f"listen {rule}" in it.read_text())
    return int(config.with_suffix(".pid").read_text())


class Tenant:
    """An ordinary account with a VM on the shared network, behind a load balancer on port 80."""

    def __init__(self, rig: Rig, name: str) -> None:
        person = dict.fromkeys(("username", "password", "firstname", "lastname", "email"), name)
        account = rig.api("createAccount", accounttype=0, **person)
        keys = rig.api("registerUserKeys", id=account["user"][0]["id"])
        self.rig = copy.copy(rig)
        self.api = self.rig.api = copy.copy(rig.api)
        self.api.key, self.api.secret = keys["apikey"], keys["secretkey"]
        self.address: Json = self.api("associateIpAddress")
        self.public: str = self.address["ipaddress"]
        gateway = gateway_host(rig, shared_network(rig))
        host = next(host for host in rig.hosts if host is not gateway)
        self.guest = rig.deploy(name, host, account=name, domainid=account["domainid"])
        self.guest.serve(80)
        self.rule = self.balance(80)
        rig.outside.reach(self.public, 80)

    def balance(self, port: int, **parameters: object) -> str:
        return balance(self.rig, self.address, port, [self.guest], **parameters)

    def hold(self, port: int = 80) -> socket.socket:
        """Returns an open connection through a load balancer."""
        connection = self.rig.outside.connect(self.public, port, timeout=10)
        assert exchange(connection)
        return connection


@scenario
def accounts_are_independent(rig: Rig) -> None:
    """One account's reloads, hang, crash and failure to start affect no connection or job of another account."""
    rig.add_public_range()
    ada, bob = Tenant(rig, "ada"), Tenant(rig, "bob")
    quiet = process_of(ada.rule)
    assert measured_balancers(rig) == sorted([ada.rule, bob.rule])
    with ada.hold() as held, bob.hold() as own, Load(rig.outside, ada.address, 80) as load:
        connections = []
        for algorithm in ["source", "roundrobin"] * 9:
            bob.api("updateLoadBalancerRule", id=bob.rule, algorithm=algorithm)
            connections.append(bob.hold())
        assert not exchange(own), "control: the reloads should end the account's own oldest connection"
        assert exchange(held), "another account's reloads should end no connection"
        for number in (signal.SIGSTOP, signal.SIGKILL):
            os.kill(process_of(bob.rule), number)
            rig.outside.reach(bob.public, 80)

        wrapper = gateway_host(rig, shared_network(rig)).bin / "haproxy"
        wrapper.write_text(f'#!/bin/sh\ngrep -qs :4444 "$3" && exit 1\nexec {shutil.which("haproxy")} "$@"\n')
        wrapper.chmod(0o755)
        try:
            bob.balance(4444)
            raise AssertionError("the job should fail")
        except ApiError as error:
            assert "its HAProxy process has failed" in str(error), error
        ada.api("updateLoadBalancerRule", id=ada.rule, description="a job that needs the gateway's report")
        assert [row["corralstate"] for row in ada.api("listLoadBalancerRuleInstances", id=ada.rule)] == ["up"]
        assert rig.outside.ask(bob.public, 80, timeout=5), "the process from before the failed reload should serve"
        bob.api("deleteLoadBalancerRule", id=bob.rule)
        listening = gateway_sockets(rig)
        assert f"{ada.public}:80" in listening and f"{bob.public}:80" not in listening, listening

        bob.api("disassociateIpAddress", id=bob.address["id"])
        until(lambda: processes("haproxy") == [quiet], "only the other account's process is left")
        assert exchange(held)
    assert load.failed == 0, f"{load.failed} of {len(load.results)} requests failed"


def gateway_sockets(rig: Rig) -> str:
    """Lists the listening sockets of the only gateway."""
    (gateway,) = Path("/run/netns").glob("*-gw-*")
    return rig.s.run("nsenter", f"--net={gateway}", "ss", "-Hltn")


def measured_balancers(rig: Rig) -> list[str]:
    """Returns the load balancer of each connection counter in the metrics of the gateway's host."""
    files = rig.s.data / "prometheus"
    rig.s.corral("metrics", "setup", str(files))
    key = (files / "prometheus.yml").read_text().split('username: "')[1].split('"')[0]
    url = f"https://{gateway_host(rig, shared_network(rig)).address}:8097/metrics"
    curl = ("curl", "-sSf", "--noproxy", "*", "--cacert", f"{files}/corral-ca.pem", "--config", "-", url)
    text = rig.s.run(*curl, stdin=f'user = "{key}:{(files / "corral-secret").read_text()}"')
    return sorted(re.findall(r'^corral_lb_connections_total{lb_id="([^"]*)"', text, re.M))


@scenario
def common_process_is_ended(rig: Rig) -> None:
    """A restarted agent keeps the accounts' processes, but ends one that release 0.1.2 started for all accounts."""
    rig.add_public_range()
    ada = Tenant(rig, "ada")
    host, own = gateway_host(rig, shared_network(rig)), process_of(ada.rule)
    (config,) = Path("/run/corral").rglob("haproxy.cfg")
    directory, gateway = config.parent, config.parent.parent

    def restart(description: str) -> None:
        host.start()
        ada.api("updateLoadBalancerRule", id=ada.rule, description=description)

    with ada.hold() as held:
        host.stop()
        # The common process has ended, and the account's process has got its PID.
        shutil.copy(directory / "haproxy.pid", gateway)
        restart("a job that needs the report of the restarted agent")
        until(lambda: not (gateway / "haproxy.pid").exists(), "the stale file is removed")
        assert exchange(held) and processes("haproxy") == [own]

    host.stop()
    os.kill(own, signal.SIGKILL)
    until(lambda: not processes("haproxy"), "the account's process has ended")
    (gateway / "haproxy.cfg").write_text(config.read_text().replace(str(directory), str(gateway)))
    shutil.copytree(directory, gateway, ignore=shutil.ignore_patterns("haproxy.*"), dirs_exist_ok=True)
    shutil.rmtree(directory)
    files = ("-f", f"{gateway}/haproxy.cfg", "-p", f"{gateway}/haproxy.pid")
    rig.s.run("nsenter", f"--net=/run/netns/{gateway.name}", "haproxy", "-D", *files)
    (common,) = processes("haproxy")
    rig.outside.reach(ada.public, 80)
    restart("another such job")
    until(lambda: common not in processes("haproxy") and config.exists(), "the account has its own process again")
    assert processes("haproxy") == [process_of(ada.rule)]
    rig.outside.reach(ada.public, 80)


def serve_strictly(guest: Guest, port: int) -> list[bool]:
    """Accepts only HTTP/1.1 with the server's own address in `Host`. Returns a growing list of its verdicts."""
    verdicts: list[bool] = []
    listener = guest.open_socket()
    listener.bind(("", port))
    listener.listen()

    def answer() -> None:
        while True:
            with contextlib.suppress(OSError), listener.accept()[0] as connection:
                request = connection.recv(2000).decode().lower()
                is_valid = request.startswith("get /up?a=%20 http/1.1\r\n")
                is_valid &= f"\r\nhost: {guest.address}:{port}\r\n" in request
                verdicts.extend([is_valid] if request else [])
                connection.sendall(f"HTTP/1.1 {200 if is_valid else 400} Status\r\n\r\n".encode())

    spawn(answer)
    return verdicts


@scenario
def health_checks_send_a_host(rig: Rig) -> None:
    """A member that needs HTTP/1.1 and a Host header passes its health check."""
    guest, address = rig.deploy("web", rig.h1), rig.api("associateIpAddress")
    verdicts = serve_strictly(guest, 8080)
    rule = balance(rig, address, 80, [guest], privateport=8080)
    rig.api("createLBHealthCheckPolicy", lbruleid=rule, pingpath="/up?a=%20", intervaltime=1, healthythreshold=1)
    until(lambda: len(verdicts) >= 3, "the member is checked")
    assert all(verdicts), verdicts
    assert rig.api("listLoadBalancerRuleInstances", id=rule)[0]["corralstate"] == "up"
