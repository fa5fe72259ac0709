"""Builds images with the code of packaging/image/build, and loads them into the cluster."""

import contextlib
import functools
import hashlib
import io
import json
import os
import platform
import runpy
import shutil
import tarfile
import tempfile
from collections.abc import Callable, Mapping
from pathlib import Path
from typing import Any

from .api import Object
from .checks import expect, run
from .cluster import ROOT, SANDBOX_IMAGE, Cluster, find_program

Files = Mapping[str, Path | str | bytes]


@functools.cache
def packaging() -> dict[str, Any]:
    os.environ.update(VERSION="test", SOURCE_DATE_EPOCH="0", ARCHITECTURE=platform.machine(), LICENCES=os.devnull)
    return runpy.run_path(str(ROOT / "packaging/image/build"))


def load(cluster: Cluster, image: str, config: Object, layer: Callable[[], bytes]) -> str:
    """Builds and imports `image`, unless the cluster has it already."""
    name, tag = image.split(":")
    marker = cluster.directory / "images" / image
    with cluster.lock("images"):
        if not marker.exists():
            archive = cluster.directory / "images/next.tar"
            archive.write_bytes(packaging()["oci_archive"](name, tag, config, layer(), compression=0))
            archive.chmod(0o644)
            cluster.import_image(archive)
            archive.unlink()
            marker.touch()
    return image


def load_zabra(cluster: Cluster) -> str:
    binary = os.environ.get("ZABRA_BIN", "")
    expect(os.path.isfile(binary), "ZABRA_BIN does not name a file; set it to a zabra binary")
    return load_binary(cluster, binary)


def load_release(cluster: Cluster, commit: str) -> str:
    binary = os.path.join(os.environ.get("ZABRA_RELEASES", ROOT / "target/xtask"), commit, "zabra")
    expect(os.path.isfile(binary), f"{binary} is missing; set ZABRA_RELEASES to a directory with {commit}/zabra")
    return load_binary(cluster, binary)


def load_binary(cluster: Cluster, binary: str) -> str:
    """Loads the image of a zabra binary. The tag is the binary's hash."""
    # A build may replace the binary meanwhile.
    with tempfile.NamedTemporaryFile(dir=cluster.directory / "images") as copy:
        shutil.copy(binary, copy.name)
        tag = hashlib.file_digest(copy, "sha256").hexdigest()[:12]

        def layer() -> bytes:
            with contextlib.chdir(ROOT):
                return bytes(packaging()["layer"](copy.name, packaging()["libraries"](copy.name)))

        # The prefix keeps YAML from reading a tag as a number.
        return load(cluster, f"zabra:sha-{tag}", packaging()["CONFIG"], layer)


def load_sandbox(cluster: Cluster) -> None:
    files = with_libraries({"/usr/bin/sleep": Path(find_program("busybox"))})
    load(cluster, SANDBOX_IMAGE, {"Entrypoint": ["/usr/bin/sleep", "inf"]}, lambda: pack(files, {}))


def load_custom(cluster: Cluster, name: str, files: Files, config: Object, shell: bool, java: bool) -> str:
    contents: dict[str, Path | str | bytes] = {f"/{path}": text for path, text in packaging()["FILES"].items()}
    links = {"bin": "usr/bin"}
    if shell:
        programs = {f"/usr/bin/{program}": Path(find_program(program)) for program in ("bash", "busybox")}
        contents |= with_libraries(programs)
        applets = set(run("busybox", "--list").stdout.split()) - {"bash", "busybox"}
        links |= {f"usr/bin/{applet}": "busybox" for applet in sorted(applets)}
    if java:
        home = Path(find_program("java")).parents[1]
        contents |= {f"{home}/{part}": home / part for part in ("conf", "lib")}
        native = [home / "bin/java", home / "lib/server/libjvm.so", home / "lib/libzip.so"]
        contents |= with_libraries({str(path): path for path in native})
        links["usr/bin/java"] = f"{home}/bin/java"
    for path, content in files.items():
        contents[f"/usr{path}" if path.startswith("/bin/") else path] = content
    links = {path: target for path, target in links.items() if f"/{path}" not in contents}
    config = {"Env": ["PATH=/usr/bin"], **config}
    layer = pack(contents, links)
    tag = hashlib.sha256(json.dumps(config, sort_keys=True).encode() + layer).hexdigest()[:12]
    return load(cluster, f"{name}:sha-{tag}", config, lambda: layer)


def with_libraries(programs: dict[str, Path]) -> dict[str, Path]:
    needed = [library for program in programs.values() for library in packaging()["libraries"](str(program))]
    return {**programs, **packaging()["library_files"](needed)}


def pack(files: Files, links: dict[str, str]) -> bytes:
    """Returns a layer in which every file is executable. Directories are copied, following their symbolic links."""
    flat: dict[str, Path | str | bytes] = {}
    for name, source in files.items():
        if isinstance(source, Path) and source.is_dir():
            found = [Path(parent, file) for parent, _, names in os.walk(source, followlinks=True) for file in names]
            flat |= {f"{name}/{path.relative_to(source)}".lstrip("/"): path for path in found if path.exists()}
        else:
            flat[name.lstrip("/")] = source
    add = packaging()["add"]
    packed = io.BytesIO()
    with tarfile.open(fileobj=packed, mode="w", format=tarfile.GNU_FORMAT) as archive:
        for parent in sorted({str(parent) for name in [*flat, *links] for parent in Path(name).parents} - {"."}):
            add(archive, parent, type=tarfile.DIRTYPE, mode=0o755)
        add(archive, "tmp", type=tarfile.DIRTYPE, mode=0o1777)
        for name, source in sorted(flat.items()):
            content = source.read_bytes() if isinstance(source, Path) else source
            add(archive, name, content.encode() if isinstance(content, str) else content, mode=0o755)
        for name, target in links.items():
            add(archive, name, type=tarfile.SYMTYPE, linkname=target, mode=0o777)
    return packed.getvalue()
