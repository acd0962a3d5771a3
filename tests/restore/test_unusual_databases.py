"""Tests of backup and restore with unusual databases: empty, fully compacted, or with very long leases."""

from __future__ import annotations

import subprocess
from collections.abc import Callable
from pathlib import Path

import pytest

import dcos_etcd
from dcos_etcd.testing import Cluster, ClusterFactory
from oracle import bbolt
from support.etcd import trailer
from support.etcd.flags import QUICK_START
from support.etcd.gateway import connect, hash_members
from support.etcd.releases import LINES, each_line, find_etcd
from support.needs import needs
from support.waiting import wait_until

pytestmark = pytest.mark.etcd(extra_args=QUICK_START)

BUMP = 1_000_000

LONGEST_TTL = 9_000_000_000
"""The longest time to live that etcd accepts for a lease, in seconds."""

OVERFLOWING_TTL = (1 << 35) - 1
"""A time to live with the same encoded length. In nanoseconds it overflows a signed 64-bit integer."""


def read_compact_revision(cluster: Cluster, since: int) -> int:
    """Checks that etcd cancels a watch from the revision `since` as compacted. Returns the compact revision."""
    command = [str(cluster.binaries.etcdctl), f"--endpoints={cluster.endpoints[0]}", "watch", "key", f"--rev={since}"]
    watched = subprocess.run(command, capture_output=True, text=True, timeout=60, check=False)
    [line] = [line for line in watched.stderr.splitlines() if "watch was canceled" in line]
    assert "required revision has been compacted" in line
    return int(cluster.etcdctl_json("endpoint", "hashkv")[0]["HashKV"]["compact_revision"])


@each_line
def test_restores_an_empty_cluster(etcd_cluster: ClusterFactory, tmp_path: Path) -> None:
    archive = tmp_path / "etcd.tar.gz"
    with etcd_cluster(1) as source:
        dcos_etcd.backup(archive, **source.access)
    assert dcos_etcd.verify(archive).status.total_key == 0

    for bump in (0, BUMP):
        restored = etcd_cluster(1)
        arguments = restored.members[0].restore_arguments
        report = dcos_etcd.restore(archive, **arguments | {"bump_revision": bump})

        assert report.revision == 1
        with restored:
            assert connect(restored).put(b"key", b"value") == 1 + bump + 1


@each_line
def test_bumps_the_revision_of_a_fully_compacted_database(etcd_cluster: ClusterFactory, tmp_path: Path) -> None:
    """Bumps the revision twice. A client with an old watch gets an error each time, as in etcd's end-to-end tests."""
    with etcd_cluster(1) as source:
        source.etcdctl("put", "key", "value")
        source.etcdctl("del", "key")
        current = connect(source).read_revision()
        source.etcdctl("compact", str(current), "--physical")
        dcos_etcd.backup(tmp_path / "0.tar.gz", **source.access)

    for number in range(2):
        bumped = etcd_cluster(1)
        report = dcos_etcd.restore(
            tmp_path / f"{number}.tar.gz", **bumped.members[0].restore_arguments | {"bump_revision": BUMP}
        )
        bumped_to = current + BUMP
        assert (report.revision, report.bumped_revision) == (current, bumped_to)
        with bumped:
            assert read_compact_revision(bumped, since=2) == bumped_to
            assert read_compact_revision(bumped, since=current) == bumped_to
            current = connect(bumped).put(b"other", b"value")
            assert current == bumped_to + 1
            dcos_etcd.backup(tmp_path / f"{number + 1}.tar.gz", **bumped.access)


def edit_database(saved: Path, change: Callable[[bytes], bytes]) -> None:
    """Changes the database in a snapshot, and updates the hash. The length must stay the same."""
    database = trailer.read_without_trailer(saved)
    changed = change(database)
    assert len(changed) == len(database)
    assert changed != database
    saved.write_bytes(trailer.append_trailer(changed))


def encode_revision(revision: int) -> bytes:
    """Encodes a revision as etcd stores compact revisions."""
    return revision.to_bytes(8, "big") + b"_" + bytes(8)


@pytest.fixture(scope="module")
def unfinished_compaction(tmp_path_factory: pytest.TempPathFactory) -> tuple[Path, int]:
    """A snapshot by etcd 3.4 with an unfinished compaction that has already removed the last revision, a deletion.

    Returns the path and the current revision.
    """
    saved = tmp_path_factory.mktemp("compaction") / "saved.db"
    with Cluster(1, binaries=find_etcd("3.4"), extra_args=QUICK_START) as source:
        for command in (["put", "kept", "value"], ["put", "key", "value"], ["del", "key"]):
            source.etcdctl(*command)
        current = connect(source).read_revision()
        source.etcdctl("compact", str(current), "--physical")
        source.etcdctl("snapshot", "save", str(saved))
    name = b"finishedCompactRev"
    edit_database(saved, lambda database: database.replace(name + encode_revision(current), name + encode_revision(1)))
    return saved, current


@needs("releases")
@pytest.mark.parametrize(
    ("release_line", "compact"), [*((line, False) for line in (*LINES, "3.5.1")), ("3.4", True), ("3.7", True)]
)
def test_keeps_the_revision_after_an_unfinished_compaction(
    release_line: str, unfinished_compaction: tuple[Path, int], etcd_cluster: ClusterFactory, *, compact: bool
) -> None:
    """etcd before 3.4.32 and 3.5.14 would use revisions twice."""
    saved, current = unfinished_compaction
    restored = etcd_cluster(1, binaries=find_etcd(release_line))
    [member] = restored.members

    report = dcos_etcd.restore(saved, **member.restore_arguments, compact=compact)

    assert report.revision == current
    assert [step for step in report.steps if f"compaction at revision {current} as finished" in step]
    before, after = (bbolt.read_buckets(file) for file in (saved, member.db))
    assert after[b"key"] == before[b"key"]
    assert before[b"meta"][b"finishedCompactRev"] < after[b"meta"][b"finishedCompactRev"] == encode_revision(current)
    with restored:
        assert connect(restored).read_revision() == current
        assert [kv["mod_revision"] for kv in restored.etcdctl_json("get", "", "--prefix")["kvs"]] == [current - 2]
        with dcos_etcd.open(saved) as snapshot:
            found = snapshot.hash_kv(etcd_version=restored.binaries.version)
        # Request the hash without a revision, because older etcd releases reject the compact revision.
        assert hash_members(restored) == {(found.hash, found.compact_revision)}
        member.kill()
        member.start()
        assert connect(restored).put(b"key", b"value") == current + 1


def test_warns_about_a_lease_with_an_overflowing_ttl(etcd_cluster: ClusterFactory, tmp_path: Path) -> None:
    """etcd computes an end time in the past for this lease, because of an integer overflow."""
    saved = tmp_path / "saved.db"
    with etcd_cluster(1) as source:
        lease = source.etcdctl_json("lease", "grant", str(LONGEST_TTL))["ID"]
        source.etcdctl("put", "leased", "value", f"--lease={lease:x}")
        source.etcdctl("snapshot", "save", str(saved))
    assert not dcos_etcd.verify(saved).warnings
    valid, overflowing = encode_varint(LONGEST_TTL), encode_varint(OVERFLOWING_TTL)
    edit_database(saved, lambda database: database.replace(b"\x10" + valid, b"\x10" + overflowing))

    [warning] = dcos_etcd.verify(saved).warnings
    assert "drop_leases=True" in warning
    for drop, expected in ((False, 0), (True, 1)):
        restored = etcd_cluster(1)
        report = dcos_etcd.restore(saved, **restored.members[0].restore_arguments, drop_leases=drop)
        assert (warning in report.warnings) is not drop
        with restored:
            gateway = connect(restored)
            wait_until(lambda: len(gateway.range(b"leased")) == expected)  # noqa: B023 - called immediately


def encode_varint(number: int) -> bytes:
    """Encodes an integer as a protobuf varint."""
    low, rest = number & 0x7F, number >> 7
    return bytes([low | 0x80]) + encode_varint(rest) if rest else bytes([low])
