"""Tests that a recorder catches up with more changes than fit into one message of a watch."""

from __future__ import annotations

from pathlib import Path

import pytest

import dcos_etcd
from dcos_etcd.testing import Cluster
from support.etcd.flags import QUICK_START
from support.etcd.gateway import connect, put_op
from support.etcd.recording import count_backups, hash_kv_of_archive, read_hashes, record

pytestmark = pytest.mark.slow


def test_continues_after_more_than_256_mib_of_missed_changes(scratch: Path) -> None:
    repository = scratch / "backups"
    with Cluster(1, extra_args=QUICK_START) as cluster:
        gateway = connect(cluster)
        with record(repository, cluster.endpoints) as recorder:
            recorder.wait_for(gateway.put(b"first", b"value"))
            recorder.stop()
        # A fragment has at most 2 MiB, so most of them end within a revision.
        for number in range(230):
            revision = gateway.transact([put_op(b"/%d" % key, bytes([number]) * 400_000) for key in range(3)])

        with record(repository, cluster.endpoints, "--verbose") as recorder:
            recorder.wait_for(revision)
            for number in range(40):
                revision = gateway.put(b"later", b"%d" % number)
            # The third connection has a watch without fragments again.
            recorder.wait_for_message("(?s)asking for fragments.*connected to.*connected to")
            recorder.wait_for(revision := gateway.put(b"later", b"last"))
            recorder.stop()

        assert (count_backups(repository), len(dcos_etcd.Repository(repository).list().spans)) == (1, 1)
        assert {revision: hash_kv_of_archive(repository, revision)} == read_hashes(cluster.members[0], [revision])
