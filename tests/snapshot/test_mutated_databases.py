"""Tests that etcd starts from every damaged database that `verify` accepts, and returns the same data as the reader."""

from __future__ import annotations

import random
from dataclasses import dataclass
from pathlib import Path

import pytest

import dcos_etcd
from dcos_etcd.testing import Cluster, EtcdBinaries
from support.etcd import trailer
from support.etcd.flags import QUICK_START
from support.etcd.gateway import connect, delete_op, hash_members, put_op
from support.etcd.releases import find_etcd

pytestmark = pytest.mark.slow

PAGE = 4096

FILES = 2
CHANGES = 60
"""Number of random changes in each file."""

MIN_LEASE_TTL = 600
"""Shortest lease, in seconds, that does not expire during the test."""


@dataclass(frozen=True)
class MutatedDatabase:
    """A database file with random changes."""

    path: Path
    changed: int
    """Number of bytes that differ from the original."""


@pytest.fixture(scope="module")
def mutated_databases(tmp_path_factory: pytest.TempPathFactory) -> list[MutatedDatabase]:
    """Copies of a real database with random changes that `verify` accepts."""
    directory = tmp_path_factory.mktemp("mutated")
    binaries = EtcdBinaries.find()
    with Cluster(1, binaries=binaries, directory=directory / "source", extra_args=QUICK_START) as cluster:
        write_test_data(cluster)
        saved = directory / "saved.db"
        cluster.etcdctl("snapshot", "save", str(saved))
    # A rewritten database has the same bytes in each test run, so the mutated databases are also the same.
    dcos_etcd.restore(saved, data_dir=directory / "rewritten", compact=True, bump_revision=0)
    original = (directory / "rewritten" / "member" / "snap" / "db").read_bytes()
    return [mutate_database(original, directory / f"mutated{seed}.db", random.Random(seed)) for seed in range(FILES)]


def write_test_data(cluster: Cluster) -> None:
    """Writes keys with several versions, deletions, leases and users, and compacts. The keys use more than one page."""
    gateway = connect(cluster)
    for version in range(3):
        gateway.transact([put_op(b"/k/%03d" % n, bytes([version, n, 0, 255])) for n in range(60)])
    gateway.transact([delete_op(b"/k/%03d" % n) for n in range(0, 60, 7)])
    lease = 1234567890
    gateway.call("lease/grant", {"TTL": "36000", "ID": str(lease)})
    for n in range(5):
        gateway.put(b"leased/%d" % n, b"x", lease)
    cluster.etcdctl("role", "add", "reader")
    cluster.etcdctl("role", "grant-permission", "reader", "read", "/calico/", "--prefix")
    cluster.etcdctl("user", "add", "alice", "--no-password")
    cluster.etcdctl("compact", "3", "--physical")


def mutate_database(original: bytes, path: Path, rng: random.Random) -> MutatedDatabase:
    """Changes random bytes. Reverts changes that `verify` rejects or that do not affect the content."""
    database = bytearray(original)
    offsets = [at for at in range(2 * PAGE, len(database)) if database[at]]
    path.write_bytes(trailer.append_trailer(database))
    content = dcos_etcd.verify(path).status.hash
    changed = 0
    while changed < CHANGES:
        at = rng.choice(offsets) + rng.randrange(2)
        if at >= len(database):
            continue
        before = database[at]
        database[at] = rng.choice((before ^ (1 << rng.randrange(8)), 0, 1, 0x7F, 0x80, 0xFF, rng.randrange(256)))
        path.write_bytes(trailer.append_trailer(database))
        found = hash_if_accepted(path)
        if found in (None, content):
            database[at] = before
            continue
        content = found
        changed += 1
    path.write_bytes(trailer.append_trailer(database))
    return MutatedDatabase(path, sum(one != other for one, other in zip(original, database, strict=True)))


def hash_if_accepted(path: Path) -> int | None:
    """Returns the content hash, or None if `verify` rejects the file or a server would not keep its content."""
    try:
        found = dcos_etcd.verify(path).status.hash
    except dcos_etcd.CorruptSnapshotError:
        return None
    return found if is_stable(path) else None


def is_stable(path: Path) -> bool:
    """Returns whether the content stays the same while a server runs: no short leases and no alarms."""
    with dcos_etcd.open(path) as snapshot:
        return not snapshot.alarms and all(lease.ttl >= MIN_LEASE_TTL for lease in snapshot.leases)


@pytest.fixture(params=("3.5", "3.7"))
def binaries(request: pytest.FixtureRequest) -> EtcdBinaries:
    """An etcd release that stores members in the v2 store, and one that does not."""
    return find_etcd(request.param)


def test_etcd_and_the_reader_agree_on_mutated_databases(
    binaries: EtcdBinaries, mutated_databases: list[MutatedDatabase], scratch: Path
) -> None:
    for number, file in enumerate(mutated_databases):
        assert file.changed > CHANGES // 2
        assert_etcd_returns_the_same(file.path, binaries, scratch / str(number))


def assert_etcd_returns_the_same(path: Path, binaries: EtcdBinaries, directory: Path) -> None:
    """Checks that a restored etcd has the same keys, hash and leases as `dcos_etcd.open`."""
    with dcos_etcd.open(path) as snapshot, restore_cluster(path, binaries, directory) as cluster:
        gateway = connect(cluster)
        assert gateway.read_revision() == snapshot.revision
        assert gateway.range(b"\0", b"\0") == list(snapshot.values())
        assert len(snapshot) > 30
        [(etcd_hash, compacted)] = hash_members(cluster, snapshot.revision)
        found = snapshot.hash_kv(etcd_version=binaries.version)
        assert (etcd_hash, compacted) == (found.hash, found.compact_revision)
        assert gateway.read_leases().keys() == {lease.id for lease in snapshot.leases}


def restore_cluster(path: Path, binaries: EtcdBinaries, directory: Path) -> Cluster:
    """Restores a snapshot as a cluster of one member. Returns the cluster, which is not started yet."""
    cluster = Cluster(1, binaries=binaries, directory=directory, extra_args=QUICK_START)
    [member] = cluster.members
    dcos_etcd.restore(path, **member.restore_arguments, disable_auth=True)
    return cluster
