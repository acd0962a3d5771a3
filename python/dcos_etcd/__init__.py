"""Back up, verify, restore and inspect etcd v3 clusters. No `etcdctl` is needed.

    >>> import dcos_etcd
    >>> report = dcos_etcd.backup("etcd.tar.gz", endpoints=["https://10.0.0.1:2379"])  # doctest: +SKIP
    >>> dcos_etcd.verify("etcd.tar.gz").status.revision  # doctest: +SKIP
    1042

- `backup` saves a cluster to one archive. `verify` and `status` check a snapshot file.
- `restore` creates a data directory from a snapshot.
- `diagnose` and `member_list` query a live cluster.
- `open` reads the keys of a snapshot. `compare` finds differences between snapshots or clusters. `put_back` writes keys
  of a snapshot to a live cluster.
- `Repository` keeps all backups of a cluster in one directory or bucket.

The functions return frozen dataclasses and raise subclasses of `EtcdError`. The module `dcos_etcd.aio` has the same
functions as coroutines.

Each name is imported when it is first used, so `import dcos_etcd` is fast.
"""

from __future__ import annotations

# Type checkers treat a variable with the name `TYPE_CHECKING` as true. An import of `typing` would double the time that
# `import dcos_etcd` takes.
TYPE_CHECKING = False

if TYPE_CHECKING:
    from dcos_etcd import aio
    from dcos_etcd._core import __version__
    from dcos_etcd.api import backup, diagnose, member_list, restore, status, verify
    from dcos_etcd.comparing import compare
    from dcos_etcd.exceptions import *
    from dcos_etcd.models import *
    from dcos_etcd.putting_back import PutBackPlan, plan_put_back, put_back
    from dcos_etcd.reader import Snapshot, SnapshotAtRevision, open  # noqa: A004 - like `gzip.open`
    from dcos_etcd.repository import Repository

__all__ = [
    "AccessDeniedError",
    "Alarm",
    "ArchiveExistsError",
    "BackupList",
    "BackupManifest",
    "BackupReport",
    "ClusterStateDifference",
    "CompactedError",
    "ComparedKeyCounts",
    "Comparison",
    "CorruptSnapshotError",
    "DataDefect",
    "DataDirInUseError",
    "DataDirInspection",
    "DataDirMoveHooks",
    "DatabaseChangedError",
    "DcosError",
    "Diagnosis",
    "DrillResult",
    "EndpointFacts",
    "EndpointHealth",
    "Entry",
    "EtcdError",
    "Finding",
    "FutureRevisionError",
    "HashKv",
    "InitialClusterError",
    "InvalidArgumentError",
    "KeyDifference",
    "KeyNotFoundError",
    "KeyWithValueSize",
    "KeyWithVersionCount",
    "Lease",
    "Member",
    "MemberList",
    "MemberListHeader",
    "MissingDependencyError",
    "MissingHashError",
    "NoDiskSpaceError",
    "NoEndpointAvailableError",
    "NotASnapshotError",
    "Permission",
    "PlannedKeyChange",
    "PrefixStats",
    "Progress",
    "PruneDecision",
    "PruneReport",
    "PutBackConflict",
    "PutBackPlan",
    "PutBackPlanCounts",
    "PutBackReport",
    "PutBackStoppedError",
    "RecordedRevisionRange",
    "Repository",
    "RepositoryAlarm",
    "RepositoryCheck",
    "RequestRefusedError",
    "RestoreDestinationNotEmptyError",
    "RestoreReport",
    "RestoredDataError",
    "RevisionRangeStats",
    "RewrittenDatabase",
    "Role",
    "SkippedEndpoint",
    "Snapshot",
    "SnapshotAtRevision",
    "SnapshotClosedError",
    "SnapshotError",
    "SnapshotStats",
    "SnapshotStatus",
    "SnapshotTransferError",
    "SnapshotWarning",
    "StalledError",
    "StoredBackup",
    "Tls",
    "UnansweredWrites",
    "UnsupportedStorageVersionError",
    "User",
    "VerifyReport",
    "__version__",
    "aio",
    "backup",
    "compare",
    "diagnose",
    "member_list",
    "open",
    "plan_put_back",
    "put_back",
    "restore",
    "status",
    "verify",
]

# Maps public functions and classes to their modules. Exceptions and models are not listed, because they are always in
# the modules `exceptions` and `models`.
_MODULE_OF_NAME = {
    "__version__": "_core",
    **dict.fromkeys(("backup", "diagnose", "member_list", "restore", "status", "verify"), "api"),
    **dict.fromkeys(("Snapshot", "SnapshotAtRevision", "open"), "reader"),
    "compare": "comparing",
    "Repository": "repository",
    **dict.fromkeys(("PutBackPlan", "plan_put_back", "put_back"), "putting_back"),
}
# Submodules that are imported when a program uses them for the first time, for example as `dcos_etcd.aio`.
_LAZY_SUBMODULES = ("aio",)


def __getattr__(name: str) -> object:
    if name not in __all__:
        raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
    from importlib import import_module  # noqa: PLC0415 - keeps `import dcos_etcd` fast

    if name in _LAZY_SUBMODULES:
        return import_module(f"{__name__}.{name}")
    is_exception = name == "DataDefect" or name.endswith(("Error", "Warning"))
    module = _MODULE_OF_NAME.get(name, "exceptions" if is_exception else "models")
    value = getattr(import_module(f"{__name__}.{module}"), name)
    globals()[name] = value
    return value


def __dir__() -> list[str]:
    return list(__all__)
