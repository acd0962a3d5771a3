r"""Starts real etcd clusters on 127.0.0.1 for tests. The pytest fixtures are in `dcos_etcd.pytest_plugin`.

    >>> import dcos_etcd
    >>> from dcos_etcd.testing import Cluster, make_snapshot
    >>> with Cluster(members=3) as cluster:
    ...     cluster.etcdctl("put", "key", "value")
    ...     report = dcos_etcd.backup("etcd.tar.gz", **cluster.access)
    'OK\n'

In coroutines, use `async with Cluster(members=3) as cluster`. Snapshots can be created without a server, and a cluster
can start from a snapshot:

    >>> make_snapshot("etcd.db", {"/a": "1", "/b": ["old", "new"]})
    4
    >>> with Cluster.restored("etcd.db", members=3) as cluster:
    ...     cluster.etcdctl("get", "/b")
    '/b\nnew\n'

A `Cluster` has its names and URLs before it is started, so a test can restore the data directories for it:

    >>> cluster = Cluster(members=3)
    >>> for member in cluster.members:
    ...     report = dcos_etcd.restore("etcd.tar.gz", **member.restore_arguments)
    >>> cluster.start()
    >>> cluster.close()

Servers listen only on 127.0.0.1. Their ports are reserved as long as the `Cluster` exists. They are killed when the
process that started them ends, even if it is killed. Only `Certificates.create` needs another package (trustme).

`EtcdBinaries.find` describes where the etcd binaries are searched.
"""

from dcos_etcd._servers.binaries import BinariesNotFoundError, CommandFailedError, EtcdBinaries
from dcos_etcd._servers.certificates import Certificates
from dcos_etcd._servers.cluster import Cluster
from dcos_etcd._servers.member import Member, NotReadyError, PortTakenError, ServerExitedError
from dcos_etcd._servers.snapshots import make_snapshot
from dcos_etcd.testing._factories import ClusterFactory, RestoredFactory, SnapshotFactory
from dcos_etcd.testing._releases import Releases

__all__ = [
    "BinariesNotFoundError",
    "Certificates",
    "Cluster",
    "ClusterFactory",
    "CommandFailedError",
    "EtcdBinaries",
    "Member",
    "NotReadyError",
    "PortTakenError",
    "Releases",
    "RestoredFactory",
    "ServerExitedError",
    "SnapshotFactory",
    "make_snapshot",
]
