"""Compares the running members of a drill with the tested data."""

import errno
import re
import secrets

from dcos_etcd import _core
from dcos_etcd._base.output.commands import PROGRAM, Command
from dcos_etcd._calls.arguments import ClusterAccess
from dcos_etcd._calls.tasks import model_task, task_factory
from dcos_etcd._commands import read
from dcos_etcd._commands.compare import compare
from dcos_etcd._commands.drill.runner import Drill
from dcos_etcd._commands.put_back import put_back
from dcos_etcd._servers.cluster import Cluster
from dcos_etcd._servers.member import DiskFullError
from dcos_etcd._servers.snapshots import make_snapshot
from dcos_etcd.exceptions import EtcdError
from dcos_etcd.models import HashKv

_HASH_TIMEOUT = 60
"""Seconds in which a member must compute the hash of its key space."""


class RestoredClusterError(EtcdError):
    """The cluster of a test restore rejects requests, or its keys differ from the tested data."""


def check_version(drill: Drill, cluster: Cluster, snapshot: read.Snapshot) -> None:
    """Warn if the servers are from an older release line than the data. A database records no patch version."""
    line = re.match(r"(\d{1,3})\.(\d{1,3})", snapshot.cluster_version or snapshot.storage_version or "")
    if line and cluster.binaries.line < (int(line[1]), int(line[2])):
        drill.warn(
            "etcd-outdated",
            f"the backup is from etcd {line[0]}, but the test used the older etcd {cluster.binaries.version}, so the "
            f"verdict may not hold for your cluster; run '{Command(PROGRAM, 'install-etcd', line[0])}', and repeat "
            "the test",
        )


async def check_keys(drill: Drill, cluster: Cluster, snapshot: read.Snapshot) -> None:
    """Raise `RestoredClusterError` if the keys of a member differ from those of the snapshot."""
    for member in cluster.members:
        # The member is read at the snapshot's revision, because expired leases may delete keys in later revisions.
        comparison = task_factory(compare)(
            snapshot, [member.client_url], revision_b=snapshot.revision, only_keys=True, limit=0
        )
        compared = await drill.run_task(comparison)
        if not compared.equal:
            raise RestoredClusterError(
                f"{member.name} has {compared.counts.total_different} other keys than the backup"
            )
        if compared.counts.keys_a == 0 and member is cluster.members[0]:
            drill.warn("no-keys", "the tested data has no keys: check that the backup is from the right cluster")


async def check_hash(drill: Drill, cluster: Cluster, snapshot: read.Snapshot) -> None:
    """Raise `RestoredClusterError` if a member's hash differs from the snapshot's. Hashes include old revisions."""
    skipped = "the hash of the key space was not compared"
    if snapshot.compact_revision >= snapshot.revision:
        # A hash at the compacted revision depends on the etcd version and on when etcd compacted.
        drill.warn("hash-unchecked", f"{skipped}, because the data was compacted at its last revision")
        return
    core_task = snapshot._core.hash_kv(revision=snapshot.revision, etcd_version=cluster.binaries.version)
    expected = await drill.run_task(model_task(HashKv, core_task))
    for member in cluster.members:
        access = ClusterAccess([member.client_url], None, None, _HASH_TIMEOUT, _HASH_TIMEOUT)
        # The request names the revision, because the newest revision changes as soon as a lease expires.
        request = _core.request_hash_kv(access=access, revision=snapshot.revision)
        try:
            found = await drill.run_task(model_task(HashKv, request))
        except EtcdError as error:
            drill.warn("hash-unchecked", f"{skipped}, because {member.name} returned no hash: {error}")
            continue
        if found.compact_revision != expected.compact_revision:
            drill.warn(
                "hash-unchecked",
                f"{skipped}, because {member.name} is compacted at revision {found.compact_revision}, and the backup "
                f"at {expected.compact_revision}",
            )
        elif found.hash != expected.hash:
            raise RestoredClusterError(
                f"the key space of {member.name} has the hash {found.hash}, but that of the backup has {expected.hash}"
            )


async def check_write(drill: Drill, cluster: Cluster) -> None:
    """Write a new key, and read it from each member. A cluster can return its old keys, but reject all writes."""
    key, written = f"dcos-etcd-drill-{secrets.token_hex(8)}", cluster.directory / "written.db"
    try:
        make_snapshot(written, {key: "written by a test restore"})
    except OSError as error:
        if error.errno != errno.ENOSPC:
            raise
        raise DiskFullError(f"the disk of {cluster.directory} is full") from error
    await drill.run_task(task_factory(put_back)(written, cluster.endpoints, prefix=key))
    for member in cluster.members:
        comparison = task_factory(compare)(
            written, [member.client_url], prefix=key, only_keys=True, ignore_rewritten=True
        )
        if not (await drill.run_task(comparison)).equal:
            raise RestoredClusterError(f"{member.name} has lost a new key")
