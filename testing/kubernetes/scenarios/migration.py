"""Moves Apache ZooKeeper to the chart and back, with the commands of the migration guides."""

from kube import Context, Release, Writer, expect, scenario, wait_for
from kube.checks import Result
from kube.client import four_letter_word

from . import _zookeeper as zookeeper
from ._guide import blocks, follow, shell

BITNAMI = "operate/migrate-bitnami.md"
PRAVEGA = "operate/migrate-pravega.md"
REFERENCE = "reference/chart-migration.md"
NAME = "zoo-zookeeper"
JAAS = "".join(
    f"{section} {{ org.apache.zookeeper.server.auth.DigestLoginModule required {options}; }};\n"
    for section, options in {
        "Server": 'user_app="secret"',
        "QuorumServer": 'user_servers="secret"',
        "QuorumLearner": 'username="servers" password="secret"',
    }.items()
)


def write_values(k: Context, page: str, replicas: int = 3, migrate: str = "", more: str = "") -> None:
    """Saves the guide's values, with the image under test and requests that fit the node."""
    text = blocks(k, page, "Write the values", "yaml")[0]
    text = text.replace("registry.example.com/zabra", k.image.replace(":", "\n  tag: "))
    text = text.replace("replicas: 3", f"replicas: {replicas}").replace("migrate:\n", f"migrate:\n  {migrate}\n")
    text += "" if "resources:\n" in text else "resources:\n"
    text = text.replace("resources:\n", "resources:\n  requests: {cpu: 10m, memory: 64Mi}\n")
    (k.dir / "zabra-values.yaml").write_text(text + more)


def upgrade(k: Context, flags: str, check: bool = True) -> Result:
    return shell(k, f"helm upgrade zoo zabra-current-chart.tgz --values zabra-values.yaml {flags}", check)


def expect_refusal(result: Result, *texts: str) -> None:
    missing = [text for text in texts if text not in result.stderr]
    expect(result.returncode != 0 and not missing, f"Helm did not refuse with {missing or texts}:\n{result.stderr}")


def expect_servers(k: Context, servers: Release, zabra: bool) -> None:
    """Fails unless all pods run the given implementation and serve clients."""
    for pod in servers.pods:
        wait_for(f"{pod} to serve", lambda: k.mode(pod))  # noqa: B023
        version = four_letter_word(k.pod_ip(pod), "srvr").partition("\n")[0]
        expect(("zabra" in version.lower()) == zabra, f"{pod} reports {version}")


def start_bitnami(k: Context, replicas: int = 3, secured: bool = False) -> Release:
    zookeeper.install_chart(k, zookeeper.bitnami(k, zookeeper.image(k), replicas, secured))
    servers = Release(k, NAME)
    servers.wait()
    expect_servers(k, servers, zabra=False)
    return servers


def scale_up_and_down(k: Context, servers: Release) -> None:
    for replicas in (4, 3):
        upgrade(k, f"--set replicas={replicas}")
        servers.wait()
        expect(servers.voters() == list(range(1, replicas + 1)), f"the voters are {servers.voters()}")


@scenario
def bitnami_and_back(k: Context) -> None:
    """Bitnami's layout is moved to the chart, scaled, and rolled back."""
    servers = start_bitnami(k)
    write_values(k, BITNAMI)
    with Writer(k, NAME) as writer:
        follow(k, BITNAMI, "Replace the pods")
        expect_servers(k, servers, zabra=True)
        k.note(f"longest pause on the way to Zabra: {writer.take_longest_pause():.1f} s")
        expect(k.get("serviceaccount", NAME), "a ZooKeeper pod could not have restarted during the rollout")
        account = k.get("pod", f"{NAME}-0")["spec"]["serviceAccountName"]
        expect(account == "default", f"the new pods use the service account {account}, which the next upgrade deletes")
        expect_refusal(upgrade(k, "--set migrate.from=", check=False), NAME)
        scale_up_and_down(k, servers)
        expect(not k.get("serviceaccount", NAME), "Bitnami's objects are still there")
        writer.take_longest_pause()
        follow(k, BITNAMI, "Go back")
        expect_servers(k, servers, zabra=False)
        k.note(f"longest pause on the way back: {writer.take_longest_pause():.1f} s")


# This scenario takes long, so it starts early.
@scenario
def pravega_and_back(k: Context) -> None:
    """Pravega's layout is moved to the chart, scaled, given a new volume, and handed back."""
    operator, servers = zookeeper.Operator(k), Release(k, "zoo")
    operator.install()
    write_values(k, PRAVEGA)
    dry_run = blocks(k, PRAVEGA, "Write the values", "sh")[0].strip()
    expect_refusal(shell(k, f"{dry_run} --set-json configuration=[]", check=False), "add skipACL=yes to configuration")
    expect_refusal(shell(k, dry_run, check=False), "the values are complete", "belongs to the ZookeeperCluster")
    with Writer(k, "zoo-client") as writer:
        follow(k, PRAVEGA, "Detach the ensemble from the operator")
        expect_refusal(shell(k, dry_run, check=False), "--cascade=orphan")
        follow(k, PRAVEGA, "Replace the pods")
        expect_servers(k, servers, zabra=True)
        k.note(f"longest pause on the way to Zabra: {writer.take_longest_pause():.1f} s")
        scale_up_and_down(k, servers)
        k.lose_volumes("zoo-0")
        k.wait_ready("zoo-0")
        # A restart regenerates zoo.cfg, which the operator's script must still accept.
        k.delete_pods("zoo-1")
        servers.wait()
        writer.take_longest_pause()
        follow(k, PRAVEGA, "Go back")
        operator.reconcile()
        operator.create_znode()
        servers.wait()
        expect_servers(k, servers, zabra=False)
        expect(servers.voters() == [1, 2, 3], f"the voters are {servers.voters()}")
        k.note(f"longest pause on the way back: {writer.take_longest_pause():.1f} s")


@scenario
def bitnami_back_halfway(k: Context) -> None:
    """The migration is rolled back while one ZooKeeper pod is left."""
    servers = start_bitnami(k)
    write_values(k, BITNAMI)
    with Writer(k, NAME):
        upgrade(k, "")
        k.kubectl("wait", "statefulset", NAME, "--for=jsonpath={.status.updatedReplicas}=2", "--timeout=3m")
        k.wait_ready(f"{NAME}-1")
        # The guide's first command is skipped while the first pod runs ZooKeeper.
        for block in blocks(k, BITNAMI, "Go back", "sh")[1:]:
            shell(k, block)
        expect_servers(k, servers, zabra=False)


@scenario
def bitnami_secured(k: Context) -> None:
    """SASL, the TLS port and a separate log volume are refused until the values have them, and then carried over."""
    k.secret("zoo-jaas", {"jaas.conf": JAAS})
    tls = k.tls_secret("zoo-tls", NAME)
    servers = start_bitnami(k, secured=True)
    write_values(k, BITNAMI)
    expect_refusal(upgrade(k, "", check=False), "migrate.logVolumeSize")
    write_values(k, BITNAMI, migrate="logVolumeSize: 2Gi")
    lost = ("jaas:", "authProvider.1:", "quorum.auth.serverRequireSasl:", "Set tls.secret", "ssl.clientAuth=none")
    expect_refusal(upgrade(k, "", check=False), *lost)
    more = blocks(k, REFERENCE, "Bitnami's settings", "yaml")[0]
    more = more.replace("configuration:\n", "configuration:\n  - sslQuorum=false\n  - ssl.clientAuth=none\n")
    write_values(
        k, BITNAMI, migrate="logVolumeSize: 2Gi", more=f"{more}tls: {{secret: zoo-tls, allowPlaintext: true}}\n"
    )
    with Writer(k, NAME, 3181, tls):
        follow(k, BITNAMI, "Replace the pods")
        expect_servers(k, servers, zabra=True)
    logs = list(k.volume(f"data-{NAME}-0").rglob("log.*"))
    expect(not logs, f"the transaction log has left its volume: {logs}")
    k.kubectl("delete", "statefulset", NAME, "--cascade=orphan")
    expect_refusal(upgrade(k, "--set migrate.logVolumeSize=", check=False), "may hold the transaction log")


@scenario
def bitnami_all_at_once(k: Context) -> None:
    """All pods are replaced at once, as ZooKeeper 3.9.3 requires."""
    servers = start_bitnami(k)
    write_values(k, BITNAMI)
    with Writer(k, NAME):
        upgrade(k, "")
        follow(k, REFERENCE, "Replace all pods at once")
        servers.wait()
        expect_servers(k, servers, zabra=True)


@scenario
def bitnami_standalone(k: Context) -> None:
    """A standalone server is moved and rolled back. A new release on its volume refuses to start empty."""
    servers = start_bitnami(k, replicas=1)
    write_values(k, BITNAMI, replicas=1)
    with Writer(k, NAME) as writer:
        follow(k, BITNAMI, "Replace the pods")
        expect_servers(k, servers, zabra=True)
        writer.progress()
        # The guide's last block is written for three pods.
        for block in blocks(k, BITNAMI, "Go back", "sh")[:-1]:
            shell(k, block)
        servers.wait()
        expect_servers(k, servers, zabra=False)
    k.helm("uninstall", "zoo")
    wait_for("the pod to be deleted", lambda: not k.get("pod", f"{NAME}-0"))
    k.install("new", {"replicas": 1, "fullnameOverride": NAME}, wait=False)
    wait_for("the pod to name the value", lambda: "set migrate.from=bitnami" in k.logs(f"{NAME}-0"))
    expect(not (k.volume(f"data-{NAME}-0") / "version-2").exists(), "the pod created a database")


@scenario
def bitnami_differences(k: Context) -> None:
    """The chart names each setting that it would drop. The old pods never start, because their image does not exist."""
    objects = zookeeper.bitnami(k, "zookeeper:3.9.3-debian")
    template = objects["servers"]["spec"]["template"]
    server = template["spec"]["containers"][0]
    variables = {"ZOO_CFG_enforce_auth_enabled": "true", "ZOO_ENABLE_ADMIN_SERVER": "no", "ZOO_MAX_CLIENT_CNXNS": "5"}
    variables |= {"JVMFLAGS": "-Dzookeeper.superUser=admin", "ZOO_TLS_QUORUM_ENABLE": "true"}
    server["env"] += [{"name": name, "value": value} for name, value in variables.items()]
    server["envFrom"] = [{"secretRef": {"name": "more"}}]
    template["metadata"] = {"labels": template["metadata"]["labels"] | {"tier": "data"}, "annotations": {"mesh": "on"}}
    objects["service"]["spec"] |= {"type": "LoadBalancer", "loadBalancerSourceRanges": ["192.0.2.0/24"]}
    objects["service"]["spec"] |= {"externalTrafficPolicy": "Local", "loadBalancerIP": "192.0.2.1"}
    objects["extra"] = zookeeper.resource("NetworkPolicy", "extra", {}, spec={"podSelector": {}})
    objects["service"]["metadata"]["annotations"] = {"internal": "true"}
    objects["policy"]["spec"] |= {"ingress": [{"from": [{"podSelector": {}}]}], "egress": [{"ports": [{"port": 53}]}]}
    zookeeper.install_chart(k, objects)
    k.apply(zookeeper.resource("NetworkPolicy", "own", {}, spec={"podSelector": {"matchLabels": {"tier": "data"}}}))
    write_values(k, BITNAMI)

    def attempt(values: str) -> Result:
        return upgrade(k, f"--dry-run=server --set '{values}'", check=False)

    names = ["enforce.auth.enabled", "ZOO_ENABLE_ADMIN_SERVER", "maxClientCnxns", "zookeeper.superUser", "sslQuorum"]
    names += ["envFrom", "mesh", "tier", "service.type", "service.loadBalancerSourceRanges", "internal"]
    names += ["service.externalTrafficPolicy", "service.nodePorts.client", "loadBalancerIP", "extra"]
    names += ["networkPolicy.clients", "egress", "ZOOKEEPER-4925"]
    expect_refusal(attempt("replicas=3"), *(f"- {name}: " for name in names))
    ignoring = f"migrate.ignore={{{','.join(names)}}}"
    for values, text in {
        "replicas=3": f"the pod {NAME}-0 is not ready",
        "replicas=5": "Set replicas=3",
        "migrate.from=": "set migrate.from=bitnami",
        f"migrate.from=pravega,fullnameOverride={NAME}": 'Set migrate.from="bitnami"',
        "clusterDomain=example": "its members are",
        "networkPolicy.enabled=false": "- networkPolicy.enabled: ",
        "podSecurityContext.runAsUser=1000": "podSecurityContext.runAsUser=1001",
        "resources.limits.memory=256Mi": "would drop from 384Mi to 256Mi",
        "storage.size=1Gi": "- storage.size: set it to 8Gi",
        f"skipUpgradeChecks=true,serviceAccount.name={NAME}": "Set serviceAccount.create=true",
    }.items():
        expect_refusal(attempt(f"{ignoring},{values}"), text)
    accepted = attempt(f"{ignoring},skipUpgradeChecks=true")
    expect(accepted.returncode == 0, f"migrate.ignore did not accept the differences:\n{accepted.stderr}")
    kept = attempt(f"{ignoring},skipUpgradeChecks=true,serviceAccount.name={NAME},serviceAccount.create=true")
    expect(kept.stdout.count("\nkind: ServiceAccount\n") == 1, f"Bitnami's account cannot be kept:\n{kept.stderr}")

    labels = {"app": "solr"}
    pods = {"metadata": {"labels": labels}, "spec": {"containers": [{"name": "solr", "image": "solr"}]}}
    spec = {"replicas": 0, "selector": {"matchLabels": labels}, "template": pods}
    zookeeper.install_chart(k, objects | {"application": zookeeper.resource("Deployment", "solr", labels, spec=spec)})
    expect_refusal(attempt(ignoring), "would delete the Deployment solr")

    next(entry for entry in server["env"] if entry["name"] == "ZOO_DATA_LOG_DIR")["value"] = "/bitnami/zookeeper/log"
    zookeeper.install_chart(k, objects)
    expect_refusal(attempt(ignoring), "its transaction log is in /bitnami/zookeeper/log")
