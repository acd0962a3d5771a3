"""Tests that a snapshot of every etcd release line can be restored as a cluster of every other release line.

etcd's own tools can't do this: `etcdctl` 3.4 keeps the old members, and a snapshot of 3.7 that `etcdutl` restored does
not start on 3.6.
"""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path

import pytest

import dcos_etcd
from dcos_etcd.testing import Cluster, CommandFailedError
from oracle import bbolt
from support.etcd.diagnosing import ALLOW_EARLY_RECONFIG
from support.etcd.flags import QUICK_START
from support.etcd.gateway import ClusterState, GatewayError, connect, hash_members
from support.etcd.releases import LINES, find_etcd
from support.etcd.sample_cluster import ALICE, ROOT, SampleSnapshot, wait_for_versions
from support.needs import needs
from support.waiting import wait_until

REVISION_BUMP = 1_000_000

FULL_CHECKS = {"3.4": "3.7", "3.5": "3.4", "3.6": "3.5", "3.7": "3.6"}
"""Pairs of release lines with three members, a restart and a fourth member. Each line is in two of them."""


@needs("releases")
@pytest.mark.parametrize("origin", LINES)
def test_restored_cluster_works_like_the_old_one(
    origin: str, source: Callable[[str], SampleSnapshot], scratch: Path
) -> None:
    snapshot = source(origin)
    cluster = make_cluster(3, FULL_CHECKS[origin], scratch)
    ids = restore_members(snapshot, cluster)
    with cluster:
        assert has_exactly_members(cluster, ids)
        assert_same_content(connect(cluster).read_state(), snapshot.state)
        assert_equal_hashes(cluster, snapshot)
        assert_same_access(cluster)
        assert not connect(cluster).list_alarms()
        cluster.etcdctl("put", "probe", "x")

        cluster.stop()
        for member in cluster.members:
            assert_only_new_members(member.db, ids)
        cluster.start()
        assert cluster.etcdctl("get", "probe", "--print-value-only") == "x\n"
        assert_same_content(connect(cluster).read_state(), snapshot.state)

        fourth = cluster.add_member()
        ids.add(fourth.id)
        assert has_exactly_members(cluster, ids)
        [latest] = connect(cluster).range(b"probe")
        wait_until(lambda: connect(cluster, fourth.client_url).range(b"probe", serializable=True) == [latest])
        assert_equal_hashes(cluster, snapshot)


@needs("releases")
@pytest.mark.parametrize(
    ("origin", "target"), [(old, new) for old in LINES for new in LINES if new != FULL_CHECKS[old]]
)
def test_restore_to_another_release_line(
    origin: str, target: str, source: Callable[[str], SampleSnapshot], scratch: Path
) -> None:
    snapshot = source(origin)
    cluster = make_cluster(1, target, scratch)
    restore_members(snapshot, cluster)
    with cluster:
        assert_same_content(connect(cluster).read_state(), snapshot.state)
        assert_equal_hashes(cluster, snapshot)


@pytest.mark.parametrize("release_line", LINES)
def test_restore_with_a_higher_revision_compacts_older_ones(
    release_line: str, source: Callable[[str], SampleSnapshot], scratch: Path
) -> None:
    snapshot = source(release_line)
    cluster = make_cluster(1, release_line, scratch)
    [member] = cluster.members
    report = dcos_etcd.restore(snapshot.archive, **member.restore_arguments | {"bump_revision": REVISION_BUMP})
    assert report.bumped_revision == snapshot.state.revision + REVISION_BUMP
    with cluster:
        gateway = connect(cluster)
        assert gateway.read_revision() == snapshot.state.revision + REVISION_BUMP
        assert gateway.read_keys() == snapshot.state.keys
        with pytest.raises(GatewayError, match="required revision has been compacted"):
            gateway.read_keys(snapshot.state.revision)
        assert gateway.put(b"probe", b"x") == snapshot.state.revision + REVISION_BUMP + 1


@needs("releases")
def test_restored_cluster_can_be_upgraded(source: Callable[[str], SampleSnapshot], scratch: Path) -> None:
    """Upgrades a member from each release line to the next one.

    The first release of 3.5 does not delete old members at its start.
    """
    snapshot = source("3.4")
    cluster = make_cluster(1, "3.4", scratch)
    ids = restore_members(snapshot, cluster)
    with cluster:
        for release_line in ("3.5.1", "3.6", "3.7"):
            cluster.binaries = find_etcd(release_line)
            cluster.restart()
            wait_for_versions(cluster)
            assert_same_content(connect(cluster).read_state(), snapshot.state)
            assert has_exactly_members(cluster, ids)
        cluster.etcdctl("put", "probe", "x")


def make_cluster(members: int, release_line: str, directory: Path) -> Cluster:
    binaries, flags = find_etcd(release_line), QUICK_START if members == 1 else ALLOW_EARLY_RECONFIG
    return Cluster(
        members, binaries=binaries, auth=ROOT, names="new", token="new", extra_args=flags, directory=directory
    )


def restore_members(snapshot: SampleSnapshot, cluster: Cluster) -> set[int]:
    """Restores every member of the cluster. Returns the member ids."""
    ids = set()
    for member in cluster.members:
        report = dcos_etcd.restore(snapshot.archive, **member.restore_arguments)
        assert report.revision == snapshot.state.revision
        ids.add(int(report.member_id, 16))
        assert_only_new_members(member.db, {int(planned.id, 16) for planned in report.members})
        meta = bbolt.read_buckets(member.db)[b"meta"]
        finished = bbolt.parse_revision(meta[b"finishedCompactRev"])
        assert finished < bbolt.parse_revision(meta[b"scheduledCompactRev"]) == snapshot.compacted
    assert len(ids) == len(cluster.members)
    assert ids.isdisjoint(snapshot.old_members)
    return ids


def assert_only_new_members(db: Path, ids: set[int]) -> None:
    buckets = bbolt.read_buckets(db)
    assert {int(key, 16) for key in buckets[b"members"]} == ids
    assert not buckets[b"members_removed"]


def has_exactly_members(cluster: Cluster, ids: set[int]) -> bool:
    """Returns whether the member list of every member has exactly these ids."""
    return all({entry["ID"] for entry in cluster.member_list(url)} == ids for url in cluster.endpoints)


def assert_same_content(actual: ClusterState, expected: ClusterState) -> None:
    keys = {key: value for key, value in actual.keys.items() if key != b"probe"}
    assert keys == expected.keys
    assert actual.leases == expected.leases
    assert actual.users == expected.users
    assert actual.roles == expected.roles
    assert actual.revision == expected.revision + (b"probe" in actual.keys)


def assert_equal_hashes(cluster: Cluster, snapshot: SampleSnapshot) -> None:
    """Checks that every member has the same key hash as the old cluster, at the revision of the snapshot."""
    assert hash_members(cluster, snapshot.state.revision) == {(snapshot.hash, snapshot.compacted)}


def assert_same_access(cluster: Cluster) -> None:
    """Checks that authentication is enabled, and that passwords and permissions did not change."""
    read = ("get", "/calico/versioned", "--print-value-only")
    assert cluster.etcdctl(*read, user=ALICE) == "version 2\n"
    with pytest.raises(CommandFailedError, match="permission denied"):
        cluster.etcdctl("get", "first", user=ALICE)
    with pytest.raises(CommandFailedError, match="authentication failed"):
        cluster.etcdctl(*read, user=(ALICE[0], "wrong"))
    user = cluster.user
    cluster.user = None
    try:
        with pytest.raises(CommandFailedError, match="user name is empty"):
            cluster.etcdctl(*read)
    finally:
        cluster.user = user
