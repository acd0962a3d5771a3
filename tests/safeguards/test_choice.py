"""`backup`, `restore`, `put_back` and `revert` write nothing if their arguments are unclear, or choose nothing."""

import pytest

import dcos_etcd
from dcos_etcd import InvalidArgumentError, ObjectNotFoundError
from dcos_etcd.testing import Cluster
from support.etcd.flags import QUICK_START
from support.etcd.gateway import connect, delete_op

PEER = "http://127.0.0.1:2380"


@pytest.fixture(scope="module")
def cluster():
    """Revision 3 has deleted the only key."""
    with Cluster(1, extra_args=QUICK_START) as started:
        connect(started).put(b"/a/1", b"old")
        connect(started).transact([delete_op(b"/a/1")])
        yield started


@pytest.fixture(scope="module")
def backup(cluster, tmp_path_factory):
    return dcos_etcd.backup(tmp_path_factory.mktemp("backup") / "etcd.tar.zst", **cluster.access).path


@pytest.fixture(autouse=True)
def check_nothing_is_written(cluster, tmp_path):
    yield
    assert (connect(cluster).read_revision(), list(tmp_path.iterdir())) == (3, [])


@pytest.mark.parametrize(
    ("members", "message"),
    [
        ({"a": PEER, "b": []}, 'member "b" has no peer URL'),
        ({"a": PEER, "b,c": PEER}, 'the name "b,c" contains a comma'),
        ({"a": PEER, "b=c": PEER}, 'the name "b=c" contains a comma or an equals sign'),
        ({"a": [f"{PEER},b={PEER}"]}, "the peer URL .* contains a comma"),
    ],
)
def test_a_restore_gets_no_other_members_than_the_given_ones(backup, tmp_path, members, message):
    with pytest.raises(InvalidArgumentError, match=message):
        dcos_etcd.restore(backup, data_dir=tmp_path / "data", name="a", initial_cluster=members)


def test_a_repository_does_not_restore_its_newest_backup_instead_of_a_named_one(backup, tmp_path):
    with pytest.raises(TypeError, match=r"to name a backup, call dcos_etcd\.restore\(backup"):
        dcos_etcd.Repository(tmp_path).restore(backup, data_dir=tmp_path / "data")


@pytest.mark.parametrize(
    ("options", "message"),
    [
        ({"revision": 2}, "choose the keys with"),
        ({"prefix": "/a/", "deleted": True}, "pass deleted=True and its revisions"),
        ({"prefix": "/a/", "revisions": "3"}, "pass deleted=True and its revisions"),
    ],
)
def test_put_back_does_not_guess(cluster, backup, options, message):
    with pytest.raises(InvalidArgumentError, match=message):
        dcos_etcd.put_back(backup, **options, **cluster.access)


@pytest.mark.parametrize(
    ("options", "error", "message"),
    [
        ({"revisions": 3, "to": "5m"}, InvalidArgumentError, "names a state, and no span"),
        ({"revisions": 3, "name": "web"}, InvalidArgumentError, "name needs kind"),
        ({"revisions": 3, "object": "web"}, InvalidArgumentError, "neither KIND/NAME nor"),
        ({"revisions": 3, "object": "secret//web"}, InvalidArgumentError, "neither KIND/NAME nor"),
        ({"exact_key": "/typo"}, ObjectNotFoundError, "the backup has no /typo to restore"),
        ({"prefix": "/typo/"}, ObjectNotFoundError, "has nothing that matches these arguments"),
    ],
)
def test_revert_does_not_guess(cluster, backup, options, error, message):
    with pytest.raises(error, match=message):
        dcos_etcd.revert(backup, **options, **cluster.access)
