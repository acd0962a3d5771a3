"""Tests that a recorder asks for each lease once, and that a restore still has its time to live."""

from __future__ import annotations

from pathlib import Path

import dcos_etcd
from dcos_etcd.testing import Cluster
from support.etcd.flags import QUICK_START
from support.etcd.gateway import connect, put_op
from support.etcd.recording import record
from support.waiting import count_requests


def read_ttls(repository: Path, revision: int) -> dict[int, int]:
    with dcos_etcd.open(repository, revision=revision) as snapshot:
        return {lease.id: lease.ttl for lease in snapshot.leases}


def test_asks_for_each_lease_once(scratch: Path) -> None:
    repository = scratch / "backups"
    with Cluster(1, extra_args=QUICK_START) as cluster, record(repository, cluster.endpoints) as recorder:
        gateway = connect(cluster)
        first_backup = [*repository.glob("snapshots/*")]
        ttls = {gateway.grant_lease(ttl): ttl for ttl in range(600, 720)}

        def write_all() -> int:
            revision = gateway.transact([put_op(b"%d" % lease, b"", lease) for lease in ttls])
            recorder.wait_for(revision)
            return revision

        revisions = [write_all()]
        [first_file] = repository.glob("changes/*.zst")
        revisions += [write_all(), write_all()]
        assert [read_ttls(repository, revision) for revision in revisions] == [ttls] * 3

        dcos_etcd.Repository(repository).backup(**cluster.access)
        end = write_all()
        recorder.stop()
        assert count_requests(cluster.members[0], "LeaseTimeToLive") == len(ttls)

    # `prune` deletes these files later.
    for file in (first_file, *first_backup):
        file.unlink()
    assert read_ttls(repository, end) == ttls


def test_restores_each_time_to_live_of_a_reused_lease_id(scratch: Path) -> None:
    repository = scratch / "backups"
    ttl_at = {}
    with Cluster(1, extra_args=QUICK_START) as cluster, record(repository, cluster.endpoints) as recorder:
        gateway = connect(cluster)
        for ttl in (600, 900):
            gateway.call("lease/grant", {"ID": 7, "TTL": ttl})
            revision = gateway.put(b"key", b"", 7)
            ttl_at[revision] = ttl
            recorder.wait_for(revision)
            gateway.call("lease/revoke", {"ID": 7})
        recorder.stop()

    assert {revision: read_ttls(repository, revision)[7] for revision in ttl_at} == ttl_at
