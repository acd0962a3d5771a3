"""Makes a cluster with data of every kind that a snapshot can contain."""

from __future__ import annotations

import json
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path

from dcos_etcd.testing import Cluster, EtcdBinaries
from support.etcd.flags import STABLE_LEADER
from support.etcd.gateway import (
    ClusterState,
    Gateway,
    connect,
    delete_op,
    hash_members,
    put_op,
    wait_until_writes_are_applied,
)
from support.waiting import wait_until

ROOT = ("root", "root")
ALICE = ("alice", "wonder&<land>")
CAROL = ("carol", "secret")

MIB = 1 << 20
OPERATIONS = 128
"""Default limit of etcd for the operations in one transaction."""

EXTRA_REVISIONS = 24
"""Revisions with `OPERATIONS` changes each. They make the compaction slow."""


def wait_for_versions(cluster: Cluster) -> None:
    """Waits until all members report the cluster version, and from etcd 3.6 on the storage version.

    A new member writes its storage version only after the members have agreed on a cluster version. If the write fails,
    the member repeats it after four seconds.
    """
    line = cluster.binaries.line
    wait_until(lambda: read_versions(cluster) == {f"{line[0]}.{line[1]}.0"})


def read_versions(cluster: Cluster) -> set[str]:
    """Returns the cluster versions and storage versions that the members report."""
    found = set()
    for endpoint in cluster.endpoints:
        with cluster.opener.open(f"{endpoint}/version", timeout=30) as response:
            found.add(str(json.load(response)["etcdcluster"]))
        if cluster.binaries.line >= (3, 6):
            found.add(str(connect(cluster, endpoint).call("maintenance/status").get("storageVersion")))
    return found


def slow_compaction_flags(binaries: EtcdBinaries) -> list[str]:
    """Returns etcd flags that make a compaction slow enough to take a snapshot during it."""
    prefix = "" if binaries.line >= (3, 6) else "experimental-"
    flags = [f"--{prefix}compaction-batch-limit=2"]
    # Older releases always pause for 10 ms. Pauses make the compaction last at least 15 seconds on any machine.
    if tuple(map(int, binaries.version.split(".")[:3])) >= (3, 5, 30):
        flags.append(f"--{prefix}compaction-sleep-interval=50ms")
    return flags


def put_sample_keys(gateway: Gateway) -> None:
    """Writes keys with all byte values, several versions, deleted keys, and leases with and without keys."""
    for start in (0, 128):
        gateway.transact([put_op(bytes([n]), bytes([118, n, 0, 255 - n])) for n in range(start, start + 128)])
    gateway.transact([put_op(key, key[::-1]) for key in (b"\xff\xff\xff", b"\0\0", b"/a\nb\xc3")])
    gateway.put(b"empty", b"")
    gateway.put(b"large", bytes(range(256)) * (MIB // 256))
    for version in range(3):
        gateway.put(b"/calico/versioned", b"version %d" % version)
    gateway.put(b"deleted", b"gone")
    gateway.transact([delete_op(b"deleted")])
    gateway.put(b"back", b"before")
    gateway.transact([delete_op(b"back")])
    gateway.put(b"back", b"again")
    for ttl in (3600, 90_000):
        lease = gateway.grant_lease(ttl)
        for n in range(2):
            gateway.put(b"leased/%d/%d" % (ttl, n), b"x", lease)
    gateway.grant_lease(7200)


def create_sample_users(cluster: Cluster) -> None:
    """Creates users and roles, and enables authentication."""
    cluster.etcdctl("role", "add", "reader")
    cluster.etcdctl("role", "grant-permission", "reader", "read", "/calico/", "--prefix")
    cluster.etcdctl("role", "add", "writer")
    cluster.etcdctl("role", "grant-permission", "writer", "readwrite", "empty")
    cluster.etcdctl("role", "grant-permission", "writer", "write", "a", "z")
    cluster.etcdctl("user", "add", ":".join(ALICE))
    cluster.etcdctl("user", "grant-role", "alice", "reader")
    cluster.etcdctl("user", "grant-role", "alice", "writer")
    cluster.etcdctl("user", "add", "carol", "--no-password")
    cluster.enable_auth(*ROOT)


def add_user_carol(cluster: Cluster, permission: str) -> None:
    """Adds the user `CAROL` with one role, for the keys that begin with /a/."""
    cluster.etcdctl("role", "add", "one")
    cluster.etcdctl("role", "grant-permission", "one", "--prefix=true", permission, "/a/")
    cluster.etcdctl("user", "add", ":".join(CAROL))
    cluster.etcdctl("user", "grant-role", CAROL[0], "one")


def put_many_revisions(gateway: Gateway) -> None:
    """Writes many revisions of the same keys. Every third revision deletes them."""
    for n in range(EXTRA_REVISIONS):
        keys = [b"churn/%03d" % k for k in range(OPERATIONS)]
        gateway.transact([delete_op(key) if n % 3 == 2 else put_op(key, b"%d" % n) for key in keys])


@dataclass(frozen=True)
class SampleSnapshot:
    """Snapshots of the sample cluster, and the state of the cluster when they were taken."""

    version: str
    archive: Path
    """The archive that dcos-etcd wrote."""
    db: Path
    """The snapshot that etcdctl saved immediately afterwards."""
    state: ClusterState
    compacted: int
    """The revision of the compaction that was running during the backup."""
    hash: int
    """Hash of the key space at `state.revision`. All members and all etcd releases compute the same hash."""
    alarms: frozenset[tuple[int, str]]
    old_members: frozenset[int]
    """The ids of all current and removed members."""


def make_sample_snapshot(
    binaries: EtcdBinaries, directory: Path, backup: Callable[[Cluster, Path], object], suffix: str
) -> SampleSnapshot:
    """Starts the sample cluster, backs it up during a compaction, and stops it.

    Args:
        binaries: The etcd release.
        directory: The directory for the snapshots.
        backup: Writes the archive.
        suffix: The file name suffix of the archive.
    """
    flags = ["--strict-reconfig-check=false", *STABLE_LEADER, *slow_compaction_flags(binaries)]
    with Cluster(3, binaries=binaries, extra_args=flags, directory=directory / "source", names="old") as cluster:
        old_members = frozenset(entry["ID"] for entry in cluster.member_list())
        leader = cluster.leader()
        cluster.remove_member(next(member for member in cluster.members if member is not leader))
        gateway = connect(cluster)
        for value in (b"1", b"2", b"3"):
            gateway.put(b"first", value)
        gateway.compact(3)  # this compaction finishes before the backup
        put_sample_keys(gateway)
        create_sample_users(cluster)
        gateway = connect(cluster)
        put_many_revisions(gateway)
        wait_for_versions(cluster)
        state = gateway.read_state()
        gateway.raise_alarm("NOSPACE")
        raised = gateway.list_alarms()
        assert raised
        compacted = state.revision - 1
        cluster.etcdctl("compact", str(compacted))
        archive, db = directory / f"backup{suffix}", directory / "etcdctl.db"
        backup(cluster, archive)
        cluster.etcdctl("snapshot", "save", str(db), endpoints=cluster.endpoints[:1])
        wait_until_writes_are_applied(cluster)
        [(found, found_compacted)] = hash_members(cluster, state.revision)
        assert found_compacted == compacted
        return SampleSnapshot(binaries.version, archive, db, state, compacted, found, frozenset(raised), old_members)
