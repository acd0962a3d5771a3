"""`revert` reads the live keys in few requests, wherever they are, and with any limits of the server."""

import re
import urllib.request

import pytest

import dcos_etcd
from dcos_etcd.testing import Cluster
from support.etcd.flags import QUICK_START
from support.etcd.gateway import connect, put_op

KEYS = [b"/app/%03d/config" % number for number in range(300)]


def count_reads(cluster):
    with urllib.request.urlopen(f"{cluster.endpoints[0]}/metrics") as answer:  # noqa: S310 - our own server
        metrics = answer.read().decode()
    return sum(map(int, re.findall(r'grpc_server_started_total.*"(?:Range|Txn)".* (\d+)', metrics)))


def write_all(cluster, value):
    gateway = connect(cluster)
    return [gateway.transact([put_op(key, value) for key in KEYS[start : start + 20]]) for start in range(0, 300, 20)]


@pytest.mark.parametrize(("flags", "most"), [((), 20), (("--max-txn-ops=20",), 40)])
def test_keys_in_their_own_folders_share_requests(tmp_path, flags, most):
    with Cluster(1, extra_args=[*QUICK_START, *flags]) as cluster:
        write_all(cluster, b"good")
        first, *_, last = write_all(cluster, b"bad")
        path, before = dcos_etcd.backup(tmp_path / "etcd.db", **cluster.access).path, count_reads(cluster)

        plan = dcos_etcd.plan_revert(path, revisions=(first, last), **cluster.access)

        assert 0 < count_reads(cluster) - before <= most
        assert plan.apply().complete
        assert {key: one.value for key, one in connect(cluster).read_keys().items()} == dict.fromkeys(KEYS, b"good")


def test_a_server_that_refuses_transactions_gets_plain_reads(tmp_path):
    with Cluster(1, extra_args=[*QUICK_START, "--max-txn-ops=1"]) as cluster:
        revisions = [connect(cluster).put(key, value) for value in (b"good", b"bad") for key in KEYS[:3]]
        path = dcos_etcd.backup(tmp_path / "etcd.db", **cluster.access).path

        plan = dcos_etcd.plan_revert(path, revisions=(revisions[3], revisions[5]), **cluster.access)

        assert [(step.key, step.action) for step in plan.steps] == [(key, "update") for key in KEYS[:3]]
