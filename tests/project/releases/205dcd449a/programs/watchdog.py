"""Checks a repository whose results may be None, before and after its only backup is cut."""

import os

import dcos_etcd

repository = dcos_etcd.Repository("backups/")
repository.backup(endpoints=[os.environ["ENDPOINT"]])
for _ in range(2):
    check = repository.check()
    print("page" if check and not check.healthy else "quiet")
    os.truncate(repository.list().snapshots[0].path, 100)
