"""Lays out snapshots as the directories of other tools have them."""

from __future__ import annotations

import gzip
import io
import tarfile
import zipfile
from collections.abc import Callable
from datetime import datetime, timedelta, timezone
from pathlib import Path

Files = dict[str, bytes]
"""The content of files by their paths. The backup is the first."""


def pack_zip(entries: Files) -> bytes:
    with zipfile.ZipFile(packed := io.BytesIO(), "w", zipfile.ZIP_DEFLATED) as archive:
        for name, content in entries.items():
            archive.writestr(name, content)
    return packed.getvalue()


def pack_tar(entries: Files) -> bytes:
    with tarfile.open(fileobj=(packed := io.BytesIO()), mode="w:gz") as archive:
        for name, content in entries.items():
            entry = tarfile.TarInfo(name)
            entry.size = len(content)
            archive.addfile(entry, io.BytesIO(content))
    return packed.getvalue()


def k3s(time: datetime, snapshot: bytes, node: str = "node-1") -> Files:
    name = f"etcd-snapshot-{node}-{time.timestamp():.0f}"
    return {f"{name}.zip": pack_zip({name: snapshot}), f".metadata/{name}.zip": b"{}"}


def rke1(time: datetime, snapshot: bytes) -> Files:
    name = f"{time:%FT%TZ}_etcd"
    return {f"{name}.zip": pack_zip({f"/backup/{name}": snapshot, f"/etc/kubernetes/{name}.rkestate": b"{}"})}


def openshift(time: datetime, snapshot: bytes, directory: str = "") -> Files:
    stamp = f"{time.astimezone():%F_%H%M%S}"
    resources = pack_tar({"static-pod-resources/pod.yaml": b"kind: Pod"})
    return {f"{directory}snapshot_{stamp}.db": snapshot, f"{directory}static_kuberesources_{stamp}.tar.gz": resources}


def talos(time: datetime, snapshot: bytes, cluster: str = "prod") -> Files:
    return {f"{cluster}-{time.astimezone(timezone(timedelta(hours=2))).isoformat()}.snap": snapshot}


def kops(time: datetime, snapshot: bytes) -> Files:
    name = f"{time:%FT%TZ}-0000{time.day:02}"
    return {f"{name}/etcd.backup.gz": gzip.compress(snapshot), f"{name}/_etcd_backup.meta": b"{}"}


def gardener(time: datetime, snapshot: bytes, directory: str = "v2") -> Files:
    # The revision in the name is a lower limit.
    name = f"{directory}/Full-00000000-{time.day:08}-{time.timestamp():.0f}.gz"
    return {name: gzip.compress(snapshot)}


def cron(time: datetime, snapshot: bytes) -> Files:
    name = f"{time.astimezone():%Y%m%d-%H%M}"
    return {
        f"etcd-{name}.db": snapshot,
        f"etcd-{name}.db.sha256": b"0" * 64,
        f"pki-{name}.tar.gz": pack_tar({"pki/ca.crt": b"certificate"}),
    }


LAYOUTS: dict[str, Callable[[datetime, bytes], Files]] = {
    "k3s": k3s,
    "rke1": rke1,
    "openshift": openshift,
    "openshift-directories": lambda time, data: openshift(time, data, f"backup-{'abcdefgh'[time.day]}/"),
    "talos": talos,
    "kops": kops,
    "gardener": gardener,
    "gardener-v1": lambda time, data: gardener(time, data, f"v1/Backup-{time.timestamp():.0f}"),
    "k0s": lambda time, data: {
        f"k0s_backup_{time.astimezone():%FT%H_%M_%S}_000Z.tar.gz": pack_tar({"etcd-snapshot.db": data, "k0s.yaml": b""})
    },
    "bitnami": lambda time, data: {f"db-{time:%F_%H-%M}": data},
    "unknown": cron,
    "unknown-directories": lambda time, data: {f"{time.astimezone():%Y/%m/%d/%H%M}/etcd": gzip.compress(data)},
    "unknown-dcos": lambda time, data: {f"dcos-{time.timestamp():.0f}.tar.gz": pack_tar({"etcd_snapshot.db": data})},
}
"""The files of one backup, for its time in UTC. Each key begins with the name of the tool in `StoredBackup`."""


def write_files(directory: Path, files: Files) -> Path:
    """Writes the files, and returns the path of the first."""
    for name, content in files.items():
        (directory / name).parent.mkdir(parents=True, exist_ok=True)
        (directory / name).write_bytes(content)
    return directory / next(iter(files))
