"""Tests the job of `backup` and `record`: its steps, its one result, and the services."""

import asyncio
import json
import re
import socket
from datetime import timedelta
from queue import SimpleQueue

import pytest

import dcos_etcd
from dcos_etcd._commands.job import schedule, state
from dcos_etcd.testing import Cluster
from support.command_line import call_main, cluster_flags
from support.etcd.flags import QUICK_START
from support.etcd.gateway import connect, open_connection
from support.etcd.recording import record
from support.stores.corruption import flip_bit, make_backups
from support.stores.fake_backups import add_fake_backup
from support.stores.http_server import FixedAnswerServer
from support.waiting import TIMEOUT, wait_until

DOWN = "http://127.0.0.1:1"


class StopError(Exception):
    pass


@pytest.fixture
def repository(tmp_path, small_cluster):
    """Has two backups that are older than the next one."""
    repository = dcos_etcd.Repository(tmp_path / "backups")
    make_backups(small_cluster, repository, 2)
    small_cluster.put("later", "value")
    return repository


@pytest.fixture
def run_job(repository, small_cluster, tmp_path):
    """Returns the command, the paths of its pings, and the number of alarms in its metrics."""

    def run(*flags):
        access = [] if DOWN in flags else cluster_flags(small_cluster.access)
        with FixedAnswerServer() as service:
            monitors = (f"--ping-url={service.url}/job", f"--textfile={tmp_path}/etcd.prom")
            done = call_main("backup", repository.path, *access, *monitors, *flags)
        alarms = re.search(r"_alarms\{.*\} (\d+)", (tmp_path / "etcd.prom").read_text())[1]
        return done, [path for _, path, _ in service.requests], int(alarms)

    return run


def count(repository):
    return len(repository.list().snapshots)


def get(port, path):
    connection = open_connection(f"http://127.0.0.1:{port}")
    connection.request("GET", path)
    with connection.getresponse() as answer:
        return answer.status, answer.read().decode()


def refuse_prune(*_, **__):
    raise PermissionError(13, "access denied", "snapshots")


@pytest.mark.parametrize(("flags", "left"), [(["--keep-last=1", "--keep-within=0"], 1), ([], 3)])
def test_a_good_run_has_one_result_and_prunes_only_with_a_rule(run_job, repository, flags, left):
    done, pings, alarms = run_job("--json", *flags)

    report = json.loads(done.stdout)
    assert (done.returncode, done.stderr, pings, alarms, count(repository)) == (0, "", ["/job"], 0, left)
    assert report["ok"] is report["job"]["confirmed"] is report["job"]["check"]["healthy"] is True
    assert report["path"] == str(repository.list().snapshots[-1].path)


def test_a_failed_backup_prunes_nothing_and_still_checks(run_job, repository):
    done, pings, alarms = run_job("--keep-last=1", "--keep-within=0", "--max-drill-age=1d", "--endpoints", DOWN)

    assert (done.returncode, pings, alarms, count(repository)) == (1, ["/job/fail"], 2, 2)
    assert "[drill-too-old]" in done.stderr


def test_a_failed_prune_fails_the_job(run_job, repository, monkeypatch):
    monkeypatch.setattr(dcos_etcd._core, "prune_backups", refuse_prune)

    done, pings, alarms = run_job("--keep-last=1", "--keep-within=0", "--quiet")

    assert (done.returncode, done.stdout, pings, alarms, count(repository)) == (1, "", ["/job/fail"], 1, 3)
    assert "prune failed: snapshots: access denied" in done.stderr


def test_a_backup_that_has_changed_in_the_store_replaces_no_other(repository, small_cluster, monkeypatch):
    confirm = dcos_etcd._core.confirm_backup

    def damage_first(*arguments):
        flip_bit(repository.list().snapshots[-1])
        return confirm(*arguments)

    monkeypatch.setattr(dcos_etcd._core, "confirm_backup", damage_first)

    with pytest.raises(dcos_etcd.JobError, match=r"confirm failed.*backup-not-restorable") as failure:
        repository.backup(keep_last=1, keep_within=0, **small_cluster.access)

    assert (failure.value.report.confirmed, failure.value.report.prune, count(repository)) == (False, None, 3)


@pytest.mark.parametrize(
    ("words", "message"),
    [
        (["etcd.tar.zst", "--keep-last=1", "--keep-within=0"], "need a repository"),
        (["-", "--every=1h"], "need a repository"),
        (["new/", "--metrics-address=127.0.0.1:0"], "needs --every"),
        (["new/", "--every=1h", "--metrics-address=9479"], "is not HOST:PORT"),
        (["new/", "--every=1h", "--recipient=age1"], "is not a public key"),
    ],
)
def test_wrong_flags_are_refused_before_a_backup(tmp_path, monkeypatch, words, message):
    monkeypatch.chdir(tmp_path)

    done = call_main("backup", *words, "--endpoints", DOWN)

    assert (done.returncode, message in done.stderr, list(tmp_path.iterdir())) == (2, True, [])


def test_a_port_in_use_is_named(repository):
    with socket.create_server(("127.0.0.1", 0)) as taken, pytest.raises(ValueError, match="already in use"):
        repository.backup(every="1h", metrics_address=f"127.0.0.1:{taken.getsockname()[1]}", endpoints=DOWN)


def test_a_dry_run_of_a_service_ends_and_deletes_nothing(repository, small_cluster):
    flags = ("--every=1h", "--keep-within=6min", "--dry-run", *cluster_flags(small_cluster.access))

    done = call_main("backup", repository.path, *flags)

    assert (done.returncode, count(repository)) == (0, 2)


def test_a_service_outlives_an_outage_and_shows_it(tmp_path, caplog, monkeypatch):
    monkeypatch.setattr(state, "GRACE_SECONDS", 0)
    caplog.set_level("INFO", "dcos_etcd.job")
    answers = []

    def look(_report):
        port = re.search(r"on port (\d+)", caplog.text)[1]
        answers.append((*get(port, "/healthz"), re.search(r"_alarms\{.*\} (\d+)", get(port, "/metrics")[1])[1]))
        if len(answers) == 3:
            raise StopError
        (cluster.stop if len(answers) == 1 else cluster.start)()

    with Cluster(1, extra_args=QUICK_START) as cluster, pytest.raises(StopError):
        dcos_etcd.backup(tmp_path, every=0.01, metrics_address="127.0.0.1:0", on_report=look, **cluster.access)

    assert answers == [(200, "ok\n", "0"), (503, "backup-failed\n", "1"), (200, "ok\n", "0")]


def test_a_coroutine_notices_an_alert_between_two_backups(tmp_path, small_cluster, monkeypatch):
    monkeypatch.setattr(schedule, "REFRESH_SECONDS", 0.01)

    async def serve(service):
        job = dcos_etcd.aio.backup(tmp_path, every="1d", ping_url=f"{service.url}/job", **small_cluster.access)
        running = asyncio.create_task(job)
        await asyncio.to_thread(wait_until, lambda: service.requests)
        add_fake_backup(tmp_path, timedelta(days=-1))
        await asyncio.to_thread(wait_until, lambda: service.requests[1:])
        running.cancel()

    with FixedAnswerServer() as service:
        asyncio.run(serve(service))

    assert [path for _, path, _ in service.requests] == ["/job", "/job/fail"]


def test_a_recorder_prunes_and_serves_its_health(repository, small_cluster, tmp_path):
    flags = ("--keep-last=1", "--keep-within=0", "--metrics-address=127.0.0.1:0")
    with record(tmp_path / "backups", small_cluster.endpoints, *flags) as recorder:
        recorder.wait_for_message("ok: backup: .* prune: 2 deleted, 1 kept; check: no alert")

        assert get(re.search(r"on port (\d+)", recorder.log.read_text())[1], "/healthz") == (200, "ok\n")
        recorder.stop()
    assert count(repository) == 1


def test_a_failed_step_does_not_stop_the_recording(repository, small_cluster, monkeypatch):
    monkeypatch.setattr(dcos_etcd._core, "prune_backups", refuse_prune)
    reports = SimpleQueue()

    with repository.record_in_background(keep_last=1, keep_within=0, on_report=reports.put, **small_cluster.access):
        assert [failed.step for failed in reports.get(timeout=TIMEOUT).failed_steps] == ["prune"]
        revision = connect(small_cluster).put(b"after the failure", b"value")

    assert repository.list().spans[-1].last_revision == revision
