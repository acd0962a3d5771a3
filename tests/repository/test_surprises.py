"""Tests that reports name what an operator would not expect: plaintext, a missing manifest, and the age of data."""

from datetime import UTC, datetime

import pytest

import dcos_etcd
from support.etcd.gateway import connect
from support.etcd.recording import record
from support.stores.corruption import make_backups, manifest_of
from support.waiting import wait_for_next_second


@pytest.fixture
def repository(tmp_path):
    return dcos_etcd.Repository(tmp_path / "backups")


@pytest.mark.parametrize("is_newest", [False, True])
def test_only_a_newer_archive_without_its_manifest_gets_a_warning(small_cluster, repository, tmp_path, is_newest):
    backup = make_backups(small_cluster, repository, 2)[is_newest]
    manifest_of(backup).unlink()

    restored = repository.restore(data_dir=tmp_path / "new")

    for report in (restored, repository.list(), repository.check(), repository.verify(), dcos_etcd.verify(repository)):
        assert sum(str(backup.path) in warning for warning in report.warnings) == is_newest


def test_a_restore_reports_the_time_of_its_data(small_cluster, repository, tmp_path):
    def data_time(path, **moment):
        return dcos_etcd.restore(path, data_dir=tmp_path / "new", dry_run=True, **moment).data_time

    with record(tmp_path / "backups", small_cluster.endpoints) as recorder:
        before_change = wait_for_next_second()
        recorder.wait_for(connect(small_cluster).put(b"later", b""))
        recorder.stop()
    [backup] = repository.list().snapshots

    assert data_time(repository, at=backup.created_at) == backup.created_at
    assert before_change <= data_time(repository) <= datetime.now(UTC)
    assert data_time(backup.path) == dcos_etcd.verify(backup.path).manifest.created_at
    assert data_time(backup.path, revision=backup.revision - 1) is None
