"""Each problem of the job reaches its report, JSON, log, metrics and ping."""

import json
import random
import re
from dataclasses import replace
from queue import SimpleQueue
from threading import Event

import pytest

import dcos_etcd
from dcos_etcd import FailedStep, Problem, RepositoryAlarm
from dcos_etcd._calls.tasks import BlockingTask
from dcos_etcd._commands.job import schedule, upkeep
from dcos_etcd.testing import Cluster
from support.command_line import call_main, cluster_flags
from support.etcd.flags import QUICK_START
from support.etcd.gateway import connect, delete_op, put_op
from support.paths import ROOT
from support.problems import ALERTS, FAILURES, WARNINGS
from support.stores.age import KEYS
from support.stores.http_server import FixedAnswerServer
from support.waiting import TIMEOUT, wait_for_next_second, wait_until


@pytest.fixture
def run_job(tmp_path):
    """Returns the command, with its `metrics`, the severity of their `problems` by id, and its `ping`."""

    def run(cluster, *flags):
        with FixedAnswerServer() as service:
            monitors = (f"--ping-url={service.url}/job", f"--textfile={tmp_path}/etcd.prom")
            done = call_main("backup", f"{tmp_path}/repo/", *cluster_flags(cluster.access), *monitors, *flags)
        [(_, path, body)] = service.requests
        done.ping, done.metrics = f"{path} {body}", (tmp_path / "etcd.prom").read_text()
        series = re.findall(r'_problem\{.*,id="(.+)",severity="(.+)"\} 1', done.metrics)
        assert len(series) == len(set(series))
        done.problems = dict(series)
        wait_for_next_second()
        return done

    return run


@pytest.fixture
def cluster():
    with Cluster(1, extra_args=QUICK_START) as cluster:
        fill(cluster)
        yield cluster


def fill(cluster):
    gateway = connect(cluster)
    gateway.put(b"first", b"value")
    gateway.transact([put_op(b"/app/%02d" % n, b"value-%d-" % n + random.Random(n).randbytes(800)) for n in range(99)])


def read_gauge(done, name):
    return int(re.search(rf"_{name}\{{.*\}} (\d+)", done.metrics)[1])


def test_every_id_is_in_all_five_outputs(cluster, run_job, monkeypatch):
    """The results of the steps are injected. The other tests cause real problems."""
    severities = (
        dict.fromkeys(FAILURES, "failure") | dict.fromkeys(ALERTS, "alert") | dict.fromkeys(WARNINGS, "warning")
    )
    failures = tuple(FailedStep(step=name.removesuffix("-failed"), message="text") for name in FAILURES)
    alarms = tuple(RepositoryAlarm(id=name, message="text") for name in ALERTS)
    warnings = tuple(Problem(id=name, severity="warning", message="text") for name in WARNINGS)
    check = upkeep.Upkeep._check

    def check_with_problems(self, run, report):
        async def add_alerts(task):
            result = await run(task)
            return replace(result, alarms=alarms) if isinstance(result, dcos_etcd.RepositoryCheck) else result

        backup = replace(report.backup, named_warnings=warnings)
        return check(self, add_alerts, replace(report, backup=backup, failed_steps=failures))

    def interrupt():
        raise KeyboardInterrupt

    monkeypatch.setattr(upkeep.Upkeep, "_check", check_with_problems)
    monkeypatch.setattr(schedule, "Pause", lambda _: BlockingTask(interrupt))

    once, service = run_job(cluster), run_job(cluster, "--every=1h", "--json")

    assert {problem["id"]: problem["severity"] for problem in json.loads(service.stdout)["problems"]} == severities
    assert once.problems == service.problems == severities
    rules = (ROOT / "deploy/backup-etcd.rules.yaml").read_text()
    assert set(re.findall(r"dcos_etcd_\w+", rules)) <= set(re.findall(r"dcos_etcd_\w+", once.metrics))
    for name, severity in severities.items():
        assert re.search(rf"^{severity}: +{name}$", once.stdout, re.MULTILINE)
        for text in (once.stderr, service.stderr, once.ping, service.ping):
            assert text.count(f"[{name}]") == 1


@pytest.mark.parametrize(("flags", "status", "path"), [([], 0, "/job "), (["--strict"], 1, "/job/fail ")])
def test_a_new_hold_warns_once_and_fails_only_a_strict_job(cluster, run_job, flags, status, path):
    assert [run_job(cluster, *flags).problems for _ in range(3)] == [{}] * 3
    connect(cluster).transact([delete_op(b"/app/60", b"/app0")])

    done = run_job(cluster, "--keep-last=1", *flags)

    assert (done.returncode, done.problems) == (status, {"keys-deleted": "warning"})
    assert (read_gauge(done, "alarms"), read_gauge(done, "newest_backup_keys")) == (0, 61)
    assert done.ping.startswith(path)
    assert "[keys-deleted]" in done.stderr
    assert "2 deleted, 2 kept" in done.stdout
    assert run_job(cluster, *flags).problems == {}


@pytest.mark.parametrize(
    ("flags", "name"), [([], "not-encrypted"), ([f"--recipient={KEYS[1].public}"], "recipient-dropped")]
)
def test_a_change_of_encryption_keeps_warning(cluster, run_job, flags, name):
    run_job(cluster, f"--recipient={KEYS[0].public}")

    for _ in range(2):
        done = run_job(cluster, "--keep-last=1", *flags)

        assert (done.problems, read_gauge(done, "newest_backup_encrypted")) == ({name: "warning"}, len(flags))


def test_a_busy_recorder_keeps_the_warning_of_a_backup_that_it_skips(cluster, tmp_path):
    repository, reports, resume = dcos_etcd.Repository(tmp_path), SimpleQueue(), Event()

    def report_slowly(report):
        reports.put(report)
        resume.wait(TIMEOUT)

    def wait_for_backups(count):
        wanted = len(repository.list().backups) + count
        wait_until(lambda: cluster.put("first", "again") or len(repository.list().backups) >= wanted)

    with repository.record_in_background(backup_every=1, on_report=report_slowly, **cluster.access):
        reports.get(timeout=TIMEOUT)
        wait_for_backups(1)
        connect(cluster).transact([delete_op(b"/app/60", b"/app0")])
        wait_for_backups(4)
        resume.set()

        assert [problem.id for problem in reports.get(timeout=TIMEOUT).all_problems] == ["keys-deleted"]


def test_a_corrupt_member_is_a_warning(run_job):
    with Cluster(3) as cluster:
        fill(cluster)
        cluster.etcdctl("defrag")
        with cluster.members[0].db.open("r+b") as file:
            file.seek(file.read().index(b"value-17-") // 4096 * 4096)
            file.write(bytes(4096))

        assert run_job(cluster).problems == {"member-corrupt": "warning"}


def test_an_alarm_of_etcd_is_a_warning(cluster, run_job):
    connect(cluster).raise_alarm("NOSPACE")

    assert run_job(cluster).problems == {"etcd-alarm": "warning"}


def test_another_cluster_reaches_the_monitors(cluster, run_job):
    path = json.loads(run_job(cluster, "--json").stdout)["path"]
    with Cluster.restored(path, members=1, names="copy", extra_args=QUICK_START) as copy:
        both = ",".join([*cluster.endpoints, *copy.endpoints])

        assert run_job(cluster, f"--endpoints={both}").problems == {"member-split": "warning"}
        assert run_job(copy).problems["new-cluster"] == "warning"
        assert run_job(cluster).problems["second-cluster"] == "alert"


def test_a_failed_backup_has_its_id_in_the_ping(cluster, run_job):
    cluster.stop()

    assert "[backup-failed]" in run_job(cluster).ping


def test_missing_recipients_reach_the_metrics(cluster, run_job, tmp_path):
    assert run_job(cluster, f"--recipients-file={tmp_path}/gone").problems == {"backup-failed": "failure"}

    with pytest.raises(FileNotFoundError):
        dcos_etcd.backup(tmp_path, recipients_file=tmp_path / "gone", textfile=tmp_path / "py.prom", **cluster.access)
    assert 'id="backup-failed"' in (tmp_path / "py.prom").read_text()


def test_an_empty_recipient_is_not_silent(tmp_path, caplog):
    with Cluster(1) as cluster:
        dcos_etcd.backup(tmp_path / "plain.db", **cluster.access)
        assert "not encrypted" not in caplog.text
        dcos_etcd.backup(tmp_path / "unset.db", recipients="", **cluster.access)

    assert "`recipients` is an empty text, so the data is not encrypted" in caplog.text
