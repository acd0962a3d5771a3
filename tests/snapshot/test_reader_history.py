"""Compares the reader with running servers of each release line: same keys and hashes at each revision."""

from __future__ import annotations

import random
from pathlib import Path
from typing import Any

import pytest

import dcos_etcd
from dcos_etcd import CompactedError, FutureRevisionError
from dcos_etcd.models import Entry
from dcos_etcd.testing import Cluster
from support.etcd.flags import QUICK_START
from support.etcd.gateway import Gateway, GatewayError, connect, delete_op, hash_members, put_op
from support.etcd.releases import each_line

pytestmark = [each_line, pytest.mark.etcd(extra_args=QUICK_START)]

KEYS = (
    b"\0",
    b"/",
    b"/a",
    b"/a/",
    b"/a/1",
    b"/a/2",
    b"/a\xff",
    b"/b",
    b"a",
    b"a\0",
    b"b\xff\xff",
    b"\xff",
    b"\xff\xff",
)

# Key and range end for etcd, and the equivalent arguments for `Snapshot.range`.
RANGES: tuple[tuple[bytes, bytes, dict[str, Any]], ...] = (
    (b"\0", b"\0", {}),
    (b"\0", b"\0", {"prefix": b""}),
    (b"/a", b"/b", {"prefix": b"/a"}),
    (b"/a\xff", b"/b", {"prefix": b"/a\xff"}),
    (b"\xff", b"\0", {"prefix": b"\xff"}),
    (b"/a/1", b"a\0", {"start": b"/a/1", "end": b"a\0"}),
    (b"/b", b"\0", {"start": b"/b"}),
    (b"/b", b"\0", {"start": b"/b", "end": b"\0"}),
    (b"b", b"a", {"start": b"b", "end": b"a"}),
)


@pytest.mark.slow_with_older_etcd
def test_ranges_and_hashes_equal_those_of_etcd(etcd: Cluster, scratch: Path) -> None:
    gateway = connect(etcd)
    rng = random.Random(etcd.binaries.version)
    compacted = -1
    for suffix in ("tar.gz", "tar.zst", "db"):
        newest, compacted = make_random_changes(gateway, rng, compacted)
        path = scratch / f"etcd.{suffix}"
        dcos_etcd.backup(path, **etcd.access)
        with dcos_etcd.open(path) as snapshot:
            assert (newest, max(compacted, 0)) == (snapshot.revision, snapshot.compact_revision)
            oldest = max(compacted, 1)
            chosen = {newest, oldest + 1, *rng.sample(range(oldest + 1, newest + 1), 4)}
            for revision in (oldest, *chosen):
                assert_same_ranges(snapshot, gateway, revision, rng)
            for revision in chosen:
                [(expected, at)] = hash_members(etcd, revision)
                found = snapshot.hash_kv(revision, etcd_version=etcd.binaries.version)
                assert (expected, at, revision) == (found.hash, found.compact_revision, found.revision)
                with dcos_etcd.open(path) as without_index:
                    assert without_index.hash_kv(revision, etcd_version=etcd.binaries.version) == found
            for revision in (compacted - 1, newest + 1):
                if revision > 0:
                    assert_same_error(snapshot, gateway, revision)


def test_hash_with_a_deletion_at_the_compact_revision(etcd: Cluster, scratch: Path) -> None:
    gateway = connect(etcd)
    gateway.put(b"a", b"1")
    deleted = gateway.transact([delete_op(b"a")])
    gateway.compact(deleted)
    path = scratch / "etcd.tar.gz"
    dcos_etcd.backup(path, **etcd.access)
    # Request the hash without a revision, because older etcd releases reject the compact revision.
    [(expected, compacted)] = hash_members(etcd)

    with dcos_etcd.open(path) as snapshot:
        found = snapshot.hash_kv(etcd_version=etcd.binaries.version)
        assert (expected, compacted, deleted) == (found.hash, found.compact_revision, found.revision)
        assert list(snapshot.range(revision=deleted)) == []


def make_random_changes(gateway: Gateway, rng: random.Random, compacted: int, changes: int = 60) -> tuple[int, int]:
    """Makes random changes. Returns the newest and the last compacted revision, or -1 without a compaction."""
    leases = [gateway.grant_lease(3600) for _ in range(2)]
    revision = 1
    for number in range(changes):
        match rng.choice(("put", "put", "put", "delete", "delete range", "transaction", "transaction")):
            case "put":
                revision = gateway.put(
                    rng.choice(KEYS), rng.randbytes(rng.choice((0, 3, 700))), choose_lease(rng, leases)
                )
            case "delete":
                revision = gateway.transact([delete_op(rng.choice(KEYS))])
            case "delete range":
                revision = gateway.transact([delete_op(b"/a", b"/b")])
            case _:
                keys = rng.sample(KEYS, rng.randint(1, len(KEYS)))
                operations = [
                    delete_op(key) if rng.random() < 0.3 else put_op(key, b"%d" % number, choose_lease(rng, leases))
                    for key in keys
                ]
                revision = gateway.transact(operations)
        if number == changes // 2 and revision > 2:
            compacted = rng.randint(max(compacted + 1, 2), revision)
            gateway.compact(compacted)
    return revision, compacted


def choose_lease(rng: random.Random, leases: list[int]) -> int:
    return rng.choice((0, 0, *leases))


def assert_same_ranges(snapshot: dcos_etcd.Snapshot, gateway: Gateway, revision: int, rng: random.Random) -> None:
    view = snapshot.at_revision(revision)
    for key, end, arguments in RANGES:
        assert gateway.range(key, end, revision=str(revision)) == list(view.range(**arguments))
    limit = rng.randint(1, len(KEYS))
    expected = gateway.range(b"\0", b"\0", revision=str(revision), limit=str(limit), keys_only=True)
    found = list(snapshot.range(revision=revision, limit=limit, keys_only=True))
    # etcd 3.7 answers from its index, which has no leases.
    assert expected in (found, [entry._replace(lease=0) for entry in found])
    everything = list(view.range())
    assert len(view) == len(everything)
    assert list(view) == [entry.key for entry in everything]
    assert dict(view.items()) == {entry.key: entry for entry in everything}
    assert everything == list(view.values())
    for key in KEYS:
        expected_entry = next(iter(gateway.range(key, revision=str(revision))), None)
        assert expected_entry == view.get(key)
        assert (expected_entry is not None) == (key in view)
        assert_history_ends_with(view.history(key), expected_entry)


def assert_history_ends_with(history: list[Entry], live: Entry | None) -> None:
    assert [entry.mod_revision for entry in history] == sorted({entry.mod_revision for entry in history})
    if live is None:
        assert history == [] or history[-1].deleted
    else:
        assert history[-1] == live


def assert_same_error(snapshot: dcos_etcd.Snapshot, gateway: Gateway, revision: int) -> None:
    with pytest.raises(GatewayError) as refused:
        gateway.range(b"a", revision=str(revision))
    with pytest.raises((CompactedError, FutureRevisionError)) as error:
        snapshot.range(revision=revision)
    assert str(error.value).split(":")[0] in str(refused.value)
    assert getattr(error.value, "revision", None) == revision
    with pytest.raises(type(error.value)):
        snapshot.at_revision(revision)
    with pytest.raises(type(error.value)):
        snapshot.hash_kv(revision)
