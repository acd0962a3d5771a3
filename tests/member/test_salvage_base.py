"""Salvages with a base: a backup, or the export of another member. Only a base of the same timeline may be used."""

import json
import os
import shutil
import tempfile
from contextlib import closing

import pytest

import dcos_etcd
from dcos_etcd._cluster.recover.export import export_member
from dcos_etcd.testing import Cluster
from member.salvaging import erase_entry, salvage
from support.etcd.flags import QUICK_START, STABLE_LEADER
from support.etcd.gateway import connect, encode_base64, open_connection, put_op, wait_until_writes_are_applied
from support.etcd.releases import oldest_and_newest
from support.exports import pack
from support.waiting import wait_until

pytestmark = [pytest.mark.slow, pytest.mark.damages, pytest.mark.filterwarnings("ignore::dcos_etcd.SnapshotWarning")]


def restored_member(directory, value):
    """Returns a stopped member whose WAL begins with a restore, its keys, and a backup from the middle of its life."""
    with Cluster(1, directory=directory, extra_args=QUICK_START) as cluster:
        [member] = cluster.members
        dcos_etcd.backup(directory / "first.db", **cluster.access)
        member.kill()
        dcos_etcd.restore(directory / "first.db", **member.restore_arguments, existing="discard")
        cluster.start()
        for number in range(20):
            connect(cluster).put(b"/key/%d" % number, value)
            if number == 10:
                dcos_etcd.backup(directory / "middle.tar.zst", **cluster.access)
        keys = connect(cluster).read_keys()
        member.kill()
        copy = shutil.copytree(member.data_dir, directory / "copy")
    os.truncate(copy / "member/snap/db", 0)
    return copy, keys, directory / "middle.tar.zst"


def test_a_backup_is_continued_only_by_the_wal_of_its_cluster(tmp_path):
    data_dir, keys, backup = restored_member(tmp_path / "production", b"ours")
    *_, other = restored_member(tmp_path / "staging", b"theirs")

    (_, found, _), report = salvage(data_dir, backup)

    assert (found, report.way, report.is_exact, report.wal_writes) == (keys, "backup", True, 9)
    with pytest.raises(dcos_etcd.SnapshotError, match=r"nothing can be saved .* began with a restore"):
        salvage(data_dir)
    with pytest.raises(dcos_etcd.InvalidArgumentError, match="is not from the cluster"):
        salvage(data_dir, other)


@pytest.mark.parametrize("shared", [0, 30], ids=["from the start", "after a restore"])
def test_a_backup_of_another_history_supplies_nothing(shared, etcd_cluster, tmp_path):
    cluster = etcd_cluster(1, extra_args=QUICK_START)
    cluster.start()
    [member] = cluster.members
    for number in range(shared):
        connect(cluster).put(b"/shared/%d" % number, b"s" * 2000)
    dcos_etcd.backup(tmp_path / "shared.db", **cluster.access)
    for name in ("theirs", "ours"):
        member.kill()
        dcos_etcd.restore(tmp_path / "shared.db", **member.restore_arguments, existing="discard")
        cluster.start()
        for number in range(20):
            # The WAL can't show that such a write has happened.
            is_new = {"key": encode_base64(b"/key/%d" % number), "target": "VERSION", "version": 0}
            put = put_op(b"/key/%d" % number, name.encode() * 400)
            connect(cluster).call("kv/txn", {"compare": [is_new], "success": [put]})
        dcos_etcd.backup(tmp_path / f"{name}.tar.zst", **cluster.access)
    keys = connect(cluster).read_keys()
    cluster.stop()
    member.db.write_bytes(erase_entry(member.db.read_bytes(), keys[b"/key/9"]))

    (_, found, _), report = salvage(member.data_dir, tmp_path / "theirs.tar.zst")

    assert b"/key/9" not in found
    assert not any(b"theirs" in entry.value for entry in found.values())
    assert "the backup was not used: it " in report.doubts[-1]
    assert "another timeline" in report.doubts[-1]
    assert salvage(member.data_dir, tmp_path / "ours.tar.zst")[0][1] == keys
    member.db.write_bytes(b"")
    with pytest.raises(dcos_etcd.SnapshotError, match="nothing can be saved"):
        salvage(member.data_dir, tmp_path / "theirs.tar.zst")


def start_restored(etcd_cluster, directory):
    """Returns three members whose WALs alone are of no use, and that write their databases only when they stop."""
    cluster = etcd_cluster(3, extra_args=(*STABLE_LEADER, "--backend-batch-interval=1h"))
    cluster.start()
    connect(cluster).put(b"/old", b"o" * 100)
    wait_until_writes_are_applied(cluster)
    dcos_etcd.backup(directory / "first.db", **cluster.access)
    for member in cluster.members:
        member.kill()
        dcos_etcd.restore(directory / "first.db", **member.restore_arguments, existing="discard")
    cluster.start()
    return cluster


def salvage_with_export(damaged, other):
    """Exports `other`, and with this base `damaged`, as a recovery does. Returns the keys and both results."""
    with tempfile.TemporaryFile() as base, tempfile.NamedTemporaryFile() as target:
        exported = pack(export_member(other.data_dir, base))
        saved = pack(export_member(damaged.data_dir, target, salvage=f"/proc/self/fd/{base.fileno()}"))
        with dcos_etcd.open(target.name) as snapshot:
            return {entry.key: entry for entry in snapshot.range()}, saved.salvage, exported


@oldest_and_newest
def test_the_export_of_a_lagging_member_is_a_base(etcd_cluster, tmp_path):
    cluster = start_restored(etcd_cluster, tmp_path)
    leader = cluster.leader()
    lagging = next(member for member in cluster.members if member is not leader)
    gateway = connect(cluster, leader.client_url)
    for number in range(20):
        # Only the version shows how often such a write was applied.
        gateway.put(b"/same", b"")
        if number == 10:
            wait_until_writes_are_applied(cluster)
            lagging.kill()
    keys = gateway.read_keys()
    leader.stop()

    for database in (leader.db.read_bytes().replace(b"o" * 100, b"x" * 100), b""):
        leader.db.write_bytes(database)

        found, report, exported = salvage_with_export(leader, lagging)

        assert exported.wal_writes > 0
        assert (found, report.way, report.is_exact) == (keys, "backup", True)


@oldest_and_newest
def test_writes_of_an_export_that_were_never_committed_are_left_out(etcd_cluster, tmp_path):
    cluster = start_restored(etcd_cluster, tmp_path)
    connect(cluster).put(b"/key", b"committed")
    wait_until_writes_are_applied(cluster)
    deposed = cluster.leader()
    damaged, third = (member for member in cluster.members if member is not deposed)
    for member in (damaged, third):
        member.kill()
    with closing(open_connection(deposed.client_url)) as connection:
        connection.request("POST", "/v3/lease/grant", json.dumps({"ID": 7, "TTL": 3600}))
        wait_until(lambda: count_leases(deposed) == 1)
    deposed.kill()
    for member in (damaged, third):
        member.start(wait=False)
    cluster.wait()
    gateway = connect(cluster, damaged.client_url)
    gateway.put(b"/after", b"")
    keys = gateway.read_keys()
    damaged.stop()

    found, report, _ = salvage_with_export(damaged, deposed)

    assert (found, report.way, report.is_exact) == (keys, "last-commit", False)
    assert "its last writes are of another leader" in report.doubts[-1]
    damaged.db.write_bytes(b"")
    with pytest.raises(dcos_etcd.SnapshotError, match="its last writes are of another leader"):
        salvage_with_export(damaged, deposed)


def count_leases(member):
    with dcos_etcd.open(member.data_dir) as snapshot:
        return len(snapshot.leases)
