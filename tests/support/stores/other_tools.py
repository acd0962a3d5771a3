"""Packs a snapshot as other backup tools do."""

from __future__ import annotations

import gzip
import io
import tarfile
import zipfile
from typing import TYPE_CHECKING

from support.stores import age
from support.stores.gardener import compress_lzw

if TYPE_CHECKING:
    from collections.abc import Mapping
    from pathlib import Path


class _Stream(io.BytesIO):
    """A file without `seek`. Then `zipfile` writes the sizes after the data, as Go does."""

    def seek(self, *_: object) -> int:
        raise OSError


def pack_zip(entries: Mapping[str, bytes], method: int = zipfile.ZIP_DEFLATED, *, zip64: bool = False) -> bytes:
    stream = _Stream()
    with zipfile.ZipFile(stream, "w") as archive:
        for name, content in entries.items():
            info = zipfile.ZipInfo(name)
            info.compress_type = method
            with archive.open(info, "w", force_zip64=zip64) as entry:
                entry.write(content)
    return stream.getvalue()


def pack_tar(entries: Mapping[str, bytes], tar_format: int = tarfile.PAX_FORMAT) -> bytes:
    """A name that ends with a slash is a directory."""
    stream = io.BytesIO()
    with tarfile.open(fileobj=stream, mode="w", format=tar_format) as archive:
        for name, content in entries.items():
            info = tarfile.TarInfo(name)
            info.size, info.type = len(content), tarfile.DIRTYPE if name.endswith("/") else tarfile.REGTYPE
            archive.addfile(info, io.BytesIO(content))
    return stream.getvalue()


def pack_k0s(snapshot: bytes) -> bytes:
    """The image has a snapshot of its own, which is not the backup."""
    image = pack_tar({"layer.tar.gz": gzip.compress(pack_tar({"testdata/snapshot.db": snapshot}))})
    manifests = {f"manifests/stack/{number}.yaml": b"kind: Pod\n" for number in range(2000)}
    chart = gzip.compress(pack_tar({"Chart.yaml": b"name: chart\n"}))
    rest = {"images/": b"", "images/bundle.tar": image, "helmhome/chart.tgz": chart, "k0s.yaml": b"spec: {}\n"}
    return gzip.compress(pack_tar({"etcd-snapshot.db": snapshot, "pki/": b"", **manifests, **rest}))


def pack_talos(snapshot: Path) -> bytes:
    """Skips the test if `zstd` or `age` is missing. The file is encrypted for the first of `age.KEYS`."""
    compressed = snapshot.with_name("talos.zst")
    compressed.write_bytes(age.call("zstd", "-c", snapshot))
    return age.call("age", "--recipient", age.KEYS[0].public, compressed)


_RKE1 = "2021-01-08T21:16:56Z_etcd"

FILES = {
    "k3s": ("on-demand-n1-1700000000.zip", lambda db: pack_zip({"on-demand-n1-1700000000": db.read_bytes()})),
    "rke2": ("etcd-snapshot-n1-1700000000", lambda db: db.read_bytes()),
    "rke1": (
        f"{_RKE1}.zip",
        lambda db: pack_zip({f"/backup/{_RKE1}": db.read_bytes(), f"/etc/kubernetes/{_RKE1}.rkestate": b"{}"}),
    ),
    "k0s": ("k0s_backup_2026-01-02T03_04_05_000Z.tar.gz", lambda db: pack_k0s(db.read_bytes())),
    "talos": ("prod-2026-01-02T03:04:05Z.snap.zst.age", pack_talos),
    "kops": ("etcd.backup.gz", lambda db: gzip.compress(db.read_bytes())),
    "openshift": ("snapshot_2026-01-02_030405.db", lambda db: db.read_bytes()),
    "bitnami": ("db-2026-01-02_03-04", lambda db: db.read_bytes()),
    "gardener": ("Full-00000000-00000004-1700000000.Z", lambda db: compress_lzw(db.read_bytes())),
}
"""For each tool, the name of a backup, and a function that returns its content for the path of a snapshot."""
