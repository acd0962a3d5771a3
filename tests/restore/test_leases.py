"""Tests what a restore does with keys that have a lease, and that it warns of a lower revision."""

import pytest

import dcos_etcd
from support.command_line import call_main
from support.etcd.flags import QUICK_START
from support.etcd.gateway import connect, delete_op

pytestmark = pytest.mark.filterwarnings("ignore::dcos_etcd.SnapshotWarning")


@pytest.fixture
def cluster(etcd_cluster):
    with etcd_cluster(1, extra_args=QUICK_START) as started:
        yield started


@pytest.mark.parametrize("compact", [False, True])
def test_a_lock_of_an_earlier_revision_expires(compact, cluster, tmp_path):
    gateway = connect(cluster)
    ended, living, unused = (gateway.grant_lease(600) for _ in range(3))
    gateway.put(b"/jobs/old", b"", unused)
    gateway.transact([delete_op(b"/jobs/old")])
    gateway.put(b"/locks/job/a", b"", ended)
    revision = gateway.put(b"/members/a", b"", living)
    for lease in (ended, unused):
        cluster.etcdctl("lease", "revoke", f"{lease:x}")
    backup = dcos_etcd.backup(tmp_path / "a.db", **cluster.access).path
    cluster.remove_data()

    report = dcos_etcd.restore(backup, revision=revision, compact=compact, **cluster.members[0].restore_arguments)

    assert [(one.prefix, one.count) for one in report.leased_keys] == [("/locks/job/", 1), ("/members/", 1)]
    assert "1 leases have ended after this revision" in report.warnings[0]
    assert "drop_leases" not in str(report)
    with dcos_etcd.open(cluster.members[0].data_dir) as restored:
        assert {one.id: one.ttl for one in restored.leases} == {ended: 60, living: 600}


def test_the_new_revision_and_the_leased_keys_are_named(cluster, tmp_path):
    gateway, [member] = connect(cluster), cluster.members
    gateway.put(b"/service/demo/leader", b"pg1", gateway.grant_lease(600))
    backup = dcos_etcd.backup(tmp_path / "a.db", **cluster.access).path
    gateway.put(b"/traefik/rule", b"new")
    cluster.stop()

    done = call_main("restore", backup, "--replace", "--bump-revision=1000000000", *member.restore_flags)

    assert (done.returncode, "2, raised to 1000000002" in done.stdout) == (0, True)
    assert "1 key below /service/demo/" in done.stdout
    assert "clients that cache this data" in done.stdout.splitlines()[-3]
