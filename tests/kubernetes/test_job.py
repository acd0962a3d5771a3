"""Tests under a real API server that the job tells a wipe from normal work."""

import pytest

import dcos_etcd
from support.kubernetes.control_plane import ControlPlane, fill
from support.needs import needs
from support.stores.age import KEYS
from support.stores.backups import save
from support.waiting import wait_for_next_second

pytestmark = [needs("kubernetes"), pytest.mark.slow]


def test_only_a_wipe_or_the_deletion_of_all_objects_raises_an_alert(tmp_path):
    repository = dcos_etcd.Repository(tmp_path / "backups")

    def list_alerts():
        wait_for_next_second()
        plane.etcd.etcdctl("put", "compact_rev_key", "1")
        plane.etcd.etcdctl("compact", "--physical", str(plane.read_revision()))
        save(repository, recipients=KEYS[0].public, **plane.etcd.access)
        repository.prune(keep_last=1, keep_within=0)
        return [alarm.id for alarm in repository.check().alarms]

    with ControlPlane(tmp_path) as plane:
        assert list_alerts() == []
        fill(plane)
        plane.create_namespace("large")
        for number in range(600):
            plane.api.send("POST", "/api/v1/namespaces/large/configmaps", {"metadata": {"name": f"c{number}"}})
        assert list_alerts() == list_alerts() == []
        plane.delete_namespace("large")
        assert list_alerts() == []
        before = repository.list().snapshots[-1]

        with plane.stopped():
            plane.etcd.remove_data()
            plane.etcd.start()
        assert list_alerts() == list_alerts() == ["cluster-reset"]

        with plane.stopped():
            plane.etcd.remove_data()
            identity = KEYS[0].write(tmp_path / "key.txt")
            dcos_etcd.restore(before.path, identity=identity, **plane.etcd.members[0].restore_arguments)
            plane.etcd.start()
        assert list_alerts() == []

        plane.etcd.etcdctl("del", "--prefix", "/registry/")
        assert list_alerts() == ["cluster-reset"]
