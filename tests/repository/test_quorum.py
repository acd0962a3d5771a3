"""Tests backups of a member that has no quorum."""

import shutil
from contextlib import ExitStack
from datetime import timedelta

import pytest

import dcos_etcd
from dcos_etcd.testing import Cluster
from support.command_line import call_main
from support.etcd.flags import STABLE_LEADER
from support.etcd.gateway import connect, wait_until_writes_are_applied
from support.faults.faulty_servers import put_proxies_between_members
from support.stores.backups import save
from support.stores.fake_backups import add_fake_backup
from support.waiting import wait_for_next_second

pytestmark = pytest.mark.filterwarnings("ignore::dcos_etcd.SnapshotWarning")


@pytest.fixture(scope="module")
def backups(tmp_path_factory):
    """Returns the reports of four backups. The third is of a member that has missed the write before the second."""
    repository = dcos_etcd.Repository(tmp_path_factory.mktemp("quorum"))
    with ExitStack() as resources:
        cluster = Cluster(3, extra_args=STABLE_LEADER)
        proxies = put_proxies_between_members(cluster, resources)
        resources.enter_context(cluster)
        healthy = cluster.leader().client_url
        lonely = next(member for member in cluster.members if member.client_url != healthy)

        def back_up(endpoint, timeout=60):
            wait_for_next_second()
            return save(repository, endpoints=endpoint, command_timeout=timeout)

        reports = {"oldest": back_up(healthy)}
        cluster.put("key", "old")
        wait_until_writes_are_applied(cluster)
        sender = f"X-Server-From: {lonely.id:x}"
        for member, proxy in zip(cluster.members, proxies, strict=True):
            proxy.cut("/raft" if member is lonely else sender)
        connect(cluster, healthy).put(b"key", b"new")
        reports |= {"good": back_up(healthy), "lonely": back_up(lonely.client_url, timeout=5)}
        connect(cluster, healthy).put(b"key", b"newest")
        return reports | {"later": back_up(healthy)}


def name_of(report):
    return report.path.name.split(".")[0]


@pytest.fixture
def repository_with(backups, tmp_path):
    def copy(*names):
        (tmp_path / "repository/snapshots").mkdir(parents=True)
        for report in map(backups.get, names):
            for file in report.path.parent.glob(f"{name_of(report)}.*"):
                shutil.copy(file, tmp_path / "repository/snapshots")
        return dcos_etcd.Repository(tmp_path / "repository")

    return copy


def test_the_backup_is_saved_and_marked(backups, repository_with):
    listed = repository_with(*backups).list()

    assert [report.without_quorum for report in backups.values()] == [False, False, True, False]
    assert [backup.without_quorum for backup in listed.snapshots] == [False, False, True, False]
    assert str(listed).count("taken without a quorum") == 1


def test_it_proves_no_reset(backups, repository_with):
    check = repository_with(*backups).check(max_age="1d")

    assert (check.alarms, check.warnings, check.backups) == ((), (), 4)
    assert not [warning for report in backups.values() for warning in report.warnings if "lost its data" in warning]


@pytest.mark.parametrize("at", [None, "now"])
def test_it_does_not_outrank_a_higher_revision(backups, repository_with, tmp_path, at):
    restored = repository_with("good", "lonely").restore(data_dir=tmp_path / "new", at=at)

    assert restored.path.name == backups["good"].path.name
    assert any(f"{name_of(backups['lonely'])} is not used" in warning for warning in restored.warnings)


def test_a_copy_without_the_mark_is_as_safe(backups, repository_with, tmp_path):
    repository = repository_with("oldest", "good", "lonely")
    [mark] = tmp_path.glob("repository/snapshots/*.no-quorum")
    mark.unlink()

    repository.prune(keep_last=1, keep_within=0)

    assert repository.restore(data_dir=tmp_path / "new").path.name == backups["good"].path.name


def test_it_can_be_read_by_its_name(backups, repository_with):
    path = repository_with("good", "lonely").path + name_of(backups["lonely"])

    assert call_main("get", path, "key", "--print-value-only").stdout == "old"


def test_it_is_restored_if_it_has_the_newest_data(backups, repository_with, tmp_path):
    restored = repository_with("oldest", "lonely").restore(data_dir=tmp_path / "new")

    assert restored.path.name == backups["lonely"].path.name
    assert any("may lack the last writes" in warning for warning in restored.warnings)


@pytest.mark.parametrize("has_old_backup", [False, True])
def test_it_is_not_recent(repository_with, tmp_path, has_old_backup):
    repository = repository_with("lonely")
    if has_old_backup:
        add_fake_backup(tmp_path / "repository", timedelta(days=2))

    check = repository.check(max_age="1d")

    assert [alarm.id for alarm in check.alarms] == ["backup-too-old"]
    assert "without a quorum" in check.warnings[0]


@pytest.mark.parametrize("other", ["oldest", "good"])
def test_it_displaces_no_backup_with_a_quorum(repository_with, other):
    decisions = repository_with(other, "lonely").prune(keep_last=1, keep_within=0).decisions

    assert [decision.keep for decision in decisions] == [("newest", "last")] * 2


def test_it_is_pruned_with_its_mark(backups, repository_with, tmp_path):
    repository = repository_with(*backups)

    for _ in range(2):
        repository.prune(keep_last=1, keep_within=0)

    left = [file.name for file in tmp_path.glob("repository/snapshots/*") if ".policy." not in file.name]
    assert {name.split(".")[0] for name in left} == {name_of(backups["later"])}


def test_a_member_that_a_restore_has_left_behind_is_no_second_cluster(tmp_path):
    for hours, (cluster_id, revision) in enumerate([("a1", 90), ("b2", 51), ("a1", 90), ("b2", 50), ("a1", 50)]):
        name = add_fake_backup(tmp_path, timedelta(hours=hours), revision, cluster_id=cluster_id)
        if revision == 90:
            (tmp_path / "snapshots" / f"{name}.no-quorum").write_text("{}")

    check = dcos_etcd.Repository(tmp_path).check()

    assert (check.alarms, check.newest.revision) == ((), 51)
    decisions = dcos_etcd.Repository(tmp_path).prune(keep_last=1, keep_within=0).decisions
    assert decisions[0].keep == ("second-cluster",)


@pytest.mark.parametrize(("checked", "is_stale"), [(31, False), (32, True)])
def test_it_is_compared_with_the_data_of_the_backup_before_and_not_with_its_name(tmp_path, checked, is_stale):
    check = {"verdict": "valid", "revision": checked, "key_count": 1}
    add_fake_backup(tmp_path, timedelta(hours=2), 31, cluster_id="a1", check=check)
    name = add_fake_backup(tmp_path, timedelta(hours=1), 31, cluster_id="a1")
    (tmp_path / "snapshots" / f"{name}.no-quorum").write_text("{}")

    with pytest.raises(dcos_etcd.SnapshotError) as chosen:  # the archives are no real ones
        dcos_etcd.status(tmp_path)

    assert (name in str(chosen.value.path)) != is_stale
