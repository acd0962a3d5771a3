"""The shortest retention policy keeps the backup that an operator needs after a mistake."""

import shutil
import subprocess
import sys
from datetime import UTC, datetime, timedelta

import pytest

import dcos_etcd
from support.command_line import OBEY_MODES, call_main, cluster_flags
from support.etcd.gateway import connect
from support.stores.age import KEYS
from support.stores.corruption import flip_bit, make_backups
from support.stores.fake_backups import add_fake_backup, add_fake_changes

LAST = ("--keep-last=1", "--keep-within=0")
HOURS = (120, 96, 50, 47, 2, 1)


@pytest.fixture
def repository(tmp_path):
    """Has a backup from each of `HOURS` ago, and a change file after it."""
    now = datetime.now(UTC)
    for number, hours in enumerate(HOURS, 1):
        add_fake_backup(tmp_path, now - timedelta(hours=hours), revision=1000 * number)
        add_fake_changes(tmp_path, now - timedelta(hours=hours - 0.5), f"r{1000 * number + 1}-r{1000 * number + 9}")
    return dcos_etcd.Repository(tmp_path)


@pytest.mark.parametrize(
    ("rules", "kept"),
    [
        ({"keep_last": 1}, 4),
        ({"keep_hourly": 1}, 4),
        ({"keep_last": 1, "keep_within": 0}, 1),
        ({"keep_last": 1, "keep_within": "0"}, 1),
        ({"keep_last": 1, "keep_within": "30min"}, 2),
        ({"keep_within": "1h30m"}, 3),
        ({"keep_within": "1m30s"}, 2),
        ({"keep_within": "48h0m0s"}, 4),
        ({"keep_within": "PT30M"}, 2),
        ({"keep_within": timedelta(days=3)}, 5),
    ],
)
def test_each_policy_keeps_two_days_unless_it_has_a_window(repository, tmp_path, rules, kept):
    names = [backup.name for backup in repository.list()]

    repository.prune(**rules, accept="shorter-policy")

    assert [backup.name for backup in repository.list()] == names[-kept:]
    assert len(list(tmp_path.glob("changes/*"))) == kept


def test_the_job_keeps_its_last_backups(single, tmp_path):
    def count_after(*flags):
        done = call_main("backup", f"{tmp_path}/", *flags, *cluster_flags(single.cluster.access))
        assert done.returncode == 0, done.stderr
        return len(dcos_etcd.Repository(tmp_path).list().backups)

    assert [count_after("--keep-last=1") for _ in range(2)] == [1, 2]
    assert count_after("--keep-within=0") == 3, "without a rule, nothing is deleted"
    assert count_after(*LAST) == 4, "the first policy had a window"
    assert call_main("prune", tmp_path, *LAST, "--accept=shorter-policy", "--yes").returncode == 0
    assert count_after(*LAST) == 1


@pytest.mark.parametrize(("text", "advice"), [("6m", "6min for minutes, or 180d"), ("1w2m", "2min"), ("30", "30d")])
@pytest.mark.parametrize("command", ["prune --yes", "backup", "record"])
def test_the_commands_refuse_an_ambiguous_window(repository, command, text, advice):
    done = call_main(*command.split(), repository.path, f"--keep-within={text}", ETCDCTL_ENDPOINTS="http://127.0.0.1:1")

    assert (done.returncode, advice in done.stderr) == (2, True), done.stderr
    assert len(repository.list().backups) == len(HOURS)


@pytest.mark.parametrize(("window", "advice"), [("6m", "6min .* 180d"), (30, '"30d" .* "30s"'), (0.5, '"0.5d"')])
@pytest.mark.parametrize("method", ["prune", "backup", "record"])
def test_python_refuses_an_ambiguous_window(repository, method, window, advice):
    access = {} if method == "prune" else {"endpoints": "http://127.0.0.1:1"}

    with pytest.raises(dcos_etcd.InvalidArgumentError, match=f"keep_within: .*{advice}"):
        getattr(repository, method)(keep_within=window, **access)


@pytest.mark.parametrize("is_for_all", [False, True])
def test_backups_of_a_corrupt_member_replace_no_good_one(single, tmp_path, is_for_all):
    repository, cluster = dcos_etcd.Repository(tmp_path / "backups"), single.cluster
    good = repository.backup(**cluster.access).path
    alarm = {"alarm": "CORRUPT", "memberID": 0 if is_for_all else cluster.members[0].id}
    connect(cluster).call("maintenance/alarm", {"action": "ACTIVATE", **alarm})
    try:
        runs = [call_main("backup", repository.path, *LAST, *cluster_flags(cluster.access)) for _ in range(2)]
    finally:
        connect(cluster).call("maintenance/alarm", {"action": "DEACTIVATE", **alarm})
    repository.prune(keep_last=1, keep_within=0)

    assert [run.returncode for run in runs] == [1, 1]
    assert [backup.path == good for backup in repository.list()] == [True, False]


@pytest.mark.parametrize("how", ["--all", "file", "python", "python, all"])
def test_a_backup_that_verify_found_corrupt_replaces_no_good_one(single, tmp_path, how):
    repository = dcos_etcd.Repository(tmp_path / "backups")
    first, corrupt, last = make_backups(single.cluster, repository.path)
    flip_bit(corrupt)

    if how == "python":
        with pytest.raises(dcos_etcd.SnapshotError):
            dcos_etcd.verify(corrupt)
    elif how == "python, all":
        assert not repository.verify(all_backups=True).ok
    else:
        assert call_main("verify", *([corrupt.path] if how == "file" else [repository.path, how])).returncode == 1
    repository.prune(keep_last=2, keep_within=0)

    assert [backup.name for backup in repository.list()] == [first.name, last.name]


def test_verify_marks_nothing_for_a_wrong_key(single, tmp_path):
    path, key = tmp_path / "backups", tmp_path / "key.txt"
    [backup] = make_backups(single.cluster, path, 1, recipients=KEYS[0].public)
    key.write_text(KEYS[1].private)

    for arguments in ([backup.path], [path], [path, "--all"]):
        assert call_main("verify", *arguments, "--identity", key).returncode != 0

    assert dcos_etcd.Repository(path).list().drills == ()


@pytest.mark.parametrize("flags", [[], ["--all"]])
def test_a_user_who_may_only_read_gets_the_result_of_verify(single, tmp_path, flags):
    path = tmp_path / "backups"
    flip_bit(*make_backups(single.cluster, path, 1))
    path.chmod(0o500)

    command = [*OBEY_MODES, sys.executable, "-m", "dcos_etcd", "verify", path, *flags]
    done = subprocess.run(command, capture_output=True, text=True, check=False)

    assert (done.returncode, "corrupt" in done.stdout + done.stderr) == (1, True)
    assert "was not marked as bad" in done.stderr


def test_an_open_reset_keeps_all_data(tmp_path, tmp_path_factory):
    repository = dcos_etcd.Repository(tmp_path)
    add_fake_changes(tmp_path, timedelta(days=20), "r100-r101")
    history = [(10, 400), (9, 450), (8, 500), (7, 4), (6, 5), (5, 6)]
    names = [add_fake_backup(tmp_path, timedelta(days), revision, cluster_id="a1") for days, revision in history]
    files = set(tmp_path.glob("*/*"))
    accepted = dcos_etcd.Repository(shutil.copytree(tmp_path, tmp_path_factory.mktemp("accepted") / "copy"))

    report = repository.prune(keep_last=1, keep_within=0, accept="shorter-policy")

    assert files <= set(tmp_path.glob("*/*"))
    assert report.decisions[0].keep == ("open-reset",)
    assert "until the reset is repaired or accepted" in str(report)
    accepted.check(accept_reset=names[3])
    assert accepted.prune(keep_last=1, keep_within=0, accept="shorter-policy").change_files == 1
    assert [backup.name for backup in accepted.list()] == names[-1:]
