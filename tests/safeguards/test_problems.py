"""Each problem of the job reaches its report, JSON, log, metrics and ping."""

import json
import random
import re
import subprocess
from contextlib import closing
from dataclasses import replace
from itertools import cycle
from queue import SimpleQueue
from threading import Event

import pytest

import dcos_etcd
from dcos_etcd import FailedStep, Problem
from dcos_etcd._calls.tasks import BlockingTask
from dcos_etcd._commands.job import schedule, upkeep
from dcos_etcd.models._convert import build_model
from dcos_etcd.models._problems import add_problems, make_problem
from dcos_etcd.testing import Cluster
from support.command_line import call_main, cluster_flags
from support.etcd.flags import QUICK_START
from support.etcd.gateway import connect, delete_op, open_connection, put_op
from support.etcd.recording import record
from support.paths import ROOT
from support.problems import ALERTS, CLASSES, FAILURES, WARNINGS
from support.sample_models import REPORTS
from support.stores.age import KEYS
from support.stores.http_server import FixedAnswerServer
from support.waiting import TIMEOUT, wait_for_next_second, wait_until


@pytest.fixture
def run_job(tmp_path):
    """Returns the command, with its `metrics`, the severity of their `problems` by id, and its `ping`.

    Without a cluster, the command is `check`.
    """

    def run(cluster, *flags, waits=True):
        with FixedAnswerServer() as service:
            monitors = (f"--ping-url={service.url}/job", f"--textfile={tmp_path}/etcd.prom")
            command = ["check"] if cluster is None else ["backup", *cluster_flags(cluster.access)]
            done = call_main(*command, f"{tmp_path}/repo/", *monitors, *flags)
        [(_, path, body)] = service.requests
        done.ping, done.metrics = f"{path} {body}", (tmp_path / "etcd.prom").read_text()
        series = re.findall(r'_problem\{.*,id="(.+)",severity="(.+)"\} 1', done.metrics)
        assert len(series) == len(set(series))
        done.problems = dict(series)
        if waits:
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
    alarms = tuple(Problem(id=name, severity="alert", message="text") for name in ALERTS)
    warnings = tuple(Problem(id=name, severity="warning", message="text") for name in WARNINGS)
    check = upkeep.Upkeep._check

    def check_with_problems(self, run, report):
        async def add_alerts(task):
            result = await run(task)
            return replace(result, problems=alarms) if isinstance(result, dcos_etcd.RepositoryCheck) else result

        backup = replace(report.backup, problems=warnings)
        return check(self, add_alerts, replace(report, backup=backup, failed_steps=failures))

    def interrupt():
        raise KeyboardInterrupt

    monkeypatch.setattr(upkeep.Upkeep, "_check", check_with_problems)
    monkeypatch.setattr(schedule, "Pause", lambda *_: BlockingTask(interrupt))

    once, service = run_job(cluster), run_job(cluster, "--every=1h", "--json")

    assert {problem["id"]: problem["severity"] for problem in json.loads(service.stdout)["problems"]} == severities
    assert once.problems == service.problems == severities
    rules = (ROOT / "deploy/backup-etcd.rules.yaml").read_text()
    assert set(re.findall(r"dcos_etcd_\w+", rules)) <= set(re.findall(r"dcos_etcd_\w+", once.metrics))
    for name, severity in severities.items():
        assert re.search(rf"^{severity}: +{name}$", once.stdout, re.MULTILINE)
        for text in (once.stderr, service.stderr, once.ping, service.ping):
            assert text.count(f"[{name}]") == 1


# Whether each state and event fails a run without `--strict`. The other ids are notes, which fail nothing.
FAILS = {
    "backup-corrupt": True,
    "before-restore": False,
    "cluster-not-checked": False,
    "etcd-alarm": True,
    "files-dropped": True,
    "hold-not-stored": False,
    "key-missing": True,
    "key-not-included": False,
    "keys-deleted": False,
    "keys-replaced": True,
    "mark-not-stored": False,
    "member-corrupt": True,
    "member-split": True,
    "not-compared": False,
    "not-encrypted": True,
    "original-tampered": True,
    "recipient-dropped": True,
    "recipient-skipped": True,
    "settings-rejected": True,
    "snapshot-behind": True,
    "writes-lost": True,
}


@pytest.mark.parametrize("is_strict", [False, True])
def test_every_id_has_its_effect_on_status_ping_metrics_and_json(cluster, run_job, tmp_path, monkeypatch, is_strict):
    """Each run gets one warning, from the steps in turn. `check` gets the same one."""
    check, added, reports = upkeep.Upkeep._check, {}, []
    strict = ["--strict"] * is_strict

    async def check_with_warning(self, run, report):
        def add(step, result):
            return add_problems(result, added[step]) if step in added else result

        async def add_to_check(task):
            result = await run(task)
            return add("check", result) if isinstance(result, dcos_etcd.RepositoryCheck) else result

        report = replace(report, backup=add("backup", report.backup), prune=add("prune", report.prune))
        reports.append(await check(self, add_to_check, report))
        return reports[-1]

    def check_alone(model, found):
        built = build_model(model, found)
        return add_problems(built, *added.values()) if model is dcos_etcd.RepositoryCheck else built

    monkeypatch.setattr(upkeep.Upkeep, "_check", check_with_warning)
    monkeypatch.setattr("dcos_etcd._commands.overview.build_model", check_alone)
    assert sorted(FAILS) == sorted(WARNINGS)

    # All notes take the same way, so three of them stand for the others: one for each step.
    some_notes = [name for name in CLASSES if name not in FAILS][:3]

    for name, step in zip([*FAILS, *some_notes], cycle(["backup", "prune", "check"])):
        added.clear()
        added[step] = [make_problem(name, "injected")]
        expected = {name: "warning"} if name in FAILS else {}
        fails = name in FAILS and (is_strict or FAILS[name])

        job = run_job(cluster, "--keep-last=1", "--keep-within=0", "--json", *strict, waits=False)
        alone = run_job(None, "--json", *strict, waits=False)

        report, printed = reports[-1], json.loads(job.stdout)
        assert ({one.id: one.severity for one in report.all_problems}, report.ok) == (expected, not fails), name
        assert {one["id"]: one["severity"] for one in printed["problems"]} == expected
        assert [one["fails"] for one in printed["problems"]] == [FAILS[name] for name in expected]
        notes = (printed if step == "backup" else printed["job"][step])["notes"]
        assert [note["id"] for note in notes] == [name] * (name not in FAILS)
        assert printed["warnings"] == list(report.warnings) == ["injected"]
        assert job.stderr.count("injected") == 1, name
        assert json.loads(alone.stdout)["healthy"] is not FAILS.get(name, False)
        for done in (job, alone):
            assert (done.returncode, json.loads(done.stdout)["ok"]) == (int(fails), not fails), name
            assert (done.problems, read_gauge(done, "alarms")) == (expected, int(fails)), name
            assert done.ping == (f"/job/fail injected [{name}]" if fails else "/job ")
        if name in FAILS and not is_strict:
            added["backup"] = added.pop(step)
            plain = call_main("backup", f"{tmp_path}/repo/", *cluster_flags(cluster.access), "--json")
            assert (plain.returncode, json.loads(plain.stdout)["ok"]) == (int(fails), not fails), name


def test_a_warning_needs_an_id_of_the_table():
    with pytest.raises(KeyError, match="new-idea"):
        make_problem("new-idea", "text")


def test_all_lists_of_warnings_come_from_the_stored_problems():
    note, named = make_problem("store", "advice"), make_problem("keys-deleted", "deleted")
    backup = replace(REPORTS["backup"], problems=(note, named))
    document = backup.to_dict()

    assert (backup.warnings, backup.named_warnings, backup.notes) == (("advice", "deleted"), (named,), (note,))
    assert (document["warnings"], [one["id"] for one in document["named_warnings"] + document["notes"]]) == (
        ["advice", "deleted"],
        ["keys-deleted", "store"],
    )
    report = dcos_etcd.JobReport(backup=backup)

    assert (report.warnings, report.all_problems, report.ok) == (("advice", "deleted"), (named,), True)
    assert report._printable().warnings == ("advice",)


@pytest.mark.parametrize(("flags", "status", "path"), [([], 0, "/job "), (["--strict"], 1, "/job/fail ")])
def test_a_new_hold_warns_once_and_fails_only_a_strict_job(cluster, run_job, flags, status, path):
    assert [run_job(cluster, *flags).problems for _ in range(3)] == [{}] * 3
    connect(cluster).transact([delete_op(b"/app/60", b"/app0")])

    done = run_job(cluster, "--keep-last=1", "--keep-within=0", *flags)

    assert (done.returncode, done.problems) == (status, {"keys-deleted": "warning"})
    assert (read_gauge(done, "alarms"), read_gauge(done, "newest_backup_keys")) == (status, 61)
    assert done.ping.startswith(path)
    assert "[keys-deleted]" in done.stderr
    assert "2 deleted, 2 kept" in done.stdout
    assert run_job(cluster, *flags).problems == {}


def test_a_change_of_encryption_keeps_warning(cluster, run_job):
    flags, name = [f"--recipient={KEYS[1].public}"], "recipient-dropped"
    run_job(cluster, f"--recipient={KEYS[0].public}")

    for _ in range(2):
        done = run_job(cluster, "--keep-last=1", "--keep-within=0", *flags)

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
        assert run_job(copy).problems["backup-failed"] == "failure"
        run_job(copy, "--allow-other-cluster")
        assert run_job(cluster, "--allow-other-cluster").problems["second-cluster"] == "alert"


def test_a_failed_backup_has_its_id_in_the_ping(cluster, run_job):
    cluster.stop()

    assert "[backup-failed]" in run_job(cluster).ping


def test_missing_recipients_reach_the_metrics(cluster, run_job, tmp_path):
    assert run_job(cluster, f"--recipients-file={tmp_path}/gone").problems == {"backup-failed": "failure"}

    with pytest.raises(FileNotFoundError):
        dcos_etcd.backup(tmp_path, recipients_file=tmp_path / "gone", textfile=tmp_path / "py.prom", **cluster.access)
    assert 'id="backup-failed"' in (tmp_path / "py.prom").read_text()


@pytest.fixture
def recipients_file(tmp_path):
    """Has a key that can't encrypt, and a usable one."""
    subprocess.run(["ssh-keygen", "-q", "-t", "ecdsa", "-N", "", "-f", tmp_path / "key"], check=True)
    path = tmp_path / "key.pub"
    path.write_text(f"{path.read_text()}{KEYS[0].public}\n")
    return path


def test_each_run_reports_a_skipped_recipient(cluster, run_job, recipients_file):
    for _ in range(2):
        done = run_job(cluster, f"--recipients-file={recipients_file}")

        assert (done.problems, done.stderr.count("is skipped")) == ({"recipient-skipped": "warning"}, 1)


def test_each_run_of_a_recorder_reports_a_skipped_recipient(cluster, recipients_file, tmp_path):
    flags = (f"--recipients-file={recipients_file}", "--backup-every=1s", "--strict")

    with record(tmp_path / "repo", cluster.endpoints, *flags) as recorder:
        wait_until(lambda: cluster.put("first", "again") or recorder.log.read_text().count("[recipient-skipped]") >= 3)


def test_a_crash_of_the_job_of_a_recorder_reaches_the_monitors(cluster, tmp_path, monkeypatch, caplog):
    caplog.set_level("INFO", "dcos_etcd.job")
    monkeypatch.setattr(dcos_etcd._core, "check_repository", lambda *_, **__: 1 / 0)
    repository, textfile = dcos_etcd.Repository(tmp_path / "repo"), tmp_path / "etcd.prom"
    monitors = {"textfile": textfile, "metrics_address": "127.0.0.1:0"}

    with (
        FixedAnswerServer() as service,
        repository.record_in_background(ping_url=f"{service.url}/job", **monitors, **cluster.access),
    ):
        wait_until(lambda: service.requests)
        port = re.search(r"on port (\d+)", caplog.text)[1]
        with closing(open_connection(f"http://127.0.0.1:{port}")) as connection:
            connection.request("GET", "/healthz")
            with connection.getresponse() as answer:
                assert (answer.status, answer.read()) == (503, b"job-failed\n")

    _, path, body = service.requests[0]
    assert (path, "ZeroDivisionError" in body) == ("/job/fail", True)
    assert 'id="job-failed",severity="failure"' in textfile.read_text()
