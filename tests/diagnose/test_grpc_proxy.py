"""Tests of the commands that use a cluster, with `etcd grpc-proxy` in front of it."""

from __future__ import annotations

from contextlib import nullcontext
from typing import TYPE_CHECKING

import pytest

import dcos_etcd
from dcos_etcd.testing import make_snapshot
from support.etcd.diagnosing import LONG_TIMEOUTS, diagnose_cluster, finding_ids
from support.etcd.flags import QUICK_START, STABLE_LEADER
from support.etcd.gateway import connect, wait_until_writes_are_applied
from support.etcd.grpc_proxy import run_grpc_proxy
from support.etcd.releases import each_line, oldest_and_newest
from support.etcd.restoring import restore_with_old_ids
from support.waiting import wait_until

if TYPE_CHECKING:
    from pathlib import Path

    from dcos_etcd.testing import ClusterFactory

pytestmark = pytest.mark.slow


@oldest_and_newest
def test_diagnoses_the_cluster_behind_a_proxy(etcd_cluster: ClusterFactory, tmp_path: Path) -> None:
    cluster = etcd_cluster(3, extra_args=STABLE_LEADER)
    cluster.start()
    wait_until_writes_are_applied(cluster)
    with run_grpc_proxy(cluster, tmp_path) as proxy:
        alone = diagnose_cluster(cluster, endpoints=[proxy])
        with_member = diagnose_cluster(cluster, endpoints=[proxy, cluster.endpoints[0]])
        for member in cluster.members[1:]:
            member.kill()
        without_quorum = diagnose_cluster(cluster, endpoints=[proxy], command_timeout=1)
        cluster.members[0].kill()
        dead = diagnose_cluster(cluster, endpoints=[proxy], command_timeout=1)

    assert finding_ids(alone) == [("critical", "key-space-not-compared"), ("info", "peer-links-not-checked")]
    assert not alone.ok
    assert (alone.members, [one.is_proxy for one in alone.endpoints]) == ((), [True])
    assert (finding_ids(with_member), with_member.keys_compared, len(with_member.members)) == ([], True, 3)
    assert (without_quorum.healthy, dead.healthy) == (False, False)


@oldest_and_newest
@pytest.mark.parametrize("name_length", [1, 2000], ids=["inline bucket", "bucket with pages"])
def test_backup_and_diff_see_the_real_cluster(etcd_cluster: ClusterFactory, tmp_path: Path, name_length: int) -> None:
    cluster = etcd_cluster(3)
    for member in cluster.members:
        member.name += "x" * name_length
    cluster.initial_cluster = {member.name: member.peer_url for member in cluster.members}
    cluster.start()
    connect(cluster).put(b"/key", b"value")
    wait_until_writes_are_applied(cluster)
    with run_grpc_proxy(cluster, tmp_path) as proxy:
        report = dcos_etcd.backup(tmp_path / "backup.tar.zst", endpoints=proxy, **LONG_TIMEOUTS)
        comparison = dcos_etcd.compare(report.path, proxy, **LONG_TIMEOUTS)

    assert report.manifest.members == dcos_etcd.member_list(**cluster.access).members
    # A new cluster sets its storage version at some time after its start.
    assert {difference.part for difference in comparison.state} <= {"storage_version"}
    assert (comparison.counts.total_different, comparison.counts.same) == (0, 1)
    assert "members" not in comparison.compared
    assert "the members were not compared" in comparison.warnings[0]


def test_diff_reads_no_keys_from_the_cache_of_a_proxy(etcd_cluster: ClusterFactory, tmp_path: Path) -> None:
    """After the restore, the cluster has the same id and the same revision, but another value."""
    cluster, backup = etcd_cluster(1, extra_args=QUICK_START), tmp_path / "backup.db"
    make_snapshot(backup, {"/key": "old"})
    make_snapshot(tmp_path / "new.db", {"/key": "new"})
    restore_with_old_ids(cluster, backup)
    cluster.start()
    with run_grpc_proxy(cluster, tmp_path) as proxy:
        assert dcos_etcd.compare(backup, proxy, only_keys=True, **LONG_TIMEOUTS).equal
        cluster.remove_data()
        restore_with_old_ids(cluster, tmp_path / "new.db")
        cluster.start()

        assert dcos_etcd.compare(backup, proxy, only_keys=True, **LONG_TIMEOUTS).counts.value == 1


@pytest.mark.parametrize("command", ["backup", "record"])
@pytest.mark.parametrize("name", ["m1", "other"])
def test_repository_accepts_only_a_restored_cluster(
    etcd_cluster: ClusterFactory, tmp_path: Path, command: str, name: str
) -> None:
    cluster, repository = etcd_cluster(1, extra_args=QUICK_START), dcos_etcd.Repository(tmp_path / "backups")
    cluster.start()
    cluster.put("key", "value")
    saved = repository.backup(**cluster.access).path
    new = cluster if name == "m1" else etcd_cluster(1, extra_args=QUICK_START, token="new")
    new.remove_data()
    new.members[0].name, new.initial_cluster = name, {name: new.members[0].peer_url}
    dcos_etcd.restore(saved, **new.members[0].restore_arguments | {"initial_cluster_token": "new"})
    new.start()
    refusal = pytest.raises(dcos_etcd.InvalidArgumentError, match=r"another cluster.*\(members other\)")

    with run_grpc_proxy(new, tmp_path) as proxy, nullcontext() if name == "m1" else refusal:
        if command == "backup":
            repository.backup(endpoints=proxy, **LONG_TIMEOUTS)
        else:
            with repository.record_in_background(endpoints=proxy, **LONG_TIMEOUTS):
                pass

    assert (len(repository.list().snapshots) > 1) == (name == "m1")


@each_line
def test_record_notices_a_compaction(etcd_cluster: ClusterFactory, tmp_path: Path) -> None:
    cluster = etcd_cluster(1, extra_args=QUICK_START)
    cluster.start()
    gateway, repository = connect(cluster), dcos_etcd.Repository(tmp_path / "backups")

    def record_change() -> int:
        revision = gateway.put(b"/key", b"value")
        wait_until(lambda: [span for span in repository.list().spans if span.last_revision == revision])
        return revision

    with (
        run_grpc_proxy(cluster, tmp_path) as proxy,
        repository.record_in_background(endpoints=proxy, max_delay=0.01, **LONG_TIMEOUTS),
    ):
        record_change()
        gateway.compact(record_change())
        record_change()
        repository.backup(endpoints=proxy, **LONG_TIMEOUTS)
        newest = record_change()
    repository.prune(keep_last=1, keep_within=0)

    assert repository.restore(revision=newest, data_dir=tmp_path / "data").revision == newest
