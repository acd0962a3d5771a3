"""Jobs on several hosts share a repository, and don't take each other's work for a fault."""

from concurrent.futures import ThreadPoolExecutor
from datetime import timedelta

import pytest

import dcos_etcd
from support.stores.corruption import flip_bit
from support.stores.fake_backups import add_fake_backup


@pytest.fixture
def repository(tmp_path):
    return dcos_etcd.Repository(tmp_path / "backups")


@pytest.fixture
def run_job(repository, single, monkeypatch):
    """Runs a job, and calls `meanwhile` between its backup and the confirmation."""

    def run(meanwhile):
        def confirm_later(*arguments):
            monkeypatch.undo()
            single.cluster.put("later", "value")
            meanwhile()
            return dcos_etcd._core.confirm_backup(*arguments)

        monkeypatch.setattr(dcos_etcd._core, "confirm_backup", confirm_later)
        reports = []
        repository.backup(keep_last=1, keep_within=0, on_report=reports.append, **single.cluster.access)
        return reports[0]

    return run


def test_a_job_keeps_the_backup_that_it_reports(run_job, repository, single):
    report = run_job(lambda: repository.backup(**single.cluster.access))

    assert (report.backup.path.exists(), report.prune.decisions[0].keep) == (True, ("just-saved",))


def test_a_newer_backup_may_replace_that_of_a_job(run_job, repository, single):
    report = run_job(lambda: repository.backup(keep_last=1, keep_within=0, **single.cluster.access))

    assert (report.ok, report.confirmed, report.prune, report.warnings) == (True, False, None, ())
    assert "already replaced" in str(report)


def test_a_corrupt_backup_replaces_none(run_job, repository, single):
    with pytest.raises(dcos_etcd.JobError, match="confirm failed"):
        run_job(lambda: flip_bit(repository.backup(keep_last=1, keep_within=0, **single.cluster.access)))


def test_an_older_backup_replaces_none(run_job, repository, single):
    repository.backup(**single.cluster.access)
    single.cluster.put("new", "value")

    with pytest.raises(dcos_etcd.JobError, match="confirm failed"):
        run_job(lambda: repository.list().snapshots[-1].path.unlink())  # noqa: PLW0108 - it lists later


@pytest.mark.parametrize(("minutes", "warnings"), [(1, 0), (90, 1)])
def test_only_a_job_waits_for_the_manifest_of_a_running_backup(tmp_path, minutes, warnings):
    repository = dcos_etcd.Repository(tmp_path)
    add_fake_backup(tmp_path, timedelta(days=1))
    (tmp_path / f"snapshots/{add_fake_backup(tmp_path, timedelta(minutes=minutes))}.json").unlink()

    reports = []

    with pytest.raises(dcos_etcd.EtcdError):
        repository.backup(on_report=reports.append, endpoints="http://127.0.0.1:1")

    assert (len(reports[0].warnings), len(repository.check().warnings)) == (warnings, 1)


@pytest.mark.slow
@pytest.mark.parametrize("in_bucket", [False, True])
def test_three_hosts_get_no_failure_and_no_warning(single, object_store, tmp_path, monkeypatch, in_bucket):
    for name, value in object_store.environment.items():
        monkeypatch.setenv(name, value)
    path = f"{object_store.url}/{tmp_path.name}/" if in_bucket else f"{tmp_path}/backups/"

    def run(number):
        single.cluster.put("round", str(number))
        return dcos_etcd.backup(path, keep_hourly=2, keep_within=0, max_age="2h", **single.cluster.access).warnings

    with ThreadPoolExecutor(3) as hosts:
        assert set(hosts.map(run, range(24))) == {()}
