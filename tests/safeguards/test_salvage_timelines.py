"""A base from before a restore has the ids of the cluster. Its keys must not pass for those of the member."""

import pytest

import dcos_etcd
from member.salvaging import erase_entry, salvage
from support.etcd.flags import QUICK_START
from support.etcd.gateway import connect

pytestmark = [pytest.mark.damages, pytest.mark.filterwarnings("ignore::dcos_etcd.SnapshotWarning")]


@pytest.fixture
def live(etcd_cluster, tmp_path):
    """Returns a function that restores the same backup once more, and returns a client of that timeline."""
    cluster = etcd_cluster(1, extra_args=QUICK_START)
    cluster.start()
    [member] = cluster.members
    for number in range(30):
        connect(cluster).put(b"/shared/%d" % number, b"s" * 2000)
    dcos_etcd.backup(tmp_path / "shared.db", **cluster.access)

    def begin():
        member.kill()
        dcos_etcd.restore(tmp_path / "shared.db", **member.restore_arguments, existing="discard")
        cluster.start()
        return cluster

    return begin


def test_a_write_that_both_timelines_repeat_does_not_make_a_result_exact(live, tmp_path):
    cluster = live()
    connect(cluster).put(b"/undone", b"1")
    for _ in range(3):
        connect(cluster).put(b"/heartbeat", b"alive")
    dcos_etcd.backup(tmp_path / "theirs.tar.zst", **cluster.access)
    cluster = live()
    for _ in range(8):
        connect(cluster).put(b"/heartbeat", b"alive")
    keys = connect(cluster).read_keys()
    cluster.stop()

    (_, found, _), report = salvage(cluster.members[0].data_dir, tmp_path / "theirs.tar.zst")

    assert (found, report.is_exact) == (keys, False)
    assert "another timeline" in report.doubts[-1]


def test_a_fork_that_a_compaction_hides_shows_in_the_replay(live, tmp_path):
    cluster = live()
    connect(cluster).put(b"/undone", b"1")
    connect(cluster).put(b"/heartbeat", b"alive")
    dcos_etcd.backup(tmp_path / "theirs.tar.zst", **cluster.access)
    cluster = live()
    revisions = [connect(cluster).put(b"/heartbeat", b"alive") for _ in range(8)]
    cluster.etcdctl("compact", "--physical", str(revisions[4]))
    cluster.etcdctl("defrag")
    keys = connect(cluster).read_keys()
    cluster.stop()

    (_, found, _), report = salvage(cluster.members[0].data_dir, tmp_path / "theirs.tar.zst")

    assert (found, report.is_exact) == (keys, False)
    assert "another timeline" in report.doubts[-1]


def test_a_key_from_after_the_last_shared_revision_is_named(live, tmp_path):
    cluster = live()
    connect(cluster).put(b"/undone", b"u" * 2000)
    dcos_etcd.backup(tmp_path / "theirs.tar.zst", **cluster.access)
    cluster = live()
    for number in range(20):
        connect(cluster).put(b"/key/%d" % number, b"o" * 2000)
    first = connect(cluster).read_keys()[b"/key/0"]
    cluster.stop()
    [member] = cluster.members
    member.db.write_bytes(erase_entry(member.db.read_bytes(), first))

    (_, found, _), report = salvage(member.data_dir, tmp_path / "theirs.tar.zst")

    assert (b"/undone" in found, "/undone" in report.uncertain_keys, report.is_exact) == (True, True, False)
