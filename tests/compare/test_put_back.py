"""Tests of `put_back`: it writes keys of a snapshot to a running cluster without overwriting newer changes."""

from __future__ import annotations

import json
import random
import subprocess
from pathlib import Path

import pytest

import dcos_etcd
from dcos_etcd import (
    AccessDeniedError,
    CorruptSnapshotError,
    InvalidArgumentError,
    NoEndpointAvailableError,
    Progress,
    PutBackConflict,
    PutBackStoppedError,
    RequestRefusedError,
)
from dcos_etcd.testing import Cluster, ClusterFactory, make_snapshot
from support.command_line import call_main, cluster_flags, environment, run
from support.etcd.diagnosing import LONG_TIMEOUTS
from support.etcd.flags import QUICK_START
from support.etcd.gateway import Gateway, connect, delete_op, open_connection, put_op
from support.etcd.lost_leases import lose_lease
from support.etcd.releases import each_line, oldest_and_newest
from support.etcd.sample_cluster import CAROL, add_user_carol
from support.faults.faulty_servers import InterceptingProxy
from support.waiting import count_requests, repeat_until


def read_values(cluster: Cluster) -> dict[str, str]:
    return {key.decode(): entry.value.decode() for key, entry in connect(cluster).read_keys().items()}


def back_up_cluster(cluster: Cluster, tmp_path: Path) -> Path:
    path = tmp_path / "saved.tar.gz"
    dcos_etcd.backup(path, **cluster.access)
    return path


@each_line
def test_writes_only_lost_and_changed_keys(etcd_cluster: ClusterFactory, tmp_path: Path) -> None:
    with etcd_cluster(1, extra_args=QUICK_START) as cluster:
        for key in ("/a/gone", "/a/changed", "/a/same", "/b/gone"):
            cluster.etcdctl("put", key, "old")
        archive = back_up_cluster(cluster, tmp_path)
        cluster.etcdctl("del", "/a/gone")
        cluster.etcdctl("del", "/b/gone")
        cluster.etcdctl("put", "/a/changed", "new")
        cluster.etcdctl("put", "/a/extra", "new")
        before = connect(cluster).read_revision()
        plan = dcos_etcd.plan_put_back(archive, prefix="/a/", **cluster.access)
        assert [(change.action, change.key, change.size) for change in plan] == [
            ("update", b"/a/changed", 3),
            ("create", b"/a/gone", 3),
        ]
        assert (plan.counts.unchanged, plan.counts.extra, plan.cluster_revision) == (1, 1, before)
        assert connect(cluster).read_revision() == before

        report = plan.apply()
        assert (report.created, report.updated, report.deleted, report.transactions) == (1, 1, 0, 1)
        assert read_values(cluster) == {"/a/changed": "old", "/a/extra": "new", "/a/gone": "old", "/a/same": "old"}
        assert connect(cluster).read_revision() == before + 1

        again = dcos_etcd.put_back(archive, prefix="/a/", **cluster.access)
        assert (again.created, again.updated, again.transactions, again.planned.unchanged) == (0, 0, 0, 3)
        assert connect(cluster).read_revision() == before + 1

        report = dcos_etcd.put_back(archive, prefix="", delete_extra=True, **cluster.access)
        assert (report.created, report.deleted) == (1, 1)
        assert read_values(cluster) == {"/a/changed": "old", "/a/gone": "old", "/a/same": "old", "/b/gone": "old"}


def test_writes_keys_of_an_old_revision(etcd_state: Cluster, tmp_path: Path) -> None:
    etcd_state.etcdctl("put", "/a/1", "first")
    then = connect(etcd_state).read_revision()
    etcd_state.etcdctl("put", "/a/1", "second")
    with dcos_etcd.open(back_up_cluster(etcd_state, tmp_path)) as snapshot:
        plan = dcos_etcd.plan_put_back(snapshot.at_revision(then), prefix="/a/", **etcd_state.access)
    assert (len(plan), plan.revision) == (1, then)
    plan.apply()
    assert read_values(etcd_state) == {"/a/1": "first"}


@oldest_and_newest
def test_skips_keys_that_another_client_changed(etcd_cluster: ClusterFactory, tmp_path: Path) -> None:
    with etcd_cluster(1, extra_args=QUICK_START) as cluster:
        gateway = connect(cluster)
        gateway.transact([put_op(b"/a/%d" % number, b"old") for number in range(6)])
        archive = back_up_cluster(cluster, tmp_path)
        gateway.transact(
            [
                delete_op(b"/a/0"),
                delete_op(b"/a/1"),
                delete_op(b"/a/4"),
                put_op(b"/a/2", b"new"),
                put_op(b"/a/3", b"new"),
            ]
        )
        seen = gateway.put(b"/a/extra", b"x") - 1
        plan = dcos_etcd.plan_put_back(archive, prefix="/a/", delete_extra=True, **cluster.access)
        gateway.put(b"/a/0", b"mine")
        gateway.transact([delete_op(b"/a/2")])
        gateway.put(b"/a/3", b"old")
        gateway.put(b"/a/extra", b"y")

        report = plan.apply()
        assert report.conflicts == (
            PutBackConflict(key=b"/a/0", action="create", planned=0, found=seen + 2),
            PutBackConflict(key=b"/a/2", action="update", planned=seen, found=0),
            PutBackConflict(key=b"/a/extra", action="delete", planned=seen + 1, found=seen + 5),
        )
        assert (report.created, report.updated, report.deleted, report.already_correct) == (2, 0, 0, 1)
        assert read_values(cluster) == {
            "/a/0": "mine",
            "/a/1": "old",
            "/a/3": "old",
            "/a/4": "old",
            "/a/5": "old",
            "/a/extra": "y",
        }


def test_transactions_respect_the_limits_of_etcd(etcd_cluster: ClusterFactory, tmp_path: Path) -> None:
    with etcd_cluster(1, extra_args=QUICK_START) as cluster:
        gateway = connect(cluster)
        for number in range(6):
            gateway.put(b"/a/%d" % number, bytes([number]) * 1_400_000)
        gateway.transact([put_op(b"/b/%03d" % number, b"x") for number in range(100)])
        archive = back_up_cluster(cluster, tmp_path)
        gateway.transact([delete_op(b"/", b"0")])
        report = dcos_etcd.put_back(archive, prefix="/", **cluster.access)
        assert (report.created, report.transactions) == (106, 7)
        assert dcos_etcd.compare(
            archive, cluster.endpoints, ignore_rewritten=True, only_keys=True, **LONG_TIMEOUTS
        ).equal
    with etcd_cluster(1, extra_args=[*QUICK_START, "--max-txn-ops=16"]) as narrow:
        report = dcos_etcd.put_back(archive, prefix="/b/", **narrow.access)
        assert (report.created, len(read_values(narrow))) == (100, 100)


@oldest_and_newest
def test_reports_too_large_keys_and_writes_the_others(etcd_cluster: ClusterFactory, tmp_path: Path) -> None:
    snapshot = tmp_path / "etcd.db"
    large = {"/a/05x": b"x" * 800_000, "/a/06x": b"x" * 150_000}
    make_snapshot(snapshot, {**{f"/a/{number:02}": b"v" * 60_000 for number in range(40)}, **large})
    with etcd_cluster(1, extra_args=[*QUICK_START, "--max-request-bytes=100000"]) as cluster:
        for planned in (42, 2):
            with pytest.raises(PutBackStoppedError) as stopped:
                dcos_etcd.put_back(snapshot, prefix="/a/", **cluster.access)
            assert (stopped.value.completed_changes, stopped.value.planned_changes) == (planned - 2, planned)
            assert isinstance(stopped.value.__cause__, RequestRefusedError)
            assert 'key b"/a/05x" with a value of 800 kB and 1 more keys' in str(stopped.value)
        found = dcos_etcd.compare(cluster.endpoints, snapshot, only_keys=True, **LONG_TIMEOUTS)
        assert [(one.key, one.change) for one in found.keys if one.change != "rewritten"] == [
            (b"/a/05x", "added"),
            (b"/a/06x", "added"),
        ]


@oldest_and_newest
def test_stopped_run_reports_skipped_keys(etcd_cluster: ClusterFactory, tmp_path: Path) -> None:
    """The error names the skipped keys, because the next run can't detect that another client changed them."""
    snapshot = tmp_path / "etcd.tar.zst"
    make_snapshot(snapshot, {"/a/1": b"old", "/a/2": b"old", "/a/3": b"x" * 800_000})
    with etcd_cluster(1, extra_args=[*QUICK_START, "--max-request-bytes=100000"]) as cluster:
        plan = dcos_etcd.plan_put_back(snapshot, prefix="/a/", **cluster.access)
        cluster.etcdctl("put", "/a/1", "mine")
        with pytest.raises(PutBackStoppedError, match="1 key was skipped because another client changed it") as stopped:
            plan.apply()
        assert (stopped.value.completed_changes, stopped.value.conflicts) == (1, (b"/a/1",))
        assert plan.report is not None
        assert [(one.key, one.planned) for one in plan.report.conflicts] == [(b"/a/1", 0)]
        assert read_values(cluster) == {"/a/1": "mine", "/a/2": "old"}


@oldest_and_newest
def test_removes_missing_leases_from_keys(etcd_cluster: ClusterFactory, tmp_path: Path) -> None:
    """A put with `ignore_lease` to a key with a missing lease crashes etcd, and it crashes again at each restart."""
    with etcd_cluster(1, extra_args=QUICK_START) as source:
        lease = source.etcdctl_json("lease", "grant", "3600")["ID"]
        source.etcdctl("put", "/a/gone", "then", f"--lease={lease:x}")
        then = connect(source).read_revision()
        source.etcdctl("lease", "revoke", f"{lease:x}")
        for key in ("/a/gone", "/a/leased", "/a/plain"):
            source.etcdctl("put", key, "now")
        archive = back_up_cluster(source, tmp_path)
    cluster = etcd_cluster(1, binaries=source.binaries, extra_args=QUICK_START)
    restored = dcos_etcd.restore(archive, revision=then, **cluster.members[0].restore_arguments)
    lease = lose_lease(restored.data_dir / "member/snap/db", lease)
    with cluster:
        [there] = cluster.etcdctl_json("get", "/a/gone")["kvs"]
        assert there["lease"] == lease
        held = cluster.etcdctl_json("lease", "grant", "3600")["ID"]
        cluster.etcdctl("put", "/a/leased", "then", f"--lease={held:x}")
        cluster.etcdctl("put", "/a/plain", "then")

        report = dcos_etcd.put_back(archive, prefix="/a/", **cluster.access)
        assert (report.updated, report.lost_lease, report.conflicts) == (3, 1, ())
        assert "the leases of 1 keys no longer exist" in report.warnings[-1]
        cluster.members[0].kill()
        cluster.members[0].start()
        rows = cluster.etcdctl_json("get", "--prefix", "/a/")["kvs"]
        assert [row.get("lease", 0) for row in rows] == [0, held, 0]
        assert read_values(cluster) == {"/a/gone": "now", "/a/leased": "now", "/a/plain": "now"}


def test_keeps_leases_of_the_cluster(etcd_state: Cluster, tmp_path: Path) -> None:
    gateway = connect(etcd_state)
    lease = gateway.grant_lease(3600)
    gateway.transact([put_op(b"/a/there", b"old", lease), put_op(b"/a/gone", b"old", lease)])
    archive = back_up_cluster(etcd_state, tmp_path)
    gateway.transact([delete_op(b"/a/gone"), put_op(b"/a/there", b"new", lease)])
    report = dcos_etcd.put_back(archive, prefix="/a/", **etcd_state.access)

    assert (report.planned.leased, report.warnings) == (0, ())
    gone, there = gateway.range(b"/a/", b"/a0")
    assert (gone.value, gone.lease, there.value, there.lease) == (b"old", lease, b"old", lease)


def test_full_database_stops_the_run(etcd_cluster: ClusterFactory, tmp_path: Path) -> None:
    archive = tmp_path / "etcd.tar.zst"
    make_snapshot(archive, {f"/a/{number:02}": random.Random(number).randbytes(1_000_000) for number in range(12)})
    # etcd updates the used space when it commits to the database, which it does here after each write.
    with etcd_cluster(
        1, extra_args=[*QUICK_START, "--quota-backend-bytes=5000000", "--backend-batch-limit=1"]
    ) as small:
        with pytest.raises(PutBackStoppedError, match="run the command again") as stopped:
            dcos_etcd.put_back(archive, prefix="/a/", **small.access)
        assert isinstance(stopped.value.__cause__, RequestRefusedError)
        assert "space exceeded: the database has reached its --quota-backend-bytes" in str(stopped.value)
        diagnosis = call_main("diagnostic", *cluster_flags(small.access))
        assert "'dcos-etcdctl diagnostic'" in str(stopped.value)
        assert "dcos-etcdctl defrag " in diagnosis.stdout
        assert stopped.value.planned_changes == 12
        there = small.etcdctl("get", "--prefix", "--keys-only", "/a/").split()
        # etcd executes the write that exceeds the quota, but reports an error. Later writes only fail.
        assert len(there) - stopped.value.completed_changes in {0, 1}
        assert stopped.value.completed_changes > 0


@pytest.mark.etcd(extra_args=QUICK_START)
def test_fails_without_a_quorum_or_a_server(etcd: Cluster, tmp_path: Path) -> None:
    archive = tmp_path / "etcd.tar.zst"
    make_snapshot(archive, {"/a/1": "old"})
    plan = dcos_etcd.plan_put_back(archive, prefix="/a/", **etcd.access)
    etcd.etcdctl("member", "add", "never-started", "--peer-urls=http://127.0.0.1:1")

    def read_error() -> str:
        with pytest.raises(NoEndpointAvailableError) as caught:
            dcos_etcd.put_back(archive, prefix="/a/", **{**etcd.access, "command_timeout": 0.5})
        return str(caught.value)

    # On a busy machine, an earlier request can reach the timeout.
    repeat_until(
        read_error, lambda error: "no answer to a linearizable read within 0.5 s" in error or "no leader" in error
    )
    etcd.members[0].kill()
    with pytest.raises(NoEndpointAvailableError, match="refused"):
        plan.apply()


def test_needs_only_a_role_for_the_prefix(etcd_cluster: ClusterFactory, tmp_path: Path) -> None:
    with etcd_cluster(1, tls=True, auth=True, extra_args=QUICK_START) as cluster:
        cluster.etcdctl("put", "/a/1", "old")
        add_user_carol(cluster, "readwrite")
        archive = back_up_cluster(cluster, tmp_path)
        cluster.etcdctl("del", "/a/1")
        with pytest.raises(AccessDeniedError):
            dcos_etcd.put_back(archive, prefix="/b/", **{**cluster.access, "user": CAROL})
        report = dcos_etcd.put_back(archive, prefix="/a/", **{**cluster.access, "user": CAROL})
        assert (report.created, read_values(cluster)) == (1, {"/a/1": "old"})


def test_renews_an_expired_token(etcd_cluster: ClusterFactory, tmp_path: Path) -> None:
    archive = tmp_path / "etcd.tar.zst"
    make_snapshot(archive, {f"/a/{number:04}": b"v" for number in range(300)})
    with etcd_cluster(1, auth=True, extra_args=QUICK_START) as cluster:
        logins: list[int] = []

        def delete_tokens(progress: Progress) -> None:
            if progress.stage == "write" and not logins:
                # etcd deletes all tokens here, as it deletes a token that has expired.
                connect(cluster).call("auth/disable")
                Gateway(open_connection(cluster.endpoints[0])).call("auth/enable")
                logins.append(count_requests(cluster.members[0], "Authenticate"))

        plan = dcos_etcd.plan_put_back(archive, prefix="/a/", **cluster.access)
        report = plan.apply(progress=delete_tokens)
        assert (report.created, report.transactions) == (300, 3)
        assert count_requests(cluster.members[0], "Authenticate") == logins[0] + 1


def test_rejects_a_snapshot_with_a_wrong_hash(etcd_state: Cluster, tmp_path: Path) -> None:
    """Damaged values can look valid, so only the hash shows the damage."""
    etcd_state.etcdctl("put", "/a/1", "replicas=3")
    etcd_state.etcdctl("snapshot", "save", str(tmp_path / "saved.db"))
    content = (tmp_path / "saved.db").read_bytes()
    (tmp_path / "damaged.db").write_bytes(content.replace(b"replicas=3", b"replicas=9"))
    with pytest.raises(CorruptSnapshotError) as damaged:
        dcos_etcd.put_back(tmp_path / "damaged.db", prefix="/a/", **etcd_state.access)
    assert [defect.code for defect in damaged.value.defects] == ["hash-mismatch"]
    assert read_values(etcd_state) == {"/a/1": "replicas=3"}
    assert dcos_etcd.put_back(tmp_path / "saved.db", prefix="/a/", **etcd_state.access).planned.unchanged == 1
    refused = run_put_back(etcd_state, tmp_path / "damaged.db", "--yes")
    assert (refused.returncode, "sha256" in refused.stderr) == (1, True)
    assert run_put_back(etcd_state, tmp_path / "damaged.db", "--yes", "--skip-hash-check").returncode == 0
    assert read_values(etcd_state) == {"/a/1": "replicas=9"}


def test_reports_a_compaction_during_the_read(etcd_state: Cluster, tmp_path: Path) -> None:
    archive = tmp_path / "etcd.tar.zst"
    make_snapshot(archive, {"/a/1": b"old"})
    gateway = connect(etcd_state)
    then = gateway.transact([put_op(b"/a/%03d" % number, b"new") for number in range(100)])

    def compact_cluster(number: int) -> None:
        # The first two requests read the current revision, and the others read keys.
        if number == 3:
            gateway.compact(gateway.put(b"/b", b""))

    with (
        InterceptingProxy(etcd_state.endpoints[0], b"/a/", compact_cluster) as proxy,
        pytest.raises(
            RequestRefusedError,
            match=f"compacted to revision {then + 1} while its keys were read at revision {then}: run",
        ),
    ):
        dcos_etcd.plan_put_back(archive, proxy.url, prefix="/a/", **LONG_TIMEOUTS)


def test_plan_rejects_another_cluster(etcd_cluster: ClusterFactory, etcd_state: Cluster, tmp_path: Path) -> None:
    etcd_state.etcdctl("put", "/a/1", "old")
    archive = back_up_cluster(etcd_state, tmp_path)
    with etcd_cluster(1, token="another", extra_args=QUICK_START) as other:
        endpoints = [*other.endpoints, *etcd_state.endpoints]
        plan = dcos_etcd.plan_put_back(archive, endpoints, prefix="/a/", **LONG_TIMEOUTS)
        other.members[0].kill()
        with pytest.raises(InvalidArgumentError, match="belongs to cluster"):
            plan.apply()


def run_put_back(
    cluster: Cluster, archive: Path, *flags: str, stdin: int | None = None
) -> subprocess.CompletedProcess[str]:
    arguments = ("put-back", str(archive), "--prefix=/a/", *flags, *cluster_flags(cluster.access))
    return call_main(*arguments) if stdin is None else run(*arguments, env=environment(), stdin=stdin)


def test_command_line_writes_only_with_yes(etcd_state: Cluster, tmp_path: Path) -> None:
    etcd_state.etcdctl("put", "/a/1", "old")
    archive = back_up_cluster(etcd_state, tmp_path)
    etcd_state.etcdctl("del", "/a/1")
    without_yes = run_put_back(etcd_state, archive, stdin=subprocess.DEVNULL)
    assert (without_yes.returncode, without_yes.stdout) == (2, "")
    assert "--yes" in without_yes.stderr
    assert call_main("put-back", archive, "--yes").returncode == 2

    preview = run_put_back(etcd_state, archive, "--dry-run")
    assert (preview.returncode, preview.stderr) == (0, "")
    assert preview.stdout.splitlines()[1] == "create            3  /a/1"
    rows = [
        json.loads(line) for line in run_put_back(etcd_state, archive, "--dry-run", "-w", "json").stdout.splitlines()
    ]
    assert rows[0] == {"action": "create", "key": "/a/1", "size": 3, "mod_revision": 0}
    assert (rows[1]["plan"]["create"], len(rows), read_values(etcd_state)) == (1, 2, {})

    done = run_put_back(etcd_state, archive, "--yes", "-w", "json")
    assert done.returncode == 0
    assert json.loads(done.stdout.splitlines()[-1])["summary"]["created"] == 1
    assert read_values(etcd_state) == {"/a/1": "old"}
    again = run_put_back(etcd_state, archive, "--yes")
    assert (again.returncode, "created" in again.stdout) == (0, False)


def test_command_line_deletes_keys_only_with_delete_extra(etcd_state: Cluster, tmp_path: Path) -> None:
    archive = back_up_cluster(etcd_state, tmp_path)
    etcd_state.etcdctl("put", "/a/extra", "new")
    assert run_put_back(etcd_state, archive, "--yes", "--accept=prefix-unmatched").returncode == 0
    assert read_values(etcd_state) == {"/a/extra": "new"}
    quiet = run_put_back(etcd_state, archive, "--yes", "--delete-extra", "--quiet")
    assert (quiet.returncode, quiet.stdout, quiet.stderr) == (0, "", "")
    assert read_values(etcd_state) == {}


def test_missing_creates_keys_and_changes_no_value(etcd_state: Cluster, tmp_path: Path) -> None:
    saved = tmp_path / "saved.db"
    make_snapshot(saved, {"/gone": "old", "/changed": "old"})
    etcd_state.put("/changed", "new")

    done = run("put-back", saved, "--prefix", "", "--missing", "--yes", *cluster_flags(etcd_state.access))

    assert (done.returncode, read_values(etcd_state)) == (0, {"/gone": "old", "/changed": "new"})
