"""A standalone Spark cluster with two masters and a worker runs jobs."""

from typing import Any

from ..rig.checks import Workload, expect, fetch, wait
from ..rig.ensemble import SERVERS
from ..rig.processes import SMALL_JVM, Process, Rig, opens

MASTERS = "spark://127.0.0.1:7071,127.0.0.1:7072"
OPENS = opens("java.lang", "java.lang.invoke", "java.nio", "java.util", "sun.nio.ch")


def run(rig: Rig) -> None:
    home = rig.write("spark/RELEASE", "").parent
    (home / "jars").symlink_to(rig.cache / "jars")
    env = {"SPARK_HOME": str(home), "SPARK_SCALA_VERSION": "2.13", "SPARK_LOCAL_IP": "127.0.0.1"}

    def start_master(n: int) -> Process:
        settings = ["-Dspark.deploy.recoveryMode=ZOOKEEPER", f"-Dspark.deploy.zookeeper.url={SERVERS}"]
        ports = ["--host", "127.0.0.1", "--port", f"707{n}", "--webui-port", f"808{n}"]
        main = "org.apache.spark.deploy.master.Master"
        return rig.java(f"master{n}", *OPENS, *settings, "-Dspark.master.rest.enabled=false", main, *ports, env=env)

    masters = {n: start_master(n) for n in (1, 2)}

    def state(n: int) -> Any:
        return fetch(f"http://127.0.0.1:808{n}/json/")

    def active() -> int | None:
        # The active master exits when it loses its connection.
        for master in masters.values():
            master.revive()
        return next((n for n, status in {n: state(n)["status"] for n in masters}.items() if status == "ALIVE"), None)

    wait("an active master", active)
    size = ["--cores", "1", "--memory", "1g", "--webui-port", "8090"]
    rig.java("worker", *OPENS, "org.apache.spark.deploy.worker.Worker", *size, MASTERS, env=env)
    settings = [
        f"-Dspark.master={MASTERS}",
        "-Dspark.ui.enabled=false",
        "-Dspark.executor.memory=512m",
        f"-Dspark.executor.extraClassPath={rig.cache}/classes",
        f"-Dspark.executor.extraJavaOptions={' '.join(SMALL_JVM[1:])}",
    ]
    driver = rig.java("driver", *OPENS, *settings, "Driver", env=env)
    application = driver.ask("start first")
    workload = Workload(lambda n: expect(f"result of job {n}", int(driver.ask(f"multiply {n}")), 10 * n))

    def advance() -> None:
        workload.advance()
        wait("an active master", active)

    rig.ensemble.disrupt(advance)

    masters.pop(wait("an active master", active)).kill()
    successor = wait("the other master to take over", active)
    recovered = [(app["id"], app["state"]) for app in state(successor)["activeapps"]]
    expect("recovered applications", recovered, [(application, "RUNNING")])
    workload.finish()
    expect("failed jobs", workload.refused, 0)
    driver.ask("start second")
    expect("result of a new application", driver.ask("multiply 7"), "70")
