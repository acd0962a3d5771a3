"""Tests that a recorded cluster can be restored at any revision, on every etcd release line."""

from __future__ import annotations

import random
import re
import subprocess
import sys
from datetime import UTC, datetime, timedelta
from pathlib import Path
from threading import Event

import pytest

import dcos_etcd
from dcos_etcd.testing import Cluster, Member
from support.command_line import call_main
from support.etcd.diagnosing import LONG_TIMEOUTS
from support.etcd.flags import QUICK_START, STABLE_LEADER
from support.etcd.gateway import Gateway, connect, hash_kv, open_connection
from support.etcd.recording import (
    Recorder,
    count_backups,
    hash_kv_of_archive,
    read_hashes,
    read_value,
    record,
    set_directory_available,
    write_randomly,
)
from support.etcd.releases import LINES, find_etcd
from support.faults.faulty_servers import TcpProxy
from support.faults.small_disk import mount_tmpfs
from support.needs import needs
from support.waiting import TIMEOUT, wait_for_next_second, wait_until


@pytest.mark.slow_with_older_etcd
@pytest.mark.parametrize("release_line", LINES)
def test_restores_every_recorded_revision(release_line: str, scratch: Path) -> None:
    dice = random.Random(release_line)
    repository = scratch / "backups"
    set_directory_available(repository, available=True)
    with Cluster(3, binaries=find_etcd(release_line), extra_args=STABLE_LEADER) as cluster:
        leader = cluster.leader()
        followers = [member for member in cluster.members if member is not leader]
        endpoints = [member.client_url for member in followers]
        gateway = connect(cluster, leader.client_url)
        # The shortest lease of this cluster lasts nine seconds, so it is granted first.
        gateway.put(b"expires", b"", gateway.grant_lease(1))
        start = write_randomly(gateway, dice, 40)
        record_with_failures(repository, gateway, followers, dice)
        write_randomly(gateway, dice, 30)
        with record(repository, endpoints) as recorder:
            end = gateway.put(b"large", dice.randbytes(1_000_000))
            recorder.wait_for(end)
            hashes = read_hashes(leader, dice.sample(range(start, end), 25))
            gateway.compact(end - 20)
            wait_until(lambda: is_compaction_recorded(recorder, gateway, end - 20))
            start = gateway.read_revision()
            write_randomly(gateway, dice, 20)
            # A new leader would extend the lease.
            wait_until(lambda: not gateway.range(b"expires"))
            cluster.etcdctl("move-leader", f"{followers[1].id:x}", endpoints=[leader.client_url])
            end = write_randomly(gateway, dice, 20)
            hashes |= read_hashes(leader, dice.sample(range(start, end), 25))
            recorder.wait_for(end)
            recorder.stop()
        keys = gateway.read_keys()

    assert recorder.log.read_text().count("a new backup is needed") == 1
    for revision, expected in hashes.items():
        with dcos_etcd.open(repository, revision=revision) as snapshot:
            found = snapshot.hash_kv(etcd_version=cluster.binaries.version)
            assert (found.revision, found.hash, found.compact_revision) == (revision, *expected)

    with pytest.warns(dcos_etcd.SnapshotWarning, match="nothing was recorded between then and"):
        snapshot = dcos_etcd.open(repository, at=datetime.now(UTC) + timedelta(hours=1))
    with snapshot:
        assert snapshot.revision == end

    new = Cluster(1, binaries=find_etcd(release_line), directory=scratch / "cluster", extra_args=QUICK_START)
    assert dcos_etcd.restore(repository, **new.members[0].restore_arguments).revision == end
    with new:
        assert connect(new).read_keys() == keys
        assert hash_kv(open_connection(new.members[0].peer_url), end) == hash_kv_of_archive(repository, end)


def record_with_failures(repository: Path, gateway: Gateway, members: list[Member], dice: random.Random) -> None:
    """Runs two recorders while the repository fails and the first member is killed. Then kills both recorders."""
    endpoints = [member.client_url for member in members]
    with record(repository, endpoints) as first:
        # Without a change file, the second recorder would begin its own history.
        first.wait_for(gateway.read_revision())
        with record(repository, endpoints[::-1]):
            set_directory_available(repository, available=False)
            write_randomly(gateway, dice, 20)
            # Both recorders print to the same file.
            first.wait_for_message("(?s)(trying again until it succeeds.*){2}")
            members[0].kill()
            revision = write_randomly(gateway, dice, 20)
            set_directory_available(repository, available=True)
            first.wait_for_message("(?s)(the repository can be written again.*){2}")
            first.wait_for(revision)
            write_randomly(gateway, dice, 10)


def is_compaction_recorded(recorder: Recorder, gateway: Gateway, compact_revision: int) -> bool:
    revision = gateway.put(b"probe", b"")
    recorder.wait_for(revision)
    with dcos_etcd.open(recorder.repository, revision=revision) as snapshot:
        return snapshot.compact_revision == compact_revision


@pytest.mark.filterwarnings("ignore:revision .* exists in 2 timelines")
def test_changes_after_a_restore_are_separate(scratch: Path) -> None:
    """The restored cluster has the same cluster id, and accepts a watch that starts after its last revision."""
    repository = scratch / "backups"
    with Cluster(1, directory=scratch / "cluster", extra_args=QUICK_START) as cluster:
        [member] = cluster.members
        gateway = connect(cluster)
        with record(repository, cluster.endpoints) as recorder:
            old_end = [gateway.put(b"key", b"old %d" % number) for number in range(60)][-1]
            recorder.wait_for(old_end)
            # The cluster is restored to a revision before its last compaction.
            gateway.compact(old_end - 5)
            wait_until(lambda: is_compaction_recorded(recorder, gateway, old_end - 5))
            cluster.remove_data()
            # Changes before and after a restore have no order if they are recorded in the same second.
            wait_for_next_second()
            dcos_etcd.restore(repository, revision=old_end - 20, **member.restore_arguments)
            member.start()
            gateway = connect(cluster)
            new_end = [gateway.put(b"key", b"new %d" % number) for number in range(10)][-1]
            wait_until(lambda: count_backups(repository) == 2)
            wait_until(lambda: read_value(repository, new_end) == b"new 9")
            recorder.stop()

    assert dcos_etcd.Repository(repository).list().spans[-1].start_reason == "cluster-restored"
    assert read_value(repository, new_end + 1) == b"old 50"
    assert read_value(repository, old_end) == b"old 59"
    # This revision is in no backup.
    assert call_main("get", repository, "key", "--revision", str(old_end), "--print-value-only").stdout == "old 59"
    assert call_main("diff", repository, repository, "--revision-a", str(old_end), "--only-keys").returncode == 1

    (repository / "member" / "wal").mkdir(parents=True)
    with pytest.raises(dcos_etcd.InvalidArgumentError, match='which existing="discard" would delete'):
        dcos_etcd.restore(repository, revision=old_end, data_dir=repository, existing="discard")


@needs("root")
def test_restore_options_work_with_recorded_changes(scratch: Path) -> None:
    repository = scratch / "backups"
    with Cluster(1, extra_args=QUICK_START) as cluster, record(repository, cluster.endpoints) as recorder:
        gateway = connect(cluster)
        revisions = [gateway.put(b"/%d" % number, bytes(1_000_000)) for number in range(10)]
        recorder.wait_for(revisions[-1])
        recorder.stop()
    first, last = revisions[0], revisions[-1]

    report = dcos_etcd.restore(repository, revision=last, data_dir=scratch / "all", bump_revision=9)
    simulated = dcos_etcd.restore(
        repository, revision=last, data_dir=scratch / "simulated", bump_revision=9, dry_run=True
    )
    older = dcos_etcd.restore(repository, revision=first, data_dir=scratch / "older")
    part = dcos_etcd.restore(repository, revision=last, data_dir=scratch / "part", prefix=["/1"])

    assert (report.path, report.sha256) == (repository, dcos_etcd.verify(repository).sha256)
    assert re.fullmatch(rf".*-{report.sha256}-[0-9a-f]{{16}}-r{last}-[0-9a-f]{{8}}", report.initial_cluster_token)
    assert (simulated.revision, simulated.cluster_id) == (last, report.cluster_id)
    assert len({report.cluster_id, older.cluster_id, part.cluster_id}) == 3
    for name, key_count in {"all": 10, "older": 1, "part": 1}.items():
        database = dcos_etcd.verify(scratch / name / "member/snap/db", skip_hash_check=True)
        assert database.status.total_key == key_count + 1  # the entry that raises the revision
    # The two WAL segments fit, but not together with all changes.
    with mount_tmpfs(scratch / "small", "132m") as small:
        with pytest.raises(dcos_etcd.NoDiskSpaceError):
            dcos_etcd.restore(repository, revision=last, data_dir=small / "data")
        assert list(small.iterdir()) == []
        assert dcos_etcd.restore(repository, revision=first, data_dir=small / "data").revision == first


def test_restores_after_prune_has_deleted_changes(scratch: Path) -> None:
    path = scratch / "backups"
    repository = dcos_etcd.Repository(path)
    with (
        Cluster(1, extra_args=QUICK_START) as cluster,
        repository.record_in_background(max_delay=0.01, **cluster.access),
    ):
        gateway = connect(cluster)
        pruned = gateway.put(b"key", b"pruned")
        [old_changes] = wait_until(lambda: [*path.glob("changes/*.zst")])
        old_files = [old_changes, *path.glob("snapshots/*.json"), *path.glob("snapshots/*.zst")]
        # `prune` keeps the last 32 revisions before a backup.
        compacted = [gateway.put(b"key", b"compacted") for _ in range(40)][-1]
        wait_until(lambda: repository.list().spans[-1].last_revision == compacted)
        gateway.compact(compacted)
        repository.backup(**cluster.access)
        last = gateway.put(b"key", b"last")
    # `prune` also keeps the changes of the last ten minutes before a backup.
    for file in old_files:
        file.rename(file.with_name(re.sub(r"\d{8}T\d{6}", "20200101T000000", file.name)))

    assert repository.prune(keep_last=1, keep_within=0, accept="shorter-policy").change_files == 1

    assert not [*path.glob("*/20200101T*")]
    assert f" {compacted} to {last}" in str(repository.list())
    assert repository.restore(revision=last, data_dir=scratch / "data").revision == last
    assert (read_value(path, compacted), read_value(path, last)) == (b"compacted", b"last")
    with pytest.raises(dcos_etcd.CompactedError, match=f"use revision={compacted}"):
        repository.restore(revision=pruned, data_dir=scratch / "refused")


@needs("releases")
def test_restore_with_changes_has_the_warnings_of_its_backup(scratch: Path) -> None:
    repository = dcos_etcd.Repository(scratch / "backups")
    with (
        Cluster(1, binaries=find_etcd("3.5.1"), extra_args=QUICK_START) as cluster,
        repository.record_in_background(**cluster.access),
    ):
        revision = connect(cluster).put(b"key", b"value")
    [backup] = repository.list().snapshots
    # An empty skippable frame of zstd hides the footer.
    backup.path.write_bytes(backup.path.read_bytes() + b"\x50\x2a\x4d\x18" + bytes(4))
    lost_footer, bad_release, _no_keys = dcos_etcd.verify(backup.path).warnings

    report = repository.restore(revision=revision, data_dir=scratch / "data", dry_run=True)

    assert lost_footer.startswith("the end of the archive is corrupt")
    assert bad_release.startswith("taken from etcd 3.5.1")
    assert report.changes[0].startswith("add the recorded changes")
    assert report.warnings == (lost_footer, bad_release)


def test_records_changes_while_backups_fail(scratch: Path) -> None:
    repository = scratch / "backups"
    set_directory_available(repository / "snapshots", available=True)
    with (
        Cluster(1, extra_args=QUICK_START) as cluster,
        record(repository, cluster.endpoints, "--backup-every=100ms") as recorder,
    ):
        wait_until(lambda: count_backups(repository) >= 2)
        set_directory_available(repository / "snapshots", available=False)
        recorder.wait_for_message("the backup has failed")
        recorder.wait_for(connect(cluster).put(b"key", b""))
        recorder.stop()


def test_records_until_the_block_ends(scratch: Path) -> None:
    repository = dcos_etcd.Repository(scratch / "backups")
    with Cluster(1, extra_args=QUICK_START) as cluster, TcpProxy(cluster.endpoints[0]) as proxy:
        gateway = connect(cluster)
        endpoints = [proxy.url, *cluster.endpoints]
        with repository.record_in_background(endpoints=endpoints, max_delay=0.1, **LONG_TIMEOUTS):
            first = gateway.put(b"key", b"first")
            wait_until(lambda: any(changes.last_revision >= first for changes in repository.list().spans))
            with repository.open(revision=first) as snapshot:
                assert snapshot["key"].value == b"first"
            # The last changes are saved, although the recorder has to connect to another endpoint.
            proxy.disconnect()
            last = [gateway.put(b"key", b"%d" % number) for number in range(50)][-1]

    assert read_value(Path(repository.path), last) == b"49"
    found = dcos_etcd.compare(repository.path, repository.path, revision_a=first, revision_b=last, values=True)
    assert [(one.a and one.a.value, one.b and one.b.value) for one in found.keys] == [(b"first", b"49")]


def test_raises_errors_of_background_recording(scratch: Path) -> None:
    repository = dcos_etcd.Repository(scratch / "backups")
    with (
        pytest.raises(dcos_etcd.NoEndpointAvailableError),
        repository.record_in_background(endpoints="http://127.0.0.1:1"),
    ):
        pytest.fail("the block has begun without a server")

    is_in_block, has_failed = Event(), Event()

    def raise_if_block_has_begun(_: dcos_etcd.Progress) -> None:
        if is_in_block.is_set():
            has_failed.set()
            raise RuntimeError("failed in background")

    def record_with_failing_callback(cluster: Cluster, error_in_block: Exception | None = None) -> None:
        is_in_block.clear()
        has_failed.clear()
        with repository.record_in_background(progress=raise_if_block_has_begun, **cluster.access):
            is_in_block.set()
            assert has_failed.wait(TIMEOUT)
            if error_in_block:
                raise error_in_block

    with Cluster(1, extra_args=QUICK_START) as cluster:
        with pytest.raises(RuntimeError, match="failed in background"):
            record_with_failing_callback(cluster)
        with pytest.raises(KeyError, match="failed in block"):
            record_with_failing_callback(cluster, KeyError("failed in block"))


def test_program_ends_while_recording(scratch: Path) -> None:
    with Cluster(1, extra_args=QUICK_START) as cluster:
        program = (
            "import dcos_etcd;"
            f"recording = dcos_etcd.Repository({str(scratch)!r}).record_in_background(**{cluster.access});"
            "recording.__enter__()"
        )
        subprocess.run([sys.executable, "-c", program], check=True, timeout=TIMEOUT)
