"""Tests that a recorder loses no changes in situations in which a simple one does, without any error."""

from __future__ import annotations

import json
import shutil
import signal
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path

import pytest

import dcos_etcd
from dcos_etcd.testing import Cluster, make_snapshot
from support.command_line import call_main
from support.etcd.flags import QUICK_START, STABLE_LEADER
from support.etcd.gateway import connect, delete_op, encode_base64, put_op
from support.etcd.recording import (
    count_backups,
    hash_kv_of_archive,
    read_hashes,
    read_value,
    record,
    set_directory_available,
)
from support.etcd.releases import LINES, find_etcd
from support.etcd.restoring import restore_with_old_ids
from support.faults.faulty_servers import DisconnectingProxy, put_proxies_between_members
from support.processes import is_paused
from support.waiting import count_requests, wait_for_next_second, wait_until


def list_start_reasons(repository: Path) -> list[str]:
    return [recorded.start_reason for recorded in dcos_etcd.Repository(repository).list().spans]


@contextmanager
def record_and_add_revisions(
    repository: Path, values: list[bytes], version: str | None = None
) -> Iterator[tuple[Cluster, int]]:
    """Records a new cluster, and then adds values to a key while no recorder runs. Yields the last revision too."""

    def restore(*later: bytes) -> None:
        make_snapshot(snapshot := repository.with_name(f"{len(later)}.db"), {"key": [b"first", *later]})
        cluster.remove_data()
        restore_with_old_ids(cluster, snapshot)
        cluster.start()

    with Cluster(1, version, extra_args=QUICK_START) as cluster:
        restore()
        with record(repository, cluster.endpoints) as recorder:
            recorder.wait_for(2)
        # This is much faster than thousands of writes. The cluster keeps its id and its recorded revision.
        restore(*values)
        yield cluster, 2 + len(values)


# The backup from before the restore is a base of both histories, and on a slow machine its time fits only the first.
@pytest.mark.filterwarnings("ignore:the time of the backup .* does not fit")
def test_finds_a_restored_cluster_with_the_same_id_and_higher_revision(scratch: Path) -> None:
    """A watch after the last recorded revision works without an error, but receives changes of another history."""
    repository = scratch / "backups"
    with Cluster(1, extra_args=QUICK_START) as cluster:
        for _ in range(50):
            connect(cluster).put(b"key", b"common")
        cluster_id = dcos_etcd.backup(scratch / "common.db", **cluster.access).manifest.cluster_id
        with record(repository, cluster.endpoints) as recorder:
            old_end = [connect(cluster).put(b"key", b"old") for _ in range(5)][-1]
            recorder.wait_for(old_end)
        before_restore = wait_for_next_second()
        cluster.remove_data()
        restore_with_old_ids(cluster, scratch / "common.db")
        cluster.start()
        new_end = [connect(cluster).put(b"key", b"new") for _ in range(10)][-1]
        wait_for_next_second()  # a backup in the second of `before_restore` would count as an earlier one
        with record(repository, cluster.endpoints) as recorder:
            recorder.wait_for(new_end)
            recorder.wait_for_message("backup: ")
            recorder.stop()

    assert {json.loads(path.read_text())["cluster_id"] for path in repository.glob("snapshots/*.json")} == {cluster_id}
    assert list_start_reasons(repository) == ["recorder-started", "cluster-restored"]
    with pytest.warns(dcos_etcd.SnapshotWarning, match="exists in 2 timelines"):
        assert read_value(repository, old_end) == b"new"
    with dcos_etcd.open(repository, revision=old_end, at=before_restore) as snapshot:
        assert snapshot["key"].value == b"old"


@pytest.mark.parametrize("version", ["3.4.23", "3.5.1"])
def test_continues_after_a_disconnection_between_old_revisions(version: str, scratch: Path) -> None:
    """Messages with old revisions have the newest one in their header. On these releases, so do progress messages.

    A recorder that continued after such a revision would lose the revisions that it has not received yet.
    """
    repository = scratch / "backups"
    with record_and_add_revisions(repository, [bytes(1000)] * 1500, version) as (cluster, end):
        # The server sends 1000 revisions in one message. The connection ends during the second one.
        with DisconnectingProxy(cluster.endpoints[0], 1_300_000) as proxy, record(repository, [proxy.url]) as recorder:
            recorder.wait_for(end)
            recorder.stop()
        assert proxy.has_disconnected
        assert {end: hash_kv_of_archive(repository, end)} == read_hashes(cluster.members[0], [end])
    assert list_start_reasons(repository) == ["recorder-started"]


def test_receives_messages_above_the_default_limit_of_grpc(scratch: Path) -> None:
    """The server sends all old revisions in one message, which has more than 4 MiB."""
    repository = scratch / "backups"
    with (
        record_and_add_revisions(repository, [bytes(1_000_000)] * 6) as (cluster, end),
        record(repository, cluster.endpoints) as recorder,
    ):
        recorder.wait_for(end)
        recorder.stop()
    assert list_start_reasons(repository) == ["recorder-started"]
    assert read_value(repository, end) == bytes(1_000_000)


@pytest.mark.parametrize("release_line", [LINES[0], LINES[-1]])
def test_restores_leases_that_were_granted_after_the_backup(release_line: str, scratch: Path) -> None:
    """A watch contains only the id of a lease. Without the lease, a put that keeps it would crash the server."""
    repository = scratch / "backups"
    with Cluster(1, binaries=find_etcd(release_line), extra_args=QUICK_START) as cluster:
        gateway = connect(cluster)
        with record(repository, cluster.endpoints) as recorder:
            lease = gateway.grant_lease(600)
            end = gateway.put(b"key", b"", lease)
            recorder.wait_for(end)
            recorder.stop()
        cluster.remove_data()
        dcos_etcd.restore(repository, revision=end, **cluster.members[0].restore_arguments)
        cluster.start()

        gateway = connect(cluster)
        gateway.call("kv/put", {"key": encode_base64(b"key"), "ignore_lease": True})
        restored = gateway.read_leases()[lease]
    assert (restored.granted_ttl, restored.keys) == (600, frozenset([b"key"]))


def test_restores_leases_that_were_revoked_before_their_ttl_was_recorded(scratch: Path) -> None:
    repository = scratch / "backups"
    with Cluster(1, extra_args=QUICK_START) as cluster:
        gateway = connect(cluster)
        in_backup = gateway.grant_lease(3600)
        with record(repository, cluster.endpoints) as recorder:
            recorder.wait_for(gateway.put(b"first", b""))
        after_backup = gateway.grant_lease(3600)
        end = gateway.transact([put_op(b"/a", b"", in_backup), put_op(b"/b", b"", after_backup)])
        for lease in (in_backup, after_backup):
            gateway.call("lease/revoke", {"ID": lease})
        with record(repository, cluster.endpoints) as recorder:
            recorder.wait_for(end)

    with dcos_etcd.open(repository, revision=end) as snapshot:
        assert {lease.id: lease.ttl for lease in snapshot.leases} == {in_backup: 3600, after_backup: 1}
    report = dcos_etcd.restore(repository, revision=end, data_dir=scratch / "data", dry_run=True)
    assert f"unknown for 1 of the leases, for example for {after_backup:016x}" in report.warnings[-1]


@pytest.mark.parametrize("version", ["3.4.23", "3.5.1"])
def test_loses_no_deletions_before_compaction(version: str, scratch: Path) -> None:
    """These releases leave out deletions of the last compacted revision, if a watch starts there."""
    repository = scratch / "backups"
    with Cluster(1, version=version, extra_args=QUICK_START) as cluster:
        gateway = connect(cluster)
        with record(repository, cluster.endpoints) as recorder:
            recorder.wait_for(gateway.transact([put_op(b"/a", b""), put_op(b"/b", b"")]))
        compacted = gateway.transact([delete_op(b"/a"), put_op(b"/c", b""), delete_op(b"/b"), put_op(b"/d", b"")])
        gateway.compact(compacted)
        with record(repository, cluster.endpoints) as recorder:
            end = gateway.put(b"/end", b"")
            recorder.wait_for(end)
            recorder.stop()

    with dcos_etcd.open(repository, revision=end) as snapshot:
        assert [*snapshot] == [b"/c", b"/d", b"/end"]
    assert list_start_reasons(repository) == ["recorder-started", "compacted"]


@pytest.mark.slow
def test_records_deletion_of_50000_keys(scratch: Path) -> None:
    """If the recorder requested fragments, the server would need minutes to send this revision."""
    repository = scratch / "backups"
    keys = {f"/{number:033}": "" for number in range(50_000)}
    with Cluster.restored(keys, extra_args=QUICK_START) as cluster, record(repository, cluster.endpoints) as recorder:
        end = connect(cluster).transact([delete_op(b"/", b"0")])
        recorder.wait_for(end)
        recorder.stop()

    with dcos_etcd.open(repository, revision=end) as snapshot:
        assert (snapshot.revision, len(snapshot)) == (end, 0)


def test_takes_backup_if_far_behind(scratch: Path) -> None:
    """While a server reads old revisions for a watch, the writes of all clients wait."""
    repository = scratch / "backups"
    with (
        record_and_add_revisions(repository, [b""] * 10_001) as (cluster, end),
        record(repository, cluster.endpoints) as recorder,
    ):
        recorder.wait_for(end)
    assert "10001 revisions were not recorded yet" in recorder.log.read_text()
    assert "too-far-behind" in list_start_reasons(repository)


def test_leaves_a_member_without_quorum(scratch: Path) -> None:
    """Such a member keeps a watch open, and sends no changes."""
    with ExitStack() as stack:
        cluster = Cluster(3, extra_args=STABLE_LEADER)
        proxies = put_proxies_between_members(cluster, stack)
        stack.enter_context(cluster)
        leader = cluster.leader()
        [separated, _] = [member for member in cluster.members if member is not leader]
        endpoints = [separated.client_url, leader.client_url]
        recorder = stack.enter_context(record(scratch / "backups", endpoints, "--command-timeout=5s"))
        gateway = connect(cluster, leader.client_url)
        recorder.wait_for(gateway.put(b"before", b""))

        sender = f"X-Server-From: {separated.id:x}"
        for member, proxy in zip(cluster.members, proxies, strict=True):
            proxy.cut("/raft" if member is separated else sender)

        recorder.wait_for(gateway.put(b"after", b""))
        recorder.stop()


def test_restore_compares_the_hash_of_a_follower(scratch: Path) -> None:
    """A hash request delays the writes of a member, so it is not sent to the leader."""
    repository = scratch / "backups"
    with Cluster(3, extra_args=STABLE_LEADER) as cluster:
        leader = cluster.leader()
        gateway = connect(cluster, leader.client_url)
        with record(repository, [leader.client_url, *cluster.endpoints]) as recorder:

            def is_hash_compared() -> bool:
                revision = gateway.put(b"key", b"")
                recorder.wait_for(revision)
                report = dcos_etcd.restore(repository, revision=revision, data_dir=scratch / "data", dry_run=True)
                return any(step.startswith("compare the keys up to revision") for step in report.steps)

            wait_until(is_hash_compared)
        assert count_requests(leader, "HashKV") == 0


def test_refuses_a_time_at_which_the_recorder_was_stalled(scratch: Path) -> None:
    """The connection stays open, but the arrival of a change no longer shows when it was written."""
    repository = scratch / "backups"
    with Cluster(1, extra_args=QUICK_START) as cluster, record(repository, cluster.endpoints) as recorder:
        gateway = connect(cluster)
        before = gateway.put(b"key", b"before")
        recorder.wait_for(before)
        recorder.process.send_signal(signal.SIGSTOP)
        wait_until(lambda: is_paused(recorder.process.pid))
        during = gateway.put(b"key", b"during")
        # The recorder notices a stall of more than three seconds.
        [stalled_at, *_] = [wait_for_next_second() for _ in range(4)]
        recorder.process.send_signal(signal.SIGCONT)
        recorder.wait_for(during)

    with pytest.raises(dcos_etcd.InvalidArgumentError, match=f"revision={before} "):
        dcos_etcd.open(repository, at=stalled_at)


def test_recording_status_advances_without_changes(scratch: Path) -> None:
    """The time advances even if the cluster does not change."""
    repository = dcos_etcd.Repository(scratch / "backups")
    status_file = scratch / "backups" / "changes" / "recording-status.json"
    with Cluster(1, extra_args=QUICK_START) as cluster:
        revision = connect(cluster).put(b"key", b"")
        with record(scratch / "backups", cluster.endpoints) as recorder:
            wait_until(status_file.exists)
            assert json.loads(status_file.read_text())["last_revision"] == recorder.read_last_revision() == revision
        saved_until = repository.check().changes_saved_until
        assert saved_until
        with record(scratch / "backups", cluster.endpoints):
            wait_until(lambda: (repository.list().changes_saved_until or saved_until) > saved_until)


def test_restart_fails_without_first_backup(scratch: Path) -> None:
    """Without a backup, the recorded changes can't be restored. So the recorder must not seem to work."""
    repository = scratch / "backups"
    with Cluster(1, extra_args=QUICK_START) as cluster:
        with record(repository, cluster.endpoints) as recorder:
            recorder.wait_for(connect(cluster).put(b"key", b""))
        shutil.rmtree(repository / "snapshots")
        (repository / "snapshots").touch()
        restarted = call_main("record", repository, "--endpoints", cluster.endpoints[0])

    assert restarted.returncode == 1
    assert "snapshots: Not a directory" in restarted.stderr


def test_watches_while_repository_fails(scratch: Path) -> None:
    """Otherwise a compaction in the meantime would remove changes that were not recorded yet."""
    repository = scratch / "backups"
    set_directory_available(repository, available=True)
    with Cluster(1, extra_args=QUICK_START) as cluster, record(repository, cluster.endpoints) as recorder:
        gateway = connect(cluster)
        set_directory_available(repository, available=False)
        # The recorder reads a key for each file, and once a second. After five files, its queue is full. If it then
        # waited for the repository, it would neither read nor watch.
        for _ in range(9):
            reads = count_requests(cluster.members[0], "Range")
            gateway.put(b"key", b"")
            wait_until(lambda: count_requests(cluster.members[0], "Range") > reads)  # noqa: B023 - called immediately
        end = gateway.read_revision()
        gateway.compact(end - 1)
        set_directory_available(repository, available=True)
        recorder.wait_for(end)
        recorder.stop()
    assert count_backups(repository) == 1


@pytest.mark.slow
def test_pauses_if_the_repository_is_slower_than_the_cluster(scratch: Path) -> None:
    """Otherwise the changes that wait for the repository would fill the memory."""
    repository = scratch / "backups"
    set_directory_available(repository, available=True)
    with Cluster(1, extra_args=QUICK_START) as cluster, record(repository, cluster.endpoints) as recorder:
        set_directory_available(repository, available=False)
        # The queue has room for five files of 4 MiB.
        end = [connect(cluster).put(b"key", bytes(1_100_000)) for _ in range(25)][-1]
        recorder.wait_for_message("the repository is slower than the cluster; pausing")
        set_directory_available(repository, available=True)
        recorder.wait_for(end)
    assert list_start_reasons(repository) == ["recorder-started"]
