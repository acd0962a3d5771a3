"""Creates the first corpus for every fuzz target from snapshots, logs and archives of real etcd servers.

The script starts a small cluster for each installed release line and stores one example of every kind of data. The
corpus is not committed. Change files and encrypted archives are copied from the test files of a release, and
Kubernetes objects from the stored cluster of the tests.
"""

from __future__ import annotations

import argparse
import bz2
import gzip
import hashlib
import io
import lzma
import shutil
import subprocess
import sys
import tarfile
import tempfile
import zipfile
import zlib
from pathlib import Path
from typing import TYPE_CHECKING

import dcos_etcd
from dcos_etcd.testing import BinariesNotFoundError, Cluster, EtcdBinaries

sys.path.insert(0, str(Path(__file__).parent.parent / "tests"))

from support.etcd.gateway import connect, delete_op, put_op
from support.included import add_files, make_entry
from support.kubernetes.stored_cluster import DIRECTORY, StoredCluster
from support.stores.gardener import compress_lzw
from support.stores.other_tools import pack_tar, pack_zip

if TYPE_CHECKING:
    from collections.abc import Iterator

SEGMENT = b"\nSEGMENT"
"""Separator between WAL segments in one input; the same as `dcos_etcd_fuzz::log::SEGMENT`."""

RELEASE = Path(__file__).parent.parent / "tests/project/releases/205dcd449a"
"""The same as `dcos_etcd_fuzz::RELEASE`."""

LINES = ("3.4", "3.5", "3.6", "3.7")

KEY_COUNT = 400
"""Number of keys in the larger database. It is large enough for branch pages."""

LARGE_VALUE = b"0" * (140 << 10)
"""A large value that compresses well. A few of them fill several blocks of an archive."""


def main() -> None:
    """Write the corpus of each target to the directory from the command line."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("directory", type=Path, help="output directory, with one subdirectory for each target")
    directory = parser.parse_args().directory
    seeds = 0
    for line in LINES:
        try:
            binaries = EtcdBinaries.find(line)
        except BinariesNotFoundError:
            continue
        with tempfile.TemporaryDirectory(prefix="dcos-etcd-corpus-") as scratch:
            for target, name, content in create_corpus_files(binaries, Path(scratch)):
                place = directory / target
                place.mkdir(parents=True, exist_ok=True)
                (place / f"{line}-{name}").write_bytes(content)
                seeds += 1
    if not seeds:
        sys.exit("found no etcd binaries; run `make etcd-binaries` to download them")
    for target, pattern in (("archive", "*.age"), ("changes", "repository/changes/*.zst")):
        (directory / target).mkdir(exist_ok=True)
        for path in RELEASE.glob(pattern):
            shutil.copy(path, directory / target)
            seeds += 1
    (directory / "kubernetes").mkdir(exist_ok=True)
    with dcos_etcd.open(StoredCluster.read(DIRECTORY).backup) as snapshot:
        for entry in snapshot.range():
            (directory / "kubernetes" / str(entry.mod_revision)).write_bytes(entry.key + b"\n" + entry.value)
            seeds += 1
    print(f"{seeds} corpus files in {directory}")


def create_corpus_files(binaries: EtcdBinaries, scratch: Path) -> Iterator[tuple[str, str, bytes]]:
    """Return the target, file name and content of each corpus file for one etcd release."""
    with Cluster(1, binaries=binaries, extra_args=["--bcrypt-cost=4"], directory=scratch / "cluster") as cluster:
        put_example_data(cluster)
        yield from create_snapshot_files(cluster, scratch, "small")
        cluster.etcdctl("alarm", "disarm")
        for start in range(0, KEY_COUNT, 100):
            keys = [b"many/%04d" % n for n in range(start, start + 100)]
            connect(cluster).transact([put_op(key, key * 2) for key in keys])
        cluster.etcdctl("compact", "6")
        yield from create_snapshot_files(cluster, scratch, "many")
        for n in range(2):
            cluster.etcdctl("put", f"large/{n}", stdin=LARGE_VALUE)
        yield from create_archive_files(cluster, scratch, "large")
        [member] = cluster.members
    yield "wal", "member", read_wal_segments(member.wal_dir)
    for snap in member.db.parent.glob("*.snap"):
        yield "snap", "member", snap.read_bytes()


def put_example_data(cluster: Cluster) -> None:
    """Store one example of every kind of data that a snapshot can contain."""
    gateway = connect(cluster)
    for version in range(3):
        gateway.put(b"a", b"version %d" % version)
    gateway.transact([put_op(bytes([n]), bytes([118, n, 0])) for n in (0, 47, 255)])
    gateway.put(b"/calico/deleted", b"gone")
    gateway.transact([delete_op(b"/calico/deleted")])
    gateway.put(b"back", b"before")
    gateway.transact([delete_op(b"back")])
    gateway.put(b"back", b"again")
    gateway.put(b"leased", b"x", gateway.grant_lease(3600))
    cluster.etcdctl("role", "add", "reader")
    cluster.etcdctl("role", "grant-permission", "reader", "read", "/calico/", "--prefix")
    cluster.etcdctl("user", "add", "alice:wonderland")
    cluster.etcdctl("user", "grant-role", "alice", "reader")
    gateway.raise_alarm("CORRUPT")
    cluster.etcdctl("alarm", "disarm")
    gateway.raise_alarm("NOSPACE")


def create_snapshot_files(cluster: Cluster, scratch: Path, name: str) -> Iterator[tuple[str, str, bytes]]:
    """Return a snapshot of the cluster in all formats that the fuzz targets read."""
    yield from create_archive_files(cluster, scratch, name)
    plain = unpack_database(scratch / f"{name}.tar.gz")
    yield "snapshot", f"{name}.db", plain
    yield "bbolt", f"{name}.db", plain[:-32]
    yield "salvage", f"{name}.db", plain[:-32]
    yield "archive", f"{name}.db", plain
    yield "archive", f"{name}-foreign.tar", create_tar(plain)
    yield "archive", f"{name}-foreign.tar.gz", gzip.compress(create_tar(plain))
    compact = scratch / f"{name}-compact"
    [member] = cluster.members
    dcos_etcd.restore(scratch / f"{name}.tar.gz", **{**member.restore_arguments, "data_dir": compact}, compact=True)
    database = (compact / "member/snap/db").read_bytes()
    yield "bbolt", f"{name}-compact.db", database
    yield "snapshot", f"{name}-compact.db", database + hashlib.sha256(database).digest()
    yield "archive", f"{name}.db.gz", gzip.compress(database)
    yield from create_foreign_files(database, compact, name)
    yield "wal", f"{name}-restored", read_wal_segments(compact / "member/wal")
    for snap in (compact / "member/snap").glob("*.snap"):
        yield "snap", f"{name}-restored", snap.read_bytes()


def create_archive_files(cluster: Cluster, scratch: Path, name: str) -> Iterator[tuple[str, str, bytes]]:
    """Return archives made by `dcos_etcd.backup`, one for each format."""
    for suffix in ("tar.gz", "tar.zst"):
        archive = scratch / f"{name}.{suffix}"
        dcos_etcd.backup(archive, **cluster.access)
        yield "archive", f"{name}.{suffix}", archive.read_bytes()
    # A backup with files is always encrypted, which would keep the mutations away from them.
    files = [make_entry("etc/ca.key", b"key"), make_entry("n" * 120)]
    yield "archive", f"{name}-files.tar.gz", gzip.compress(add_files(scratch / f"{name}.tar.gz", files))


def create_foreign_files(database: bytes, data_dir: Path, name: str) -> Iterator[tuple[str, str, bytes]]:
    """Return a database in the codecs and containers of other tools."""
    wal = {f"etcd/member/wal/{path.name}": path.read_bytes()[:2048] for path in data_dir.glob("member/wal/*.wal")}
    small = gzip.compress(database)
    files = {
        "db.xz": lzma.compress(database, preset=0),
        "db.lzma": lzma.compress(database, lzma.FORMAT_ALONE, preset=0),
        "db.bz2": bz2.compress(database),
        "db.zlib": zlib.compress(database),
        "db.Z": compress_lzw(database),
        # The legacy format, with one block that has only literals.
        "db.lz4": b"\x02\x21\x4c\x18"
        + (8226).to_bytes(4, "little")
        + b"\xf0"
        + b"\xff" * 32
        + b"\x11"
        + database[:8192],
        "zip": pack_zip({"/backup/snapshot": database, "/etc/state": b"{}"}),
        "zip64": pack_zip({"snapshot.gz": small}, zipfile.ZIP_STORED, zip64=True),
        "long.tar": pack_tar({"dir/": b"", "n" * 120: small}, tarfile.GNU_FORMAT),
        "zip.tar": pack_tar({"n" * 120: pack_zip({"snapshot": database})}),
        "member.tar.gz": gzip.compress(pack_tar({**wal, "etcd/member/snap/db": database})),
    }
    for suffix, content in files.items():
        yield "archive", f"{name}.{suffix}", content
    for number, flag in enumerate(("--format=gnu", "--sparse-version=0.1", "--sparse-version=1.0")):
        command = ["tar", "-cSz", "--format=pax", flag, "-C", str(data_dir), "member"]
        yield (
            "archive",
            f"{name}-sparse-{number}.tar.gz",
            subprocess.run(command, capture_output=True, check=True).stdout,
        )


def unpack_database(archive_path: Path) -> bytes:
    """Return the database in an archive, followed by its SHA-256."""
    with tarfile.open(archive_path) as tar:
        entry = tar.extractfile("etcd_snapshot.db")
        if entry is None:
            raise RuntimeError(archive_path)
        return entry.read()


def create_tar(database: bytes) -> bytes:
    """Return a tar archive written by Python's `tarfile`, with a PAX header before the entry."""
    buffer = io.BytesIO()
    with tarfile.open(fileobj=buffer, mode="w", format=tarfile.PAX_FORMAT) as tar:
        entry = tarfile.TarInfo("./etcd_snapshot.db")
        entry.size, entry.mtime = len(database), 1_700_000_000.5
        tar.addfile(entry, io.BytesIO(database))
    return buffer.getvalue()


def read_wal_segments(wal_directory: Path) -> bytes:
    """Return the segments of a WAL as one input, with only a few bytes of their unused space."""
    segments = []
    for path in sorted(wal_directory.glob("*.wal")):
        index = int(path.stem.partition("-")[2], 16)
        content = path.read_bytes().rstrip(b"\0")
        content += bytes(-len(content) % 8 + 16)
        segments.append((index, content))
    [(_, first), *others] = segments
    return first + b"".join(SEGMENT + index.to_bytes(8, "little") + content for index, content in others)


if __name__ == "__main__":
    main()
