"""Whether a cluster has the last writes of a data directory."""

import shutil

import dcos_etcd
from dcos_etcd._cluster.examine.held import read_keys
from dcos_etcd._machine.data_dir import inspect
from dcos_etcd.testing import Cluster
from support.etcd.flags import QUICK_START


def test_writes_are_held_only_by_a_cluster_that_has_the_last_one(tmp_path):
    access = {"tls": None, "user": None, "dial_timeout": 30, "command_timeout": 30}
    with Cluster(1, extra_args=QUICK_START) as cluster:
        cluster.put("key", "first")
        earlier = dcos_etcd.backup(tmp_path / "earlier.db", **cluster.access)
        cluster.put("key/below", "last")
        cluster.stop()
        data = inspect(shutil.copytree(cluster.members[0].data_dir, tmp_path / "copy"))
        cluster.start()
        assert read_keys(data, cluster.endpoints, access).is_held

    with Cluster.restored(earlier, members=1, extra_args=QUICK_START) as behind:
        assert not read_keys(data, behind.endpoints, access).is_held
