"""Tests of `dcos_etcd.testing.make_snapshot`: etcd, etcdutl and `verify` accept its snapshots."""

from __future__ import annotations

import json
from pathlib import Path
from typing import Any

import pytest

import dcos_etcd
from dcos_etcd.testing import Cluster, RestoredFactory, SnapshotFactory, make_snapshot
from support.etcd.flags import QUICK_START
from support.etcd.gateway import connect
from support.etcd.releases import LINES, each_line, find_etcd

KEYS: dict[str | bytes, Any] = {
    "/plain": "1",
    b"\x00\xff": b"\xff\x00",
    "/versions": ["old", b"new"],
    "/came-back": ["1", None, "2"],
    "/gone": ["1", None],
    "/empty": "",
    "/große": "ä" * 5000,
}

ENTRIES = {
    b"/plain": (b"1", 2, 2, 1),
    b"\x00\xff": (b"\xff\x00", 3, 3, 1),
    b"/versions": (b"new", 4, 5, 2),
    b"/came-back": (b"2", 8, 8, 1),
    b"/empty": (b"", 11, 11, 1),
    "/große".encode(): ("ä".encode() * 5000, 12, 12, 1),
}
"""Value, create revision, mod revision and version of the live keys."""


def test_snapshot_is_valid_and_contains_the_keys(tmp_path: Path) -> None:
    path = tmp_path / "snapshot.db"
    assert make_snapshot(path, KEYS) == 12
    report = dcos_etcd.verify(path)
    assert (report.status.revision, report.status.total_key, report.warnings) == (12, len(ENTRIES), ())
    with dcos_etcd.open(path) as snapshot:
        read = {e.key: (e.value, e.create_revision, e.mod_revision, e.version) for e in snapshot.range()}
        assert snapshot.at_revision(6)["/came-back"].value == b"1"
    assert read == ENTRIES


@each_line
def test_every_etcd_release_starts_from_the_snapshot(restored_etcd: RestoredFactory) -> None:
    cluster = restored_etcd(KEYS, extra_args=QUICK_START)
    gateway = connect(cluster)
    read = {e.key: (e.value, e.create_revision, e.mod_revision, e.version) for e in gateway.read_keys().values()}
    assert (gateway.read_revision(), read) == (12, ENTRIES)
    assert read_value_at_revision(cluster, "/versions", 4) == "old\n"
    cluster.etcdctl("put", "/versions", "newest")
    assert cluster.etcdctl_json("get", "/versions")["kvs"][0]["version"] == 3
    cluster.restart()
    assert read_value_at_revision(cluster, "/gone", 9) == "1\n"


def read_value_at_revision(cluster: Cluster, key: str, revision: int) -> str:
    return cluster.etcdctl("get", key, f"--rev={revision}", "--print-value-only")


@pytest.mark.parametrize("release_line", LINES[1:])
def test_etcdutl_prints_the_same_status(release_line: str, etcd_snapshot: SnapshotFactory) -> None:
    path = etcd_snapshot({f"/many/{number:05}": "x" * 100 for number in range(5000)})
    printed = json.loads(find_etcd(release_line).run_etcdutl("snapshot", "status", path, "--write-out=json"))
    status = dcos_etcd.status(path)
    assert (printed["hash"], printed["revision"], printed["totalSize"]) == (
        status.hash,
        status.revision,
        status.total_size,
    )
    assert status.revision == 5001


def test_snapshot_without_keys_starts_an_empty_cluster(restored_etcd: RestoredFactory) -> None:
    cluster = restored_etcd({}, members=3)
    assert cluster.etcdctl_json("get", "", "--prefix")["header"]["revision"] == 1
    assert len(cluster.member_list()) == 3


@pytest.mark.parametrize(
    ("keys", "message"),
    [
        ({"": "1"}, "a key is empty"),
        ({"/a": []}, "key '/a' has no versions"),
        ({"/a": [None]}, "key '/a' is deleted while it does not exist"),
        ({"/a": ["1", None, None]}, "key '/a' is deleted while it does not exist"),
        ({"/a": "1", b"/a": "2"}, "key b'/a' is given twice, as str and as bytes"),
    ],
)
def test_rejects_impossible_keys(tmp_path: Path, keys: Any, message: str) -> None:
    with pytest.raises(dcos_etcd.InvalidArgumentError, match=message):
        make_snapshot(tmp_path / "snapshot.db", keys)
    assert list(tmp_path.iterdir()) == []


@pytest.mark.parametrize(
    ("keys", "message"),
    [
        ({1: "1"}, "a key is int"),
        ({"/a": 1}, "the value of '/a' is int"),
        ({"/a": ["1", 2]}, "a value of '/a' is int"),
    ],
)
def test_rejects_keys_and_values_of_wrong_types(tmp_path: Path, keys: Any, message: str) -> None:
    with pytest.raises(TypeError, match=message):
        make_snapshot(tmp_path / "snapshot.db", keys)


def test_fixture_writes_a_new_file_at_each_call(etcd_snapshot: SnapshotFactory) -> None:
    assert etcd_snapshot({"/a": "1"}) != etcd_snapshot({"/a": "1"})
