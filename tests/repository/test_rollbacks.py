"""Tests the rollback of a disk under a cluster that was restored with a higher revision long before."""

import shutil

import pytest

import dcos_etcd
from dcos_etcd.testing import Cluster, make_snapshot
from support.etcd.flags import QUICK_START
from support.etcd.gateway import connect
from support.etcd.recording import record
from support.stores.backups import save
from support.waiting import wait_for_next_second


def restore(cluster, path):
    cluster.remove_data()
    dcos_etcd.restore(path, **cluster.members[0].restore_arguments | {"bump_revision": None})
    cluster.start()


def write(cluster, count):
    gateway = connect(cluster)
    return max(gateway.put(b"key", b"%d of %d" % (number, count)) for number in range(count))


@pytest.mark.parametrize("witness", ["recorder", "backup"])
def test_the_alarm_lasts_until_the_next_restore(tmp_path, witness):
    repository = dcos_etcd.Repository(tmp_path / "backups")
    make_snapshot(tmp_path / "first.db", {"key": "value"})
    with Cluster(1, extra_args=QUICK_START) as cluster:
        data_dir = cluster.members[0].data_dir

        def back_up_and_check():
            wait_for_next_second()
            save(repository, **cluster.access)
            return [alarm.id for alarm in repository.check().alarms]

        restore(cluster, tmp_path / "first.db")
        write(cluster, 3)
        cluster.stop()
        shutil.copytree(data_dir, tmp_path / "image")
        cluster.start()
        if witness == "recorder":
            with record(tmp_path / "backups", cluster.endpoints) as recorder:
                recorder.wait_for(write(cluster, 10))
                recorder.stop()
        else:
            write(cluster, 10)
            assert back_up_and_check() == []
        cluster.remove_data()
        shutil.move(tmp_path / "image", data_dir)
        cluster.start()

        assert back_up_and_check() == ["cluster-reset"]
        write(cluster, 20)
        assert back_up_and_check() == ["cluster-reset"]
        restore(cluster, repository.list().snapshots[0].path)
        assert back_up_and_check() == []
