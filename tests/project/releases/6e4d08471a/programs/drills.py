"""Drills a damaged backup. The result may be None, so it is tested for truth first."""

import os

import dcos_etcd

repository = dcos_etcd.Repository("backups/")
repository.backup(endpoints=[os.environ["ENDPOINT"]])
path = repository.list().snapshots[0].path
content = bytearray(path.read_bytes())
content[len(content) // 2] ^= 0xFF
path.write_bytes(content)
drill = repository.drill(members=1)
print("page" if drill and drill.failure else "quiet")
