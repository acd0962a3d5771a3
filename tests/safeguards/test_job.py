"""The job prunes only after a good backup, and its monitors learn of each bad one."""

import os
import re
import signal
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from dataclasses import replace
from datetime import timedelta
from types import SimpleNamespace

import pytest

import dcos_etcd
from dcos_etcd._commands.job import schedule, state, upkeep
from dcos_etcd.testing import Cluster
from support.etcd.gateway import open_connection
from support.etcd.recording import set_directory_available
from support.stores.corruption import make_backups
from support.stores.fake_backups import add_fake_backup
from support.stores.http_server import FixedAnswerServer
from support.waiting import wait_until

DOWN = "http://127.0.0.1:1"


class StopError(Exception):
    pass


@pytest.fixture
def repository(single, tmp_path):
    make_backups(single.cluster, tmp_path / "backups", 2)
    return dcos_etcd.Repository(tmp_path / "backups")


def count_alarms(textfile):
    return int(re.search(r"_alarms\{.*\} (\d+)", textfile.read_text())[1])


def test_a_backup_without_a_quorum_fails_and_prunes_nothing(tmp_path):
    with Cluster(2) as cluster:
        make_backups(cluster, tmp_path, 2)
        cluster.members[1].kill()

        with pytest.raises(dcos_etcd.JobError, match="its member had no quorum"):
            dcos_etcd.backup(tmp_path, keep_last=1, keep_within=0, **cluster.access | {"command_timeout": 5})

    assert len(dcos_etcd.Repository(tmp_path).list().snapshots) == 3


def test_a_job_waits_for_an_election(tmp_path):
    """The second voter is paused until the job's first read is waiting for a leader."""
    with Cluster(3) as cluster, ThreadPoolExecutor() as pool:
        leader = cluster.leader()
        paused, awake = (member for member in cluster.members if member is not leader)

        def count_reads():
            return re.findall(r'grpc_server_started_total\{grpc_method="Range".*', awake.metrics())

        before = count_reads()
        os.kill(paused.pid, signal.SIGSTOP)
        try:
            leader.kill()
            access = cluster.access | {"endpoints": [awake.client_url]}
            job = pool.submit(dcos_etcd.Repository(tmp_path).backup, keep_last=1, keep_within=0, **access)
            wait_until(lambda: count_reads() != before)
        finally:
            os.kill(paused.pid, signal.SIGCONT)
        job.result()

    assert [backup.without_quorum for backup in dcos_etcd.Repository(tmp_path).list().snapshots] == [False]


@pytest.mark.parametrize("verdict", ["unchecked", None])
def test_an_unchecked_backup_fails_and_prunes_nothing(single, repository, monkeypatch, verdict):
    """The verdict is injected, because only a huge database exceeds the limits of the check."""
    finish = upkeep.Upkeep.finish

    def finish_unchecked(self, run, report, visit):
        manifest = report.backup.manifest
        manifest = replace(manifest, check=verdict and replace(manifest.check, verdict=verdict))
        return finish(self, run, replace(report, backup=replace(report.backup, manifest=manifest)), visit)

    monkeypatch.setattr(upkeep.Upkeep, "finish", finish_unchecked)

    with pytest.raises(dcos_etcd.JobError, match="could not be checked"):
        repository.backup(keep_last=1, keep_within=0, **single.cluster.access)

    assert len(repository.list().snapshots) == 3


def test_a_failed_backup_counts_until_the_next_one(repository, tmp_path, monkeypatch):
    refresh, textfile = upkeep.Upkeep.refresh, tmp_path / "etcd.prom"

    async def refresh_once(self, run):
        textfile.unlink()
        await refresh(self, run)
        raise StopError

    monkeypatch.setattr(schedule, "REFRESH_SECONDS", 0.01)
    monkeypatch.setattr(state, "GRACE_SECONDS", 0)
    monkeypatch.setattr(upkeep.Upkeep, "refresh", refresh_once)

    with FixedAnswerServer() as service, pytest.raises(StopError):
        repository.backup(every="1d", textfile=textfile, ping_url=f"{service.url}/job", endpoints=DOWN)

    assert (count_alarms(textfile), [path for _, path, _ in service.requests]) == (1, ["/job/fail"])


def test_a_failed_backup_of_a_recorder_reaches_the_monitors(single, tmp_path):
    repository, snapshots = dcos_etcd.Repository(tmp_path / "backups"), tmp_path / "backups/snapshots"
    set_directory_available(snapshots, available=True)
    reports = []

    with repository.record_in_background(backup_every=1, on_report=reports.append, **single.cluster.access):
        wait_until(lambda: reports)
        set_directory_available(snapshots, available=False)
        single.put("later")

        wait_until(lambda: any(failed.step == "backup" for failed in reports[-1].failed_steps))
        set_directory_available(snapshots, available=True)


def test_a_stuck_job_is_unhealthy(single, repository, caplog, monkeypatch):
    caplog.set_level("INFO", "dcos_etcd.job")
    answers = []

    def ask_later(_report):
        port = re.search(r"on port (\d+)", caplog.text)[1]
        for hours in (1, 2):
            monkeypatch.setattr(state, "clock", SimpleNamespace(monotonic=lambda h=hours: time.monotonic() + h * 3600))
            with closing(open_connection(f"http://127.0.0.1:{port}")) as connection:
                connection.request("GET", "/healthz")
                with connection.getresponse() as answer:
                    answers.append((answer.status, answer.read()))
        raise StopError

    with pytest.raises(StopError):
        repository.backup(every="1h", metrics_address="127.0.0.1:0", on_report=ask_later, **single.cluster.access)

    assert answers == [(200, b"ok\n"), (503, b"job-failed\n")]


def test_the_job_checks_the_age_of_the_newest_backup(tmp_path):
    add_fake_backup(tmp_path, timedelta(hours=2))
    reports = []

    with pytest.raises(dcos_etcd.EtcdError):
        dcos_etcd.backup(tmp_path, max_age="1h", on_report=reports.append, endpoints=DOWN)

    assert "backup-too-old" in [alarm.id for alarm in reports[0].check.alarms]


@pytest.mark.parametrize(("step", "function"), [("check", "check_repository"), ("metrics", "replace_file")])
def test_a_failed_step_after_the_backup_is_pinged(single, repository, tmp_path, monkeypatch, step, function):
    def refuse(*_, **__):
        raise PermissionError(13, "access denied", "file")

    monkeypatch.setattr(dcos_etcd._core, function, refuse)

    with FixedAnswerServer() as service, pytest.raises(dcos_etcd.JobError, match=f"{step} failed"):
        repository.backup(textfile=tmp_path / "etcd.prom", ping_url=f"{service.url}/job", **single.cluster.access)

    assert [path for _, path, _ in service.requests] == ["/job/fail"]
