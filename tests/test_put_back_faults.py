"""Tests of `put_back` with faults: lost answers, stopped members, missing permissions, and changed roles."""

from __future__ import annotations

import _thread
import json
import signal
import subprocess
import sys
from concurrent.futures import Future
from pathlib import Path

import pytest

import dcos_etcd
from command_line import environment
from conftest import AT_LEAST
from dcos_etcd import AccessDeniedError, NoEndpointAvailableError, Progress, PutBackStoppedError, UnansweredWrites
from dcos_etcd._formats import dump_json
from dcos_etcd.testing import Cluster, ClusterFactory, make_snapshot
from faulty_servers import AnswerLosingProxy, InterceptingProxy
from gateway import connect, put_op
from waiting import wait_until

CAROL = ("carol", "secret")

ANSWER_TIMEOUT = 3
"""Seconds until a lost answer is noticed. A busy machine must answer all other requests in this time."""

MIDDLE = 11
"""The number of a request in the middle of a put-back: the first ones read keys, and each later one writes 128 keys."""


def add_user_carol(cluster: Cluster, permission: str) -> None:
    """Adds a user with one role, for the keys that begin with /a/."""
    cluster.etcdctl("role", "add", "one")
    cluster.etcdctl("role", "grant-permission", "one", "--prefix=true", permission, "/a/")
    cluster.etcdctl("user", "add", ":".join(CAROL))
    cluster.etcdctl("user", "grant-role", CAROL[0], "one")


@pytest.mark.etcd(version=[AT_LEAST["3.5"], "3.7"])
def test_reports_keys_whose_lease_needs_more_permissions(etcd_cluster: ClusterFactory, tmp_path: Path) -> None:
    archive = tmp_path / "etcd.tar.zst"
    names = [b"/a/%03d" % number for number in range(200)]
    make_snapshot(archive, dict.fromkeys(names, b"old"))
    with etcd_cluster(1) as cluster:
        gateway = connect(cluster)
        shared, second, own = (gateway.grant_lease(3600) for _ in range(3))
        leases = {b"/a/003": shared, b"/a/150": shared, b"/a/100": second, b"/a/004": own, b"/a/101": own}
        for first in (0, 100):
            gateway.transact([put_op(name, b"new", leases.get(name, 0)) for name in names[first : first + 100]])
        gateway.transact([put_op(b"/z/1", b"", shared), put_op(b"/z/2", b"", second)])
        cluster.enable_auth()
        add_user_carol(cluster, "readwrite")

        for planned in (200, 3):
            with pytest.raises(PutBackStoppedError) as stopped:
                dcos_etcd.put_back(archive, prefix="/a/", **{**cluster.access, "user": CAROL})
            assert (stopped.value.completed_changes, stopped.value.planned_changes) == (planned - 3, planned)
            assert isinstance(stopped.value.__cause__, AccessDeniedError)
            assert f'key b"/a/003" with lease {shared:x} (the user needs write permission' in str(stopped.value)
            assert "and 2 more keys" in str(stopped.value)
        found = {
            one["key"]: (one["value"], one.get("lease", 0))
            for one in cluster.etcdctl_json("get", "--prefix", "/a/")["kvs"]
        }
        assert len(found) == 200
        left = {key for key, (value, _) in found.items() if value == "bmV3"}
        assert left == {"L2EvMDAz", "L2EvMTAw", "L2EvMTUw"}
        assert sorted(lease for _, lease in found.values() if lease) == sorted(leases.values())

        report = dcos_etcd.put_back(archive, prefix="/a/", **cluster.access)
        assert (report.updated, report.planned.unchanged) == (3, 197)


def test_stops_early_without_write_permission(etcd_cluster: ClusterFactory, tmp_path: Path) -> None:
    archive = tmp_path / "etcd.tar.zst"
    make_snapshot(archive, {f"/a/{number:04}": b"v" for number in range(3000)})
    with etcd_cluster(1, auth=True) as cluster:
        add_user_carol(cluster, "read")

        def count_proposals() -> float:
            lines = cluster.members[0].metrics().splitlines()
            return next(float(line.split()[1]) for line in lines if line.startswith("etcd_server_proposals_committed"))

        before = count_proposals()
        with pytest.raises(PutBackStoppedError, match=r'key b"/a/0000" and \d more keys') as stopped:
            dcos_etcd.put_back(archive, prefix="/a/", **{**cluster.access, "user": CAROL})
        assert isinstance(stopped.value.__cause__, AccessDeniedError)
        assert (stopped.value.completed_changes, stopped.value.planned_changes) == (0, 3000)
        # Expected proposals: two logins, sixteen transactions, and some that etcd makes itself.
        assert count_proposals() - before < 30
        assert cluster.etcdctl("get", "--prefix", "--keys-only", "/a/") == ""


def test_warns_about_unanswered_requests_that_create_keys(etcd_state: Cluster, tmp_path: Path) -> None:
    cluster, snapshot = etcd_state, tmp_path / "etcd.tar.zst"
    make_snapshot(snapshot, {"/a/1": b"mark-a", "/b/1": b"mark-b", "/b/2": b"v"})
    cluster.etcdctl("put", "/b/1", "other")
    with (
        AnswerLosingProxy(cluster.endpoints[0], b"mark-a", holds=True) as creating,
        AnswerLosingProxy(cluster.endpoints[0], b"mark-b", holds=True) as changing,
    ):
        # This request also changes a key. If it arrives late, its condition fails, so there is no warning.
        report = dcos_etcd.put_back(snapshot, changing.url, prefix="/b/", command_timeout=ANSWER_TIMEOUT)
        assert (report.created, report.updated, report.unanswered, report.warnings) == (1, 1, (), ())
        cluster.etcdctl("del", "/b/2")
        changing.release()

        report = dcos_etcd.put_back(snapshot, creating.url, prefix="/a/", command_timeout=ANSWER_TIMEOUT)
        assert (report.created, report.unanswered) == (1, (UnansweredWrites(endpoint=creating.url, creates=1),))
        [warning] = report.warnings
        assert warning.startswith(
            f"a request to {creating.url} got no answer and may still be executed. It creates 1 keys"
        )
        document = json.loads(dump_json(report))
        assert document["unanswered"] == [{"endpoint": creating.url, "creates": 1}]
        cluster.etcdctl("del", "/a/1")
        creating.release()
        wait_until(lambda: cluster.etcdctl("get", "--print-value-only", "/a/1").strip() == "mark-a")
        assert cluster.etcdctl("get", "/b/2") == ""


def test_does_not_warn_if_an_unanswered_request_was_executed(etcd_state: Cluster, tmp_path: Path) -> None:
    snapshot = tmp_path / "etcd.tar.zst"
    make_snapshot(snapshot, {f"/a/{number}": b"mark" for number in range(5)})
    with AnswerLosingProxy(etcd_state.endpoints[0], b"mark", holds=False) as proxy:
        report = dcos_etcd.put_back(snapshot, proxy.url, prefix="/a/", command_timeout=ANSWER_TIMEOUT)
    assert (report.already_correct, report.created, report.unanswered, report.warnings) == (5, 0, (), ())
    rows = etcd_state.etcdctl_json("get", "--prefix", "/a/")["kvs"]
    assert [row["version"] for row in rows] == [1] * 5


def test_continues_with_another_member_after_leader_loss(etcd_cluster: ClusterFactory, tmp_path: Path) -> None:
    archive = tmp_path / "etcd.tar.zst"
    make_snapshot(archive, {f"/a/{number:04}": b"v" for number in range(2000)})
    with etcd_cluster(3, tls=True, auth=True) as cluster:
        leader = cluster.leader()
        others = [member.client_url for member in cluster.members if member is not leader]
        access = {**cluster.access, "endpoints": [leader.client_url, *others]}
        plan = dcos_etcd.plan_put_back(archive, prefix="/a/", **access)

        def kill_leader(progress: Progress) -> None:
            if progress.stage == "write" and leader.running:
                leader.kill()

        report = plan.apply(progress=kill_leader)
        assert not leader.running
        assert (report.created, report.conflicts) == (2000, ())
        rows = cluster.etcdctl_json("get", "--prefix", "/a/", endpoints=others)["kvs"]
        assert [(2000, {1})] == [(len(rows), {row["version"] for row in rows})]


def test_next_run_finishes_after_leader_loss(etcd_cluster: ClusterFactory, tmp_path: Path) -> None:
    archive = tmp_path / "etcd.tar.zst"
    make_snapshot(archive, {f"/a/{number:04}": b"v" for number in range(2000)})
    with etcd_cluster(3) as cluster:
        leader = cluster.leader()
        survivors = [member.client_url for member in cluster.members if member is not leader]

        def kill_leader(number: int) -> None:
            if number == MIDDLE:
                leader.kill()

        with (
            InterceptingProxy(leader.client_url, b"/a/", kill_leader) as proxy,
            pytest.raises(PutBackStoppedError) as stopped,
        ):
            dcos_etcd.put_back(archive, proxy.url, prefix="/a/", command_timeout=5)
        assert isinstance(stopped.value.__cause__, NoEndpointAvailableError)
        assert 0 < stopped.value.completed_changes < 2000

        # Wait for the new leader. Before there is one, reads can fail with "leader changed".
        cluster.etcdctl("get", "/a/", endpoints=survivors)
        report = dcos_etcd.put_back(archive, survivors, prefix="/a/")
        # etcd may have executed the transaction that got no answer.
        assert 2000 - stopped.value.completed_changes - report.created in {0, 128}
        rows = cluster.etcdctl_json("get", "--prefix", "/a/", endpoints=survivors)["kvs"]
        assert [(2000, {1})] == [(len(rows), {row["version"] for row in rows})]


def run_command_and_send_signal(cluster: Cluster, archive: Path, number: signal.Signals) -> tuple[int, str]:
    """Runs `dcos-etcdctl put-back`, and sends a signal in the middle. Returns the exit status and the error output."""
    started: Future[subprocess.Popen[str]] = Future()

    def send_signal(request: int) -> bool:
        if request == MIDDLE:
            started.result().send_signal(number)
        return request >= MIDDLE

    with InterceptingProxy(cluster.endpoints[0], b"/a/", send_signal) as proxy:
        command = [sys.executable, "-m", "dcos_etcd", "put-back", str(archive), "--prefix=/a/", "--yes"]
        with subprocess.Popen(
            [*command, f"--endpoints={proxy.url}"],
            env=environment(),
            stdout=subprocess.DEVNULL,
            stderr=subprocess.PIPE,
            text=True,
        ) as process:
            started.set_result(process)
            errors = process.communicate()[1]
    return process.returncode, errors


def test_command_line_reports_confirmed_changes_when_interrupted(etcd_state: Cluster, tmp_path: Path) -> None:
    archive = tmp_path / "etcd.tar.zst"
    make_snapshot(archive, {f"/a/{number:04}": b"v" for number in range(2000)})

    status, errors = run_command_and_send_signal(etcd_state, archive, signal.SIGINT)

    assert status == 130
    assert " of 2000 changes confirmed; changes of the last transaction may also have been written\n" in errors
    assert errors.endswith("error: interrupted\n")


def test_next_run_finishes_a_killed_run(etcd_state: Cluster, tmp_path: Path) -> None:
    archive = tmp_path / "etcd.tar.zst"
    make_snapshot(archive, {f"/a/{number:04}": b"v" for number in range(2000)})
    assert run_command_and_send_signal(etcd_state, archive, signal.SIGKILL)[0] == -signal.SIGKILL
    written = len(connect(etcd_state).range(b"/a/", b"/a0", keys_only=True))
    assert 0 < written < 2000

    report = dcos_etcd.put_back(archive, prefix="/a/", **etcd_state.access)
    assert (report.created, report.planned.unchanged) == (2000 - written, written)
    assert report.transactions == -(-report.created // 128)
    assert dcos_etcd.compare(archive, etcd_state.endpoints, ignore_rewritten=True, only_keys=True).equal


def test_interrupted_run_reports_confirmed_changes(etcd_state: Cluster, tmp_path: Path) -> None:
    archive = tmp_path / "etcd.tar.zst"
    make_snapshot(archive, {f"/a/{number:05}": b"v" for number in range(5000)})
    gateway = connect(etcd_state)
    gateway.put(b"/a/00000", b"old")

    def interrupt(number: int) -> bool:
        if number == MIDDLE:
            _thread.interrupt_main()
        return number >= MIDDLE

    with InterceptingProxy(etcd_state.endpoints[0], b"/a/", interrupt) as proxy:
        plan = dcos_etcd.plan_put_back(archive, proxy.url, prefix="/a/")
        assert not plan.report
        gateway.put(b"/a/00000", b"mine")
        with pytest.raises(KeyboardInterrupt):
            plan.apply()
    report = plan.report
    assert report
    assert [(one.key, one.action) for one in report.conflicts] == [(b"/a/00000", "update")]
    written = len(gateway.range(b"/a/", b"/a0", keys_only=True)) - 1
    assert 0 < report.created == written < 4999


@pytest.mark.etcd(version=["3.4", "3.7"])
def test_renews_signed_tokens_after_role_changes(etcd_cluster: ClusterFactory, tmp_path: Path) -> None:
    archive, secret = tmp_path / "etcd.tar.zst", tmp_path / "secret"
    secret.write_bytes(b"0123456789abcdef" * 4)
    names = [b"/a/%03d" % number for number in range(300)]
    make_snapshot(archive, dict.fromkeys(names, b"old"))
    with etcd_cluster(1, extra_args=[f"--auth-token=jwt,sign-method=HS256,priv-key={secret},ttl=1h"]) as cluster:
        gateway = connect(cluster)
        for first in range(0, 300, 100):
            gateway.transact([put_op(name, b"new") for name in names[first : first + 100]])
        cluster.enable_auth()
        roles: list[str] = []

        def add_role(_number: int) -> None:
            if len(roles) < most:
                roles.append(f"role-{len(roles)}")
                cluster.etcdctl("role", "add", roles[-1])

        with InterceptingProxy(cluster.endpoints[0], b"/a/", add_role) as proxy:
            access = {**cluster.access, "endpoints": [proxy.url]}
            most = 2
            plan = dcos_etcd.plan_put_back(archive, prefix="/a/", **access)
            assert len(roles) == 2
            most = 4
            report = plan.apply()
            assert (len(roles), report.updated, report.transactions, report.conflicts) == (4, 300, 3, ())
            most = 6
            found = dcos_etcd.compare(archive, proxy.url, user=cluster.user, prefix="/a/", only_keys=True)
            assert (len(roles), found.counts.rewritten, found.counts.value) == (6, 300, 0)
