"""Kills a single recorder very often."""

from __future__ import annotations

import multiprocessing
import time
from functools import partial

import dcos_etcd
from dcos_etcd.testing import Cluster
from record.soak.audit import Audit
from record.soak.system import KEEP_ALL
from support.etcd.gateway import connect, hash_kv, open_connection
from support.etcd.recording import Recorder, write_randomly
from support.waiting import wait_until


def kill_repeatedly(cluster: Cluster, audit: Audit, kills: int) -> None:
    """Kills a recorder at random moments, while it records, merges files and backs up."""
    repository, dice, history = audit.repository, audit.dice, audit.histories[0]
    gateway, compacted_at = connect(cluster), 1
    last_revision = gateway.put(b"first", b"")
    backups = dcos_etcd.Repository(repository)
    # The recorder writes more than 100 files in a second, and merges them.
    record = partial(backups.record, endpoints=cluster.endpoints, max_delay=0.001, backup_every=1)
    repository.mkdir()
    for _ in range(kills):
        # A copy of this process starts quickly.
        process = multiprocessing.get_context("fork").Process(target=record)
        process.start()
        end = time.monotonic() + dice.uniform(0, 1.2)
        while time.monotonic() < end:
            last_revision = write_randomly(gateway, dice, 1)
        process.kill()
        process.join()
        history.observe(gateway)
        revision = dice.randint(compacted_at + 1, last_revision)
        history.hashes[revision] = hash_kv(open_connection(cluster.members[0].peer_url), revision)
        recorded = max((changes.last_revision for changes in backups.list().spans), default=0)
        if dice.random() < 0.3 and recorded > compacted_at + 100:
            # The next recorder compares the last recorded revisions with the cluster.
            gateway.compact(recorded - 50)
            compacted_at = last_revision
            backups.prune(keep_last=KEEP_ALL)
    started_at, status = time.time(), repository / "changes" / "recording-status.json"
    recorder = Recorder(repository, cluster.endpoints)
    recorder.wait_for(gateway.put(b"last", b""))
    # A killed recorder can leave the temporary file of the status. The next write of the status deletes it.
    wait_until(lambda: status.exists() and status.stat().st_mtime > started_at)
    recorder.stop()
    history.observe(gateway)
