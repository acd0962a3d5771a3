"""An advised command names the cluster that was examined, whatever the variables of its shell say."""

import asyncio

import pytest

import dcos_etcd
from dcos_etcd import aio
from dcos_etcd.testing import Cluster
from support.command_line import call_main, cluster_flags
from support.etcd.flags import QUICK_START
from support.etcd.gateway import connect

pytestmark = pytest.mark.filterwarnings("ignore::dcos_etcd.SnapshotWarning")


@pytest.fixture
def cluster():
    with Cluster(1, tls=True, auth=("root", "secret"), extra_args=[*QUICK_START, "--bcrypt-cost=4"]) as started:
        yield started


def raise_alarm(cluster, alarm):
    connect(cluster).call(
        "maintenance/alarm", {"action": "ACTIVATE", "memberID": cluster.members[0].id, "alarm": alarm}
    )


def assert_named(cluster, text):
    assert f"--endpoints {cluster.endpoints[0]} --cacert {cluster.certificates.ca} " in text
    assert "--user root" in text
    assert "secret" not in text


def test_diagnose(cluster):
    raise_alarm(cluster, "NOSPACE")
    _, *login = cluster_flags(cluster.access)

    for diagnosis in (dcos_etcd.diagnose(**cluster.access), asyncio.run(aio.diagnose(**cluster.access))):
        assert_named(cluster, diagnosis.findings[0].advice)
    assert_named(cluster, call_main("diagnostic", *login, ETCDCTL_ENDPOINTS=cluster.endpoints[0]).stdout)


def test_defrag(cluster):
    raise_alarm(cluster, "CORRUPT")

    with pytest.raises(dcos_etcd.DefragError) as raised:
        dcos_etcd.defrag(**cluster.access)

    assert_named(cluster, str(raised.value))
    assert_named(cluster, call_main("defrag", "--dry-run", *cluster_flags(cluster.access)).stderr)


def test_revert(cluster, tmp_path):
    for value in ("good", "bad", "later"):
        cluster.put("/key", value)
    backup = dcos_etcd.backup(tmp_path / "etcd.db", **cluster.access).path

    plan = dcos_etcd.plan_revert(backup, revisions=3, **cluster.access)

    assert_named(cluster, plan.steps[0].detail)
    assert_named(cluster, plan.apply().left[0].detail)
