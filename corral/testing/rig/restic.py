"""Reads backups with `restic` and `qemu-img`, and never through Corral. MinIO serves as an S3 store."""

import hashlib
import json
import os
import secrets
import shutil
import subprocess
from pathlib import Path

from rig.cloudstack import Json
from rig.host import TESTING
from rig.node import Node, run, until

S3_PORT = 9000
# This repository's key is cheap to derive, which saves half a second in each call of restic.
FIXTURE, FIXTURE_PASSWORD = TESTING.parent / "agent/tests/fixtures/backup_repository", "fixture password"


def find_minio() -> str:
    path = shutil.which("minio", path=f"{os.environ['PATH']}:{TESTING.parent.parent}/.tools/bin")
    assert path, "minio is not installed; run `.ci/install long`"
    return path


class Minio:
    """A MinIO server with one bucket. It uses TLS unless it listens on loopback."""

    def __init__(self, directory: Path, node: Node, address: str) -> None:
        self.keys = {"AWS_ACCESS_KEY_ID": "corral", "AWS_SECRET_ACCESS_KEY": secrets.token_hex(16)}
        # MinIO serves each directory in its data directory as a bucket.
        (directory / "data/bucket").mkdir(parents=True)
        (directory / "certs").mkdir()
        self.ca = None if address == "127.0.0.1" else directory / "certs/public.crt"
        if self.ca:
            key = ["-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes"]
            files = ["-keyout", str(directory / "certs/private.key"), "-out", str(self.ca)]
            run("openssl", "req", "-x509", *key, *files, "-subj=/CN=minio", "-addext", f"subjectAltName=IP:{address}")
        url = f"{'https' if self.ca else 'http'}://{address}:{S3_PORT}"
        self.bucket = f"s3:{url}/bucket"
        user, password = self.keys.values()
        settings = {"MINIO_ROOT_USER": user, "MINIO_ROOT_PASSWORD": password, "HOME": str(directory)}
        settings |= {"MINIO_UPDATE": "off", "MINIO_BROWSER": "off", "MINIO_CI_CD": "on"}
        server = [find_minio(), "server", "--quiet", f"--address={address}:{S3_PORT}", "--certs-dir=certs", "data"]
        with directory.with_suffix(".log").open("w") as log:
            self.process = subprocess.Popen(
                node.command(*server), cwd=directory, env=os.environ | settings, stdout=log, stderr=log
            )
        probe = ["curl", "-sfo/dev/null", "-w%{http_code}", *(["--cacert", str(self.ca)] if self.ca else [])]
        health = f"{url}/minio/health/cluster"
        until(lambda: node.run(*probe, health, check=False) == "200", "MinIO serves requests", 120, 0.3)


class Repository:
    """A restic repository in a directory or in MinIO, as `client` reaches it.

    Corral initializes a repository with a real key, which the one in MinIO always has.
    """

    def __init__(self, work: Path, client: Node, minio: Minio | None = None, has_real_key: bool = False) -> None:
        self.directory, self.client, self.minio = work / f"repository-{secrets.token_hex(4)}", client, minio
        # The files that were read from the repository.
        self.copies = self.directory / "copies"
        self.copies.mkdir(parents=True)
        self.address = f"{minio.bucket}/{self.directory.name}" if minio else str(self.directory / "data")
        self.password = secrets.token_hex(16) if minio or has_real_key else FIXTURE_PASSWORD
        self.password_file = self.directory / "password"
        self.password_file.write_text(self.password)
        self.environment = {"RESTIC_REPOSITORY": self.address, "RESTIC_PASSWORD_FILE": str(self.password_file)}
        self.environment |= {"RESTIC_CACHE_DIR": str(self.directory / "cache")} | (minio.keys if minio else {})
        self.ca = str(minio.ca) if minio and minio.ca else None
        if not minio and not has_real_key:
            for name in ("data", "index", "locks", "snapshots"):
                Path(self.address, name).mkdir(parents=True)
            shutil.copy(FIXTURE / "config", self.address)
            shutil.copytree(FIXTURE / "keys", Path(self.address, "keys"))

    def add_command(self, name: str) -> list[str]:
        """Returns the arguments of the `corral` command that adds the repository to a cloud."""
        command = ["backup", "repo", "add", name, self.address, "--password-file", str(self.password_file)]
        if self.minio:
            key_file = self.directory / "keys"
            key_file.write_text("".join(f"{name}={value}\n" for name, value in self.minio.keys.items()))
            command += ["--key-file", str(key_file)]
        return command + (["--ca-file", self.ca] if self.ca else [])

    def run(self, *command: str, directory: Path | None = None) -> str:
        """Runs a program with the variables that let restic open the repository."""
        environment = os.environ | self.environment
        done = subprocess.run(
            self.client.command(*command), cwd=directory, env=environment, capture_output=True, text=True, timeout=600
        )
        assert done.returncode == 0, f"{' '.join(command)} failed: {done.stderr}{done.stdout}"
        return done.stdout

    def restic(self, *arguments: str) -> str:
        return self.run("restic", "--no-lock", *(["--cacert", self.ca] if self.ca else []), *arguments)

    def snapshots(self, kind: str) -> list[Json]:
        """Returns the snapshots that hold `files`, a `manifest` or the cluster `state`, oldest first."""
        return json.loads(self.restic("snapshots", "--json", "--tag", f"kind={kind}")) or []

    def locks(self) -> list[str]:
        if self.minio:
            return self.restic("list", "locks").split()
        # restic ignores the temporary file that it leaves if it is killed while it writes a lock.
        names = [path.name for path in Path(self.address, "locks").glob("*")]
        return [name for name in names if "-tmp-" not in name]

    def fetch(self, snapshot: str) -> Path:
        """Returns a directory with the files of a snapshot, which is read only once."""
        if not (directory := self.copies / snapshot).exists():
            self.restic("restore", snapshot, "--target", str(directory))
        return directory

    def forget_copies(self) -> None:
        shutil.rmtree(self.copies)
        self.copies.mkdir()

    def manifests(self) -> dict[str, Json]:
        """Returns the manifests by the id of their backup, oldest first."""
        files = [self.fetch(snapshot["id"]) / "manifest.json" for snapshot in self.snapshots("manifest")]
        return {manifest["id"]: manifest for manifest in (json.loads(file.read_text()) for file in files)}

    def file(self, stored: Json) -> Path:
        """Returns a file that a manifest names, after comparing its size and checksum."""
        path = self.fetch(stored["snapshot"]) / str(stored["name"])
        with path.open("rb") as file:
            found = path.stat().st_size, hashlib.file_digest(file, "sha256").hexdigest()
        assert found == (stored["bytes"], stored["sha256"]), f"{stored} has the size and checksum {found}"
        return path

    def disk(self, manifests: dict[str, Json], backup: str, volume: str) -> Path:
        """Returns a qcow2 file with the contents of a volume in a backup. Its parents are its backing files."""
        assert backup in manifests, f"the repository has no manifest of backup {backup}"
        (saved,) = (it for it in manifests[backup]["volumes"] if it["id"] == volume)
        if not (path := self.copies / f"{backup}-{volume}.qcow2").exists():
            shutil.copy(self.file(saved["file"]), path)
            info = json.loads(run("qemu-img", "info", "-f", "qcow2", "--output=json", str(path)))
            assert "backing-filename" not in info, f"{saved['file']} names another file: {info}"
            assert info["virtual-size"] == saved["size_mib"] << 20, f"{saved} has {info['virtual-size']} bytes"
            run("qemu-img", "check", str(path))
            if parent := saved.get("parent"):
                run("qemu-img", "rebase", "-u", "-Fqcow2", "-b", str(self.disk(manifests, parent, volume)), str(path))
        return path

    def disks(self, manifests: dict[str, Json], backup: str) -> dict[str, Path]:
        """Returns the file of each volume in a backup, by the volume's id."""
        return {it["id"]: self.disk(manifests, backup, it["id"]) for it in manifests[backup]["volumes"]}
