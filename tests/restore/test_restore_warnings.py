"""Tests of the warnings with which a restore prevents a bad cluster."""

from __future__ import annotations

import random
import re
import shutil
from pathlib import Path
from typing import Any

import pytest

import dcos_etcd
from dcos_etcd.testing import Cluster, ClusterFactory, make_snapshot
from support.command_line import call_main
from support.etcd.flags import QUICK_START
from support.etcd.gateway import connect, delete_op, put_op
from support.etcd.releases import each_line

BILLION = 1_000_000_000
THREE = "m1=http://127.0.0.1:1380,m2=http://127.0.0.1:2380,m3=http://127.0.0.1:3380"


def restore(path: Path, data_dir: Path, bump: int | None = None, **options: Any) -> dcos_etcd.RestoreReport:
    return dcos_etcd.restore(path, data_dir=data_dir, bump_revision=bump, **{"existing": "keep", **options})


def restore_member(path: Path, cluster: Cluster, bump: int | None = None, **options: Any) -> dcos_etcd.RestoreReport:
    [member] = cluster.members
    return restore(path, member.data_dir, bump, name=member.name, initial_cluster=cluster.initial_cluster, **options)


@pytest.fixture
def snapshot(tmp_path: Path) -> Path:
    """A snapshot at revision 3."""
    make_snapshot(tmp_path / "made.db", {"/a": "1", "/b": "2"})
    return tmp_path / "made.db"


def test_says_if_the_replaced_revision_is_unreadable(snapshot: Path, tmp_path: Path) -> None:
    restore(snapshot, tmp_path / "data")
    (tmp_path / "data/member/snap/db").write_bytes(b"damaged")

    [warning] = restore(snapshot, tmp_path / "data").warnings

    assert "can't be read, so it was not compared" in warning


@each_line
def test_warns_about_writes_only_in_the_wal(snapshot: Path, etcd_cluster: ClusterFactory, tmp_path: Path) -> None:
    cluster = etcd_cluster(1, extra_args=QUICK_START)
    [member] = cluster.members
    restore_member(snapshot, cluster, 0)
    old_database = member.db.read_bytes()
    cluster.start()
    assert [connect(cluster).put(b"/c", b"") for _ in range(5)][-1] == 8
    cluster.stop()
    assert "its WAL has no later writes" in dcos_etcd.verify(member.db, skip_hash_check=True).warnings[0]
    member.db.write_bytes(old_database)

    report = restore(member.db, tmp_path / "copy", skip_hash_check=True, accept="wal-unread")
    assert "lacks committed writes that are in its WAL (5)" in report.warnings[0]


def test_names_a_bump_above_the_repository(snapshot: Path, etcd_cluster: ClusterFactory, tmp_path: Path) -> None:
    cluster, repository = etcd_cluster(1, extra_args=QUICK_START), tmp_path / "repository"
    restore_member(snapshot, cluster, 0)
    cluster.start()
    backup = dcos_etcd.backup(f"{repository}/", **cluster.access).path
    for file in list(backup.parent.iterdir()):
        shutil.copy(file, file.with_name(re.sub(r".*-r3-", "20200101T000000Z-r2000000007-", file.name)))

    options = {"name": "m1", "initial_cluster": THREE, "accept": "emptied-cluster", "dry_run": True}
    with pytest.raises(dcos_etcd.InvalidArgumentError, match=r"up to 2000000007, .* bump_revision=3000000000\."):
        restore(backup, tmp_path / "data", **options)
    assert restore(backup, tmp_path / "data", 3 * BILLION, **options).bumped_revision > 2000000007

    two_urls = {
        "name": "m",
        "initial_cluster": "m=http://127.0.0.1:1380,m=http://127.0.0.1:2380",
        "accept": "emptied-cluster",
    }
    assert [len(one.peer_urls) for one in restore(backup, tmp_path / "data", 0, **two_urls).members] == [2]


def test_warns_about_the_directory_of_another_member(snapshot: Path, tmp_path: Path) -> None:
    data_dir = tmp_path / "data"
    restore(snapshot, data_dir, name="m2", initial_cluster=THREE)

    def plan(name: str, members: str) -> tuple[str, ...]:
        return restore(snapshot, data_dir, name=name, initial_cluster=members, dry_run=True).warnings

    assert plan("m2", THREE) == ()
    with pytest.raises(dcos_etcd.RiskError, match="would be restored as its peer m1"):
        plan("m1", THREE)
    for name, members in (("x", THREE.replace("m2", "x")), ("m2", THREE.replace("2380", "2381"))):
        [warning] = plan(name, members)
        assert f"belongs to the member m2 (http://127.0.0.1:2380), but the restored member is {name} " in warning


def test_warns_about_members_that_contradict_the_snapshot(etcd_cluster: ClusterFactory, tmp_path: Path) -> None:
    cluster, path, data_dir = etcd_cluster(2, extra_args=QUICK_START), tmp_path / "etcd.db", tmp_path / "data"
    cluster.start()
    cluster.put("key", "value")
    dcos_etcd.backup(path, **cluster.access)
    first = cluster.members[0]

    [warning] = restore(path, data_dir, existing="refuse", dry_run=True).warnings
    assert 'a cluster with 2 members, but the restored member "default" is a cluster of its own' in warning
    [warning] = restore(path, data_dir, name="m", initial_cluster=f"m={first.client_url}", dry_run=True).warnings
    assert f"lists {first.client_url} as client URLs" in warning
    assert first.peer_url in warning
    assert restore(path, data_dir, name=first.name, initial_cluster=cluster.initial_cluster).warnings == ()
    assert dcos_etcd.restore(path, **first.restore_arguments | {"data_dir": tmp_path / "other"}).warnings == ()


@pytest.mark.parametrize(
    ("variable", "agreeing", "other"),
    [
        ("ETCD_NAME", "m1", "m2"),
        ("ETCD_DATA_DIR", "./data/", "other"),
        ("ETCD_WAL_DIR", "data/member/wal", "wal"),
        ("ETCD_INITIAL_CLUSTER", ",".join(reversed(THREE.split(","))), THREE.rpartition(",")[0]),
        ("ETCD_INITIAL_ADVERTISE_PEER_URLS", "http://127.0.0.1:1380", "http://127.0.0.1:2380"),
        ("ETCD_FORCE_NEW_CLUSTER", "false", "true"),
    ],
)
def test_warns_about_variables_of_etcd_that_disagree(
    snapshot: Path, monkeypatch: pytest.MonkeyPatch, variable: str, agreeing: str, other: str
) -> None:
    monkeypatch.chdir(snapshot.parent)
    for value, expected in ((agreeing, []), ("", []), (other, [variable])):
        monkeypatch.setenv(variable, value)
        report = restore(snapshot, snapshot.parent / "data", name="m1", initial_cluster=THREE, dry_run=True)
        assert [warning.split()[0] for warning in report.warnings] == expected


@each_line
def test_compact_cures_a_quota_that_old_versions_fill(etcd_cluster: ClusterFactory, tmp_path: Path) -> None:
    path, values = tmp_path / "full.db", [random.Random(number).randbytes(5000).hex() for number in range(250)]
    make_snapshot(path, {"/hot": values, "/gone": [values[0], None], "/kept": "1"})
    cluster = etcd_cluster(1, extra_args=[*QUICK_START, "--quota-backend-bytes=2000000"])

    report = restore_member(path, cluster, compact=True)

    assert report.warnings == ()
    assert report.rewritten is not None
    assert (report.rewritten.keys, report.rewritten.versions, report.rewritten.versions_dropped) == (2, 2, 251)
    cluster.start()
    client = connect(cluster)
    with dcos_etcd.open(path) as full:
        expected = {key: (full[key].value, full[key].version, full[key].mod_revision) for key in (b"/hot", b"/kept")}
    assert {key: (one.value, one.version, one.mod_revision) for key, one in client.read_keys().items()} == expected
    for value in values[:8]:
        client.put(b"/hot", value.encode())
    assert client.list_alarms() == set()


def test_alarm_advises_the_flags_that_get_space(etcd_cluster: ClusterFactory, tmp_path: Path) -> None:
    cluster, path = etcd_cluster(1, extra_args=QUICK_START), tmp_path / "etcd.db"
    cluster.start()
    cluster.put("key", "value")
    connect(cluster).raise_alarm("NOSPACE")
    dcos_etcd.backup(path, **cluster.access)

    [warning] = restore(path, tmp_path / "data", dry_run=True).warnings
    assert "restore with compact=True" in warning
    [warning] = restore(path, tmp_path / "data", compact=True).warnings
    assert "NOSPACE" in warning
    assert "compact=" not in warning


def test_warns_about_a_snapshot_without_keys(tmp_path: Path) -> None:
    path, data_dir = tmp_path / "etcd.db", tmp_path / "data"
    make_snapshot(path, {"/gone": ["1", None]})

    [warning] = dcos_etcd.verify(path).warnings
    assert warning.startswith("the snapshot has no keys")
    assert warning not in restore(path, data_dir, revision=2, dry_run=True).warnings
    assert restore(path, data_dir).warnings == (warning,)
    assert warning in dcos_etcd.verify(data_dir / "member/snap/db", skip_hash_check=True).warnings


def test_drill_warns_about_a_snapshot_without_keys(tmp_path: Path) -> None:
    make_snapshot(tmp_path / "etcd.db", {"/gone": ["1", None]})

    result = call_main("drill", tmp_path / "etcd.db")

    assert (result.returncode, result.stderr.count("the tested data has no keys")) == (0, 1)


@each_line
def test_backup_warns_about_a_cluster_without_keys(etcd_cluster: ClusterFactory, tmp_path: Path) -> None:
    cluster = etcd_cluster(1, extra_args=QUICK_START)
    cluster.start()

    def back_up(name: str) -> list[str]:
        return [warning[:24] for warning in dcos_etcd.backup(tmp_path / name, **cluster.access).warnings]

    assert back_up("new.tar.zst") == ["the snapshot has no keys"]
    cluster.put("key", "value")
    assert back_up("filled.db") == []
    cluster.etcdctl("del", "key")
    assert back_up("emptied.db") == ["the snapshot has no keys"]


def test_backup_warns_about_a_large_cluster_only_if_all_keys_are_deleted(
    etcd_cluster: ClusterFactory, tmp_path: Path
) -> None:
    cluster = etcd_cluster(1, extra_args=QUICK_START)
    cluster.start()
    gateway = connect(cluster)
    for batch in range(8):
        gateway.transact([put_op(b"old/%d/%d" % (batch, number), bytes(10_000)) for number in range(100)])
    gateway.put(b"small", b"")

    def back_up(name: str) -> list[str]:
        return [warning[:24] for warning in dcos_etcd.backup(tmp_path / name, **cluster.access).warnings]

    assert back_up("full.tar.zst") == []
    gateway.transact([delete_op(b"old/", b"old0")])
    assert back_up("one-key.tar.zst") == []
    gateway.transact([delete_op(b"small")])
    assert back_up("emptied.tar.zst") == ["the snapshot has no keys"]
