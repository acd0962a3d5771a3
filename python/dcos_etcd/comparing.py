"""Finds the differences between two snapshots, two revisions of a snapshot, or a snapshot and a live cluster.

>>> import dcos_etcd
>>> found = dcos_etcd.compare("monday.tar.gz", "tuesday.tar.gz", prefix="/calico/")
>>> found.counts.removed, [difference.key for difference in found.keys]
(1, [b'/calico/ready'])
"""

from dcos_etcd._commands.compare import compare, is_live_cluster

__all__ = ["compare"]
