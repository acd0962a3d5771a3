"""Tests that the check of a backup raises no false alarm, although etcd rewrites free pages while it sends them."""

import os
import random
import threading
from concurrent.futures import ThreadPoolExecutor

import dcos_etcd
from support.etcd.flags import QUICK_START
from support.etcd.gateway import connect
from support.etcd.recording import write_randomly
from support.etcd.releases import NEWEST, each_line, find_etcd

ROUNDS = int(os.environ.get("DCOS_ETCD_TEST_ROUNDS", "3"))


def churn(gateway, written, stop):
    dice = random.Random(1)
    while not stop.is_set():
        gateway.put(b"/large/%d" % dice.randrange(3), dice.randbytes(dice.choice((1_570_000, 300_000, 20_000))))
        revision = write_randomly(gateway, dice, 5)
        if dice.random() < 0.3:
            gateway.compact(revision)
        written.set()


@each_line
def test_backups_during_writes_and_compactions_are_valid(etcd_cluster, tmp_path):
    path, written, stop = tmp_path / "etcd.db", threading.Event(), threading.Event()
    with etcd_cluster(1, extra_args=QUICK_START) as cluster, ThreadPoolExecutor(1) as pool:
        writing = pool.submit(churn, connect(cluster), written, stop)
        try:
            for _ in range(ROUNDS):
                assert written.wait(60)
                written.clear()
                path.unlink(missing_ok=True)

                check = dcos_etcd.backup(path, **cluster.access).manifest.check

                with dcos_etcd.open(path) as snapshot:
                    assert check == dcos_etcd.DatabaseCheck(
                        verdict="valid", revision=snapshot.revision, key_count=len(snapshot)
                    )
        finally:
            stop.set()
            writing.result()
    # etcd 3.4 has no etcdutl.
    find_etcd(NEWEST).run_etcdutl("snapshot", "restore", path, f"--data-dir={tmp_path}/restored")
