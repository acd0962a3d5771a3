"""Runs the commands of the guides for recorded changes with a real cluster and a real S3 server."""

from __future__ import annotations

import os
import shlex
import signal
import subprocess
import sys
from contextlib import closing
from pathlib import Path

import dcos_etcd
from dcos_etcd.testing import Cluster
from support.command_line import call_main
from support.docs.documents import group_code_blocks
from support.etcd.flags import QUICK_START
from support.etcd.gateway import connect, delete_op, hash_members
from support.needs import needs
from support.paths import ROOT
from support.stores.object_stores import ObjectStore
from support.waiting import wait_for_time_between_changes, wait_until

pytestmark = needs("programs")

GUIDE = ROOT / "docs" / "guide"


def read_commands(page: str, heading: str, replacements: dict[str, str]) -> list[list[str]]:
    """Returns the arguments of each `dcos-etcdctl` command below a heading, after the replacements."""
    text = "".join(block.text for block in group_code_blocks(GUIDE / page)[heading]).replace("\\\n", "")
    for documented, real in replacements.items():
        text = text.replace(documented, real)
    return [shlex.split(line)[1:] for line in text.splitlines() if line.startswith("dcos-etcdctl ")]


def test_daily_routine_and_emergency(object_store: ObjectStore, scratch: Path) -> None:
    repository = dcos_etcd.Repository(f"{object_store.url}/record-guide")
    # The recorded cluster has one member, so that no election interrupts the commands.
    with Cluster(1, extra_args=QUICK_START) as cluster:
        real = {f"https://10.0.0.{number}:2379": cluster.endpoints[0] for number in (1, 2, 3)}
        real |= {"s3://backups/etcd/": repository.path, "--owner etcd": f"--owner {os.getuid()}:{os.getgid()}"}
        gateway = connect(cluster)

        def is_recorded(revision: int) -> bool:
            listed = repository.list()
            return bool(listed.snapshots) and any(recorded.last_revision >= revision for recorded in listed.spans)

        [record] = read_commands("record.md", "Start the incremental backup", real)
        with subprocess.Popen([sys.executable, "-m", "dcos_etcd", *record]) as recorder:
            try:
                first = gateway.put(b"/app/owner", b"bob")
                wait_until(lambda: is_recorded(first))
                written = gateway.put(b"/app/owner", b"alice")
                wait_until(lambda: is_recorded(written))
                before_mistake = wait_for_time_between_changes(cluster)
                deleted = gateway.transact([delete_op(b"/app/owner")])
            finally:
                recorder.send_signal(signal.SIGTERM)
        assert recorder.returncode == 0
        at = f"{before_mistake:%Y-%m-%dT%H:%M:%SZ}"
        real |= {"2026-12-17T05:59:59Z": at}

        assert "/app/owner" in call_main("keys", repository.path, "--at", at).stdout
        assert call_main("get", repository.path, "/app/owner", "--at", at, "--print-value-only").stdout == "alice"
        with repository.open(at=before_mistake) as snapshot:
            assert snapshot["/app/owner"].value == b"alice"
        assert repository.restore(at=before_mistake, data_dir=scratch / "data").revision == written

        [drill] = read_commands("record.md", "Test a random point in time", real)
        assert call_main(*drill).returncode == 0

        [diff] = read_commands("look-inside.md", "Compare with a point in time", real)
        assert "/app/owner" in call_main(*diff).stdout
        put_back = ["put-back", repository.path, "--at", at, "--prefix", "/app/", "--endpoints", cluster.endpoints[0]]
        assert call_main(*put_back, "--yes").returncode == 0
        assert cluster.get("/app/owner") == "alice"

    [by_time] = read_commands("restore.md", "Restore to a point in time", {**real, "--data-dir /var/lib/etcd": ""})
    by_revision = [{"--at": "--revision", at: str(deleted)}.get(word, word) for word in by_time]
    for restore, owner in ((by_revision, None), (by_time, "alice")):
        with closing(Cluster(3)) as cluster:
            for member in cluster.members:
                restored = call_main(*restore, *member.restore_flags)
                assert restored.returncode == 0, restored.stderr
            cluster.start()
            assert cluster.get("/app/owner") == owner
            # etcd 3.4 has no hash for a revision that is marked as compacted.
            cluster.put("/app/next", "write")
            assert len(hash_members(cluster)) == 1
