"""Lists the changes in a repository or a backup, so that a mistake can be found and undone.

>>> import dcos_etcd
>>> for group in dcos_etcd.log("monday.tar.gz", prefix="/calico/ready").groups:
...     print(group.first_revision, group.summary)
2 /calico/ready created
"""

from dcos_etcd._commands.log.api import DEFAULT_LIMIT, log

__all__ = ["log"]
