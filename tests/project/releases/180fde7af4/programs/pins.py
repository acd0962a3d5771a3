"""Keeps the backup from before an upgrade, while the nightly job prunes the others."""

import os

import dcos_etcd

repository, endpoint = dcos_etcd.Repository("backups/"), os.environ["ENDPOINT"]
report = repository.backup(endpoints=endpoint, pin="before the upgrade")
print(report.without_quorum, len(report.archive_blake3))
[pinned] = repository.list().snapshots
print(pinned.pinned, pinned.pin_reason)

repository.backup(endpoints=endpoint)
verification = repository.verify(all_backups=True)
print(verification.ok, [(result.checked, result.corrupt, result.failure) for result in verification.backups])

decisions = repository.prune(keep_yearly=1).decisions
print(["pinned" in decision.keep for decision in decisions if decision.backup.name == pinned.name])
repository.unpin(pinned.name)
print(any(backup.pinned for backup in repository.list().snapshots))
