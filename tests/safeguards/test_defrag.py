"""`defrag` compacts and rewrites nothing if it can't tell which member it talks to, or may not finish."""

import socket
from contextlib import contextmanager
from urllib.parse import urlsplit

import pytest

import dcos_etcd
from dcos_etcd import _core
from dcos_etcd._cluster.defrag import plan
from dcos_etcd.testing import Cluster
from support.etcd.diagnosing import LONG_TIMEOUTS
from support.etcd.flags import QUICK_START
from support.etcd.gateway import connect, wait_until_writes_are_applied
from support.etcd.grpc_proxy import run_grpc_proxy
from support.faults.faulty_servers import LoadBalancer, TcpProxy


@contextmanager
def start(size, *flags, **options):
    """Starts a cluster whose revision 2 a compaction would drop."""
    with Cluster(size, extra_args=[*(QUICK_START if size == 1 else ()), *flags], **options) as cluster:
        for value in (b"old", b"new"):
            connect(cluster).put(b"key", value)
        wait_until_writes_are_applied(cluster)
        yield cluster


@pytest.fixture(scope="module")
def closed_url():
    with socket.socket() as closed:
        closed.bind(("127.0.0.1", 0))
        yield f"http://127.0.0.1:{closed.getsockname()[1]}"


@pytest.fixture(scope="module")
def cluster():
    with start(1) as started:
        yield started


def list_databases(cluster):
    """A defragmentation replaces the file."""
    return [(member.pid, (member.data_dir / "member/snap/db").stat().st_ino) for member in cluster.members]


def check_refused(cluster, endpoints, message, error=dcos_etcd.DefragError, **options):
    before = list_databases(cluster)

    with pytest.raises(error, match=f"(?s){message}.*nothing was changed"):
        dcos_etcd.defrag(endpoints, **LONG_TIMEOUTS | {"compact": True} | options)

    assert (list_databases(cluster), connect(cluster).read_keys(2)[b"key"].value) == (before, b"old")


def test_each_endpoint_must_answer(cluster, closed_url):
    check_refused(cluster, closed_url, closed_url, dcos_etcd.NoEndpointAvailableError)
    check_refused(cluster, [*cluster.endpoints, closed_url], f"not healthy.*{closed_url}")


def test_a_corrupt_cluster_keeps_its_history():
    with start(1) as cluster:
        before, gateway = list_databases(cluster), connect(cluster)
        member = gateway.call("maintenance/status")["header"]["member_id"]
        gateway.raise_alarm("CORRUPT")

        with pytest.raises(dcos_etcd.DefragError, match=r"not healthy: .* the data of member m1"):
            dcos_etcd.defrag(compact=True, **cluster.access)

        gateway.call("maintenance/alarm", {"action": "DEACTIVATE", "memberID": member, "alarm": "CORRUPT"})
        assert (list_databases(cluster), gateway.read_keys(2)[b"key"].value) == (before, b"old")


def test_only_root_may_start():
    with start(1, "--bcrypt-cost=4", auth=True) as cluster:
        cluster.etcdctl("user", "add", "app:secret")

        check_refused(cluster, cluster.endpoints, "password", dcos_etcd.AccessDeniedError, user=("app", "wrong"))
        check_refused(cluster, cluster.endpoints, "role root", dcos_etcd.AccessDeniedError, user=("app", "secret"))


def test_a_release_that_can_lose_data_is_refused(cluster, monkeypatch):
    assert list(map(_core.can_defragment, ("3.4.23", "3.5.0", "3.5.5", "3.5.6"))) == [True, False, False, True]
    monkeypatch.setattr(_core, "can_defragment", lambda _: False)

    check_refused(cluster, cluster.endpoints, "can corrupt its data.*m1 has 3")


def test_a_grpc_proxy_is_no_member(cluster, tmp_path):
    with run_grpc_proxy(cluster, tmp_path) as proxy:
        check_refused(cluster, proxy, "lead only to proxies or learners")


def test_a_load_balancer_is_no_address_of_a_member(closed_url):
    with start(2, f"--advertise-client-urls={closed_url}") as cluster, LoadBalancer(cluster.endpoints) as balancer:
        check_refused(cluster, balancer.url, "does not always lead to m")


class MovingProxy(TcpProxy):
    def move(self, server):
        self._server = (urlsplit(server).hostname, urlsplit(server).port)
        self.disconnect()


def test_an_address_that_moves_to_another_member_after_the_plan(cluster, closed_url, monkeypatch):
    make_plan = plan.make_plan

    def plan_and_move(*arguments):
        planned = make_plan(*arguments)
        proxy.move(cluster.endpoints[0])
        return planned

    monkeypatch.setattr(plan, "make_plan", plan_and_move)
    with start(1, f"--advertise-client-urls={closed_url}") as first, MovingProxy(first.endpoints[0]) as proxy:
        check_refused(cluster, proxy.url, "leads to several members", compact=False)
