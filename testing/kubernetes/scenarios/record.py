"""The membership record, after lost volumes and failed upgrades."""

import json
import time

from kube import Context, Release, expect, scenario, wait_for

# With this initLimit of 4 s, a removed server rejoins after 24 s.
QUICK = {
    "environment.ZOO_TICK_TIME": "1000",
    "environment.ZOO_INIT_LIMIT": "4",
    "shutdownDelaySeconds": 1,
    "minReadySeconds": 1,
}


def record(k: Context) -> dict[str, str]:
    return dict(k.get("configmap", "zoo-membership")["data"])


def wait_recorded(k: Context) -> None:
    wait_for("the quorum's record", lambda: record(k).get("hadQuorum") not in (None, record(k).get("previousQuorum")))


def render(k: Context, *values: str) -> str:
    usual = f"superSecret=super,antiAffinity=soft,resources.requests.cpu=10m,image.tag={k.image.split(':')[1]}"
    return k.helm("template", "zoo", k.chart, "--set", ",".join((usual, "shutdownDelaySeconds=1", *values))).stdout


def expect_not_serving(k: Context, pods: list[str], seconds: float) -> None:
    wait_for("the pods to wait for data", lambda: all("createDatabase=true" in k.logs(pod) for pod in pods))
    deadline = time.monotonic() + seconds
    while time.monotonic() < deadline:
        expect(not any(map(k.mode, pods)), "the empty pods created a database")
        time.sleep(0.5)


@scenario
def scale_down_after_failure(k: Context) -> None:
    """A scale-down removes a member that the record of a failed upgrade does not count."""
    zoo = k.install("zoo", QUICK)
    # Only the API server refuses this number, after the job has run and the record has changed.
    zoo.upgrade({"replicas": 2, "minReadySeconds": 3_000_000_000}, check=False)
    expect(record(k)["replicas"] == "2", "the failed upgrade did not change the record")
    wait_for("the removed server to rejoin", lambda: zoo.voters() == [1, 2, 3], 180)
    zoo.wait()
    k.kubectl("delete", "statefulset", "zoo", "--cascade=orphan")
    zoo.upgrade({"replicas": 2})
    expect(zoo.voters() == [1, 2], f"the voters are {zoo.voters()}")
    # The record still lists server 3 as leaving, so this installation runs the job.
    zoo.uninstall()
    zoo.install()
    expect(zoo.voters() == [1, 2], f"the voters are {zoo.voters()}")


@scenario
def member_without_pod(k: Context) -> None:
    """The next upgrade removes a member whose pod a rollback has stopped."""
    zoo = k.install("zoo", QUICK | {"replicas": 2})
    zoo.upgrade({"replicas": 3})
    zoo.rollback()
    expect(zoo.voters() == [1, 2, 3], "the rollback removed a member")
    zoo.upgrade()
    expect(zoo.voters() == [1, 2], f"the voters are {zoo.voters()}")
    zoo.upgrade()
    zoo.upgrade({"replicas": 3})
    expect(zoo.voters() == [1, 2, 3], f"the voters are {zoo.voters()}")


@scenario
def only_first_install_creates(k: Context) -> None:
    """After a quorum, only a new installation or createDatabase creates an empty database."""
    zoo = k.install("zoo", QUICK | {"replicas": 1})
    wait_recorded(k)
    zoo.uninstall()
    k.kubectl("delete", "pvc", "--all")
    zoo.install()
    wait_recorded(k)
    k.kubectl("delete", "statefulset", "zoo")
    k.kubectl("delete", "pvc", "--all")
    limit = record(k)["createUntil"]
    zoo.upgrade(wait=False)
    expect(record(k)["createUntil"] == limit, "an upgrade renewed the permission")
    zoo.rollback(wait=False)
    expect_not_serving(k, zoo.pods, 12)
    zoo.upgrade({"createDatabase": True})


@scenario
def rendered_release_stays_down(k: Context) -> None:
    """Rendered manifests create no second database, however often they are applied."""
    k.secret("super", {"auth": "digest:super:secret"})
    manifests, zoo = render(k), Release(k, "zoo")
    k.apply(manifests)
    zoo.wait()
    wait_recorded(k)
    k.kubectl("patch", "configmap", "zoo-membership", "--patch", json.dumps({"data": {"hadQuorum": None}}))
    wait_recorded(k)
    k.lose_volumes(*zoo.pods)
    k.apply(manifests)
    k.kubectl("apply", "--server-side", "--force-conflicts", "--filename=-", input=manifests)
    expect("hadQuorum" in record(k), "applying the manifests removed the record")
    expect_not_serving(k, zoo.pods, 12)
    k.apply(render(k, "createDatabase=true"))
    zoo.wait()


@scenario
def token_ends_with_first_upgrade(k: Context) -> None:
    """The first upgrade deletes the servers' token without a restart, and rolling it back allows no new database."""
    zoo = k.install("zoo", QUICK | {"replicas": 1})
    wait_recorded(k)
    pod = k.get("pod", "zoo-0")["metadata"]["uid"]
    zoo.upgrade()
    left = [kind for kind in ("secret", "serviceaccount", "role", "rolebinding") if k.get(kind, "zoo-membership")]
    expect(not left, f"the upgrade left {left}")
    expect(k.get("pod", "zoo-0")["metadata"]["uid"] == pod, "the upgrade restarted the pod")
    zoo.rollback()
    expect(int(record(k)["createUntil"]) > time.time(), "the rollback did not restore the time limit")
    k.lose_volumes("zoo-0")
    expect_not_serving(k, zoo.pods, 12)


@scenario
def unreachable_api(k: Context) -> None:
    """Pods that cannot reach the API start with a warning, and their permission ends within an hour."""
    closed_port = {"environment.KUBERNETES_SERVICE_HOST": "127.0.0.1", "environment.KUBERNETES_SERVICE_PORT": "1"}
    k.install("zoo", QUICK | closed_port | {"replicas": 1})
    wait_for("the warning", lambda: "cannot record in the ConfigMap zoo-membership at 127.0.0.1:1" in k.logs("zoo-0"))
    expect(0 < int(record(k)["createUntil"]) < time.time() + 3601, "the permission does not expire")


@scenario
def user_without_roles(k: Context) -> None:
    """A user who may not create Roles installs with recordQuorum=false, and upgrades with any value."""
    k.kubectl("create", "rolebinding", "editor", "--clusterrole=edit", "--user=editor")
    flags, values = ["--kube-as-user=editor"], QUICK | {"replicas": 1}
    without, with_record = values | {"recordQuorum": False}, values | {"recordQuorum": True}
    k.install("zoo", without, flags=flags).upgrade(with_record, flags=flags)
    expect(record(k)["createUntil"] == "0", "the upgrade did not end the permission")
    k.install("stopped", without | {"replicas": 0}, flags=flags).upgrade(with_record, flags=flags)
    new = Release(k, "new")
    refused = new.install(values, flags=flags, check=False)
    expect("forbidden" in refused.stderr, f"the user may create Roles: {refused.stderr}")
    new.install(without, flags=flags)
