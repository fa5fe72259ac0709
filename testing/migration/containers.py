"""Containers as `docker run --init --memory` starts them, from stand-ins for the official image and for Zabra's."""

import os
import re
import shlex
import shutil
import signal
import subprocess
from pathlib import Path

from applications.rig.checks import expect, wait

from .hosts import ENVIRONMENT, Login
from .members import DIGEST_FLAGS, LOGBACK, SERVERS, TIMEOUTS, Flag, Member, Product
from .terminal import SHELL

UID = 1000
# Docker's defaults, which lack CAP_SYS_PTRACE.
CAPABILITIES = (
    "-all,+audit_write,+chown,+dac_override,+fowner,+fsetid,+kill,+mknod,+net_bind_service,+net_raw,+setfcap,+setgid,"
    "+setpcap,+setuid,+sys_chroot"
)
ENTRY_POINT = f"""#!/bin/bash
set -e
[ $EUID != 0 ] || exec setpriv --reuid {UID} --regid {UID} --clear-groups "$0" "$@"
printf '%s\\n' dataDir=/data dataLogDir=/datalog $ZOO_CFG_EXTRA $ZOO_SERVERS >/conf/zoo.cfg
[ -f /data/myid ] || echo $ZOO_MY_ID >/data/myid
exec "$@"
"""


def put(path: Path, content: str | Path, mode: int = 0o755) -> None:
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_bytes(content.encode() if isinstance(content, str) else content.read_bytes())
    path.chmod(mode)


class Container(Member):
    """Has enough memory for a second copy of the data."""

    MEBIBYTES = 1024
    # Whether the steps must contain a backup, and a shadow.
    COPIES = (True, True)
    user = "zookeeper"

    def set_up(self) -> None:
        self.uid = UID
        self.host.limit_memory(self.MEBIBYTES)
        # The files of a tmpfs would count towards the limit.
        volumes = self.host.shared.parent / f"volumes{self.host.number}"
        for name in ("data", "datalog", "logs"):
            (volumes / name).mkdir(parents=True)
            os.chown(volumes / name, UID, UID)
        (self.host.directory / "volumes").symlink_to(volumes)
        self.install()

    def install(self) -> None:
        self.start()

    def variables(self) -> dict[str, str]:
        has_scripts = self.product == Product.ZOOKEEPER
        return {
            "PATH": f"{ENVIRONMENT['PATH']}:/zookeeper/bin:/opt/zabra/bin" if has_scripts else "/usr/bin",
            "HOME": "/home/zookeeper" if has_scripts else "/",
            **({"ZOOCFGDIR": "/conf"} if has_scripts else {}),
            **{
                "ZOO_CONF_DIR": "/conf",
                "ZOO_DATA_DIR": "/data",
                "ZOO_DATA_LOG_DIR": "/datalog",
                "ZOO_LOG_DIR": "/logs",
            },
            "ZOO_MY_ID": str(self.host.number),
            "ZOO_SERVERS": " ".join(f"{server};2181" for server in SERVERS),
            "ZOO_CFG_EXTRA": " ".join([*TIMEOUTS, "admin.enableServer=false"]),
            # The JVM then uses the same memory in every run.
            "SERVER_JVMFLAGS": f"{DIGEST_FLAGS} -XX:+AlwaysPreTouch",
        }

    def unpack_zookeeper(self, root: Path) -> Path:
        """Adds ZooKeeper to this system's files, and the `zabra` binary as after `docker cp`."""
        shared = self.host.shared
        shutil.copytree(shared / "jars", root / "zookeeper/lib")
        for script in (shared / "bin").glob("*.sh"):
            put(root / "zookeeper/bin" / script.name, script)
        put(root / "docker-entrypoint.sh", ENTRY_POINT)
        put(root / "conf/logback.xml", LOGBACK, 0o644)
        os.chown(root / "conf", UID, UID)
        if Flag.HOMELESS not in self.flags:
            (root / "home/zookeeper").mkdir(parents=True)
            os.chown(root / "home/zookeeper", UID, UID)
        if Flag.SYMLINKED in self.flags:
            put(root / "opt/zabra-1/bin/zabra", shared / "zabra")
            (root / "opt/zabra").symlink_to("zabra-1")
        else:
            put(root / "usr/local/bin/zabra", shared / "zabra")
        return Path("/")

    def unpack_zabra(self, root: Path) -> Path:
        """Like the real image, this one has no shell."""
        binary = self.host.shared / "zabra"
        libraries = subprocess.run(["ldd", binary], capture_output=True, text=True).stdout
        paths = {Path(path).name: Path(path) for path in re.findall(r"(/\S+) \(0x", libraries)}
        for name, path in paths.items():
            # Without an ld.so.cache, the loader searches only its default directories, such as that of libc.
            target = path if name.startswith("ld-linux") else paths["libc.so.6"].with_name(name)
            put(root / target.relative_to("/"), path)
        put(root / "usr/bin/zabra", binary)
        (root / "usr/bin/zkServer.sh").symlink_to("zabra")
        (root / "conf").mkdir()
        (root / "conf").chmod(0o777)
        empty = self.host.directory / "empty"
        empty.mkdir(exist_ok=True)
        return empty

    def start(self) -> None:
        """Creates a new container. Only the volumes are left of the previous one."""
        self.host.erase()
        root, lower = self.host.upper, self.host.directory / "lower"
        lower.unlink(missing_ok=True)
        lower.symlink_to(self.unpack_zabra(root) if self.product == Product.ZABRA else self.unpack_zookeeper(root))
        variables = self.variables()
        accounts = f"root:x:0:0::/root:/bin/sh\nzookeeper:x:{UID}:{UID}::{variables['HOME']}:/bin/sh\n"
        put(root / "etc/passwd", accounts, 0o644)
        put(root / "etc/group", f"root:x:0:\nzookeeper:x:{UID}:\n", 0o644)
        put(root / "usr/sbin/docker-init", self.host.shared / "tini")
        entry_point = ["/docker-entrypoint.sh"] if self.product == Product.ZOOKEEPER else []
        command = ["/usr/sbin/docker-init", "--", *entry_point, "zkServer.sh", "start-foreground"]
        self.host.boot("container", *self.host.become(Login(0, variables, CAPABILITIES)), *command)

    def stop(self) -> None:
        os.kill(self.host.init, signal.SIGTERM)
        wait(f"the container on {self} to end", lambda: not self.host.is_running())

    @property
    def operator(self) -> Login:
        return Login(UID, dict([*self.variables().items(), self.variable]), CAPABILITIES)

    def shell(self) -> list[str]:
        if self.product == Product.ZOOKEEPER:
            return super().shell()
        # The shell runs outside, where `zabra` stands for `docker exec CONTAINER zabra`, and nothing else is found.
        programs = self.host.directory / "exec"
        command = shlex.join([*self.host.become(self.operator), "zabra"])
        put(programs / "zabra", f'#!/bin/sh\nPATH=/usr/bin exec {command} "$@"\n')
        return ["env", "-i", f"PATH={programs}", f"/bin/{SHELL[0]}", *SHELL[1:]]

    def read_report(self, options: str) -> None:
        if Flag.HOMELESS not in self.flags:
            as_root = self.host.attempt("zabra migrate check", Login(0, self.variables(), CAPABILITIES))
            advice = (as_root.returncode, self.user in as_root.stderr, "or as root" in as_root.stderr)
            expect(f"the exit code, the user's name and root in {as_root.stderr!r}", advice, (2, True, False))
        super().read_report(options)
        copies = tuple(command in self.report for command in ("zabra backup", "migrate shadow"))
        expect(f"a backup and a shadow in {self.MEBIBYTES} MiB", copies, self.COPIES)

    def follow(self, instructions: str, product: Product) -> None:
        expect(f"a new container in {instructions!r}", "recreate the container" in instructions.lower(), True)
        self.stop()
        self.product = product
        self.start()

    def upgrade(self) -> None:
        """A restart recreates the container from the image."""

    def verify(self) -> None:
        super().verify()
        expect(f"the processes that the memory limit has killed on {self}", self.host.oom_kills(), 0)


class SmallContainer(Container):
    """Has enough memory for a backup, but not for the reserve that the shadow leaves to the server."""

    MEBIBYTES = 320
    COPIES = (True, False)


class TinyContainer(Container):
    """Has no memory for a second copy of the data."""

    MEBIBYTES = 192
    COPIES = (False, False)
