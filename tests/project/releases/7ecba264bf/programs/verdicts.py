"""Takes a false result for a failure."""

import os

import dcos_etcd

for name in ("ENDPOINT", "DEAD_ENDPOINT"):
    print(name, "quiet" if dcos_etcd.diagnose(os.environ[name], dial_timeout=1) else "page")
repository = dcos_etcd.Repository("backups/")
repository.backup(endpoints=os.environ["ENDPOINT"])
print("check", "quiet" if repository.check() else "page")
path = repository.list().snapshots[0].path
content = bytearray(path.read_bytes())
content[len(content) // 2] ^= 0xFF
path.write_bytes(content)
print("drill", "quiet" if repository.drill(members=1) else "page")
print("check", "quiet" if repository.check() else "page")
