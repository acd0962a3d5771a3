"""Backup and restore with the same steps as the old `dcos-etcdctl` of DC/OS."""

from __future__ import annotations

import json
import shutil
import tarfile
import tempfile
from pathlib import Path

from support.machines.bed import CLUSTER_STATE, DATA_DIR, MESOS_DNS, NODES, USER, Master

SNAPSHOT = "etcd_snapshot.db"
TOKEN = "etcd-dcos"


def backup(master: Master, path: str) -> None:
    """Save a snapshot with etcdctl, and write it to a new tar archive as the only entry."""
    with tempfile.TemporaryDirectory(dir=master.path("/run/dcos"), suffix="-back-etcd") as directory:
        name = Path(directory).name
        master.etcdctl("snapshot", "save", f"/run/dcos/{name}/{SNAPSHOT}")
        with tarfile.open(master.path(path), mode="x:gz") as archive:
            archive.add(Path(directory) / SNAPSHOT, arcname=SNAPSHOT)


def restore(master: Master, path: str, token: str = TOKEN) -> None:
    """Delete the old data, run `etcdctl snapshot restore`, and write `initial-nodes` and `initial-state`."""
    shutil.rmtree(master.path(DATA_DIR), ignore_errors=True)
    with tempfile.TemporaryDirectory(dir=master.path("/run/dcos"), suffix="-restore-etcd") as directory:
        with tarfile.open(master.path(path), mode="r:gz") as archive:
            archive.extractall(directory)  # noqa: S202 - like the old tool
        ips = [host["ip"] for host in json.loads(master.machine.get(MESOS_DNS))]
        cluster = ",".join(f"etcd-{ip}=https://{ip}:2380" for ip in ips)
        master.etcdctl(
            "snapshot",
            "restore",
            f"/run/dcos/{Path(directory).name}/{SNAPSHOT}",
            f"--name={master.name}",
            f"--data-dir={DATA_DIR}",
            f"--initial-cluster={cluster}",
            f"--initial-advertise-peer-urls={master.peer_url}",
            f"--initial-cluster-token={token}",
        )
    for place, text in ((NODES, cluster), (CLUSTER_STATE, "new")):
        master.path(place).write_text(text)
    master.machine.run_checked("chown", "-R", f"{USER}:", DATA_DIR, NODES)
