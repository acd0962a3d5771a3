"""Tests of histories that reach back past compactions and backups, with a real etcd."""

from __future__ import annotations

import shutil
from pathlib import Path

import pytest

import dcos_etcd
from dcos_etcd.kubernetes import KubernetesWarning, ObjectHistory
from dcos_etcd.testing import Cluster
from support.command_line import call_main
from support.etcd.gateway import Gateway, connect, delete_op
from support.etcd.restoring import restore_with_old_ids
from support.kubernetes.object_versions import entry, version
from support.stores.age import KEYS
from support.stores.backups import save
from support.waiting import wait_for_next_second, wait_until

PREFIX = b"/registry/configmaps/shop/"


def put(gateway: Gateway, name: str, number: int) -> int:
    value = version(entry("helm", number, "x"), metadata={"name": name}, data={"x": number})
    return gateway.put(PREFIX + name.encode(), value.encode())


def back_up(repository: dcos_etcd.Repository, cluster: Cluster, **options) -> Path:
    """Compacts everything, and takes a backup whose name has a later second than all others."""
    gateway = connect(cluster)
    gateway.compact(gateway.put(b"/other", b""))
    wait_for_next_second()
    return save(repository, **cluster.access, **options).path


def change(repository: dcos_etcd.Repository, cluster: Cluster) -> None:
    """Writes revisions 3 to 12, with backups at 7 and 11."""
    gateway = connect(cluster)
    put(gateway, "a", 1)
    put(gateway, "gone", 0)
    put(gateway, "a", 2)
    put(gateway, "a", 3)
    back_up(repository, cluster)
    gateway.transact([delete_op(PREFIX + b"gone")])
    put(gateway, "a", 4)
    put(gateway, "a", 5)
    back_up(repository, cluster)
    put(gateway, "a", 6)


def read(path, name: str | None = None, *, at="now", since=None) -> ObjectHistory:
    with dcos_etcd.open(path, at=at) as snapshot:
        return snapshot.kubernetes().history("cm", name, namespace="shop", since=since)


def summarize(history: ObjectHistory) -> list[tuple]:
    return [(one.after, one.revision, one.action, *((x.old, x.new, x.manager) for x in one.fields)) for one in history]


@pytest.fixture(scope="module")
def recorded(tmp_path_factory: pytest.TempPathFactory) -> Path:
    path = tmp_path_factory.mktemp("recorded")
    with Cluster(members=1) as cluster:
        put(connect(cluster), "a", 0)
        repository = dcos_etcd.Repository(path)
        with repository.record_in_background(**cluster.access, max_delay=0.1):
            wait_until(lambda: repository.list().snapshots)
            change(repository, cluster)
    return path


def test_recorded_changes_before_the_newest_backup_are_included(recorded: Path) -> None:
    history = read(recorded, "a")

    revisions = (3, 5, 6, 9, 10, 12)
    assert summarize(history) == [
        (None, 2, "created"),
        *((None, revision, "changed", (old, old + 1, "helm")) for old, revision in enumerate(revisions)),
    ]
    assert (history.spans, history.not_read, history.warnings) == (((1, 12),), None, ())
    # The recorded times win over those in the objects.
    first_backup = dcos_etcd.Repository(recorded).list().snapshots[0].created_at
    assert all(one.time >= first_backup for one in history.changes[1:])
    assert summarize(read(recorded, "gone")) == [(None, 4, "created"), (None, 8, "deleted")]


def test_since_leaves_out_older_changes(recorded: Path) -> None:
    since = dcos_etcd.Repository(recorded).list().snapshots[1].created_at

    history = read(recorded, since=since)

    assert [one.revision for one in history] == [8, 9, 10, 12]
    assert (history.spans, history.started_at) == (((8, 12),), since)
    assert "before the given time" in history.not_read


def test_a_single_backup_says_what_was_compacted(recorded: Path, tmp_path: Path) -> None:
    backup = shutil.copy(dcos_etcd.Repository(recorded).list().snapshots[-1].path, tmp_path)

    assert call_main("objects", backup, "cm", "a", "--history").stdout.splitlines() == [
        "REVISION  TIME  MANAGER  CHANGE",
        "      10  -     -        oldest version that is left",
        "",
        "history of: configmaps shop/a",
        "read:       revisions 11 to 11",
        (
            "not read:   the changes before revision 11, which etcd has compacted; an older backup or a repository can "
            "have them"
        ),
    ]
    done = call_main("objects", backup, "cm", "gone", "--history")
    assert done.returncode == 1
    assert "in revisions 11 to 11; not read: the changes before revision 11" in done.stderr


def test_backups_without_recorded_changes_are_compared(recorded: Path, tmp_path: Path) -> None:
    shutil.copytree(recorded / "snapshots", tmp_path / "snapshots")

    history = read(tmp_path, at=None)

    assert summarize(history) == [
        (None, 2, "created"),
        (None, 4, "created"),
        (2, 6, "changed", (0, 3, "helm")),
        (7, 10, "changed", (3, 5, "helm")),
        (7, 11, "deleted"),
    ]
    assert history.spans == ((1, 2), (7, 7), (11, 11))
    assert [one.time for one in history if one.after] == [None] * 3
    assert "8..11" in str(history)


def test_a_damaged_older_backup_is_reported(recorded: Path, tmp_path: Path) -> None:
    shutil.copytree(recorded / "snapshots", tmp_path / "snapshots")
    middle = dcos_etcd.Repository(tmp_path).list().snapshots[1].path
    middle.write_bytes(bytes(middle.stat().st_size))

    with pytest.warns(KubernetesWarning, match="older data can't be read"):
        history = read(tmp_path, "a", at=None)

    assert summarize(history) == [(None, 2, "created"), (2, 10, "changed", (0, 5, "helm"))]


@pytest.mark.filterwarnings("ignore:a cluster with other members:dcos_etcd.SnapshotWarning")
def test_the_history_ends_at_a_restore(recorded: Path, tmp_path: Path) -> None:
    repository = dcos_etcd.Repository(shutil.copytree(recorded, tmp_path / "repository"))
    cluster = Cluster(members=1)
    arguments = cluster.members[0].restore_arguments
    repository.restore(revision=5, **arguments | {"bump_revision": 1000})
    with cluster:
        put(connect(cluster), "a", 7)
        wait_for_next_second()
        repository.backup(**cluster.access, allow_other_cluster=True)

    history = read(repository.path, "a")

    assert summarize(history) == [(None, 5, "found"), (None, 1006, "changed", (2, 7, "helm"))]
    assert "the cluster was restored; at=" in history.not_read
    advised = history.not_read.split("'")[1]
    assert (
        "read:       revisions 1 to "
        in call_main("objects", repository.path, "cm", "--history", "--at", advised).stdout
    )


@pytest.mark.slow
def test_older_backups_in_an_object_store_are_decrypted(object_store, tmp_path: Path) -> None:
    repository = dcos_etcd.Repository(f"{object_store.url}/history")
    with Cluster(members=1) as cluster:
        for number in range(2):
            put(connect(cluster), "a", number)
            back_up(repository, cluster, recipients=KEYS[0].public)

    done = call_main("objects", repository.path, "cm", "a", "--history", "--identity", KEYS[0].write(tmp_path / "key"))

    assert (done.returncode, done.stderr) == (0, "")
    assert "created\n" in done.stdout
    assert "helm     data.x  0 -> 1\n" in done.stdout


def test_versions_that_a_restore_with_the_old_ids_gave_up_are_no_history(tmp_path: Path) -> None:
    repository = dcos_etcd.Repository(tmp_path / "repository")
    with Cluster(members=1) as cluster:
        gateway = connect(cluster)

        def restore(path) -> None:
            cluster.remove_data()
            restore_with_old_ids(cluster, path)
            cluster.start()

        put(gateway, "a", 1)
        restore(first := dcos_etcd.backup(tmp_path / "first.db", **cluster.access).path)
        repository.backup(**cluster.access)
        put(connect(cluster), "a", 98)
        put(connect(cluster), "a", 99)
        wait_for_next_second()
        repository.backup(**cluster.access)
        restore(first)
        connect(cluster).put(b"/other", b"")
        wait_for_next_second()
        save(repository, **cluster.access)
        connect(cluster).put(b"/other", b"")
        put(connect(cluster), "a", 2)
        back_up(repository, cluster)

    with pytest.warns(dcos_etcd.SnapshotWarning, match="gone back from revision 4 to 3"):
        history = read(repository.path, "a", at=repository.list().snapshots[-1].created_at)

    assert summarize(history) == [(None, 2, "created"), (None, 5, "changed", (1, 2, "helm"))]
