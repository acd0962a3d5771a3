"""The shortest retention policy keeps the backup that an operator needs after a mistake."""

from datetime import datetime, timedelta, timezone

import pytest

import dcos_etcd
from support.command_line import call_main, cluster_flags
from support.stores.fake_backups import add_fake_backup, add_fake_changes

HOURS = (120, 96, 50, 47, 2, 1)


@pytest.fixture
def repository(tmp_path):
    """Has a backup from each of `HOURS` ago, and a change file after it."""
    now = datetime.now(timezone.utc)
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

    repository.prune(**rules)

    assert [backup.name for backup in repository.list()] == names[-kept:]
    assert len(list(tmp_path.glob("changes/*"))) == kept


def test_the_job_keeps_its_last_backups(single, tmp_path):
    def count_after(*flags):
        done = call_main("backup", f"{tmp_path}/", *flags, *cluster_flags(single.cluster.access))
        assert done.returncode == 0, done.stderr
        return len(dcos_etcd.Repository(tmp_path).list().backups)

    assert [count_after("--keep-last=1") for _ in range(2)] == [1, 2]
    assert count_after("--keep-within=0") == 3, "without a rule, nothing is deleted"
    assert count_after("--keep-last=1", "--keep-within=0") == 1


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
