"""The remains of a failed first start are no data, but a used or corrupt database is."""

from __future__ import annotations

import shutil
import subprocess

import pytest

from dcos_etcd import _core
from dcos_etcd._machine.data_dir import read_data
from dcos_etcd.testing import CommandFailedError
from support.etcd.flags import QUICK_START
from support.etcd.releases import each_line


@each_line
def test_failed_starts_leave_an_unused_directory(etcd_cluster):
    member = etcd_cluster(2).members[0]
    for _ in range(2):
        command = [*member.command(), "--initial-cluster-state=existing"]
        assert b"cannot fetch cluster info" in subprocess.run(command, capture_output=True, check=False).stderr
        assert read_data(member.data_dir).is_unused
    assert _core.find_nearby(str(member.data_dir / "data")) == []

    whole = member.db.read_bytes()
    for corrupt in (b"", whole[:8192], bytes(4096) + whole[4096:], whole[:8192] + bytes(1 << 16)):
        member.db.write_bytes(corrupt)
        assert not read_data(member.data_dir).is_unused
    member.db.unlink()


def test_a_database_without_keys_and_wal_is_used_and_has_its_alarm(etcd_cluster):
    cluster = etcd_cluster(1, extra_args=[*QUICK_START, "--quota-backend-bytes=1"])
    cluster.start()
    [member] = cluster.members
    assert read_data(member.data_dir).alarms == ()
    with pytest.raises(CommandFailedError, match="space exceeded"):
        cluster.etcdctl("put", "key", "value")
    cluster.stop()
    shutil.rmtree(member.wal_dir)

    found = read_data(member.data_dir)

    assert (found.is_unused, found.has_v2_keys, found.alarms) == (False, False, ("NOSPACE",))
    assert _core.find_nearby(str(member.data_dir / "data")) == [str(member.data_dir)]
