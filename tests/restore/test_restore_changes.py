"""Tests of restores that change the database: revision, prefixes, compaction and repairs, with all release lines."""

from __future__ import annotations

import dataclasses
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import pytest

import dcos_etcd
from dcos_etcd import Entry
from dcos_etcd.testing import Cluster, ClusterFactory, CommandFailedError, EtcdBinaries, make_snapshot
from oracle import bbolt
from support.etcd.flags import QUICK_START
from support.etcd.gateway import GatewayError, connect, delete_op, hash_members, put_op
from support.etcd.lost_leases import lose_lease
from support.etcd.releases import LINES, find_etcd
from support.etcd.sample_cluster import ALICE, ROOT, SampleSnapshot
from support.needs import needs
from support.processes import wait_until_stopped
from support.shared_files import SharedFiles

BUMP = 1_000_000


@dataclass(frozen=True)
class ClusterHistory:
    """Snapshots of a cluster with several revisions, and the content of each revision as etcdctl printed it."""

    archive: Path
    db: Path
    compacted: int
    last: int
    keys: dict[int, dict[bytes, Entry]]
    """The live keys at each revision from `compacted` on."""
    hashes: dict[int, set[tuple[int, int]]]
    """Hash of the key space and compact revision at each revision after `compacted`."""
    revoked: int
    """A lease that was revoked after the revision `leased_at`."""
    leased_at: int
    deleted_at: int
    """A revision that only deletes a key."""


def make_history(binaries: EtcdBinaries, directory: Path) -> ClusterHistory:
    with Cluster(1, binaries=binaries, extra_args=QUICK_START, directory=directory / "old") as cluster:
        gateway = connect(cluster)
        for n in range(6):
            gateway.put(b"/app/a", b"a%d" % n)
            gateway.put(b"/other/%d" % n, b"x" * 3000)
        compacted = gateway.transact([delete_op(b"/other/0")])
        gateway.compact(compacted)
        gateway.transact([put_op(b"/app/b", b"b0"), put_op(b"/other/t", b"t0"), put_op(b"\xff\0", b"z")])
        lease = gateway.grant_lease(3600)
        gateway.put(b"/app/leased", b"l", lease)
        leased_at = gateway.put(b"/app/kept", b"k", gateway.grant_lease(7200))
        gateway.call("lease/revoke", {"ID": lease})
        gateway.transact([put_op(b"/app/a", b"a-late"), delete_op(b"/app/b"), put_op(b"/other/t", b"t1")])
        deleted_at = gateway.transact([delete_op(b"/other/1")])
        gateway.put(b"/app/b", b"again")
        last = gateway.put(b"/other/end", b"end")
        revisions = range(compacted, last + 1)
        keys = {revision: gateway.read_keys(revision) for revision in revisions}
        # Some release lines return no hash for the compact revision.
        hashes = {revision: hash_members(cluster, revision) for revision in revisions[1:]}
        archive, db = directory / "history.tar.zst", directory / "history.db"
        dcos_etcd.backup(archive, **cluster.access)
        cluster.etcdctl("snapshot", "save", str(db))
        return ClusterHistory(archive, db, compacted, last, keys, hashes, lease, leased_at, deleted_at)


@pytest.fixture(scope="session")
def history_of_line(shared_files: SharedFiles) -> Callable[[str], ClusterHistory]:
    """Returns a function that takes a release line and returns its history."""
    return lambda release_line: shared_files.get_or_make(
        f"history-{release_line}", lambda directory: make_history(find_etcd(release_line), directory)
    )


@pytest.fixture
def history_of_etcd_3_5(history_of_line: Callable[[str], ClusterHistory]) -> ClusterHistory:
    return history_of_line("3.5")


RestoreCluster = Callable[..., tuple[Cluster, Any]]


@pytest.fixture
def restore_cluster(etcd_cluster: ClusterFactory) -> RestoreCluster:
    """Returns a function that restores a new cluster, and returns it with a report. By default it also starts it."""

    def restore(
        release_line: str, snapshot: Path, members: int = 1, *, start: bool = True, **options: Any
    ) -> tuple[Cluster, dcos_etcd.RestoreReport]:
        flags = QUICK_START if members == 1 else []
        cluster = etcd_cluster(members, binaries=find_etcd(release_line), token="new", names="n", extra_args=flags)
        reports = [dcos_etcd.restore(snapshot, **member.restore_arguments | options) for member in cluster.members]
        assert len({report.rewritten for report in reports}) == 1
        if start:
            cluster.start()
        return cluster, reports[0]

    return restore


# Revisions


@pytest.mark.parametrize("release_line", LINES)
def test_restores_a_revision_with_its_history(
    release_line: str, history_of_line: Callable[[str], ClusterHistory], restore_cluster: RestoreCluster
) -> None:
    old = history_of_line(release_line)
    for revision in (old.compacted, old.leased_at, old.deleted_at, old.last):
        cluster, report = restore_cluster(release_line, old.archive, revision=revision)

        assert report.rewritten.revision == connect(cluster).read_revision() == revision
        assert connect(cluster).read_keys() == old.keys[revision]
        for earlier in range(old.compacted, revision + 1):
            assert connect(cluster).read_keys(earlier) == old.keys[earlier]
            if earlier > old.compacted:
                assert hash_members(cluster, earlier) == old.hashes[earlier]
        with pytest.raises(GatewayError, match="required revision has been compacted"):
            connect(cluster).read_keys(old.compacted - 1)
        with pytest.raises(GatewayError, match="required revision is a future revision"):
            connect(cluster).read_keys(revision + 1)

        connect(cluster).compact(connect(cluster).put(b"probe", b"x"))
        cluster.restart()
        assert connect(cluster).read_keys().keys() == {*old.keys[revision], b"probe"}
        assert connect(cluster).read_keys()[b"probe"].mod_revision == revision + 1
        cluster.close()


@needs("releases")
def test_warns_about_missing_leases_and_can_remove_them(
    history_of_etcd_3_5: ClusterHistory, restore_cluster: RestoreCluster, scratch: Path
) -> None:
    old = history_of_etcd_3_5
    assert old.keys[old.leased_at][b"/app/leased"].lease == old.revoked
    put = ("put", "/app/leased", "new", "--ignore-lease")

    database = dcos_etcd.restore(old.db, data_dir=scratch / "m", revision=old.leased_at).data_dir / "member/snap/db"
    lose_lease(database, old.revoked)

    cluster, report = restore_cluster("3.7", database, skip_hash_check=True, bump_revision=0)

    [warning] = [warning for warning in report.warnings if "missing leases" in warning]
    assert warning.startswith("1 live keys refer to missing leases. They never expire")
    assert all(word in warning for word in ("--ignore-lease", "crashes every member", "bump_revision=0"))
    [member] = cluster.members
    with pytest.raises(CommandFailedError):
        cluster.etcdctl(*put)
    wait_until_stopped(member)
    assert "unexpected error from lease Attach" in member.log.read_text()
    cluster.close()

    cluster, report = restore_cluster("3.7", database, skip_hash_check=True, bump_revision=None)
    assert any("whose lease is missing" in change for change in report.changes), report.changes
    cluster.etcdctl(*put)
    assert connect(cluster).read_keys()[b"/app/leased"].value == b"new"


@needs("releases")
def test_rejects_compacted_and_future_revisions(history_of_etcd_3_5: ClusterHistory, scratch: Path) -> None:
    old = history_of_etcd_3_5

    with pytest.raises(dcos_etcd.CompactedError, match="required revision has been compacted") as compacted:
        dcos_etcd.restore(old.archive, data_dir=scratch / "m", revision=old.compacted - 1)
    with pytest.raises(dcos_etcd.FutureRevisionError, match="required revision is a future revision") as future:
        dcos_etcd.restore(old.archive, data_dir=scratch / "m", revision=old.last + 1, dry_run=True)

    assert (compacted.value.revision, compacted.value.compact_revision) == (old.compacted - 1, old.compacted)
    assert (future.value.revision, future.value.current_revision) == (old.last + 1, old.last)
    assert list(scratch.iterdir()) == []


@needs("releases")
@pytest.mark.parametrize("release_line", LINES)
def test_continues_an_unfinished_compaction(
    release_line: str, source: Callable[[str], SampleSnapshot], restore_cluster: RestoreCluster, scratch: Path
) -> None:
    snapshot = source(release_line)
    for revision in (snapshot.compacted, snapshot.state.revision):
        cluster, _ = restore_cluster(release_line, snapshot.db, start=False, revision=revision)
        cluster.user = ROOT
        meta = bbolt.read_buckets(cluster.members[0].db)[b"meta"]
        assert bbolt.parse_revision(meta[b"finishedCompactRev"]) < bbolt.parse_revision(meta[b"scheduledCompactRev"])
        cluster.start()
        assert connect(cluster).read_revision() == revision
        with pytest.raises(GatewayError, match="required revision has been compacted"):
            connect(cluster).read_keys(snapshot.compacted - 1)
        if revision == snapshot.state.revision:
            assert connect(cluster).read_keys() == snapshot.state.keys
            assert hash_members(cluster, revision) == {(snapshot.hash, snapshot.compacted)}
        cluster.close()

    with pytest.raises(dcos_etcd.CompactedError) as caught:
        dcos_etcd.restore(snapshot.db, data_dir=scratch / "m", revision=snapshot.compacted - 1)
    assert caught.value.compact_revision == snapshot.compacted


@needs("releases")
@pytest.mark.parametrize("release_line", [*LINES, "3.5.1"])
def test_restores_a_prefix_at_an_unfinished_compaction(
    release_line: str, source: Callable[[str], SampleSnapshot], restore_cluster: RestoreCluster
) -> None:
    snapshot = source("3.5")
    options = {"revision": snapshot.compacted, "prefix": "leased/", "disable_auth": True}
    cluster, _ = restore_cluster(release_line, snapshot.db, **options)

    leased = {key: value for key, value in snapshot.state.keys.items() if key.startswith(b"leased/")}
    assert max(value.mod_revision for value in leased.values()) < snapshot.compacted == connect(cluster).read_revision()
    assert connect(cluster).read_keys() == leased
    cluster.etcdctl("put", "probe", "x")
    assert connect(cluster).read_keys()[b"probe"].mod_revision == snapshot.compacted + 1


@needs("releases")
def test_bump_starts_at_the_restored_revision(
    history_of_etcd_3_5: ClusterHistory, restore_cluster: RestoreCluster
) -> None:
    old = history_of_etcd_3_5
    cluster, report = restore_cluster("3.5", old.archive, revision=old.deleted_at, bump_revision=BUMP, prefix="/app/")

    assert report.bumped_revision == connect(cluster).read_revision() == old.deleted_at + BUMP
    expected = {key: value for key, value in old.keys[old.deleted_at].items() if key.startswith(b"/app/")}
    assert {key: value for key, value in connect(cluster).read_keys().items() if key} == expected
    with pytest.raises(GatewayError, match="required revision has been compacted"):
        connect(cluster).read_keys(old.deleted_at)


# Prefixes


@pytest.mark.parametrize("release_line", LINES)
def test_restores_only_selected_prefixes_with_their_history(
    release_line: str, history_of_line: Callable[[str], ClusterHistory], restore_cluster: RestoreCluster
) -> None:
    old = history_of_line(release_line)
    members = 3 if release_line == LINES[-1] else 1
    cluster, report = restore_cluster(
        release_line, old.archive, members, start=False, prefix=["/app/", b"\xff"], exclude_prefix=[b"/app/leased"]
    )
    assert b"/other/" not in b"".join(bbolt.read_buckets(cluster.members[0].db)[b"key"].values())
    cluster.start()

    def select_keys(keys: dict[bytes, Entry]) -> dict[bytes, Entry]:
        return {
            key: value
            for key, value in keys.items()
            if key.startswith((b"/app/", b"\xff")) and not key.startswith(b"/app/leased")
        }

    assert b"\xff\0" in select_keys(old.keys[old.last])
    assert report.rewritten.revision == connect(cluster).read_revision() == old.last
    for revision in range(old.compacted, old.last + 1):
        assert connect(cluster).read_keys(revision) == select_keys(old.keys[revision])
    assert len(hash_members(cluster, old.last)) == 1

    cluster.etcdctl("put", "probe", "x")
    assert connect(cluster).read_keys()[b"probe"].mod_revision == old.last + 1
    cluster.etcdctl("compact", str(old.last), "--physical")
    cluster.restart()
    assert connect(cluster).read_keys().keys() == {*select_keys(old.keys[old.last]), b"probe"}
    assert len(hash_members(cluster, old.last + 1)) == 1
    assert cluster.etcdctl_json("lease", "list")["leases"] != []


@needs("releases")
def test_restores_a_revision_without_changes(
    history_of_etcd_3_5: ClusterHistory, scratch: Path, restore_cluster: RestoreCluster
) -> None:
    old = history_of_etcd_3_5
    cluster, _ = restore_cluster("3.5", old.archive, prefix="/app/")
    dcos_etcd.backup(scratch / "part.tar.gz", **cluster.access)
    gap = old.deleted_at
    assert connect(cluster).read_keys(gap) == connect(cluster).read_keys(gap - 1)

    again, report = restore_cluster("3.5", scratch / "part.tar.gz", revision=gap)

    assert report.rewritten.revision == connect(again).read_revision() == gap
    assert connect(again).read_keys() == connect(cluster).read_keys(gap)


@needs("releases")
@pytest.mark.parametrize(
    "options",
    [
        {"revision": 0},
        {"revision": 1 << 63},
        {"exclude_prefix": b""},
        {"bump_revision": -1},
        {"bump_revision": (1 << 63) - 1},
    ],
    ids=str,
)
def test_rejects_invalid_arguments(history_of_etcd_3_5: ClusterHistory, scratch: Path, options: dict[str, Any]) -> None:
    with pytest.raises(dcos_etcd.InvalidArgumentError):
        dcos_etcd.restore(history_of_etcd_3_5.db, data_dir=scratch / "m", **options)
    assert list(scratch.iterdir()) == []


@pytest.mark.parametrize("prefix", ["", [""], ["/a", ""]], ids=str)
def test_an_empty_prefix_means_all_keys_as_in_every_function(prefix, tmp_path):
    make_snapshot(tmp_path / "etcd.db", {"/a": "1", "b": "2"})

    dcos_etcd.restore(tmp_path / "etcd.db", data_dir=tmp_path / "m", prefix=prefix)

    with pytest.warns(dcos_etcd.SnapshotWarning), dcos_etcd.open(tmp_path / "m") as restored:
        assert list(restored) == [b"/a", b"b"]


# Compaction of the database file


@pytest.mark.parametrize("release_line", LINES)
def test_compact_removes_only_free_pages(
    release_line: str, source: Callable[[str], SampleSnapshot], restore_cluster: RestoreCluster
) -> None:
    snapshot = source(release_line)
    cluster, report = restore_cluster(release_line, snapshot.archive, start=False, compact=True)
    cluster.user = ROOT
    [member] = cluster.members

    size = member.db.stat().st_size
    assert report.rewritten is not None
    assert size == report.rewritten.database_size < report.database_size
    pages = dcos_etcd.verify(member.db, skip_hash_check=True)
    assert pages.pages_free == 0
    before, after = bbolt.read_buckets(snapshot.db), bbolt.read_buckets(member.db)
    kept = {
        name: entries for name, entries in before.items() if name not in {b"alarm", b"members", b"cluster", b"meta"}
    }
    assert {name: after[name] for name in kept} == {**kept, b"members_removed": {}}
    cluster.start()
    assert connect(cluster).read_keys() == snapshot.state.keys
    assert hash_members(cluster, snapshot.state.revision) == {(snapshot.hash, snapshot.compacted)}


@needs("releases")
def test_archive_and_database_file_give_the_same_result(history_of_etcd_3_5: ClusterHistory, scratch: Path) -> None:
    made = []
    for number, path in enumerate((history_of_etcd_3_5.archive, history_of_etcd_3_5.db)):
        target = scratch / str(number)
        dcos_etcd.restore(
            path,
            data_dir=target,
            bump_revision=0,
            revision=history_of_etcd_3_5.leased_at,
            drop_leases=True,
        )
        made.append(buckets := bbolt.read_buckets(target / "member" / "snap" / "db"))
        # The id of the member depends on the bytes of the snapshot, which differ between two backups.
        del buckets[b"members"], buckets[b"meta"][b"confState"]

    assert made[0] == made[1]


# Repairs


@pytest.mark.parametrize("release_line", LINES)
def test_disables_authentication_and_drops_leases(
    release_line: str, source: Callable[[str], SampleSnapshot], restore_cluster: RestoreCluster
) -> None:
    snapshot = source(release_line)
    cluster, report = restore_cluster(release_line, snapshot.archive, disable_auth=True, drop_leases=True)
    leases = len(snapshot.state.leases)
    assert "disable authentication (users and roles stay)" in report.steps
    assert any(step.startswith(f"drop all leases (leases: {leases}, ") for step in report.steps)
    assert not any("authentication" in warning for warning in report.warnings)

    assert connect(cluster).list_alarms() == set()
    assert cluster.etcdctl_json("lease", "list").get("leases", []) == []
    assert connect(cluster).read_keys() == {key: value._replace(lease=0) for key, value in snapshot.state.keys.items()}
    assert set(cluster.etcdctl_json("user", "list")["users"]) == set(snapshot.state.users)
    cluster.etcdctl("put", "probe", "x")
    cluster.etcdctl("auth", "enable")
    with pytest.raises(CommandFailedError, match="user name is empty"):
        cluster.etcdctl("get", "probe")
    cluster.user = ROOT
    assert cluster.etcdctl("get", "/calico/versioned", "--print-value-only", user=ALICE) == "version 2\n"


@needs("releases")
def test_disables_auth_without_new_database(source: Callable[[str], SampleSnapshot], scratch: Path) -> None:
    snapshot = source("3.5")
    report = dcos_etcd.restore(snapshot.db, data_dir=scratch / "m", disable_auth=True)

    assert report.rewritten is None
    after = bbolt.read_buckets(scratch / "m" / "member" / "snap" / "db")
    assert after[b"alarm"] == {}
    assert after[b"auth"][b"authEnabled"] == b"\0"
    assert after[b"authUsers"] == bbolt.read_buckets(snapshot.db)[b"authUsers"]


# Dry runs


@needs("releases")
def test_dry_run_reports_the_same_as_the_restore(history_of_etcd_3_5: ClusterHistory, scratch: Path) -> None:
    options: dict[str, Any] = {
        "data_dir": scratch / "m",
        "revision": history_of_etcd_3_5.deleted_at,
        "prefix": "/app/",
        "drop_leases": True,
        "bump_revision": 1_000_000_000,
    }
    planned = dcos_etcd.restore(history_of_etcd_3_5.archive, **options, dry_run=True)
    assert list(scratch.iterdir()) == []

    done = dcos_etcd.restore(history_of_etcd_3_5.archive, **options)

    assert dataclasses.replace(planned, dry_run=False) == done
    assert done.rewritten is not None
    assert (scratch / "m" / "member" / "snap" / "db").stat().st_size == done.rewritten.database_size
