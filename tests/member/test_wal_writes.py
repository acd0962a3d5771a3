"""Compares the export of a member's files with the data that etcd had, and has after it has applied its WAL itself."""

import json
import os
import re
import shutil
import tempfile
from contextlib import ExitStack, closing, suppress
from dataclasses import dataclass

import pytest

import dcos_etcd
from dcos_etcd._calls.rewrite import Rewrite
from dcos_etcd._cluster.examine import held
from dcos_etcd._cluster.recover.export import export_member
from dcos_etcd._machine.data_dir import open_stopped
from dcos_etcd.testing import Cluster
from support.etcd.flags import QUICK_START, STABLE_LEADER
from support.etcd.gateway import (
    Gateway,
    GatewayError,
    connect,
    delete_op,
    encode_base64,
    hash_members,
    open_connection,
    put_op,
    wait_until_writes_are_applied,
)
from support.etcd.random_requests import RandomRequests
from support.etcd.releases import each_line, oldest_and_newest
from support.etcd.wal_segment import WalSegment
from support.exports import pack
from support.file_trees import read_tree
from support.waiting import wait_until

SEEDS = range(*map(int, os.environ.get("DCOS_ETCD_TEST_SEEDS", "0..1").split("..")))
"""The seeds of the random requests. A longer run sets a range such as `1..100`."""

LATE_COMMITS = ("--backend-batch-interval=1h", "--backend-batch-limit=1000000")
"""Flags with which etcd writes puts to its database only when it stops."""

PERMISSIONS = {
    "writer": [("READWRITE", b"/a/", b"/b/"), ("READWRITE", b"/b/", b"/c/2"), ("WRITE", b"/d/", b"\0")],
    "reader": [("READ", b"/", b"\0"), ("WRITE", b"/a/1", b""), ("WRITE", b"/c/", b"/c0")],
}


@dataclass
class Data:
    revision: int
    keys: dict
    leases: dict
    hash_kv: tuple


def read_cluster(cluster):
    gateway = connect(cluster)
    leases = {number: (lease.granted_ttl, lease.keys) for number, lease in gateway.read_leases().items()}
    [hash_kv] = hash_members(cluster)
    return Data(gateway.read_revision(), gateway.read_keys(), leases, hash_kv)


def export(member, **options):
    """Returns the result of an export, and the data in its archive."""
    with tempfile.NamedTemporaryFile() as target:
        result = pack(export_member(member.data_dir, target, **options))
        assert dcos_etcd.verify(target.name).hash_checked
        with dcos_etcd.open(target.name) as snapshot:
            hashed = snapshot.hash_kv()
            keys = {entry.key: entry for entry in snapshot.range()}
            leases = {lease.id: (lease.ttl, frozenset(lease.keys)) for lease in snapshot.leases}
            return result, Data(result.revision, keys, leases, (hashed.hash, hashed.compact_revision))


def copy_database(cluster):
    """Returns the database of a single member, and starts the member again."""
    cluster.stop()
    database = cluster.members[0].db.read_bytes()
    cluster.start()
    return database


def crash(cluster, database):
    """Kills a single member, whose last changes of the database are lost."""
    [member] = cluster.members
    member.kill()
    member.db.write_bytes(database)
    return member


def add_users(cluster):
    gateway = connect(cluster)
    for name in ("root", *PERMISSIONS):
        gateway.call("auth/role/add", {"name": name})
        gateway.call("auth/user/add", {"name": name, "password": name})
        gateway.call("auth/user/grant", {"user": name, "role": name})
        for kind, key, end in PERMISSIONS.get(name, ()):
            permission = {"permType": kind, "key": encode_base64(key), "range_end": encode_base64(end)}
            gateway.call("auth/role/grant", {"name": name, "perm": permission})
    gateway.call("auth/enable")
    cluster.user = ("root", "root")


def log_in(cluster, name):
    return Gateway(open_connection(cluster.endpoints[0]), (name, name))


def is_strict(cluster):
    return str(cluster.binaries.version).startswith("3.7")


@pytest.mark.slow
@each_line
@pytest.mark.parametrize("has_users", [False, True])
@pytest.mark.parametrize("seed", SEEDS)
def test_random_requests_give_the_data_of_etcd(seed, has_users, etcd_cluster):
    cluster = etcd_cluster(1, extra_args=QUICK_START)
    cluster.start()
    if has_users:
        add_users(cluster)

    def send(phase, count):
        limited = [log_in(cluster, name) for name in PERMISSIONS if has_users]
        requests = RandomRequests(f"{seed} {phase}", connect(cluster), limited, is_strict=is_strict(cluster))
        requests.send(count)
        connect(cluster).put(b"last", b"")
        return requests.errors

    send("before", 80)
    database = copy_database(cluster)
    connect(cluster).call("kv/put", {"key": encode_base64(b"first")})
    errors = send("after", 600)
    expected = read_cluster(cluster)
    member = crash(cluster, database)

    result, data = export(member)

    assert data == expected
    assert (result.auth_enabled, "permission denied" in errors) == (has_users, has_users)
    assert result.wal_writes > 50
    assert {"requested lease not found", "key not found", "database space exceeded"} <= set(errors)
    cluster.start()
    assert read_cluster(cluster) == data


@each_line
def test_a_killed_member_loses_no_acknowledged_write(etcd_cluster, tmp_path):
    cluster = etcd_cluster(1, extra_args=(*QUICK_START, *LATE_COMMITS))
    cluster.start()
    [member], gateway = cluster.members, connect(cluster)
    lease = gateway.grant_lease(3600)
    for number in range(20):
        gateway.put(b"key %d" % (number % 7), b"%d" % number, lease * (number % 2))
    expected = read_cluster(cluster)
    gateway.put(b"last", b"acknowledged")
    member.kill()
    files = read_tree(member.data_dir)

    with (tmp_path / "export").open("wb") as target:
        result = pack(export_member(member.data_dir, target))

    assert read_tree(member.data_dir) == files
    assert (result.revision, result.wal_writes) == (22, 22)
    # A single member of older releases stores the commit index together with the entry.
    is_marked = str(cluster.binaries.version).startswith(("3.4", "3.5"))
    assert any("WAL (1) are not marked as committed" in problem.message for problem in result.problems) != is_marked
    with Cluster.restored(tmp_path / "export", binaries=cluster.binaries, extra_args=QUICK_START) as restored:
        data = read_cluster(restored)
        assert (data.keys.pop(b"last").value, data.keys, data.leases) == (
            b"acknowledged",
            expected.keys,
            expected.leases,
        )
        assert hash_members(restored, expected.revision) == {expected.hash_kv}


@pytest.mark.slow
def test_writes_that_a_new_leader_has_replaced_are_left_out(etcd_cluster, tmp_path):
    cluster = etcd_cluster(3, extra_args=STABLE_LEADER)
    cluster.start()
    connect(cluster).put(b"before", b"")
    leader = cluster.leader()
    followers = [member for member in cluster.members if member is not leader]
    for follower in followers:
        follower.kill()
    with ExitStack() as stack:
        for number in range(30):
            connection = stack.enter_context(closing(open_connection(leader.client_url)))
            connection.request("POST", "/v3/kv/put", json.dumps({"key": encode_base64(b"lost %d" % number)}))
        wait_until(lambda: len(export(leader)[1].keys) == 31)
    leader.kill()
    database = leader.db.read_bytes()
    old_wal = shutil.copytree(leader.wal_dir, tmp_path / "old-wal")
    for follower in followers:
        follower.start(wait=False)
    cluster.wait()
    connect(cluster).put(b"after", b"")
    leader.start()
    wait_until_writes_are_applied(cluster)
    expected = read_cluster(cluster)
    leader.stop()
    new_database = leader.db.read_bytes()
    leader.db.write_bytes(database)

    assert export(leader)[1] == expected
    assert set(expected.keys) == {b"before", b"after"}

    leader.db.write_bytes(new_database)
    shutil.rmtree(leader.wal_dir)
    old_wal.rename(leader.wal_dir)
    result, data = export(leader)
    assert data == expected
    assert any("a later leader has discarded them" in problem.message for problem in result.problems)


@pytest.mark.slow
@each_line
def test_a_write_with_a_failed_read_stays_rejected(etcd_cluster):
    cluster = etcd_cluster(1, extra_args=QUICK_START)
    cluster.start()
    database = copy_database(cluster)
    read = {"request_range": {"key": encode_base64(b"key"), "revision": 100}}
    with pytest.raises(GatewayError, match="future revision"):
        connect(cluster).transact([put_op(b"rejected", b""), read])
    connect(cluster).put(b"accepted", b"")
    expected = read_cluster(cluster)

    assert export(crash(cluster, database))[1] == expected


@pytest.mark.slow
@pytest.mark.etcd(version="3.4")
def test_etcd_34_stores_alarms_and_leases_without_its_index(etcd_cluster):
    cluster = etcd_cluster(1, extra_args=QUICK_START)
    cluster.start()
    [member], gateway = cluster.members, connect(cluster)
    gateway.put(b"deleted", b"")
    gateway.raise_alarm("NOSPACE")
    gateway.call("kv/deleterange", {"key": encode_base64(b"deleted")})
    with pytest.raises(GatewayError, match="space exceeded"):
        gateway.put(b"rejected", b"")
    cluster.etcdctl("alarm", "disarm")
    cluster.stop()

    assert export(member)[1].keys == {}

    cluster.remove_data()
    cluster.start()
    gateway = connect(cluster)
    with pytest.raises(GatewayError, match="lease not found"):
        gateway.put(b"rejected", b"", 7)
    gateway.call("lease/grant", {"ID": 7, "TTL": 3600})
    cluster.stop()
    with pytest.raises(dcos_etcd.SnapshotError, match="may be in the database already"):
        export(member)


@pytest.mark.slow
@each_line
def test_a_change_of_users_is_refused_with_advice_that_works(etcd_cluster):
    cluster = etcd_cluster(1, extra_args=QUICK_START)
    cluster.start()
    database = copy_database(cluster)
    add_users(cluster)
    connect(cluster).put(b"key", b"value")
    with pytest.raises(GatewayError, match="already exists"):
        connect(cluster).call("auth/role/add", {"name": "writer"})
    with pytest.raises(GatewayError, match="permission denied"):
        log_in(cluster, "writer").call("auth/role/add", {"name": "other"})
    expected = read_cluster(cluster)
    member = crash(cluster, database)

    with pytest.raises(dcos_etcd.SnapshotError, match=r"changes users, .* lost its data.* start etcd on this member"):
        export(member)
    cluster.start()
    cluster.stop()

    result, data = export(member, changes=Rewrite(disable_auth=True))
    assert (data, result.auth_enabled) == (expected, False)


@pytest.mark.slow
@pytest.mark.etcd(version="3.6")
def test_a_write_that_releases_judge_differently_is_refused(etcd_cluster):
    cluster = etcd_cluster(1, extra_args=QUICK_START)
    cluster.start()
    add_users(cluster)
    database = copy_database(cluster)
    with suppress(GatewayError):
        log_in(cluster, "reader").transact([{"request_txn": {"success": [put_op(b"/b/1", b"")]}}])

    with pytest.raises(dcos_etcd.SnapshotError, match=r"some etcd releases or members accept.* only with a quorum"):
        export(crash(cluster, database))


@pytest.mark.slow
@oldest_and_newest
def test_a_range_without_keys_is_not_permitted_on_a_guess(etcd_cluster):
    cluster = etcd_cluster(1, extra_args=QUICK_START)
    cluster.start()
    add_users(cluster)
    database = copy_database(cluster)
    with suppress(GatewayError):
        log_in(cluster, "writer").transact([put_op(b"/d/1", b""), delete_op(b"/d/5", b"/a")])

    with pytest.raises(dcos_etcd.SnapshotError, match="some etcd releases or members accept"):
        export(crash(cluster, database))


@pytest.fixture
def crashed(etcd_cluster):
    """A member whose WAL has three puts that its database lacks."""
    cluster = etcd_cluster(1, extra_args=QUICK_START)
    cluster.start()
    database = copy_database(cluster)
    for number in range(3):
        connect(cluster).put(b"%d" % number, b"x" * 5000)
    return crash(cluster, database)


@pytest.mark.slow
@pytest.mark.damages
def test_damage_that_etcd_repairs_is_accepted(crashed):
    WalSegment(crashed.data_dir).append_torn_record()
    with crashed.db.open("r+b") as file:
        file.seek(40)
        file.write(b"torn")

    result, data = export(crashed)

    assert (len(data.keys), result.wal_writes) == (3, 3)
    assert any("ends with an incomplete write" in problem.message for problem in result.problems)


@pytest.mark.slow
@pytest.mark.damages
def test_a_damaged_record_costs_the_writes_from_it_on(crashed):
    segment = WalSegment(crashed.data_dir)
    segment.zero_sector(segment.find_large_frames()[1])

    result, data = export(crashed)

    assert (list(data.keys), result.wal_writes) == ([b"0"], 1)
    assert re.search(
        r"Unreadable entries: at least 1\. Whole writes .*: 1\.", "\n".join(one.message for one in result.problems)
    )


@pytest.mark.slow
@pytest.mark.damages
def test_other_damage_is_refused(crashed):
    def check(cause):
        with pytest.raises(dcos_etcd.SnapshotError, match=cause) as raised:
            export(crashed)
        return str(raised.value)

    received = crashed.db.with_name(f"{1000:016x}.snap.db")
    received.write_bytes(crashed.db.read_bytes())
    assert f"recover {received} --skip-hash-check" in check("the leader has sent the newer database")
    received.unlink()

    segment = WalSegment(crashed.data_dir)
    segment.zero_frames_from(3)
    message = check("it ends at entry 0, but the database has entry.* Use another member")
    [advised] = re.findall(r"recover (\S+) --skip-hash-check", message)
    assert dcos_etcd.verify(advised, skip_hash_check=True).status.total_key == 0
    crashed.wal_dir.rename(crashed.data_dir / "moved")
    check("it is missing")

    os.truncate(crashed.db, 9000)
    check(r"but the file has only 9000.* Use another member")
    crashed.db.unlink()
    check("has no database of etcd")


@pytest.mark.slow
def test_a_gap_between_the_database_and_the_wal_is_refused(etcd_cluster):
    cluster = etcd_cluster(1, extra_args=(*QUICK_START, "--snapshot-count=5"))
    cluster.start()
    database = copy_database(cluster)
    [member], gateway = cluster.members, connect(cluster)
    while len([*member.wal_dir.glob("*.wal")]) < 2:
        gateway.put(b"key", b"x" * 1_400_000)
    for _ in range(20):
        gateway.put(b"key", b"")
    expected = read_cluster(cluster)
    assert export(crash(cluster, database))[1] == expected
    min(member.wal_dir.glob("*.wal")).unlink()

    with pytest.raises(dcos_etcd.SnapshotError, match="it lacks entries after"):
        export(member)


@pytest.mark.slow
def test_a_database_that_changes_is_copied_again(etcd_cluster):
    cluster = etcd_cluster(1, extra_args=QUICK_START)
    cluster.start()
    [member], gateway = cluster.members, connect(cluster)
    writes = []

    def write_during_copy(progress, limit):
        if progress.stage == "read" and progress.done == 0 and len(writes) < limit:
            writes.append(gateway.put(b"key", b""))
            gateway.compact(writes[-1])

    assert export(member, progress=lambda progress: write_during_copy(progress, 1))[0].revision == 2
    with pytest.raises(dcos_etcd.SnapshotError, match="stop its clients, or stop etcd on this member"):
        export(member, progress=lambda progress: write_during_copy(progress, 100))


@pytest.mark.parametrize("write", ["put", "revoke", "delete-range"])
def test_the_wal_changes_keys_from_the_start_of_the_database(write, etcd_cluster):
    """Only the entries from the oldest key that the WAL refers to are read, by its name, its lease or a range."""
    cluster = etcd_cluster(1, extra_args=QUICK_START)
    cluster.start()
    lease = connect(cluster).grant_lease(3600)
    connect(cluster).put(b"/old/key", b"stored", lease)
    for key in (b"/other", b"/recent"):
        connect(cluster).put(key, b"stored")
    database = copy_database(cluster)
    gateway = connect(cluster)
    gateway.put(b"/recent", b"logged")
    if write == "put":
        gateway.put(b"/old/key", b"logged")
    elif write == "revoke":
        gateway.call("lease/revoke", {"ID": lease})
    else:
        gateway.transact([delete_op(b"/old/", b"/old0")])
    expected = read_cluster(cluster)

    assert export(crash(cluster, database))[1] == expected


def test_the_hash_of_a_stopped_member_covers_its_wal(etcd_cluster):
    """`recover` compares members by this hash, so the hash from the check of the pages must not replace it."""
    cluster = etcd_cluster(1, extra_args=QUICK_START)
    cluster.start()
    connect(cluster).put(b"stored", b"")
    database = copy_database(cluster)
    connect(cluster).put(b"logged", b"")
    cluster.stop()
    [member] = cluster.members

    def read_stopped():
        data, opened = open_stopped(member.data_dir, None)
        assert opened is not None
        return held.read_keys(data, (), {}, opened)

    expected = read_stopped()
    member.db.write_bytes(database)

    assert expected.key_count == 2
    assert read_stopped() == expected
