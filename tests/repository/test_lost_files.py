"""Tests that no command is silent about newer data that it can't use."""

import json
from contextlib import ExitStack

import pytest

import dcos_etcd
from dcos_etcd.testing import Cluster
from support.etcd.flags import QUICK_START
from support.etcd.gateway import connect
from support.waiting import wait_for_next_second, wait_until


@pytest.fixture
def repository(tmp_path):
    """A repository with a backup of revision 1, and the recorded revision 2."""
    repository = dcos_etcd.Repository(tmp_path / "backups")
    with Cluster(1, extra_args=QUICK_START) as cluster, repository.record_in_background(**cluster.access):
        cluster.put("key", "value")
    return repository


def test_the_newest_change_files_are_missing(repository, tmp_path):
    for file in tmp_path.glob("backups/changes/*.zst"):
        file.unlink()
    # The recorder writes its status once a minute.
    status = {"saved_until": int(wait_for_next_second().timestamp()), "last_revision": 2}
    (tmp_path / "backups/changes/recording-status.json").write_text(json.dumps(status))

    with pytest.raises(dcos_etcd.SnapshotError, match=r"cut short: .* up to revision 2"):
        repository.restore(data_dir=tmp_path / "new")

    assert [alarm.id for alarm in repository.check().alarms] == ["changes-missing"]


def test_the_recorded_changes_replace_a_missing_archive(repository, tmp_path):
    [manifest] = tmp_path.glob("backups/snapshots/*.json")
    lost = manifest.with_name(f"{wait_for_next_second():%Y%m%dT%H%M%SZ}-r2-4f2a9c.json")
    lost.write_bytes(manifest.read_bytes())

    assert any(lost.name in warning for warning in repository.restore(data_dir=tmp_path / "new").warnings)
    assert [alarm.id for alarm in repository.check().alarms] == ["backup-incomplete"]


def test_the_latest_revision_of_one_backup_has_a_warning(repository, tmp_path):
    [backup] = repository.list().snapshots

    report = dcos_etcd.restore(backup.path, revision="latest", data_dir=tmp_path / "new")

    assert any("no recorded changes are added to a single backup" in warning for warning in report.warnings)


@pytest.mark.parametrize("is_restarted", [True, False])
def test_a_restore_of_the_last_revision_with_the_old_token_begins_a_recording(is_restarted, scratch):
    repository = dcos_etcd.Repository(scratch / "backups")
    with Cluster(1, directory=scratch / "cluster", extra_args=QUICK_START) as cluster, ExitStack() as recording:
        cluster.put("/junk/1", "old")
        recording.enter_context(repository.record_in_background(max_delay=0.1, **cluster.access))
        last = [connect(cluster).put(b"key", b"%d" % number) for number in range(40)][-1]
        wait_until(lambda: any(span.last_revision == last for span in repository.list().spans))
        if is_restarted:
            recording.close()
        cluster.remove_data()
        wait_for_next_second()
        repository.restore(revision=last, exclude_prefix=["/junk/"], **cluster.members[0].restore_arguments)
        cluster.start()
        if is_restarted:
            recording.enter_context(repository.record_in_background(**cluster.access))
        wait_until(lambda: len(repository.list().snapshots) == 2)
        cluster.put("key", "new")

    with repository.open(revision="latest") as snapshot:
        assert [(entry.key, entry.value) for entry in snapshot.range()] == [(b"key", b"new")]
