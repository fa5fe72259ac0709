"""The chart's checks, its record of the membership, and its values."""

import time

from kube import Context, Release, expect, scenario, wait_for
from kube.release import Values

# With this initLimit of 4 s, a removed server rejoins after 24 s.
SHORT_LIMITS = {"environment.ZOO_TICK_TIME": "1000", "environment.ZOO_INIT_LIMIT": "4"}
QUICK = {"shutdownDelaySeconds": 1, "minReadySeconds": 1}


def expect_refusal(zoo: Release, values: Values, text: str, install: bool = False) -> None:
    result = (zoo.install if install else zoo.upgrade)(values, check=False, wait=False)
    expect(result.returncode != 0, f"Helm accepted {values}")
    expect(text in result.stderr, f"the error for {values} lacks {text!r}: {result.stderr}")


def dry_run(k: Context, values: str) -> str:
    return k.helm("upgrade", "zoo", k.chart, "--reuse-values", "--dry-run=server", "--set", values).stdout


def pod_ids(k: Context, pods: list[str]) -> list[str]:
    return [k.get("pod", pod)["metadata"]["uid"] for pod in pods]


def ports(k: Context) -> list[int]:
    return [port["port"] for port in k.get("service", "zoo")["spec"]["ports"]]


@scenario
def failed_scale_down(k: Context) -> None:
    """A scale-down that is refused removes no member, and servers rejoin after one that fails later."""
    zoo = k.install("zoo", QUICK | SHORT_LIMITS | {"storage.size": "1024Mi"})
    with zoo.writer():
        expect_refusal(zoo, {"replicas": 1, "storage.size": "20Gi"}, "cannot change storage.size")
        expect_refusal(zoo, {"replicas": 1, "storage.className": "fast"}, "cannot change storage.className")
        expect_refusal(zoo, {"fullnameOverride": "other"}, "cannot rename")
        expect_refusal(zoo, {"fullnameOverride": "zoo", "nameOverride": "zk"}, "cannot change the selector")
        expect('args: ["2", "3"]' in dry_run(k, "replicas=1,replicasBefore=1"), "an old replicasBefore hides members")
        expect(zoo.voters() == [1, 2, 3], "a refused upgrade removed members")
        # Only the API server refuses this number, after the job has run.
        expect_refusal(zoo, {"replicas": 1, "minReadySeconds": 3_000_000_000}, "minReadySeconds")
        expect(zoo.voters() == [1], "the job removed no members")
        wait_for("the removed servers to rejoin", lambda: zoo.voters() == [1, 2, 3], 180)
        zoo.wait()


@scenario
def scale_down_under_quota(k: Context) -> None:
    """The job that removes members passes a ResourceQuota, even if its service account is new."""
    hard = {"requests.cpu": "2", "requests.memory": "2Gi", "limits.memory": "5Gi"}
    k.apply({"apiVersion": "v1", "kind": "ResourceQuota", "metadata": {"name": "all"}, "spec": {"hard": hard}})
    zoo = k.install("zoo", QUICK | {"replicas": 4, "founders": 3})
    with zoo.writer():
        zoo.upgrade({"replicas": 3, "serviceAccount.create": True}, flags=["--timeout=90s"])
        expect(zoo.voters() == [1, 2, 3], "the surplus server is still a member")


@scenario
def reinstall_keeps_size(k: Context) -> None:
    """The ensemble's size and founders outlive the StatefulSet and the release, but not the volumes."""
    zoo = k.install("zoo", QUICK)
    with zoo.writer() as writer:
        zoo.upgrade({"replicas": 5})
        before = pod_ids(k, zoo.pods)
        k.kubectl("delete", "statefulset", "zoo", "--cascade=orphan")
        zoo.upgrade({"storage.size": "20Gi"})
        expect(pod_ids(k, zoo.pods) == before, "recreating the StatefulSet restarted pods")
    zoo.uninstall()
    expect_refusal(zoo, {"replicas": 3}, "start it with replicas=5", install=True)
    zoo.install()
    writer.verify()
    expect(k.get("configmap", "zoo-membership")["data"]["founders"] == "3", "the founders were forgotten")
    zoo.uninstall()
    record = k.get("configmap", "zoo-membership")
    k.kubectl("delete", "configmap", "zoo-membership")
    expect_refusal(zoo, {"replicas": 3}, "no record of the ensemble's size", install=True)
    k.apply(record | {"metadata": {key: record["metadata"][key] for key in ("name", "labels", "annotations")}})
    k.kubectl("delete", "pvc", "--all")
    zoo.install({"replicas": 1}, flags=["--force-conflicts"])
    expect(zoo.voters() == [1], "a new installation inherited the old members")


@scenario
def upgrade_guard(k: Context) -> None:
    """An upgrade is refused while a pod is down, unless it is forced or replaces a bad setting."""
    zoo = k.install("zoo", QUICK)
    with zoo.writer():
        for rolls_back in (True, False):
            zoo.upgrade({"configuration": ["maxSessionTimeout=long"]}, wait=False)
            wait_for("the bad setting to stop zoo-2", lambda: "long" in k.logs("zoo-2"))
            if rolls_back:
                zoo.rollback()
            else:
                zoo.upgrade({"configuration": []})
        # A pod cannot start while its claim is being deleted.
        k.kubectl("patch", "pvc", "data-zoo-0", "--type=merge", "-p", '{"metadata": {"finalizers": ["test/hold"]}}')
        k.lose_volumes("zoo-0")
        before = pod_ids(k, ["zoo-1", "zoo-2"])
        expect_refusal(zoo, {"podLabels.changed": "yes"}, "not ready: zoo-0")
        zoo.upgrade({"skipUpgradeChecks": True}, wait=False)
        expect(pod_ids(k, ["zoo-1", "zoo-2"]) == before, "a pod was restarted")


@scenario
def enable_tls(k: Context) -> None:
    """Plaintext clients keep working while TLS is enabled, and the steps cannot be skipped."""
    tls = k.tls_secret("zoo-tls")
    zoo = k.install("zoo", QUICK)
    with zoo.writer():
        expect_refusal(zoo, {"tls.secret": "zoo-tls"}, "three steps")
        zoo.upgrade({"tls.secret": "zoo-tls", "configuration": ["sslQuorum=false", "portUnification=true"]})
        expect(ports(k) == [2181, 2281], "the first step closed the plaintext port")
        expect_refusal(zoo, {"configuration": []}, "three steps")
        expect("- {port: client}" not in dry_run(k, "tls.allowPlaintext=false"), "the plaintext port cannot be closed")
        zoo.upgrade({"configuration": ["portUnification=true"], "tls.allowPlaintext": True})
        zoo.upgrade({"configuration": [], "tls.allowPlaintext": True})
    with zoo.writer(tls=tls):
        before = pod_ids(k, zoo.pods)
        zoo.upgrade({"tls.allowPlaintext": False})
        expect(ports(k) == [2281] and pod_ids(k, zoo.pods) == before, "the port stayed open, or pods restarted")
        zoo.upgrade({"configuration": ["portUnification=true"]}, wait=False)
        expect(ports(k) == [2281], "portUnification opened the plaintext port again")
        zoo.wait()


@scenario
def ready_only_when_voting(k: Context) -> None:
    """A pod that may not join is not ready, and joins once the members have its password."""
    k.secret("super", {"auth": "digest:super:first"})
    zoo = k.install("zoo", QUICK | {"superSecret": "super"})
    with zoo.writer():
        k.secret("super", {"auth": "digest:super:second"})
        zoo.upgrade({"replicas": 4}, wait=False)
        wait_for("zoo-3 to follow the ensemble", lambda: k.mode("zoo-3"))
        # Two readiness probes run in this time.
        time.sleep(12)
        expect(not k.ready("zoo-3") and zoo.voters() == [1, 2, 3], "zoo-3 is ready without a vote")
        for pod in zoo.pods[:3]:
            k.delete_pods(pod)
            k.wait_ready(pod)
        k.wait_ready("zoo-3")
        expect(zoo.voters() == [1, 2, 3, 4], "zoo-3 is ready without a vote")


@scenario
def usual_values(k: Context) -> None:
    """Names, labels, users, volumes and variables from the values reach a running pod."""
    k.secret("settings", {"limit": "77", "zoo.cfg": "dataDir=/tmp\nclientPort=2999\n"})
    values = {
        "replicas": 1,
        "fullnameOverride": "keeper",
        "podLabels": {"team": "storage"},
        "serviceAccount": {"create": True, "annotations": {"role": "archiver"}},
        "podSecurityContext": {"runAsUser": 4321, "runAsGroup": 0, "fsGroup": 4321},
        "service": {"type": "NodePort"},
        "extraEnv": [
            {"name": "ZOO_MAX_CLIENT_CNXNS", "valueFrom": {"secretKeyRef": {"name": "settings", "key": "limit"}}},
            {"name": "ZOO_4LW_COMMANDS_WHITELIST", "value": "srvr,conf"},
        ],
        "extraVolumes": [{"name": "extra", "secret": {"secretName": "settings"}}],
        "extraVolumeMounts": [{"name": "extra", "mountPath": "/extra"}],
    }
    k.install("zoo", values, wait=False)
    keeper = Release(k, "keeper")
    keeper.wait()
    with keeper.writer():
        expect("maxClientCnxns=77" in keeper.zabra("ask", "conf").stdout, "the Secret's variable has no effect")
        expect(keeper.zabra("server", "--check", "/extra/zoo.cfg", check=False).returncode == 0, "no extra volume")
    pod = k.get("pod", "keeper-0")
    found = (
        pod["metadata"]["labels"]["team"],
        pod["spec"]["serviceAccountName"],
        pod["spec"]["securityContext"]["fsGroup"],
    )
    expect(found == ("storage", "keeper", 4321), f"the pod has {found}")
    expect("nodePort" in k.get("service", "keeper")["spec"]["ports"][0], "the Service has no node port")


@scenario
def service_account_removed(k: Context) -> None:
    """Pods return to the default service account when the release stops creating its own, or name one that stays."""
    zoo = k.install("zoo", QUICK | {"replicas": 1, "serviceAccount.create": True})
    expect_refusal(zoo, {"serviceAccount.create": False, "serviceAccount.name": "zoo"}, "would delete the service")

    def expect_accepted(name: str) -> None:
        rendered = dry_run(k, f"serviceAccount.create=false,serviceAccount.name={name}")
        expect(f'serviceAccountName: "{name}"' in rendered, f"the service account {name} is not used")

    k.kubectl("annotate", "serviceaccount", "zoo", "helm.sh/resource-policy=keep")
    expect_accepted("zoo")
    k.kubectl("annotate", "serviceaccount", "zoo", "helm.sh/resource-policy-")
    k.kubectl("create", "serviceaccount", "other")
    expect_accepted("other")
    # A parent chart's account belongs to the same release.
    k.kubectl("annotate", "serviceaccount", "other", "meta.helm.sh/release-name=zoo")
    k.kubectl("label", "serviceaccount", "other", "app.kubernetes.io/name=parent")
    expect_accepted("other")
    zoo.upgrade({"serviceAccount.create": False})
    expect(not k.get("serviceaccount", "zoo"), "the service account is still there")
    account = k.get("pod", "zoo-0")["spec"]["serviceAccountName"]
    expect(account == "default", f"the pod uses the service account {account}")
