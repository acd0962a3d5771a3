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
from dcos_etcd import AccessDeniedError, NoEndpointAvailableError, Progress, PutBackStoppedError, UnansweredWrites
from dcos_etcd._base.output.formats import dump_json
from dcos_etcd.testing import Cluster, ClusterFactory, make_snapshot
from support.command_line import environment
from support.etcd.diagnosing import LONG_TIMEOUT_FLAGS, LONG_TIMEOUTS
from support.etcd.flags import QUICK_START
from support.etcd.gateway import connect, put_op
from support.etcd.releases import AT_LEAST
from support.etcd.sample_cluster import CAROL, add_user_carol
from support.faults.faulty_servers import InterceptingProxy, RequestHoldingProxy
from support.waiting import TIMEOUT, wait_until

MIDDLE = 11
"""The number of a request in the middle of a put-back: the first ones read keys, and each later one writes 128 keys."""

VALUE = b"saved value"


@pytest.fixture(scope="module")
def snapshot(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """A snapshot with the 2000 keys from /a/0000 to /a/1999."""
    path = tmp_path_factory.mktemp("snapshot") / "etcd.tar.zst"
    make_snapshot(path, {f"/a/{number:04}": VALUE for number in range(2000)})
    return path


def list_versions(cluster: Cluster) -> list[int]:
    """Returns how often each key was written."""
    return [row["version"] for row in cluster.etcdctl_json("get", "--prefix", "/a/").get("kvs", [])]


@pytest.mark.slow
@pytest.mark.etcd(version=[AT_LEAST["3.5"], "3.7"])
def test_reports_keys_whose_lease_needs_more_permissions(etcd_cluster: ClusterFactory, tmp_path: Path) -> None:
    archive = tmp_path / "etcd.tar.zst"
    names = [b"/a/%03d" % number for number in range(200)]
    make_snapshot(archive, dict.fromkeys(names, b"old"))
    with etcd_cluster(1, extra_args=QUICK_START) as cluster:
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


@pytest.mark.slow
def test_stops_early_without_write_permission(etcd_cluster: ClusterFactory, snapshot: Path) -> None:
    with etcd_cluster(1, auth=True, extra_args=QUICK_START) as cluster:
        add_user_carol(cluster, "read")

        def count_proposals() -> float:
            lines = cluster.members[0].metrics().splitlines()
            return next(float(line.split()[1]) for line in lines if line.startswith("etcd_server_proposals_committed"))

        before = count_proposals()
        with pytest.raises(PutBackStoppedError, match=r'key b"/a/0000" and \d more keys') as stopped:
            dcos_etcd.put_back(snapshot, prefix="/a/", **{**cluster.access, "user": CAROL})
        assert isinstance(stopped.value.__cause__, AccessDeniedError)
        assert (stopped.value.completed_changes, stopped.value.planned_changes) == (0, 2000)
        # Expected proposals: two logins, sixteen transactions, and some that etcd makes itself.
        assert count_proposals() - before < 30
        assert list_versions(cluster) == []


@pytest.mark.slow
def test_warns_about_unanswered_requests_that_create_keys(etcd_state: Cluster, tmp_path: Path) -> None:
    cluster, snapshot = etcd_state, tmp_path / "etcd.tar.zst"
    make_snapshot(snapshot, {"/a/1": b"mark-a", "/b/1": b"mark-b", "/b/2": b"v"})
    cluster.etcdctl("put", "/b/1", "other")
    with (
        RequestHoldingProxy(cluster.endpoints[0], b"mark-a") as creating,
        RequestHoldingProxy(cluster.endpoints[0], b"mark-b") as changing,
    ):
        # This request also changes a key. If it arrives late, its condition fails, so there is no warning.
        report = dcos_etcd.put_back(snapshot, changing.url, prefix="/b/", **LONG_TIMEOUTS)
        assert (report.created, report.updated, report.unanswered, report.warnings) == (1, 1, (), ())
        cluster.etcdctl("del", "/b/2")
        changing.release()

        report = dcos_etcd.put_back(snapshot, creating.url, prefix="/a/", **LONG_TIMEOUTS)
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


@pytest.mark.slow
def test_does_not_warn_if_an_unanswered_request_was_executed(etcd_state: Cluster, snapshot: Path) -> None:
    gateway = connect(etcd_state)

    def execute_request() -> None:
        proxy.release()
        wait_until(lambda: gateway.range(b"/a/0000"))

    with RequestHoldingProxy(etcd_state.endpoints[0], VALUE, execute_request) as proxy:
        report = dcos_etcd.put_back(snapshot, proxy.url, prefix="/a/000", **LONG_TIMEOUTS)
    assert (report.already_correct, report.created, report.unanswered, report.warnings) == (10, 0, (), ())
    assert list_versions(etcd_state) == [1] * 10


@pytest.mark.slow
def test_repeats_a_request_after_its_timeout(etcd_state: Cluster, snapshot: Path) -> None:
    """Only the lost request may reach the timeout. If another one does, a longer timeout is tried with another key."""

    def is_repeated_once(key: str, timeout: float) -> bool:
        with InterceptingProxy(etcd_state.endpoints[0], VALUE, lambda number: number == 1) as proxy:
            try:
                report = dcos_etcd.put_back(
                    snapshot, proxy.url, prefix=key, dial_timeout=TIMEOUT, command_timeout=timeout
                )
            except NoEndpointAvailableError, PutBackStoppedError:
                return False
        return (report.created, report.unanswered) == (1, (UnansweredWrites(endpoint=proxy.url, creates=1),))

    assert any(is_repeated_once(f"/a/{number:04}", timeout) for number, timeout in enumerate((0.5, 5, TIMEOUT)))


@pytest.mark.slow
def test_continues_with_another_member_after_leader_loss(etcd_cluster: ClusterFactory, snapshot: Path) -> None:
    # The test needs an election of normal length.
    with etcd_cluster(3, tls=True, auth=True, extra_args=["--bcrypt-cost=4"]) as cluster:
        leader = cluster.leader()
        others = [member.client_url for member in cluster.members if member is not leader]
        # The read that tests a new connection waits for the election, so no write is sent to the killed leader.
        access = {**cluster.access, "endpoints": [leader.client_url, *others]}
        plan = dcos_etcd.plan_put_back(snapshot, prefix="/a/", **access)

        def kill_leader(progress: Progress) -> None:
            if progress.stage == "write" and leader.running:
                leader.kill()

        report = plan.apply(progress=kill_leader)
        assert not leader.running
        assert (report.created, report.conflicts) == (2000, ())
        assert list_versions(cluster) == [1] * 2000


@pytest.mark.slow
def test_next_run_finishes_after_the_endpoint_was_lost(etcd_state: Cluster, snapshot: Path) -> None:
    def disconnect(number: int) -> None:
        if number >= MIDDLE:
            proxy.disconnect()

    with (
        InterceptingProxy(etcd_state.endpoints[0], b"/a/", disconnect) as proxy,
        pytest.raises(PutBackStoppedError) as stopped,
    ):
        dcos_etcd.put_back(snapshot, proxy.url, prefix="/a/", **LONG_TIMEOUTS)
    assert isinstance(stopped.value.__cause__, NoEndpointAvailableError)
    assert 0 < stopped.value.completed_changes < 2000

    report = dcos_etcd.put_back(snapshot, prefix="/a/", **etcd_state.access)
    assert report.created == 2000 - stopped.value.completed_changes
    assert list_versions(etcd_state) == [1] * 2000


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
            [*command, f"--endpoints={proxy.url}", *LONG_TIMEOUT_FLAGS],
            env=environment(),
            stdout=subprocess.DEVNULL,
            stderr=subprocess.PIPE,
            text=True,
        ) as process:
            started.set_result(process)
            errors = process.communicate()[1]
    return process.returncode, errors


@pytest.mark.slow
def test_command_line_reports_confirmed_changes_when_interrupted(etcd_state: Cluster, snapshot: Path) -> None:
    status, errors = run_command_and_send_signal(etcd_state, snapshot, signal.SIGINT)

    assert status == 130
    assert " of 2000 changes confirmed; changes of the last transaction may also have been written\n" in errors
    assert errors.endswith("error: interrupted\n")


def test_next_run_finishes_a_killed_run(etcd_state: Cluster, snapshot: Path) -> None:
    assert run_command_and_send_signal(etcd_state, snapshot, signal.SIGKILL)[0] == -signal.SIGKILL
    written = len(connect(etcd_state).range(b"/a/", b"/a0", keys_only=True))
    assert 0 < written < 2000

    report = dcos_etcd.put_back(snapshot, prefix="/a/", **etcd_state.access)
    assert (report.created, report.planned.unchanged) == (2000 - written, written)
    assert report.transactions == -(-report.created // 128)
    assert dcos_etcd.compare(
        snapshot, etcd_state.endpoints, ignore_rewritten=True, only_keys=True, **LONG_TIMEOUTS
    ).equal


@pytest.mark.slow
def test_interrupted_run_reports_confirmed_changes(etcd_state: Cluster, snapshot: Path) -> None:
    gateway = connect(etcd_state)
    gateway.put(b"/a/0000", b"old")

    def interrupt(number: int) -> bool:
        if number == MIDDLE:
            _thread.interrupt_main()
        return number >= MIDDLE

    with InterceptingProxy(etcd_state.endpoints[0], b"/a/", interrupt) as proxy:
        plan = dcos_etcd.plan_put_back(snapshot, proxy.url, prefix="/a/", **LONG_TIMEOUTS)
        assert plan.report is None
        gateway.put(b"/a/0000", b"mine")
        with pytest.raises(KeyboardInterrupt):
            plan.apply()
    report = plan.report
    assert report is not None
    assert [(one.key, one.action) for one in report.conflicts] == [(b"/a/0000", "update")]
    written = len(gateway.range(b"/a/", b"/a0", keys_only=True)) - 1
    assert 0 < report.created == written < 1999


@pytest.mark.slow
@pytest.mark.etcd(version=["3.4", "3.7"])
def test_renews_signed_tokens_after_role_changes(etcd_cluster: ClusterFactory, tmp_path: Path) -> None:
    archive, secret = tmp_path / "etcd.tar.zst", tmp_path / "secret"
    secret.write_bytes(b"0123456789abcdef" * 4)
    names = [b"/a/%03d" % number for number in range(300)]
    make_snapshot(archive, dict.fromkeys(names, b"old"))
    with etcd_cluster(
        1, extra_args=[*QUICK_START, f"--auth-token=jwt,sign-method=HS256,priv-key={secret},ttl=1h"]
    ) as cluster:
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
            found = dcos_etcd.compare(archive, access.pop("endpoints"), prefix="/a/", only_keys=True, **access)
            assert (len(roles), found.counts.rewritten, found.counts.value) == (6, 300, 0)
