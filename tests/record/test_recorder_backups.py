"""Tests that a recorder takes a new backup when the recorded changes need one, and only then."""

from __future__ import annotations

import json
from collections.abc import Callable
from contextlib import ExitStack
from pathlib import Path

import pytest

import dcos_etcd
from dcos_etcd.testing import Cluster
from support.command_line import call_main
from support.etcd.flags import QUICK_START
from support.etcd.gateway import connect
from support.etcd.recording import count_backups, read_value, record
from support.etcd.releases import LINES, find_etcd
from support.stores.age import KEYS
from support.waiting import wait_for_next_second, wait_for_time_between_changes, wait_until


def list_warnings(repository: Path, revision: int) -> str:
    data_dir = repository.with_name("data")
    report = dcos_etcd.restore(
        repository, revision=revision, data_dir=data_dir, accept=["auth-off", "auth-changed"], dry_run=True
    )
    return " ".join(report.warnings)


@pytest.mark.parametrize("excluded", ["/events/", "key"], ids=["last revision kept", "last revision dropped"])
def test_records_a_cluster_with_holes_in_its_revisions(excluded: str, scratch: Path) -> None:
    repository = scratch / "backups"
    with Cluster(1, extra_args=QUICK_START) as cluster:
        gateway = connect(cluster)
        for number in range(20):
            gateway.put(b"/events/%d" % number, b"")
            gateway.put(b"key", b"old")
        dcos_etcd.Repository(repository).backup(**cluster.access)
        cluster.remove_data()
        dcos_etcd.restore(repository, exclude_prefix=[excluded], **cluster.members[0].restore_arguments)
        cluster.start()
        with record(repository, cluster.endpoints) as recorder:
            end = connect(cluster).put(b"key", b"new")
            recorder.wait_for(end)
            recorder.stop()

    assert count_backups(repository) == 2
    assert [span.last_revision for span in dcos_etcd.Repository(repository).list().spans] == [end]
    assert read_value(repository, end) == b"new"


def test_stops_without_an_error_if_the_last_revision_is_a_hole(scratch: Path) -> None:
    with Cluster.restored({"key": "", "dropped": ""}, extra_args=QUICK_START) as cluster:
        dcos_etcd.backup(scratch / "all.db", **cluster.access)
        cluster.remove_data()
        dcos_etcd.restore(scratch / "all.db", prefix=["key"], **cluster.members[0].restore_arguments)
        cluster.start()
        with record(scratch / "backups", cluster.endpoints) as recorder:
            recorder.stop()

    assert count_backups(scratch / "backups") == 1


def test_restores_the_last_write_before_a_crash(scratch: Path) -> None:
    """The last file is completed without a connection, so it lacks the compaction that the newest backup has."""
    path = scratch / "backups"
    repository = dcos_etcd.Repository(path)
    with Cluster(1, extra_args=QUICK_START) as cluster, record(path, cluster.endpoints, "--max-delay=1h") as recorder:
        gateway = connect(cluster)
        [first_backup] = path.glob("snapshots/*.json")
        wait_until((path / "changes" / "recording-status.json").exists)
        gateway.compact([gateway.put(b"key", b"old") for _ in range(5)][-1])
        repository.backup(**cluster.access)
        first_backup.unlink()
        end = gateway.put(b"key", b"last")
        wait_for_time_between_changes(cluster)
        cluster.members[0].kill()
        recorder.wait_for(end)

    assert read_value(path, end) == b"last"


def test_does_not_continue_after_a_damaged_file(scratch: Path) -> None:
    repository = scratch / "backups"
    with Cluster(1, extra_args=QUICK_START) as cluster:
        gateway = connect(cluster)
        with record(repository, cluster.endpoints) as recorder:
            recorder.wait_for(gateway.put(b"key", b"old"))
        [damaged] = repository.glob("changes/*.zst")
        damaged.write_bytes(damaged.read_bytes()[:-1])
        with record(repository, cluster.endpoints) as recorder:
            end = gateway.put(b"key", b"new")
            recorder.stop()

    assert f"{damaged.name} is corrupt" in recorder.log.read_text()
    assert count_backups(repository) == 2
    assert read_value(repository, end) == b"new"


@pytest.mark.slow
def test_each_change_of_the_key_begins_a_recording(scratch: Path) -> None:
    repository = scratch / "backups"
    keys = [None, KEYS[0], KEYS[1], None]
    revisions = []
    with Cluster(1, extra_args=QUICK_START) as cluster:
        for key in keys:
            with record(
                repository, cluster.endpoints, f"--recipient={key.public}" if key else "--no-encryption"
            ) as recorder:
                revisions.append(connect(cluster).put(b"key", b"%d" % len(revisions)))
                recorder.stop()
            wait_for_next_second()

    listed = dcos_etcd.Repository(repository).list()
    assert [backup.encrypted for backup in listed.snapshots] == [False, True, True, False]
    assert [span.last_revision for span in listed.spans] == revisions
    identity = scratch / "identity"
    identity.touch(0o600)
    identity.write_text(f"{KEYS[0].private}\n{KEYS[1].private}\n")
    for number, revision in enumerate(revisions):
        with dcos_etcd.open(repository, revision=revision, identity=identity) as snapshot:
            assert snapshot["key"].value == b"%d" % number


@pytest.mark.parametrize("release_line", [LINES[0], LINES[-1]])
def test_backs_up_after_authentication_was_enabled(release_line: str, scratch: Path) -> None:
    repository = scratch / "backups"
    with (
        Cluster(1, binaries=find_etcd(release_line), extra_args=QUICK_START) as cluster,
        record(repository, cluster.endpoints, "--user=root:root") as recorder,
    ):
        [open_backup] = repository.glob("snapshots/*.json")
        before = connect(cluster).put(b"key", b"open")
        recorder.wait_for(before)
        cluster.enable_auth()
        wait_until(lambda: "authentication is enabled" in str(dcos_etcd.verify(repository).warnings))
        after = connect(cluster).put(b"key", b"secret")
        recorder.wait_for(after)
        recorder.stop()

    assert "after the backup" not in list_warnings(repository, after)
    for manifest in set(repository.glob("snapshots/*.json")) - {open_backup}:
        manifest.unlink()
    assert "after the backup" not in list_warnings(repository, before)
    assert "authentication was enabled after the backup" in list_warnings(repository, after)


def test_backs_up_after_a_restart_with_a_user(scratch: Path) -> None:
    """A running watch goes on after authentication was enabled, but a backup needs a user."""
    repository = scratch / "backups"
    with Cluster(1, extra_args=QUICK_START) as cluster:
        with record(repository, cluster.endpoints, "--max-delay=1h") as recorder:
            cluster.enable_auth()
            secret = connect(cluster).put(b"key", b"secret")
            recorder.wait_for_message("authentication is enabled: give a user")
        with record(repository, cluster.endpoints, "--user=root:root") as recorder:
            recorder.wait_for_message("backup: ")
            recorder.wait_for(secret)
            recorder.stop()

    assert "authentication is enabled" in str(dcos_etcd.verify(repository).warnings)


@pytest.mark.slow
@pytest.mark.parametrize("version", ["3.5.1", None], ids=["status needs a token", "default"])
def test_backs_up_after_a_user_was_deleted(version: str | None, scratch: Path) -> None:
    repository = scratch / "backups"
    with Cluster(1, version=version, auth=True, extra_args=QUICK_START) as cluster:
        cluster.etcdctl("user", "add", "former:password")
        with record(repository, cluster.endpoints, "--user=root:root") as recorder:
            recorder.wait_for(connect(cluster).put(b"key", b"before"))
        cluster.etcdctl("user", "delete", "former")
        after = connect(cluster).put(b"key", b"after")
        connect(cluster).put(b"key", b"last")
        with record(repository, cluster.endpoints, "--user=root:root") as recorder:
            recorder.wait_for_message("backup: ")
            recorder.stop()

    assert "users, roles or authentication were changed after the backup" in list_warnings(repository, after)
    with dcos_etcd.open(repository) as snapshot:
        assert [user.name for user in snapshot.users] == ["root"]


def truncate(archive: Path) -> None:
    archive.write_bytes(archive.read_bytes()[:100])


def delete(archive: Path) -> None:
    archive.unlink()


def fail_drill(archive: Path) -> None:
    """Flips a bit, which only a drill finds."""
    content = bytearray(archive.read_bytes())
    content[200] ^= 1
    archive.write_bytes(content)
    assert call_main("drill", archive.parents[1]).returncode == 1


def empty_first_file(archive: Path) -> None:
    min(archive.parents[1].glob("changes/*.zst"), key=lambda file: file.stat().st_mtime_ns).write_bytes(b"")


@pytest.mark.slow
@pytest.mark.parametrize("is_running", [False, True], ids=["at start", "while running"])
@pytest.mark.parametrize("spoil", [truncate, delete, fail_drill, empty_first_file])
def test_takes_a_new_backup_if_its_changes_have_no_good_one(
    spoil: Callable[[Path], None], scratch: Path, *, is_running: bool
) -> None:
    repository = scratch / "backups"
    with Cluster(1, extra_args=QUICK_START) as cluster, ExitStack() as stack:
        gateway = connect(cluster)
        recorder = stack.enter_context(record(repository, cluster.endpoints, "--max-delay=10ms"))
        for value in (b"first", b"second"):
            recorder.wait_for(gateway.put(b"key", value))
        [archive] = repository.glob("snapshots/*.tar.zst")
        if not is_running:
            recorder.stop()
        spoil(archive)
        if not is_running:
            recorder = stack.enter_context(record(repository, cluster.endpoints))
        wait_until(lambda: recorder.log.read_text().count("record: backup: ") == 2)
        end = gateway.put(b"key", b"last")
        recorder.stop()

    assert count_backups(repository) == 2
    assert read_value(repository, end) == b"last"


@pytest.mark.slow
@pytest.mark.parametrize("first_writer", ["recorder", "idle recorder", "encrypting recorder", "timer"])
def test_stops_if_an_earlier_cluster_still_uses_the_repository(first_writer: str, scratch: Path) -> None:
    """Both clusters have the same member name and client URL, so the second one looks like a restored one."""
    repository, flags = scratch / "backups", ["--max-delay=10ms"]
    if first_writer == "encrypting recorder":
        flags.append(f"--recipient={KEYS[0].public}")
    with (
        Cluster(1, extra_args=QUICK_START) as production,
        Cluster(1, extra_args=[*QUICK_START, f"--advertise-client-urls={production.endpoints[0]}"]) as staging,
        ExitStack() as stack,
    ):
        first = stack.enter_context(record(repository, production.endpoints, *flags))
        if first_writer == "timer":
            first.stop()
        wait_for_next_second()
        second = stack.enter_context(record(repository, staging.endpoints, *flags))

        def has_stopped() -> bool:
            if first_writer == "timer":
                wait_for_next_second()
                dcos_etcd.Repository(repository).backup(**production.access)
            elif first_writer != "idle recorder":
                production.put("key", "production")
            return second.process.poll() is not None

        wait_until(has_stopped)
        assert second.process.returncode != 0
        assert "is in use by another cluster" in second.log.read_text()
        if first_writer == "recorder":
            # The service of the second recorder starts it again.
            wait_for_next_second()
            first.wait_for(connect(production).put(b"key", b"later"))
            files = {*repository.glob("snapshots/*")}
            again = call_main("record", repository, "--endpoints", staging.endpoints[0])
            assert "is in use by another cluster" in again.stderr
            assert {*repository.glob("snapshots/*")} == files
        if first_writer != "timer":
            production.put("key", "last")
            first.stop()


@pytest.mark.slow
def test_a_restored_cluster_continues_without_a_setting(scratch: Path) -> None:
    repository, status = scratch / "backups", scratch / "backups" / "changes" / "recording-status.json"
    with Cluster(1, extra_args=QUICK_START) as cluster:
        with record(repository, cluster.endpoints) as recorder:
            end = connect(cluster).put(b"key", b"old")
            recorder.stop()
        cluster.remove_data()
        arguments = cluster.members[0].restore_arguments | {"initial_cluster_token": "gives-a-new-id"}
        dcos_etcd.restore(repository, revision=end, **arguments)
        cluster.start()
        for value in (b"new", b"after a restart"):
            with record(repository, cluster.endpoints, "--max-delay=10ms") as recorder:
                end = connect(cluster).put(b"key", value)
                # The recorder checks the repository as often as it writes its status.
                checked = wait_for_next_second().timestamp() + 1
                wait_until(lambda at=checked: status.exists() and json.loads(status.read_text())["saved_until"] >= at)
                recorder.stop()

    assert count_backups(repository) == 2
    assert read_value(repository, end) == b"after a restart"
