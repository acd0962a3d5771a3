"""Runs the job in one call, and passes its results on as paths."""

import os

import dcos_etcd

repository, jobs = dcos_etcd.Repository("backups/"), []
report = repository.backup(endpoints=os.environ["ENDPOINT"], keep_last=3, on_report=jobs.append)
print(report.ok, [(job.ok, job.failed_steps, job.check.alarms) for job in jobs])
print(dcos_etcd.verify(report).hash_checked)

for backup in repository.list():
    print(backup.held, backup.recipients, os.fspath(backup) == os.fspath(report))
    with dcos_etcd.open(backup) as snapshot:
        print(snapshot["/app/name"].value)
    print(repository.pin(backup, "audit").pinned)
