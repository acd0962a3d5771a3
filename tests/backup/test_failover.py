"""Tests that a backup gets the data of the cluster although one of its members dies or leaves."""

import shutil

import pytest

import dcos_etcd
from dcos_etcd.testing import Cluster
from support.etcd.flags import QUICK_START
from support.etcd.gateway import connect
from support.faults.faulty_servers import DisconnectingProxy
from support.stores.backups import save


@pytest.fixture
def cluster():
    with Cluster(3, extra_args=QUICK_START) as cluster:
        connect(cluster).put(b"large", bytes(1_000_000))
        yield cluster


@pytest.mark.parametrize("name", ["etcd.tar.zst", "backups/"])
def test_goes_on_with_the_next_member(cluster, tmp_path, name):
    first, *others = cluster.endpoints

    with DisconnectingProxy(first, 300_000) as proxy:
        report = dcos_etcd.backup(f"{tmp_path}/{name}", **cluster.access | {"endpoints": [proxy.url, *others]})

    assert (report.endpoint in others, report.skipped[0].endpoint) == (True, proxy.url)
    assert "another member sent the snapshot" in report.warnings[-1]
    assert dcos_etcd.verify(report.path).status.total_key == 1
    assert [path for path in tmp_path.rglob("*") if path.is_file() and path.suffix != ".json"] == [report.path]


@pytest.mark.parametrize("keeps_id", [False, True])
def test_leaves_out_a_member_that_has_become_a_cluster(cluster, tmp_path, keeps_id):
    repository = dcos_etcd.Repository(tmp_path)
    known = repository.backup(**cluster.access).manifest
    stray = cluster.members[0]
    stray.stop()
    if keeps_id:
        stray.extra_args = ["--force-new-cluster"]
    else:
        shutil.rmtree(stray.data_dir)
        stray.extra_args = [f"--initial-cluster={stray.name}={stray.peer_url}"]
    # The others must not reach it, or it would make them leave.
    stray.extra_args.append("--listen-peer-urls=http://127.0.0.1:0")
    stray.start()
    revision = connect(cluster, cluster.endpoints[1]).put(b"later", b"")

    report = save(repository, **cluster.access)

    assert (report.manifest.cluster_id, dcos_etcd.status(report.path).revision) == (known.cluster_id, revision)
    assert report.warnings[0].startswith(f"{stray.client_url} was left out")
    assert repository.check().alarms == ()
    save(repository, **cluster.access | {"endpoints": stray.client_url})
    assert save(repository, **cluster.access).endpoint != stray.client_url
