"""Tests of `compare` and `dcos-etcdctl diff` with snapshots, revisions and clusters."""

from __future__ import annotations

import json
import random
import subprocess
import sys
from collections.abc import Iterable
from pathlib import Path
from typing import Any

import pytest

import dcos_etcd
from dcos_etcd import (
    AccessDeniedError,
    CompactedError,
    Entry,
    FutureRevisionError,
    InvalidArgumentError,
    KeyDifference,
    NoEndpointAvailableError,
)
from dcos_etcd.testing import Cluster, ClusterFactory, RestoredFactory, SnapshotFactory, make_snapshot
from support.command_line import call_main, cluster_flags, environment, run
from support.etcd.diagnosing import LONG_TIMEOUTS
from support.etcd.flags import QUICK_START
from support.etcd.gateway import Gateway, connect, delete_op, put_op
from support.etcd.releases import each_line, oldest_and_newest
from support.etcd.sample_cluster import CAROL, add_user_carol, wait_for_versions

pytestmark = pytest.mark.etcd(extra_args=QUICK_START)

KeySpace = dict[bytes, Entry]


def expected_changes(a: KeySpace, b: KeySpace) -> dict[bytes, str]:
    """Returns the kind of change of each key that differs."""
    found = {}
    for key in a.keys() | b.keys():
        before, after = a.get(key), b.get(key)
        if before is None:
            found[key] = "added"
        elif after is None:
            found[key] = "removed"
        elif before.value != after.value:
            found[key] = "value"
        elif before.lease != after.lease:
            found[key] = "lease"
        elif before != after:
            found[key] = "rewritten"
    return found


def assert_differences(actual: Iterable[KeyDifference], a: KeySpace, b: KeySpace, *, values: bool) -> None:
    """Checks that `actual` has every difference in key order, with complete entries of both sides."""
    differences = [*actual]
    assert [difference.key for difference in differences] == sorted(difference.key for difference in differences)
    assert {difference.key: difference.change for difference in differences} == expected_changes(a, b)
    for difference in differences:
        for entry, size, space in ((difference.a, difference.size_a, a), (difference.b, difference.size_b, b)):
            whole = space.get(difference.key)
            assert size == (None if whole is None else len(whole.value))
            assert entry == (whole if values or whole is None else whole._replace(value=b""))


def write_random_changes(gateway: Gateway, rng: random.Random, leases: list[int], keys: int = 40) -> None:
    """Writes 1 to 29 random puts and deletions."""
    for _ in range(rng.randrange(1, 30)):
        number = rng.randrange(keys)
        key = b"k%d\xff" % number if number % 7 == 0 else b"/k/%d" % number
        if rng.random() < 0.25:
            gateway.transact([delete_op(key)])
        else:
            gateway.transact([put_op(key, rng.choice((b"", b"x", b"y" * 5000)), rng.choice(leases))])


@each_line
def test_finds_all_differences_of_random_changes(etcd_cluster: ClusterFactory, tmp_path: Path) -> None:
    with etcd_cluster(1) as cluster:
        rng = random.Random(cluster.binaries.version)
        gateway = connect(cluster)
        leases = [0, *(gateway.grant_lease(3600) for _ in range(2))]
        archives: list[tuple[Path, int]] = []
        for number in range(3):
            write_random_changes(gateway, rng, leases)
            path = tmp_path / f"{number}{rng.choice(('.tar.gz', '.tar.zst'))}"
            dcos_etcd.backup(path, **cluster.access)
            with dcos_etcd.open(path) as snapshot:
                archives.append((path, snapshot.revision))
        newest = archives[-1][1]
        spaces = {revision: gateway.read_keys(revision) for revision in range(2, newest + 1)}

        for _ in range(6):
            (a, at_a), (b, at_b) = rng.choice(archives), rng.choice(archives)
            old_a, old_b = rng.randrange(2, at_a + 1), rng.randrange(2, at_b + 1)
            values = rng.random() < 0.5
            found = dcos_etcd.compare(a, b, revision_a=old_a, revision_b=old_b, values=values)
            assert_differences(found.keys, spaces[old_a], spaces[old_b], values=values)
            assert (found.revision_a, found.revision_b) == (old_a, old_b)
            assert found.equal is (not expected_changes(spaces[old_a], spaces[old_b]))
            live = dcos_etcd.compare(a, cluster.endpoints, revision_b=old_b, values=values, **LONG_TIMEOUTS)
            assert_differences(live.keys, spaces[at_a], spaces[old_b], values=values)
            back = dcos_etcd.compare(cluster.endpoints[0], b, prefix="/k/1", only_keys=True, **LONG_TIMEOUTS)
            narrowed = [
                {key: entry for key, entry in spaces[at].items() if key.startswith(b"/k/1")} for at in (newest, at_b)
            ]
            assert_differences(back.keys, narrowed[0], narrowed[1], values=False)
            assert (back.counts.keys_a, back.counts.keys_b) == (len(narrowed[0]), len(narrowed[1]))


def credentials(cluster: Cluster) -> dict[str, Any]:
    """Returns `Cluster.access` without the endpoints."""
    return {name: value for name, value in cluster.access.items() if name != "endpoints"}


@oldest_and_newest
def test_compares_leases_users_and_roles(etcd_cluster: ClusterFactory, tmp_path: Path) -> None:
    with etcd_cluster(1, auth=True) as cluster:
        wait_for_versions(cluster)
        cluster.etcdctl("put", "k", "v")
        cluster.etcdctl("role", "add", "watcher")
        before, after = tmp_path / "before.tar.gz", tmp_path / "after.db.tar.zst"
        dcos_etcd.backup(before, **cluster.access)
        unchanged = dcos_etcd.compare(before, cluster.endpoints, **credentials(cluster))
        assert (unchanged.equal, bool(unchanged)) == (True, True), unchanged
        assert {"keys", "members", "leases", "users", "roles", "alarms"} <= {*unchanged.compared}

        cluster.etcdctl("lease", "grant", "600")
        cluster.etcdctl("user", "add", "carol:secret")
        cluster.etcdctl("user", "grant-role", "carol", "watcher")
        cluster.etcdctl("role", "grant-permission", "watcher", "read", "/a/", "/a0")
        dcos_etcd.backup(after, **cluster.access)
        between_files = dcos_etcd.compare(before, after)
        with_cluster = dcos_etcd.compare(before, cluster.endpoints, **credentials(cluster))
        assert dcos_etcd.compare(after, cluster.endpoints, **credentials(cluster)).equal
        only_keys = dcos_etcd.compare(before, after, only_keys=True)
        [granted] = cluster.etcdctl_json("lease", "list")["leases"]

    for found in (between_files, with_cluster):
        assert not found.equal
        assert not found.keys
        named = {(one.part, one.name): (one.a, one.b) for one in found.state}
        [lease] = [name for part, name in named if part == "leases"]
        assert named["leases", lease][0] is None
        assert getattr(named["leases", lease][1], "ttl", None) == 600
        assert getattr(named["users", "carol"][1], "roles", None) == ("watcher",)
        old, new = named["roles", "watcher"]
        assert isinstance(old, dcos_etcd.Role)
        assert isinstance(new, dcos_etcd.Role)
        assert (old.permissions, [one.range_end for one in new.permissions]) == ((), [b"/a0"])
        assert {part for part, _ in named} == {"leases", "users", "roles"}
    assert (only_keys.equal, only_keys.state, only_keys.compared) == (True, (), ("keys",))
    table, as_json = (call_main("diff", before, after, "-w", form).stdout for form in ("table", "json"))
    assert ["leases", f"{granted['id']:x}", "-", '{"ttl":600}'] in [line.split() for line in table.splitlines()]
    [lease_row] = [row for row in map(json.loads, as_json.splitlines()) if row.get("part") == "leases"]
    assert lease_row == {
        "part": "leases",
        "name": f"{granted['id']:x}",
        "a": None,
        "b": {"id": granted["id"], "ttl": 600},
    }


@pytest.mark.etcd(version="3.5.1")
def test_ignores_client_urls_that_the_database_does_not_contain(etcd_cluster: ClusterFactory, tmp_path: Path) -> None:
    archive = tmp_path / "a.tar.gz"
    with etcd_cluster(1) as cluster:
        wait_for_versions(cluster)
        dcos_etcd.backup(archive, **cluster.access)
        found = dcos_etcd.compare(archive, cluster.endpoints, **LONG_TIMEOUTS)
        cluster.etcdctl("member", "add", "other", "--peer-urls=http://127.0.0.1:1", "--learner")
        added = dcos_etcd.compare(archive, cluster.endpoints, **LONG_TIMEOUTS)
    with dcos_etcd.open(archive) as snapshot:
        assert [member.client_urls for member in snapshot.members] == [()]

    assert (found.equal, found.state) == (True, ())
    assert [(one.part, one.a) for one in added.state] == [("members", None)]


@pytest.fixture(scope="module")
def snapshots(tmp_path_factory: pytest.TempPathFactory) -> dict[str, Any]:
    """Snapshots of one cluster before and after one change of each kind, and errors for unavailable revisions."""
    directory = tmp_path_factory.mktemp("pair")
    with Cluster(1, directory=directory / "cluster", extra_args=QUICK_START) as cluster:
        wait_for_versions(cluster)
        gateway = connect(cluster)
        lease = gateway.grant_lease(3600)
        for key in (b"gone", b"leased", b"same", b"touched", b"\xff\n", b"value"):
            gateway.put(key, b"old")
        old = gateway.put(b"last", b"")
        dcos_etcd.backup(directory / "a.tar.gz", **cluster.access)
        gateway.transact([delete_op(b"gone")])
        gateway.put(b"leased", b"old", lease)
        gateway.put(b"touched", b"old")
        gateway.put(b"\xff\n", b"\xfe")
        gateway.put(b"value", b"new")
        gateway.put(b"added", b"new")
        dcos_etcd.backup(directory / "b.tar.gz", **cluster.access)
        gateway.call("kv/compaction", {"revision": str(int(old) + 1)})
        dcos_etcd.backup(directory / "c.tar.gz", **cluster.access)
        with pytest.raises(CompactedError) as compacted:
            dcos_etcd.compare(directory / "a.tar.gz", cluster.endpoints, revision_b=3, **LONG_TIMEOUTS)
        with pytest.raises(FutureRevisionError) as future:
            dcos_etcd.compare(cluster.endpoints, directory / "a.tar.gz", revision_a=1000, **LONG_TIMEOUTS)
    return {"directory": directory, "old": int(old), "compacted": compacted.value, "future": future.value}


def test_unavailable_revisions_raise_the_same_errors_for_clusters_and_snapshots(snapshots: dict[str, Any]) -> None:
    compacted, future = snapshots["compacted"], snapshots["future"]
    assert (compacted.revision, compacted.compact_revision) == (3, snapshots["old"] + 1)
    assert (future.revision, future.current_revision) == (1000, snapshots["old"] + 6)
    with pytest.raises(CompactedError) as stored:
        dcos_etcd.compare(snapshots["directory"] / "a.tar.gz", snapshots["directory"] / "c.tar.gz", revision_b=3)
    assert (stored.value.revision, stored.value.compact_revision) == (compacted.revision, compacted.compact_revision)


def test_compares_two_revisions_of_one_snapshot(snapshots: dict[str, Any]) -> None:
    with dcos_etcd.open(snapshots["directory"] / "b.tar.gz") as snapshot:
        found = dcos_etcd.compare(snapshot.at_revision(snapshots["old"]), snapshot, ignore_rewritten=True)
        assert not snapshot.closed

    changes = {one.key: one.change for one in found.keys}
    assert changes == {b"gone": "removed", b"leased": "lease", b"\xff\n": "value", b"value": "value", b"added": "added"}
    counts = found.counts
    assert (counts.added, counts.removed, counts.value, counts.lease) == (1, 1, 2, 1)
    assert (counts.rewritten, counts.same, counts.keys_a, counts.keys_b) == (0, 3, 7, 7)
    assert (found.compared, found.has_all_different_keys) == (("keys",), True)


def test_limit_does_not_change_the_counts(snapshots: dict[str, Any]) -> None:
    a, b = snapshots["directory"] / "a.tar.gz", snapshots["directory"] / "b.tar.gz"
    found = dcos_etcd.compare(a, b, limit=2)

    assert [one.key for one in found.keys] == [b"added", b"gone"]
    assert (found.has_all_different_keys, found.counts.value, found.equal) == (False, 2, False)
    with pytest.raises(InvalidArgumentError, match="limit"):
        dcos_etcd.compare(a, b, limit=-1)
    for wrong in (0, 1 << 63):
        with pytest.raises(InvalidArgumentError, match=rf"revision_b: {wrong} is not between 1 and 2\^63 - 1"):
            dcos_etcd.compare(a, b, revision_b=wrong)
    assert dcos_etcd.compare(a, b, limit=(1 << 63) - 1).has_all_different_keys
    assert dcos_etcd.compare(a, b, prefix=bytearray(b"val")).counts.keys_a == 1
    with pytest.raises(InvalidArgumentError, match="neither a path"):
        dcos_etcd.compare(a, 5)  # type: ignore[arg-type]
    with pytest.raises(InvalidArgumentError, match="no such file; for a cluster, pass http://localhost:2379"):
        dcos_etcd.compare(a, "localhost:2379")


def test_explicit_newest_revision_includes_members_and_users(snapshots: dict[str, Any]) -> None:
    a = snapshots["directory"] / "a.tar.gz"

    for side in (a, str(a), dcos_etcd.open(a)):
        found = dcos_etcd.compare(side, a, revision_a=snapshots["old"])
        assert {"members", "leases", "users"} < {*found.compared}
        assert dcos_etcd.compare(a, side, revision_b=snapshots["old"] - 1).compared == ("keys",)


def test_diff_command_prints_differences_and_exits_with_1(snapshots: dict[str, Any]) -> None:
    a, b = snapshots["directory"] / "a.tar.gz", snapshots["directory"] / "b.tar.gz"
    table = call_main("diff", a, b)
    assert (table.returncode, table.stderr) == (1, "")
    lines = table.stdout.splitlines()
    assert lines[0].endswith("  KEY")
    assert [(line.split()[0], line.split()[-1]) for line in lines[1:7]] == [
        ("added", "added"),
        ("removed", "gone"),
        ("lease", "leased"),
        ("rewritten", "touched"),
        ("value", "value"),
        ("value", "base64:/wo="),
    ]
    assert "old" not in table.stdout
    assert lines[-1] == "verdict:     different"
    with_values = call_main("diff", a, b, "--values", "--prefix=value")
    assert with_values.stdout.splitlines()[1:4] == [lines[5], "  - old", "  + new"]

    as_json = call_main("diff", a, b, "-w", "json", "--values")
    *rows, summary = map(json.loads, as_json.stdout.splitlines())
    keys = {row.get("key", row.get("key_base64")): row for row in rows if row["part"] == "keys"}
    assert keys["gone"]["b"] is None
    with dcos_etcd.open(b) as snapshot:
        assert keys["leased"]["b"]["lease"] == snapshot["leased"].lease != 0
    assert (keys["/wo="]["b"]["value_base64"], keys["/wo="]["a"]["value"]) == ("/g==", "old")
    # The lease itself did not change. The key that was attached to it is listed under "keys".
    assert [row["part"] for row in rows if row["part"] != "keys"] == []
    assert (summary["summary"]["equal"], summary["summary"]["keys"]["added"]) == (False, 1)

    same = call_main("diff", a, a)
    assert (same.returncode, same.stdout.splitlines()[-1]) == (0, "verdict:     equal")
    old = str(snapshots["old"])
    assert call_main("diff", b, a, f"--revision-a={old}", "--only-keys").returncode == 0
    assert call_main("diff", a, b, "--prefix=touched", "--ignore-rewritten").returncode == 0


def test_diff_command_exits_with_2_on_errors(snapshots: dict[str, Any], tmp_path: Path) -> None:
    a = snapshots["directory"] / "a.tar.gz"
    for command in (
        ["diff", a, tmp_path / "nothing"],
        ["diff", a, "http://127.0.0.1:1"],
        ["diff", a, a, "--revision-b=10000"],
        ["diff", a, a, "--revision-a=99999999999999999999"],
        ["diff", a, a, "--endpoints=http://127.0.0.1:1"],
    ):
        failed = call_main(*command)
        assert (failed.returncode, failed.stdout) == (2, "")
        assert failed.stderr.startswith("dcos-etcdctl: error: ")


def test_diff_of_two_files_ignores_cluster_variables(snapshots: dict[str, Any]) -> None:
    a = snapshots["directory"] / "a.tar.gz"
    # For a cluster, the first variable asks for a password and the second one is an error.
    for variable, value in (("ETCDCTL_USER", "root"), ("ETCDCTL_CERT", "x.pem")):
        variables = environment(**{variable: value})
        same = run("diff", a, a, env=variables, start_new_session=True)
        assert (same.returncode, same.stderr) == (0, "")
        assert run("diff", a, "http://127.0.0.1:1", env=variables, start_new_session=True).returncode == 2


def test_connects_to_the_cluster_before_reading_files(tmp_path: Path) -> None:
    (tmp_path / "no snapshot").write_bytes(b"x")

    with pytest.raises(NoEndpointAvailableError):
        dcos_etcd.compare(tmp_path / "no snapshot", "http://127.0.0.1:1")


def test_reads_the_cluster_revision_after_indexing_the_file(etcd_cluster: ClusterFactory, tmp_path: Path) -> None:
    make_snapshot(tmp_path / "large.db", {f"/{number}": "" for number in range(5000)})
    with etcd_cluster(1) as cluster:
        gateway = connect(cluster)
        written: list[int] = []

        def put_and_compact(_: object) -> None:
            if not written:
                written.append(gateway.put(b"k", b"v"))
                gateway.call("kv/compaction", {"revision": str(written[0])})

        for a, b in ((cluster.endpoints, tmp_path / "large.db"), (tmp_path / "large.db", cluster.endpoints)):
            written.clear()
            found = dcos_etcd.compare(a, b, progress=put_and_compact, **credentials(cluster))
            assert written[0] in (found.revision_a, found.revision_b)
            newest: dict[str, Any] = {"revision_a" if isinstance(a, list) else "revision_b": written[0]}
            assert "members" in dcos_etcd.compare(a, b, **credentials(cluster) | newest).compared


def test_diff_command_prints_differences_as_it_finds_them(snapshots: dict[str, Any]) -> None:
    a, b = (str(snapshots["directory"] / name) for name in ("a.tar.gz", "b.tar.gz"))
    shell = f"'{sys.executable}' -m dcos_etcd diff '{a}' '{b}' -w json | head -n 1"
    found = subprocess.run(["bash", "-c", shell], capture_output=True, text=True, timeout=60, check=True)

    assert (json.loads(found.stdout)["key"], found.stderr) == ("added", "")


def test_role_with_access_to_a_prefix_can_compare_it(etcd_cluster: ClusterFactory, tmp_path: Path) -> None:
    with etcd_cluster(1, tls=True, auth=True) as cluster:
        cluster.etcdctl("put", "/a/1", "x")
        cluster.etcdctl("put", "/b/1", "x")
        add_user_carol(cluster, "read")
        archive = tmp_path / "a.tar.gz"
        dcos_etcd.backup(archive, **cluster.access)
        cluster.etcdctl("put", "/a/2", "y")
        # Without a user name, etcd would use the name in the client certificate, which is root.
        carol = {**credentials(cluster), "user": CAROL}
        found = dcos_etcd.compare(archive, cluster.endpoints, prefix=b"/a/", **carol)
        assert [(one.key, one.change) for one in found.keys] == [(b"/a/2", "added")]
        with pytest.raises(AccessDeniedError, match="permission denied"):
            dcos_etcd.compare(archive, cluster.endpoints, prefix=b"/b/", **carol)
        flags = [flag for flag in cluster_flags(cluster.access) if not flag.startswith("--endpoints")]
        shown = call_main("diff", archive, cluster.endpoints[0], *flags)
        assert (shown.returncode, "/a/2" in shown.stdout) == (1, True)


@pytest.mark.slow
def test_reads_large_values_in_pages(restored_etcd: RestoredFactory, etcd_snapshot: SnapshotFactory) -> None:
    large = {f"/b/{number:03}": bytes([number]) * 1_000_000 for number in range(70)}
    archive = etcd_snapshot({f"/a/{number:05}": b"" for number in range(9000)} | large)
    cluster = restored_etcd(archive)
    # Only keys, because a new cluster may not have written its storage version yet.
    found = dcos_etcd.compare(archive, cluster.endpoints, only_keys=True, **LONG_TIMEOUTS)
    assert (found.equal, found.counts.same) == (True, 9070)
    assert not dcos_etcd.compare(cluster.endpoints, archive, prefix="/b/069", values=True, **LONG_TIMEOUTS).keys
    cluster.etcdctl("put", "/b/069", "other")
    found = dcos_etcd.compare(archive, cluster.endpoints, prefix="/b/06", values=True, **LONG_TIMEOUTS)
    [changed] = found.keys
    assert changed.a
    assert changed.b
    assert (changed.a.value, changed.b.value) == (bytes([69]) * 1_000_000, b"other")
