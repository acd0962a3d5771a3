"""Tests which member computes the hashes with which a restore checks recorded changes."""

from __future__ import annotations

from typing import TYPE_CHECKING

import dcos_etcd
from support.etcd.diagnosing import ALLOW_EARLY_RECONFIG
from support.etcd.gateway import connect
from support.waiting import count_requests, wait_until

if TYPE_CHECKING:
    from pathlib import Path

    from dcos_etcd.testing import ClusterFactory


def test_the_leader_hashes_if_its_only_peer_is_a_learner(etcd_cluster: ClusterFactory, tmp_path: Path) -> None:
    cluster = etcd_cluster(1, extra_args=ALLOW_EARLY_RECONFIG)
    cluster.start()
    leader, gateway = cluster.members[0], connect(cluster)
    cluster.add_member(learner=True)

    with dcos_etcd.Repository(tmp_path / "backups").record_in_background(max_delay=0.01, **cluster.access):
        gateway.put(b"/key", b"value")

        assert wait_until(lambda: count_requests(leader, "HashKV"))
