"""Tests `diagnostic --data-dir` in a container that has the volume of a stopped member."""

import pytest

from support.etcd.deployment import Deployment, diagnose
from support.etcd.diagnosing import LONG_TIMEOUT_FLAGS
from support.etcd.releases import NEWEST, find_etcd
from support.etcd.setups import SETUPS, VOLUME
from support.sandboxes import Network


@pytest.fixture
def stopped(tmp_path):
    with Network(tmp_path) as network:
        deployment = Deployment(SETUPS["milvus"], network, find_etcd(NEWEST))
        deployment.start_all()
        deployment.members[0].close()
        yield deployment


def test_an_unrelated_etcd_does_not_hide_a_corrupt_volume(stopped):
    visitor = stopped.add_visitor()
    with visitor.path(f"{VOLUME}/member/snap/db").open("r+b") as database:
        database.write(bytes(8192))
    visitor.spawn(stopped.binaries.etcd, "--initial-cluster-token=unrelated")
    stopped.put(visitor)

    report = diagnose(visitor, f"--data-dir={VOLUME}", *LONG_TIMEOUT_FLAGS)

    assert report.status != 0, report.text
    assert "data-dir-damaged" in report.ids, report.text


def test_finds_the_data_above_the_given_directory(stopped):
    access = stopped.access_flags(stopped.members[0].address)

    report = diagnose(stopped.add_visitor(), f"--data-dir={VOLUME}/data", *access)

    report.check_keeps_data()
    assert report.status != 0, report.text
    assert VOLUME in report.text.replace(f"{VOLUME}/data", ""), report.text


def test_a_volume_that_is_not_mounted_comes_before_a_restore(stopped):
    visitor = stopped.add_visitor()
    visitor.write("/etc/fstab", "# data\n/dev/sdb /var/lib/disk ext4 nofail 0 2\n")
    visitor.path("/var/lib/disk").mkdir()

    report = diagnose(visitor, "--data-dir=/var/lib/disk")

    assert "/etc/fstab mounts /dev/sdb at /var/lib/disk" in report.text
    assert "dcos-etcdctl restore" not in report.text


def test_a_disk_without_inodes_is_full(stopped):
    visitor = stopped.add_visitor()
    visitor.path("/var/lib/disk").mkdir()
    visitor.run("mount", "-t", "tmpfs", "-o", "nr_inodes=1", "tmpfs", "/var/lib/disk")

    assert "has used all its 1 inodes" in diagnose(visitor, "--data-dir=/var/lib/disk").text
