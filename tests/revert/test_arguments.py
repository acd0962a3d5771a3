"""Tests that `revert` and `put-back` refuse bad arguments, and that their failures have a usable reason."""

import pytest

import dcos_etcd
from support.command_line import call_main, cluster_flags
from support.etcd.gateway import connect, delete_op

pytestmark = pytest.mark.filterwarnings("ignore::dcos_etcd.SnapshotWarning")


@pytest.fixture
def after_deletion(cluster, tmp_path):
    """A backup whose revision 4 has deleted `/a/1` and `/a/2`."""
    gateway = connect(cluster)
    gateway.put(b"/a/1", b"old")
    gateway.put(b"/a/2", b"old")
    gateway.transact([delete_op(b"/a/1"), delete_op(b"/a/2")])
    return dcos_etcd.backup(tmp_path / "etcd.tar.zst", **cluster.access).path


def test_an_empty_kind_chooses_nothing(cluster, after_deletion):
    with pytest.raises(dcos_etcd.InvalidArgumentError, match="the kind is empty"):
        dcos_etcd.revert(after_deletion, revisions="4", kind="", **cluster.access)
    refused = call_main("revert", after_deletion, "", "--revisions", "4", "--yes", *cluster_flags(cluster.access))

    assert (refused.returncode, cluster.get("/a/1")) == (2, None)
    assert "the kind is empty" in refused.stderr


def test_an_incomplete_revert_of_a_mistake_advises_a_call_that_works(cluster, after_deletion):
    [mistake] = dcos_etcd.log(after_deletion).mistakes
    cluster.put("/a/1", "newer")

    report = dcos_etcd.revert(mistake, **cluster.access)

    assert "repeat the call with the same Mistake, or with the same path and revisions=" in " ".join(
        str(report).split()
    )
    assert [step.key for step in dcos_etcd.revert(mistake, **cluster.access).left] == [b"/a/1"]


@pytest.mark.parametrize("has_writes", [False, True])
def test_a_quiet_put_back_says_that_a_key_is_held(cluster, after_deletion, has_writes):
    gateway = connect(cluster)
    gateway.put(b"/a/lock", b"holder", gateway.grant_lease(600))
    if has_writes:
        gateway.put(b"/a/extra", b"new")
    words = ["put-back", after_deletion, "--prefix", "/a/", "--delete-extra", "--yes", *cluster_flags(cluster.access)]

    quiet, loud = call_main(*words, "-q"), call_main(*words)

    assert (quiet.returncode, quiet.stdout, loud.returncode) == (1, "", 1)
    assert quiet.stderr.splitlines()[-1].startswith(
        "dcos-etcdctl: error: 1 key can't be deleted, because of the lease of another client"
    )
    assert "error" not in loud.stderr


def test_a_listed_backup_as_the_state_is_refused_with_advice_that_works(cluster, tmp_path):
    repository = dcos_etcd.Repository(tmp_path)
    cluster.put("/a/1", "old")
    repository.backup(**cluster.access)
    [backup] = repository.list()
    cluster.put("/a/1", "new")

    with pytest.raises(dcos_etcd.InvalidArgumentError, match=r"^to: StoredBackup is not a time.*to=backup\.name"):
        dcos_etcd.revert(repository, to=backup, prefix="/a/", **cluster.access)

    assert dcos_etcd.revert(repository, to=backup.name, prefix="/a/", **cluster.access).ok
    assert cluster.get("/a/1") == "old"
