"""Tests of the inspection of a data directory: detection of a running etcd, and the data of a stopped member."""

from __future__ import annotations

import shutil
from pathlib import Path

import pytest

from dcos_etcd import _core
from dcos_etcd.testing import ClusterFactory
from support.etcd.diagnosing import ALLOW_EARLY_RECONFIG, diagnose_until, finding_ids, inspect_data_dir
from support.etcd.flags import QUICK_START, STABLE_LEADER
from support.etcd.gateway import connect, wait_until_writes_are_applied
from support.etcd.releases import each_line, oldest_and_newest


def find_user_process(data_dir: Path) -> str | None:
    """Returns the process that uses a data directory, or None."""
    return _core.find_lock_holder(str(data_dir), wal_dir=None)


@oldest_and_newest
def test_detects_a_running_member_but_not_a_stopped_or_killed_one(etcd_cluster: ClusterFactory) -> None:
    cluster = etcd_cluster(1, extra_args=QUICK_START)
    [member] = cluster.members
    assert find_user_process(member.data_dir) is None
    cluster.start()

    for _ in range(200):
        assert find_user_process(member.data_dir) == f"etcd (pid {member.pid})"

    # The detection must not disturb the member.
    cluster.etcdctl("put", "key", "value")
    cluster.stop()
    assert find_user_process(member.data_dir) is None
    cluster.start()
    assert cluster.etcdctl("get", "key", "--print-value-only") == "value\n"
    member.kill()
    assert find_user_process(member.data_dir) is None


@oldest_and_newest
def test_data_directory_agrees_with_the_diagnosis_of_the_running_member(etcd_cluster: ClusterFactory) -> None:
    cluster = etcd_cluster(3, extra_args=STABLE_LEADER)
    cluster.start()
    revision = [connect(cluster).put(b"key%d" % (number % 5), b"value") for number in range(20)][-1]
    wait_until_writes_are_applied(cluster)
    diagnosis = diagnose_until(cluster, lambda found: finding_ids(found) == [])
    diagnosed = {facts.name: facts for facts in diagnosis.endpoints}
    cluster.stop()

    for member in cluster.members:
        found = inspect_data_dir(member.data_dir)

        facts = diagnosed[member.name]
        assert (found.exists, found.in_use, found.defects) == (True, None, ())
        assert (found.name, found.member_id, found.cluster_id) == (member.name, facts.member_id, facts.cluster_id)
        # The diagnosed revision can be older than the last write.
        assert (found.revision, found.total_key) == (revision, 5)
        assert found.database_size == (member.data_dir / "member/snap/db").stat().st_size
        expected = {(one.id, one.name, one.peer_urls) for one in diagnosis.members}
        assert {(one.id, one.name, one.peer_urls) for one in found.members} == expected
        assert {(one.id, one.peer_urls) for one in found.log_members} == {(i, urls) for i, _, urls in expected}
        assert found.term is not None
        assert facts.raft_index is not None
        assert found.last_index is not None
        assert found.last_index >= facts.raft_index
        assert found.commit is not None
        assert found.commit <= found.last_index


@pytest.mark.slow_with_older_etcd
@each_line
@pytest.mark.damages
@pytest.mark.parametrize("snapshot_count", [5, 1000])
def test_the_raft_files_alone_name_a_member_that_has_joined(etcd_cluster, snapshot_count):
    cluster = etcd_cluster(1, extra_args=[*QUICK_START, *ALLOW_EARLY_RECONFIG, f"--snapshot-count={snapshot_count}"])
    cluster.start()
    cluster.add_member()
    for number in range(20):
        connect(cluster).put(b"key", b"%d" % number)
    cluster.stop()
    first = cluster.members[0]
    (first.data_dir / "member/snap/db").write_bytes(b"corrupt" * 4096)

    found = inspect_data_dir(first.data_dir)

    assert {one.name for one in found.members_at_start} == {one.name for one in cluster.members}


def test_removed_member_is_in_neither_member_list(etcd_cluster: ClusterFactory) -> None:
    cluster = etcd_cluster(3, extra_args=[*ALLOW_EARLY_RECONFIG, *STABLE_LEADER])
    cluster.start()
    removed, kept, _ = cluster.members
    gone = f"{removed.id:x}"
    cluster.remove_member(removed)
    wait_until_writes_are_applied(cluster)
    cluster.stop()

    found = inspect_data_dir(kept.data_dir)

    for listed in (found.members, found.log_members):
        assert len(listed) == 2
        assert gone not in {member.id for member in listed}


@each_line
def test_a_damaged_snap_file_is_no_defect_if_etcd_starts_without_it(etcd_cluster: ClusterFactory) -> None:
    cluster = etcd_cluster(1, extra_args=[*QUICK_START, "--snapshot-count=5"])
    cluster.start()
    [member] = cluster.members
    for number in range(20):
        connect(cluster).put(b"key", b"%d" % number)
    # etcd ignores a snapshot of the last entry until the WAL marks that entry as committed.
    cluster.extra_args.append("--snapshot-count=1000")
    cluster.restart()
    revision = connect(cluster).put(b"key", b"last")
    cluster.stop()
    max(member.data_dir.glob("member/snap/*.snap")).write_bytes(b"")

    found = inspect_data_dir(member.data_dir)
    cluster.start()

    assert (found.defects, [one.code for one in found.repaired_at_start]) == ((), ["snap-empty"])
    assert connect(cluster).read_revision() == revision


@oldest_and_newest
def test_two_clusters_with_the_same_terms_have_different_runs(etcd_cluster: ClusterFactory) -> None:
    cluster = etcd_cluster(1, extra_args=QUICK_START)
    [member], found = cluster.members, []
    for value in (b"first", b"second"):
        cluster.start()
        connect(cluster).put(b"key", value)
        cluster.stop()
        found.append(inspect_data_dir(member.data_dir))
        shutil.rmtree(member.data_dir)

    first, second = found
    assert (first.cluster_id, first.terms) == (second.cluster_id, second.terms)
    assert first.committed_write_index == first.last_write_index
    assert first.runs[-1][3] != second.runs[-1][3]
