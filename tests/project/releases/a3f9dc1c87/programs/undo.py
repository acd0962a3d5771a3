"""Finds a deletion in the log, reverts it, and reads `ok`, the ledger and the histories."""

import warnings

import dcos_etcd
from dcos_etcd.testing import Cluster

warnings.simplefilter("ignore", dcos_etcd.SnapshotWarning)
repository = dcos_etcd.Repository("backups/")
with Cluster(1) as cluster:
    cluster.put("/team/owner", "alice")
    with repository.record_in_background(**cluster.access):
        cluster.etcdctl("del", "/team/owner")
    [mistake] = dcos_etcd.log(repository.path).mistakes
    print("mistake", mistake.first_revision, mistake.last_revision, mistake.taken_back_at)
    report = dcos_etcd.revert(mistake, **cluster.access)
    print("revert", report.ok, report.complete, [(entry.key, entry.state) for entry in report.ledger])
    print("value", cluster.etcdctl("get", "/team/owner", "--print-value-only").strip())
    print("defrag", dcos_etcd.defrag(**cluster.access).ok)
[history] = repository.list().histories
print("history", history.first_revision, history.last_revision, history.parent)
exported = dcos_etcd.export(repository.path, "old.db", at=history.name, revision=2)
print("export", exported.ok, exported.revision)
