"""Keys of the v2 API are found in the raft files, and a restore says that it drops them."""

from __future__ import annotations

import shutil
from contextlib import closing
from http.client import HTTPConnection

import pytest

import dcos_etcd
from dcos_etcd._cluster.recover.risks import warn_about_v2_keys
from dcos_etcd._machine.data_dir import read_data
from support.etcd.flags import QUICK_START
from support.etcd.releases import AT_LEAST
from support.needs import needs
from support.waiting import wait_until

pytestmark = [needs("releases"), pytest.mark.etcd(version=["3.4", AT_LEAST["3.5"]])]

STEPS = [
    ("PUT", "empty?dir=true", False),
    ("PUT", "a?value=1&prevExist=true", False),
    ("PUT", "a?value=1", True),
    ("PUT", "a?value=2&prevExist=false", True),
    ("DELETE", "a?prevValue=2", True),
    ("DELETE", "a?prevValue=1", False),
    ("POST", "queue?value=", True),
    ("DELETE", "queue?dir=true", True),
    ("DELETE", "queue?recursive=true", False),
]
"""Requests, and whether a key exists after each."""


def send(cluster, method, path):
    with closing(HTTPConnection(cluster.endpoints[0].removeprefix("http://"))) as connection:
        connection.request(method, f"/v2/keys/{path}")
        return connection.getresponse().read()


@pytest.mark.parametrize("snapshot_count", [2, 10_000])
def test_only_keys_that_still_exist_count(etcd_cluster, snapshot_count):
    cluster = etcd_cluster(1, extra_args=[*QUICK_START, "--enable-v2", f"--snapshot-count={snapshot_count}"])
    cluster.start()
    data_dir = cluster.members[0].data_dir

    for method, path, expected in STEPS:
        send(cluster, method, path)
        cluster.put("v3", "follows the request in the WAL")
        assert (b'"value"' in send(cluster, "GET", "?recursive=true")) == expected
        assert read_data(data_dir).has_v2_keys == expected, path

    assert b'"expiration"' in send(cluster, "PUT", "lock?value=1&ttl=1")
    cluster.put("v3", "follows the request in the WAL")
    wait_until(lambda: not read_data(data_dir).has_v2_keys)


def test_data_that_is_read_or_replaced_is_named(etcd_cluster, tmp_path):
    cluster = etcd_cluster(1, extra_args=[*QUICK_START, "--enable-v2", "--snapshot-count=1"])
    cluster.start()
    old, backup = cluster.members[0].data_dir, tmp_path / "backup.db"
    send(cluster, "PUT", "service/config?value=1")
    for key in "abc":
        cluster.put(key, "leads to a .snap file")
    dcos_etcd.backup(backup, **cluster.access)
    cluster.stop()

    def warns(source, data_dir, **options):
        report = dcos_etcd.restore(source, data_dir=data_dir, dry_run=True, **options)
        return any(f"v2 API, and the old data in {old} has some" in warning for warning in report.warnings)

    assert not warns(backup, tmp_path / "new")
    assert warns(old, tmp_path / "new", skip_hash_check=True)
    assert warns(old, tmp_path / "new", salvage=True)
    assert [len(list(warn_about_v2_keys({}, source))) for source in (old, backup, "s3://bucket/")] == [1, 0, 0]
    shutil.rmtree(old / "member/wal")
    assert warns(backup, old, existing="keep", accept="wal-elsewhere")
