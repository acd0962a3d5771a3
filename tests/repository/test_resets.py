"""Tests repositories of a cluster whose revision has gone back, as after a start without its data."""

import json
import re
import shlex
from datetime import UTC, datetime, timedelta
from pathlib import Path

import pytest

import dcos_etcd
from dcos_etcd.testing import Cluster
from support.command_line import call_main
from support.etcd.flags import QUICK_START
from support.etcd.gateway import connect
from support.etcd.restoring import restore_with_old_ids
from support.stores.backup_directories import k3s, write_files
from support.stores.backups import save
from support.stores.fake_backups import add_fake_backup
from support.waiting import wait_for_next_second

pytestmark = pytest.mark.filterwarnings("ignore::dcos_etcd.SnapshotWarning")

LOST = "may have lost its data"


@pytest.fixture
def cluster():
    with Cluster(1, extra_args=QUICK_START) as cluster:
        yield cluster


@pytest.fixture
def repository(scratch):
    return dcos_etcd.Repository(scratch / "the team's backups")


def write(cluster, prefix, count):
    gateway = connect(cluster)
    for number in range(count):
        gateway.put(f"{prefix}{number}".encode(), b"value")


def back_up(cluster, repository):
    wait_for_next_second()
    return save(repository, **cluster.access)


def start_empty(cluster):
    cluster.remove_data()
    cluster.start()


def restore(cluster, path):
    cluster.remove_data()
    flags = [flag for flag in cluster.members[0].restore_flags if "-token" not in flag]
    assert call_main("restore", path, *flags).returncode == 0
    cluster.start()


def alarms(repository):
    return {alarm.id: alarm.message for alarm in repository.check(max_age="30d").alarms}


def name_of(report):
    return report.path.name.split(".")[0]


def kept(repository):
    return {one.backup.name: one.keep for one in repository.prune(keep_last=1, keep_within=0).decisions if one.keep}


def advised_words(message):
    return shlex.split(
        re.search(r"For the old data, (?:pass|restore every member with) (.*?)(?: instead|\. If)", message)[1]
    )


def lose_data(cluster, repository, new_keys=2):
    """Returns the backups before and after the loss of 30 keys."""
    write(cluster, "/old/", 30)
    before = back_up(cluster, repository)
    start_empty(cluster)
    write(cluster, "/new/", new_keys)
    return before, back_up(cluster, repository)


def test_every_command_names_the_last_backup_before_the_loss(cluster, repository, scratch):
    before, after = lose_data(cluster, repository)

    restored = repository.restore(revision=3, data_dir=scratch / "restored", accept="emptied-cluster,other-data")
    with repository.open(revision=3) as snapshot:
        read = snapshot.warnings
    reports = [after, restored, repository.list(), repository.log(), repository.prune(keep_last=1, keep_within=0)]

    for warnings in [*(report.warnings for report in reports), read, alarms(repository).values()]:
        [message] = [warning for warning in warnings if LOST in warning]
        assert "from revision 31 to 3" in message
        assert advised_words(message) == [str(before.path)]
    assert [*alarms(repository)] == ["cluster-reset"]
    for options in [{"at": repository.list().snapshots[0].created_at}, {"at": "now", "revision": 3}]:
        with repository.open(**options) as snapshot:
            assert any(LOST in warning for warning in snapshot.warnings) == ("revision" in options)


def test_a_small_fall_needs_no_clock(cluster, repository):
    before, after = lose_data(cluster, repository, new_keys=28)

    assert any(LOST in warning for warning in after.warnings)
    assert name_of(before) in alarms(repository)["cluster-reset"]


@pytest.mark.parametrize("new_keys", [30, 45])
def test_a_loss_shows_although_the_cluster_has_reached_its_old_revision(cluster, repository, new_keys):
    before, after = lose_data(cluster, repository, new_keys)
    newest = back_up(cluster, repository)

    assert any(LOST in warning for warning in after.warnings)
    assert [*kept(repository)] == [name_of(before), name_of(after), name_of(newest)]
    assert "had reached revision 31, and has started a new timeline" in alarms(repository)["cluster-reset"]
    assert advised_words(alarms(repository)["cluster-reset"]) == [str(before.path)]

    restore(cluster, before.path)
    back_up(cluster, repository)
    assert alarms(repository) == {}
    repository.check(accept_reset=name_of(after))
    assert name_of(before) not in kept(repository)


@pytest.mark.parametrize("old_keys", [2, 30])
def test_a_restore_of_the_last_backup_with_the_old_token_is_no_loss(cluster, repository, old_keys, tmp_path):
    write(cluster, "/old/", old_keys)
    before = back_up(cluster, repository)
    cluster.remove_data()
    restore_with_old_ids(cluster, dcos_etcd.export(before.path, tmp_path / "last.db", bump_revision=0).path)
    cluster.start()
    write(cluster, "/new/", 5)

    after = back_up(cluster, repository)

    assert after.manifest.cluster_id == before.manifest.cluster_id
    assert alarms(repository) == {}


def test_prune_keeps_the_old_data_until_the_reset_is_accepted(cluster, repository):
    write(cluster, "/first/", 1)
    first = back_up(cluster, repository)
    before, after = lose_data(cluster, repository)
    write(cluster, "/more/", 50)
    newest = back_up(cluster, repository)

    for _ in range(2):
        assert kept(repository) == {
            name_of(first): ("open-reset",),
            name_of(before): ("before-reset",),
            name_of(after): ("after-reset",),
            name_of(newest): ("newest", "last"),
        }
    with pytest.raises(dcos_etcd.InvalidArgumentError, match=f"from its message: {name_of(after)}"):
        repository.check(accept_reset=name_of(newest))
    command = shlex.split(alarms(repository)["cluster-reset"].split("run: dcos-etcdctl ")[1])
    for _ in range(2):
        assert call_main(*command).returncode == 0
        assert [*kept(repository)] == [name_of(newest)]

    start_empty(cluster)
    assert any(LOST in warning for warning in back_up(cluster, repository).warnings)


def test_prune_keeps_an_older_backup_if_the_last_one_before_the_loss_is_damaged(cluster, repository):
    write(cluster, "/first/", 9)
    older = back_up(cluster, repository)
    before, _ = lose_data(cluster, repository)
    before.path.write_bytes(bytes(before.path.stat().st_size))

    assert kept(repository)[name_of(older)] == ("before-reset",)


def test_a_restore_ends_the_alarm_and_a_later_loss_raises_it_again(cluster, repository):
    before, _ = lose_data(cluster, repository)

    restore(cluster, before.path)
    restored = back_up(cluster, repository)
    assert alarms(repository) == {}

    write(cluster, "/more/", 5)
    last = back_up(cluster, repository)
    start_empty(cluster)
    emptied = back_up(cluster, repository)
    assert emptied.manifest.cluster_id != restored.manifest.cluster_id
    assert advised_words(alarms(repository)["cluster-reset"]) == [str(last.path)]


def test_recorded_changes_show_a_loss_that_the_backups_hide(cluster, repository):
    with repository.record_in_background(max_delay=0.005, **cluster.access):
        write(cluster, "/old/", 30)
    wait_for_next_second()
    start_empty(cluster)
    write(cluster, "/new/", 3)
    back_up(cluster, repository)
    repository.prune(keep_last=1, keep_within=0)

    flags = advised_words(call_main("check", repository.path).stdout)

    keys = call_main("keys", repository.path, *flags).stdout
    assert (keys.count("/old/"), keys.count("/new/")) == (30, 0)


def test_a_loss_shows_in_the_files_of_another_tool(cluster, scratch):
    now, files = datetime.now(UTC), []
    for hours, count in [(4, 300), (3, 0), (2, 1), (1, 1)]:
        if count == 0:
            start_empty(cluster)
        write(cluster, f"/{hours}/", count)
        snapshot = dcos_etcd.backup(scratch / f"{hours}.db", **cluster.access).path.read_bytes()
        files.append(write_files(scratch / "k3s", k3s(now - timedelta(hours=hours), snapshot)))

    assert advised_words(alarms(dcos_etcd.Repository(scratch / "k3s"))["cluster-reset"]) == [str(files[0])]


@pytest.mark.parametrize(
    ("seconds", "revision", "manifest", "is_reset"),
    [
        pytest.param(2, 990, {"raft_index": 1990}, False, id="machines-back-up-at-once"),
        pytest.param(3600, 990, {"raft_index": 1990}, True, id="old-copy-of-the-disk"),
        pytest.param(2, 990, {"raft_index": 9}, True, id="restore-with-the-old-token"),
        pytest.param(3600, 400, {"raft_index": 9, "cluster_id": "b2"}, False, id="restore-with-a-new-token"),
        pytest.param(3600, 4, {"raft_index": 9, "cluster_id": "b2"}, True, id="empty-with-a-new-id"),
        pytest.param(3600, 0, {}, False, id="unknown-revision"),
        pytest.param(3600, 1000, {"raft_index": 2000}, False, id="idle"),
    ],
)
def test_decides_by_ids_and_raft_indexes(tmp_path, seconds, revision, manifest, is_reset):
    start = datetime.now(UTC) - timedelta(days=1)
    add_fake_backup(tmp_path, start, 1000, cluster_id="a1", raft_index=2000)
    add_fake_backup(tmp_path, start + timedelta(seconds=seconds), revision, **{"cluster_id": "a1", **manifest})

    report = json.loads(call_main("check", tmp_path, "-w", "json").stdout)

    assert [alarm["id"] for alarm in report["alarms"]] == ["cluster-reset"] * is_reset


def test_a_reset_stays_accepted_if_its_backup_is_deleted(tmp_path):
    repository = dcos_etcd.Repository(tmp_path)
    backups = [(9, 500), (8, 4), (7, 9)]
    names = [add_fake_backup(tmp_path, timedelta(days=days), last, cluster_id="a1") for days, last in backups]
    repository.check(accept_reset=names[1])

    for suffix in [".json", ".tar.zst"]:
        Path(tmp_path, "snapshots", names[1] + suffix).unlink()

    assert alarms(repository) == {}
