"""Tests that a recorder loses no changes in situations in which a simple one does, without any error."""

from __future__ import annotations

import json
import shutil
import time
from contextlib import ExitStack
from datetime import datetime, timedelta, timezone
from pathlib import Path

import pytest

import dcos_etcd
from conftest import LINES, find_etcd
from dcos_etcd.testing import Cluster
from faulty_servers import DisconnectingProxy, put_proxies_between_members
from gateway import connect, delete_op, encode_base64, put_op
from test_change_log import hash_kv_of_archive, read_hashes, read_value, record
from waiting import wait_until


def count_backups(repository: Path) -> int:
    return len([*repository.glob("snapshots/*.json")])


def list_start_reasons(repository: Path) -> list[str]:
    return [recorded.start_reason for recorded in dcos_etcd.Repository(repository).list().spans]


def test_finds_a_restored_cluster_with_the_same_id_and_higher_revision(scratch: Path) -> None:
    """A watch after the last recorded revision works without an error, but receives changes of another history."""
    repository = scratch / "backups"
    with Cluster.restored({"key": ["common"] * 50}) as cluster:
        cluster_id = dcos_etcd.backup(scratch / "common.db", **cluster.access).manifest.cluster_id
        with record(repository, cluster.endpoints) as recorder:
            old_end = [connect(cluster).put(b"key", b"old") for _ in range(5)][-1]
            recorder.wait_for(old_end)
        # Times are rounded to seconds. The next recorder must start in a later one.
        before_restore = datetime.now(timezone.utc).replace(microsecond=0) + timedelta(seconds=1)
        cluster.remove_data()
        cluster.restore(scratch / "common.db")
        cluster.start()
        new_end = [connect(cluster).put(b"key", b"new") for _ in range(10)][-1]
        wait_until(lambda: datetime.now(timezone.utc) > before_restore + timedelta(seconds=1))
        with record(repository, cluster.endpoints) as recorder:
            recorder.wait_for(new_end)
            wait_until(lambda: count_backups(repository) == 2)
            recorder.stop()

    assert {json.loads(path.read_text())["cluster_id"] for path in repository.glob("snapshots/*.json")} == {cluster_id}
    assert list_start_reasons(repository) == ["recorder-started", "cluster-restored"]
    assert read_value(repository, old_end) == b"new"
    with dcos_etcd.open(repository, revision=old_end, at=before_restore) as snapshot:
        assert snapshot["key"].value == b"old"


@pytest.mark.parametrize("version", ["3.4.23", "3.5.1"])
def test_continues_after_a_disconnection_between_old_revisions(version: str, scratch: Path) -> None:
    """Messages with old revisions have the newest one in their header. On these releases, so do progress messages.

    A recorder that continued after such a revision would lose the revisions that it has not received yet.
    """
    repository = scratch / "backups"
    with Cluster(1, version=version) as cluster:
        gateway = connect(cluster)
        with record(repository, cluster.endpoints) as recorder:
            recorder.wait_for(gateway.put(b"key", b""))
        # The server sends 1000 revisions in one message. The connection ends during the second one.
        end = [gateway.put(b"key", bytes(1000)) for _ in range(1500)][-1]
        with DisconnectingProxy(cluster.endpoints[0], 1_300_000) as proxy, record(repository, [proxy.url]) as recorder:
            recorder.wait_for(end)
            recorder.stop()
        assert proxy.has_disconnected
        assert {end: hash_kv_of_archive(repository, end)} == read_hashes(cluster, [end])
    assert list_start_reasons(repository) == ["recorder-started"]


def test_receives_messages_above_the_default_limit_of_grpc(scratch: Path) -> None:
    """The server sends all old revisions in one message, which has more than 4 MiB."""
    repository = scratch / "backups"
    with Cluster(1) as cluster:
        gateway = connect(cluster)
        with record(repository, cluster.endpoints) as recorder:
            recorder.wait_for(gateway.put(b"key", b""))
        end = [gateway.put(b"key", bytes(1_000_000)) for _ in range(6)][-1]
        with record(repository, cluster.endpoints) as recorder:
            recorder.wait_for(end)
            recorder.stop()
    assert list_start_reasons(repository) == ["recorder-started"]
    assert read_value(repository, end) == bytes(1_000_000)


@pytest.mark.parametrize("release_line", [LINES[0], LINES[-1]])
def test_restores_leases_that_were_granted_after_the_backup(release_line: str, scratch: Path) -> None:
    """A watch contains only the id of a lease. Without the lease, a put that keeps it would crash the server."""
    repository = scratch / "backups"
    with Cluster(1, binaries=find_etcd(release_line)) as cluster:
        gateway = connect(cluster)
        with record(repository, cluster.endpoints) as recorder:
            lease = gateway.grant_lease(600)
            end = gateway.put(b"key", b"", lease)
            recorder.stop()
        cluster.remove_data()
        dcos_etcd.restore(repository, revision=end, **cluster.members[0].restore_arguments)
        cluster.start()

        gateway = connect(cluster)
        gateway.call("kv/put", {"key": encode_base64(b"key"), "ignore_lease": True})
        restored = gateway.read_leases()[lease]
    assert (restored.granted_ttl, restored.keys) == (600, frozenset([b"key"]))


@pytest.mark.parametrize("version", ["3.4.23", "3.5.1"])
def test_loses_no_deletions_before_compaction(version: str, scratch: Path) -> None:
    """These releases leave out deletions of the last compacted revision, if a watch starts there."""
    repository = scratch / "backups"
    with Cluster(1, version=version) as cluster:
        gateway = connect(cluster)
        with record(repository, cluster.endpoints) as recorder:
            recorder.wait_for(gateway.transact([put_op(b"/a", b""), put_op(b"/b", b"")]))
        compacted = gateway.transact([delete_op(b"/a"), put_op(b"/c", b""), delete_op(b"/b"), put_op(b"/d", b"")])
        gateway.compact(compacted)
        with record(repository, cluster.endpoints) as recorder:
            end = gateway.put(b"/end", b"")
            recorder.wait_for(end)
            wait_until(lambda: count_backups(repository) == 2)
            recorder.stop()

    with dcos_etcd.open(repository, revision=end) as snapshot:
        assert [*snapshot] == [b"/c", b"/d", b"/end"]
    assert list_start_reasons(repository) == ["recorder-started", "compacted"]


def test_records_deletion_of_50000_keys(scratch: Path) -> None:
    """If the recorder requested fragments, the server would need minutes to send this revision."""
    repository = scratch / "backups"
    keys = {f"/{number:033}": "" for number in range(50_000)}
    with Cluster.restored(keys) as cluster, record(repository, cluster.endpoints) as recorder:
        end = connect(cluster).transact([delete_op(b"/", b"0")])
        recorder.wait_for(end)
        recorder.stop()

    with dcos_etcd.open(repository, revision=end) as snapshot:
        assert (snapshot.revision, len(snapshot)) == (end, 0)


def test_takes_backup_if_far_behind(scratch: Path) -> None:
    """While a server reads old revisions for a watch, the writes of all clients wait."""
    repository = scratch / "backups"
    recorded = {"/a": ["old"] * 50}
    with Cluster.restored(recorded) as cluster:
        with record(repository, cluster.endpoints) as recorder:
            recorder.wait_for(connect(cluster).read_revision())
        cluster.remove_data()
        cluster.restore({**recorded, "/b": ["new"] * 10_001})
        cluster.start()
        with record(repository, cluster.endpoints) as recorder:
            recorder.wait_for(connect(cluster).read_revision())
    assert "10001 revisions were not recorded yet" in recorder.log.read_text()
    assert "too-far-behind" in list_start_reasons(repository)


def test_leaves_a_member_without_quorum(scratch: Path) -> None:
    """Such a member keeps a watch open, and sends no changes."""
    with ExitStack() as stack:
        cluster = Cluster(3)
        proxies = put_proxies_between_members(cluster, stack)
        stack.enter_context(cluster)
        leader = cluster.leader()
        [separated, _] = [member for member in cluster.members if member is not leader]
        endpoints = [separated.client_url, leader.client_url]
        recorder = stack.enter_context(record(scratch / "backups", endpoints))
        gateway = connect(cluster, leader.client_url)
        recorder.wait_for(gateway.put(b"before", b""))

        for member, proxy in zip(cluster.members, proxies, strict=True):
            proxy.cut("/raft" if member is separated else f"X-Server-From: {separated.id:x}")

        recorder.wait_for(gateway.put(b"after", b""))
        recorder.stop()


def test_recording_status_advances_without_changes(scratch: Path) -> None:
    """The time advances even if the cluster does not change."""
    repository = dcos_etcd.Repository(scratch / "backups")
    status_file = scratch / "backups" / "changes" / "recording-status.json"
    with Cluster(1) as cluster:
        with record(scratch / "backups", cluster.endpoints) as recorder:
            revision = connect(cluster).put(b"key", b"")
            wait_until(status_file.exists)
            assert json.loads(status_file.read_text())["last_revision"] <= recorder.read_last_revision()
            recorder.wait_for(revision)
        saved_until = repository.check().changes_saved_until
        assert saved_until
        with record(scratch / "backups", cluster.endpoints):
            wait_until(lambda: (repository.list().changes_saved_until or saved_until) > saved_until)


def test_restart_fails_without_first_backup(scratch: Path) -> None:
    """Without a backup, the recorded changes can't be restored. So the recorder must not seem to work."""
    repository = scratch / "backups"
    with Cluster(1) as cluster:
        with record(repository, cluster.endpoints) as recorder:
            recorder.wait_for(connect(cluster).put(b"key", b""))
        shutil.rmtree(repository / "snapshots")
        (repository / "snapshots").touch()
        with record(repository, cluster.endpoints) as recorder:
            assert recorder.process.poll()


def test_watches_while_repository_fails(scratch: Path) -> None:
    """Otherwise a compaction in the meantime would remove changes that were not recorded yet."""
    changes = scratch / "backups" / "changes"
    with Cluster(1) as cluster, record(scratch / "backups", cluster.endpoints) as recorder:
        gateway = connect(cluster)
        recorder.wait_for(gateway.put(b"key", b""))
        changes.rename(scratch / "changes")
        changes.touch()
        end = 0
        for _ in range(35):
            end = gateway.put(b"key", b"")
            time.sleep(0.2)
        gateway.compact(end)
        changes.unlink()
        (scratch / "changes").rename(changes)
        recorder.wait_for(end)
        recorder.stop()
    assert count_backups(scratch / "backups") == 1
