"""A service recovers by itself, runs its job in each period, and raises no alert about its own return."""

import errno
import json
from queue import SimpleQueue

import pytest

import dcos_etcd
from dcos_etcd._commands.job.upkeep import Upkeep
from support.command_line import call_main
from support.etcd.diagnosing import LONG_TIMEOUT_VARIABLES
from support.stores.age import KEYS
from support.waiting import TIMEOUT, wait_until

DOWN = "ETCDCTL_ENDPOINTS=http://127.0.0.1:1\n"
RECIPIENT = f"DCOS_ETCD_RECIPIENTS={KEYS[0].public}\n"


@pytest.fixture
def serve(tmp_path, monkeypatch):
    """Runs one round of `backup --every` for each text of its settings. Returns the backups and the log.

    `serve.problems` then has the ids of each run.
    """

    def run(*texts, flags=()):
        settings, finish, backups = tmp_path / "env", Upkeep.finish, []
        run.problems = []

        def edit():
            if len(backups) == len(texts):
                raise KeyboardInterrupt
            text = texts[len(backups)]
            settings.write_text(text if "REPOSITORY=" in text else f"REPOSITORY={tmp_path}/backups/\n{text}")

        async def finish_round(*arguments):
            report = await finish(*arguments)
            backups.append(report.backup)
            run.problems.append({problem.id for problem in report.all_problems})
            edit()

        edit()
        monkeypatch.setattr(Upkeep, "finish", finish_round)
        words = ("backup", "--every=10ms", "--keep-daily=1", "--env-file", settings, *flags)
        done = call_main(*words, **LONG_TIMEOUT_VARIABLES)
        assert done.returncode == 0, done.stderr
        return backups, done.stderr

    return run


def test_a_service_reads_its_settings_again_only_after_a_failure(serve, single, tmp_path):
    right = f"ETCDCTL_ENDPOINTS={single.cluster.endpoints[0]}\nREPOSITORY={tmp_path}/new/\n{RECIPIENT}"

    (failed, *saved), _ = serve(f"{DOWN}ETCDCTL_USER=gone:soon", right, DOWN + RECIPIENT)

    assert failed is None
    assert [(backup.encrypted, backup.path.parts[-3]) for backup in saved] == [(True, "new")] * 2


@pytest.mark.parametrize("rest", ["", f"{RECIPIENT}half a line", f"{RECIPIENT}ETCDCTL_PASSWORD=alone"], ids=range(3))
def test_a_half_written_file_neither_ends_a_service_nor_its_encryption(serve, single, rest):
    backups, log = serve(DOWN + RECIPIENT, f"ETCDCTL_ENDPOINTS={single.cluster.endpoints[0]}\n{rest}")

    assert (backups, "keeps its old settings" in log) == ([None, None], True)


@pytest.mark.parametrize("variable", ["DCOS_ETCD_RECIPIENTS", "DCOS_ETCD_RECIPIENTS_FILE"])
def test_a_move_to_an_empty_repository_does_not_end_encryption(serve, single, tmp_path, variable):
    """A repository with encrypted backups refuses plaintext by itself. An empty one would accept it."""
    (keys := tmp_path / "recipients").write_text(KEYS[0].public)
    recipient = f"{variable}={keys if variable.endswith('FILE') else KEYS[0].public}\n"
    moved = f"ETCDCTL_ENDPOINTS={single.cluster.endpoints[0]}\nREPOSITORY={tmp_path}/new/\n"

    (_, refused, saved), log = serve(DOWN + recipient, moved, moved + recipient)

    assert (refused, "it no longer has a recipient" in log) == (None, True)
    assert (saved.encrypted, list(tmp_path.glob("*/snapshots/*.tar*"))) == (True, [saved.path])


def test_a_reload_includes_no_files_without_a_recipient(serve, single, tmp_path):
    up = f"ETCDCTL_ENDPOINTS={single.cluster.endpoints[0]}\nDCOS_ETCD_INCLUDE={tmp_path}/env\n"

    backups, log = serve(DOWN, up)

    assert (backups, "it includes files, which needs a recipient" in log) == ([None, None], True)


def test_a_recipients_file_on_the_command_line_still_counts_after_a_reload(serve, single, tmp_path):
    (keys := tmp_path / "recipients").write_text(KEYS[0].public)
    up = f"ETCDCTL_ENDPOINTS={single.cluster.endpoints[0]}\n"

    (_, saved), log = serve(DOWN, up, flags=[f"--recipients-file={keys}", f"--include={keys}"])

    assert "keeps its old settings" not in log
    assert saved.encrypted


@pytest.mark.parametrize(
    "line",
    [
        RECIPIENT[:50],
        "ETCDCTL_ENDPOINTS=htt://127.0.0.1",
        "ETCDCTL_CACERT=/missing/ca.c",
        "REPOSITORY=s4://backups/",
        "DCOS_ETCD_RECIPIENTS_FILE=/missing/keys",
        "DCOS_ETCD_INCLUDES=/etc/hosts",
    ],
    ids=["recipient", "endpoint", "certificate", "repository", "recipients-file", "misspelt"],
)
def test_each_run_reports_a_bad_line_until_it_is_fixed(serve, single, tmp_path, monkeypatch, line):
    monkeypatch.chdir(tmp_path)
    good = f"ETCDCTL_ENDPOINTS={single.cluster.endpoints[0]}\n{RECIPIENT}"
    confirm, errors = dcos_etcd._core.confirm_backup, [PermissionError(errno.EACCES, "access denied", "archive")]

    def fail_once(*arguments):
        if errors:
            raise errors.pop()
        return confirm(*arguments)

    monkeypatch.setattr(dcos_etcd._core, "confirm_backup", fail_once)

    backups, _ = serve(good, *[f"{good.replace(RECIPIENT, '') if line == RECIPIENT[:50] else good}{line}\n"] * 3, good)

    assert serve.problems == [{"confirm-failed"}, *[{"settings-rejected"}] * 3, set()]
    assert [backup.encrypted for backup in backups] == [True] * 5


def test_new_settings_that_only_the_backup_refuses_do_not_end_a_service(serve, single, monkeypatch):
    up, back_up = f"ETCDCTL_ENDPOINTS={single.cluster.endpoints[0]}\n", dcos_etcd._core.back_up_cluster

    def refuse_other(path, **options):
        if "/other" in path:
            raise dcos_etcd.InvalidArgumentError("the repository has backups of another cluster")
        return back_up(path, **options)

    monkeypatch.setattr(dcos_etcd._core, "back_up_cluster", refuse_other)

    backups, _ = serve(DOWN, f"{up}REPOSITORY=/missing/other/\n", up)

    assert [backup is not None for backup in backups] == [False, False, True]


def test_a_full_disk_names_prune(serve, monkeypatch):
    def fail(path, **_):
        raise OSError(errno.ENOSPC, "No space left on device", path)

    monkeypatch.setattr(dcos_etcd._core, "back_up_cluster", fail)

    assert "delete some with 'dcos-etcdctl prune'" in serve(DOWN)[1]


def test_a_recorder_runs_its_job_beside_a_more_frequent_one(single, tmp_path):
    repository, reports = dcos_etcd.Repository(tmp_path), []

    with repository.record_in_background(backup_every=4, on_report=reports.append, **single.cluster.access):
        wait_until(lambda: repository.backup(**single.cluster.access) and len(reports) >= 2)


@pytest.mark.parametrize("recipients", [(), [KEYS[0].public]], ids=["continued", "new-recording"])
def test_a_recorder_does_not_alert_about_its_own_return(single, tmp_path, monkeypatch, recipients):
    repository, status = dcos_etcd.Repository(tmp_path), tmp_path / "changes/recording-status.json"
    with repository.record_in_background(recipients=recipients, **single.cluster.access):
        single.cluster.put("key", "value")
    old = json.loads(status.read_text())
    old["saved_until"] -= 900
    status.write_text(json.dumps(old))
    check, seen = dcos_etcd._core.check_repository, SimpleQueue()

    def note_status(*arguments, **options):
        seen.put(json.loads(status.read_text()))
        return check(*arguments, **options)

    monkeypatch.setattr(dcos_etcd._core, "check_repository", note_status)

    with repository.record_in_background(recipients=recipients, metrics_address="127.0.0.1:0", **single.cluster.access):
        assert seen.get(timeout=TIMEOUT)["saved_until"] >= old["saved_until"] + 900
