"""Reads the keys and the state of a snapshot without a server, at any revision that the snapshot still contains.

>>> import dcos_etcd
>>> with dcos_etcd.open("monday.tar.gz") as snapshot:
...     snapshot["/calico/ready"].value
...     for entry in snapshot.at_revision(3).range(prefix="/calico/"):
...         print(entry.key, entry.mod_revision)
b'true'
b'/calico/pool/10.0.0.0-8' 3
b'/calico/ready' 2
"""

from dcos_etcd._base import compat
from dcos_etcd._commands.read import Snapshot, SnapshotAtRevision, core_snapshot, open

__all__ = ["Snapshot", "SnapshotAtRevision", "open"]

compat.add_old_names(__name__)
