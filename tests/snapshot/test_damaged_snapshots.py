"""Tests that `verify` and `restore` reject damaged snapshots.

The Rust tests in `src/snapshot/file/tests` flip every bit of an archive, and truncate it at every byte.
"""

from __future__ import annotations

import gzip
import io
import random
import tarfile
import zlib
from pathlib import Path

import pytest

import dcos_etcd
from dcos_etcd.testing import Cluster, make_snapshot
from support.etcd.flags import QUICK_START
from support.etcd.gateway import Gateway, connect, put_op
from support.etcd.releases import find_etcd
from support.needs import needs

FORMATS = ["tar.gz", "tar.zst", "db"]
GZIP_HEADER_LEN = 10


def test_verify_and_status_do_not_change_the_file(archive: Path, tmp_path: Path) -> None:
    """Compares content, modification time and directory."""
    for kind in FORMATS:
        path = tmp_path / f"snapshot.{kind}"
        dcos_etcd.export(archive, path)
        path.chmod(0o400)
        before = (path.read_bytes(), path.stat().st_mtime_ns, sorted(tmp_path.iterdir()))

        dcos_etcd.verify(path)
        dcos_etcd.status(path)

        assert before == (path.read_bytes(), path.stat().st_mtime_ns, sorted(tmp_path.iterdir()))


def test_rejects_a_manifest_of_another_snapshot(archive: Path, tmp_path: Path) -> None:
    """Hash and size in the manifest must match the database in the archive."""
    make_snapshot(tmp_path / "other.db", {"/a": "1"})
    mixed = tmp_path / "mixed.tar.gz"
    with tarfile.open(archive) as original, tarfile.open(mixed, "w:gz") as written:
        written.add(tmp_path / "other.db", "etcd_snapshot.db")
        manifest = original.extractfile("manifest.json")
        assert manifest is not None
        content = manifest.read()
        entry = tarfile.TarInfo("manifest.json")
        entry.size = len(content)
        written.addfile(entry, io.BytesIO(content))

    with pytest.raises(dcos_etcd.CorruptSnapshotError) as caught:
        dcos_etcd.verify(mixed)
    with pytest.raises(dcos_etcd.CorruptSnapshotError):
        dcos_etcd.restore(mixed, data_dir=tmp_path / "data")

    assert "manifest-hash" in {defect.code for defect in caught.value.defects}
    assert not (tmp_path / "data").exists()


def test_warns_of_a_complete_snapshot_that_gzip_cannot_read(archive: Path, tmp_path: Path) -> None:
    path = tmp_path / "damaged.tar.gz"
    whole, damaged = dcos_etcd.verify(archive), bytearray(archive.read_bytes())
    damaged[GZIP_HEADER_LEN] ^= 1  # marks the first deflate block as the last
    path.write_bytes(damaged)
    with pytest.raises((gzip.BadGzipFile, zlib.error)):
        gzip.decompress(damaged)

    verified, restored = dcos_etcd.verify(path), dcos_etcd.restore(path, data_dir=tmp_path / "data")

    assert not whole.warnings
    for report in (verified, restored):
        assert report.sha256 == whole.sha256
        assert any("gzip and tar can't read it" in warning for warning in report.warnings)


def save_during_lease_changes(gateway: Gateway, rng: random.Random, path: Path, cluster: Cluster) -> list[Path]:
    """Saves snapshots while many leases and keys are created and deleted, so that B+tree pages split and merge."""
    live: list[int] = []
    saved = []
    for number in range(2):
        for _ in range(300):
            live.append(1 + rng.getrandbits(62))
            gateway.call("lease/grant", {"TTL": "36000", "ID": str(live[-1])})
        for _ in range(6):
            gateway.transact([put_op(b"/key/%d" % n, b"x" * rng.randrange(300)) for n in rng.sample(range(400), 50)])
        live.sort()
        # Delete 100 neighbours, so that leaf pages become empty, and 50 random leases.
        revoked = live[50:150] + rng.sample(live[150:], 50)
        for lease in revoked:
            gateway.call("lease/revoke", {"ID": str(lease)})
        live = sorted(set(live) - set(revoked))
        cluster.etcdctl("compact", "--physical", str(gateway.put(b"/last", b"")))
        saved.append(path / f"{number}.db")
        cluster.etcdctl("snapshot", "save", str(saved[-1]))
    return saved


@needs("releases")
def test_accepts_databases_after_many_lease_changes(tmp_path: Path) -> None:
    with Cluster(1, binaries=find_etcd("3.7"), directory=tmp_path / "cluster", extra_args=QUICK_START) as cluster:
        saved = save_during_lease_changes(connect(cluster), random.Random(0), tmp_path, cluster)

    assert all(dcos_etcd.verify(path).warnings == () for path in saved)
