"""Packs programs of this computer as container images, because the machines reach no registry."""

from __future__ import annotations

import hashlib
import io
import json
import re
import subprocess
import tarfile
from collections.abc import Iterable, Mapping
from pathlib import Path

from dcos_etcd.testing import EtcdBinaries
from support.machines.namespaces import IMAGES, NODE
from support.paths import ROOT

PROGRAMS = ROOT / "target/kubernetes/bin"
BUSYBOX = "localhost/busybox:1"
"""The image of all workloads, and of the sandboxes."""

BUSYBOX_FILE = IMAGES / NODE / "usr/bin/busybox"


def read_version() -> str:
    return subprocess.check_output([PROGRAMS / "kubeadm", "version", "--output=short"], text=True).strip()


def write_images(directory: Path, etcd: EtcdBinaries) -> Path:
    """Write the images that kubeadm asks for with `imageRepository: localhost`."""
    for name in ("kube-apiserver", "kube-controller-manager", "kube-scheduler"):
        pack(directory / f"{name}.tar", f"localhost/{name}:{read_version()}", with_libraries(PROGRAMS / name))
    pack(directory / "etcd.tar", f"localhost/etcd:{etcd.version}-0", with_libraries(etcd.etcd, etcd.etcdctl))
    commands = dict.fromkeys(("bin/sleep", "bin/sh", "bin/mv"), BUSYBOX_FILE)
    pack(directory / "busybox.tar", BUSYBOX, commands, {"Cmd": ["sleep", "inf"]})
    return directory


def with_libraries(*programs: Path) -> dict[str, Path]:
    return {f"bin/{one.name}": one for one in programs} | list_libraries(programs)


def list_libraries(programs: Iterable[Path]) -> dict[str, Path]:
    # The shell names the loader, which ldd does not show for a program without libraries.
    listed = subprocess.run(["ldd", "/bin/sh", *programs], capture_output=True, text=True, check=False).stdout
    paths = (Path(one) for one in re.findall(r"(/\S+) \(0x", listed))
    return {str(one).lstrip("/"): one for one in paths}


def pack(path: Path, name: str, files: Mapping[str, Path], settings: Mapping[str, object] | None = None) -> None:
    """Write an archive for `ctr images import` or `docker load`, with one layer."""
    layer = io.BytesIO()
    with tarfile.open(fileobj=layer, mode="w", dereference=True) as archive:
        for inside, source in files.items():
            archive.add(source, inside)
    digest = f"sha256:{hashlib.sha256(layer.getbuffer()).hexdigest()}"
    config = {
        "os": "linux",
        "architecture": subprocess.check_output(["dpkg", "--print-architecture"], text=True).strip(),
        "config": {"Env": ["PATH=/bin"], **(settings or {})},
        "rootfs": {"type": "layers", "diff_ids": [digest]},
    }
    index = [{"Config": "config.json", "RepoTags": [name], "Layers": ["layer.tar"]}]
    parts = {
        "layer.tar": layer.getvalue(),
        "config.json": json.dumps(config).encode(),
        "manifest.json": json.dumps(index).encode(),
    }
    with tarfile.open(path, "w") as archive:
        for part, data in parts.items():
            entry = tarfile.TarInfo(part)
            entry.size = len(data)
            archive.addfile(entry, io.BytesIO(data))
