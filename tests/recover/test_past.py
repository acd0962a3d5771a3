"""Whether a member has continued the timeline of a backup, whatever its ids and its revision are."""

import pytest

import dcos_etcd
from dcos_etcd._cluster.recover import past
from support.etcd.flags import QUICK_START
from support.etcd.gateway import connect

SAVED = [(b"a", b"1"), (b"b", b"1"), (b"c", b"1")]
LATER = [(b"a", b"2"), (b"d", b"1")]


def write(cluster, pairs):
    gateway = connect(cluster, cluster.members[0].client_url)
    return gateway, [gateway.put(key, value) for key, value in pairs][-1]


@pytest.mark.damages
@pytest.mark.parametrize(
    ("pairs", "is_compacted", "expected"),
    [
        ([*SAVED, *LATER], False, True),
        ([*SAVED, *LATER], True, True),
        ([(b"x", b"1"), (b"y", b"1"), (b"z", b"1")], False, False),
        ([*SAVED[:2], (b"c", b"other"), *LATER], False, False),
        ([*SAVED[:2], (b"c", b"other"), *LATER], True, False),
        ([*SAVED, *SAVED], True, None),
    ],
    ids=["continued", "compacted", "same-revision", "other-value", "other-value-compacted", "nothing-left"],
)
def test_the_keys_up_to_the_backup_show_the_timeline(etcd_cluster, tmp_path, pairs, is_compacted, expected):
    with etcd_cluster(1, extra_args=QUICK_START) as cluster:
        _, revision = write(cluster, SAVED)
        dcos_etcd.backup(tmp_path / "backup.db", endpoints=cluster.members[0].client_url)
    with etcd_cluster(1, extra_args=QUICK_START) as cluster, dcos_etcd.open(tmp_path / "backup.db") as backup:
        gateway, last = write(cluster, pairs)
        if is_compacted:
            gateway.compact(last)
        cluster.members[0].stop()

        assert past.matches(past.read_past(cluster.members[0].data_dir, revision), backup) is expected
        assert past.read_past(cluster.members[0].data_dir, last + 1) is None
