"""A backup into a repository is judged without any flag, and a service notices what a single run can't."""

import asyncio
import json
import shutil
from datetime import timedelta
from queue import SimpleQueue

import pytest

import dcos_etcd
from dcos_etcd import aio
from dcos_etcd._commands.job import upkeep
from dcos_etcd.testing import Cluster
from support.command_line import call_main, cluster_flags
from support.etcd.flags import QUICK_START
from support.etcd.gateway import connect, delete_op, put_op
from support.stores.fake_backups import add_fake_backup
from support.stores.http_server import FixedAnswerServer
from support.waiting import TIMEOUT, wait_for_next_second, wait_until


class StopError(Exception):
    pass


@pytest.fixture
def cluster():
    with Cluster(1, extra_args=QUICK_START) as cluster:
        connect(cluster).transact([put_op(b"/app/%02d" % number, b"value") for number in range(50)])
        yield cluster


def wipe(cluster, path):
    """Returns a repository whose cluster has lost all keys since its backup."""
    repository = dcos_etcd.Repository(path)
    repository.backup(**cluster.access)
    wait_for_next_second()
    connect(cluster).transact([delete_op(b"/", b"0")])
    return repository


@pytest.fixture
def wiped(cluster, tmp_path):
    return wipe(cluster, tmp_path / "backups")


@pytest.mark.parametrize("place", ["{directory}", "{directory}/", "{url}", "{url}/"])
def test_a_wipe_fails_the_backup_with_each_spelling_of_the_repository(cluster, object_store, tmp_path, place):
    path = place.format(directory=tmp_path / "backups", url=f"{object_store.url}/{tmp_path.name}")
    wipe(cluster, path)

    done = call_main("backup", path, *cluster_flags(cluster.access))

    assert (done.returncode, "[cluster-reset]" in done.stderr) == (1, True)
    with pytest.raises(dcos_etcd.JobError, match="cluster-reset"):
        dcos_etcd.backup(path, **cluster.access)


def test_a_plain_backup_after_a_wipe_is_saved_and_fails(cluster, wiped):
    with FixedAnswerServer() as service:
        done = call_main("backup", wiped, f"--ping-url={service.url}/job", "--json", *cluster_flags(cluster.access))

    printed, [(_, path, body)] = json.loads(done.stdout), service.requests
    assert (done.returncode, printed["ok"], path) == (1, False, "/job/fail")
    assert [problem["id"] for problem in printed["problems"]] == ["cluster-reset"]
    assert "[cluster-reset]" in body
    assert printed["path"] == str(wiped.list().backups[1].path)


@pytest.mark.parametrize(
    "back_up",
    [
        dcos_etcd.backup,
        dcos_etcd.Repository.backup,
        lambda path, **access: asyncio.run(aio.backup(path, **access)),
        lambda path, **access: dcos_etcd.plan_backup(path, **access).apply(),
    ],
    ids=["function", "method", "aio", "plan"],
)
def test_python_raises_after_a_wipe(cluster, wiped, back_up):
    with pytest.raises(dcos_etcd.JobError, match="cluster-reset") as failed:
        back_up(wiped, **cluster.access)

    saved = failed.value.report.backup.path
    assert dcos_etcd.verify(saved).ok
    assert f"the archive {saved} is complete" in failed.value.__notes__


def test_a_plain_recorder_reports_a_wipe(cluster, wiped, caplog):
    with wiped.record_in_background(**cluster.access):
        wait_until(lambda: "[cluster-reset]" in caplog.text)


def test_without_a_quorum_a_backup_is_saved_but_fails(tmp_path):
    with Cluster(2) as cluster:
        cluster.members[1].stop()
        access = {"endpoints": cluster.endpoints[0], "command_timeout": 1}

        with pytest.raises(dcos_etcd.JobError, match="the data is saved, but its member had no quorum"):
            dcos_etcd.backup(tmp_path / "copy.tar.zst", **access)
        assert dcos_etcd.backup(tmp_path / "accepted.tar.zst", accept="no-quorum", **access).without_quorum
        with pytest.raises(dcos_etcd.JobError, match="it is saved, but its member had no quorum"):
            dcos_etcd.backup(f"{tmp_path}/backups/", **access)


def test_a_plain_backup_is_not_read_back_and_has_no_age(cluster, tmp_path):
    done = call_main("backup", f"{tmp_path}/", "--json", *cluster_flags(cluster.access))

    job = json.loads(done.stdout)["job"]
    assert (done.returncode, job["confirmed"], "age" in job["check"]["not_checked"]) == (0, None, True)


@pytest.mark.parametrize(("hours", "alerts"), [(25, []), (27, ["backup-too-old"])])
def test_check_and_the_job_allow_26_hours(tmp_path, hours, alerts):
    add_fake_backup(tmp_path, timedelta(hours=hours))
    reports = []

    with pytest.raises(dcos_etcd.EtcdError):
        dcos_etcd.backup(tmp_path, on_report=reports.append, endpoints="http://127.0.0.1:1")

    for check in (reports[0].check, dcos_etcd.Repository(tmp_path).check()):
        assert [alarm.id for alarm in check.alarms] == alerts
    assert call_main("check", tmp_path).returncode == len(alerts)


@pytest.mark.parametrize(
    ("every", "hours", "is_old"), [("7d", 13 * 24, False), ("7d", 15 * 24, True), ("1h", 3, True), ("1s", 0.5, False)]
)
def test_a_service_allows_two_intervals(tmp_path, every, hours, is_old):
    add_fake_backup(tmp_path, timedelta(hours=hours))

    def stop(report):
        raise StopError(*(alarm.id for alarm in report.check.alarms))

    with pytest.raises(StopError) as stopped:
        dcos_etcd.backup(tmp_path, every=every, on_report=stop, endpoints="http://127.0.0.1:1")

    assert stopped.value.args == ("backup-too-old",) * is_old


def serve(cluster, path, *actions):
    """Runs a service, and one action after each of its runs. Returns the failed steps of each run."""
    runs, waiting = [], list(actions)

    def act(report):
        runs.append([failed.step for failed in report.failed_steps])
        if not waiting:
            raise StopError
        wait_for_next_second()
        waiting.pop(0)(report.backup)

    with pytest.raises(StopError):
        dcos_etcd.backup(f"{path}/", every="10ms", on_report=act, **cluster.access)
    return runs


def test_a_service_fails_until_its_vanished_repository_is_back(cluster, tmp_path):
    path, away = tmp_path / "backups", tmp_path / "away"

    def mount(_):
        shutil.rmtree(path)
        away.rename(path)

    runs = serve(cluster, path, lambda _: path.rename(away), lambda _: None, mount)

    assert runs == [[], ["repository"], ["repository"], []]


def test_a_service_tells_a_peer_that_prunes_from_a_deletion(cluster, tmp_path):
    def prune(backup):
        dcos_etcd.backup(tmp_path, keep_last=1, keep_within=0, **cluster.access)
        assert not backup.path.exists()

    def delete(backup):
        for file in backup.path.parent.glob(f"{upkeep._name_backup(backup)}.*"):
            file.unlink()

    assert serve(cluster, tmp_path, prune, lambda _: None, delete, lambda _: None) == [[], [], [], ["repository"], []]


def test_a_recorder_fails_if_its_repository_vanishes(cluster, tmp_path):
    repository, reports = dcos_etcd.Repository(tmp_path / "backups"), SimpleQueue()

    def has_reported():
        cluster.put("key", "value")
        return not reports.empty() and "repository-failed" in {one.id for one in reports.get().all_problems}

    with repository.record_in_background(backup_every=2, on_report=reports.put, **cluster.access):
        assert reports.get(timeout=TIMEOUT).ok
        (tmp_path / "backups").rename(tmp_path / "away")
        wait_until(has_reported)
