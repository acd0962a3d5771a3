"""The exceptions of this package.

Every exception is an `EtcdError` and also a subclass of a matching built-in exception::

    EtcdError
    ├── ArchiveExistsError              (FileExistsError)
    ├── RestoreDestinationNotEmptyError (FileExistsError)
    ├── DataDirInUseError               (OSError)
    ├── NoDiskSpaceError                (OSError)
    ├── UnsavedChangesError             (OSError)
    ├── SnapshotError                   (ValueError)
    │   ├── NotASnapshotError
    │   ├── MissingHashError
    │   ├── CorruptSnapshotError
    │   ├── UnsupportedStorageVersionError
    │   ├── DatabaseChangedError
    │   └── SnapshotClosedError
    ├── CompactedError                  (LookupError)
    ├── FutureRevisionError             (LookupError)
    ├── KeyNotFoundError                (KeyError)
    ├── ObjectNotFoundError             (LookupError)
    ├── NoKubernetesDataError           (LookupError)
    ├── ObjectDecodeError               (ValueError)
    ├── IncompleteManifestsError        (ValueError)
    ├── InitialClusterError             (ValueError)
    ├── InvalidArgumentError            (ValueError)
    ├── RiskError                       (ValueError)
    ├── MissingDependencyError          (ImportError)
    ├── NoEndpointAvailableError        (ConnectionError)
    ├── AccessDeniedError               (PermissionError)
    ├── SnapshotTransferError           (ConnectionError)
    ├── StalledError                    (TimeoutError)
    ├── RequestRefusedError             (RuntimeError)
    ├── PutBackRefusedError             (RuntimeError)
    ├── PutBackStoppedError             (RuntimeError)
    ├── KubectlError                    (RuntimeError)
    ├── RestoredDataError               (RuntimeError)
    ├── RecoveryError                   (RuntimeError)
    ├── JobError                        (RuntimeError)
    ├── DefragError                     (RuntimeError)
    ├── DiscoveryError                  (RuntimeError)
    └── DcosError                       (RuntimeError)

Other errors of the file system are raised as plain `OSError`, with `errno`, `strerror` and `filename`: for example
`FileNotFoundError` for a missing archive, or `PermissionError`. They have `id` and `hint` too, so
`except (EtcdError, OSError)` catches each failure of a call.

`SnapshotWarning` is a warning about a file that can be read but is not a normal snapshot.

`KeyboardInterrupt` and exceptions from a progress callback are raised unchanged. Only `Repository.record` replaces
them: by `UnsavedChangesError`, if it can't save the last changes.

The Rust core imports this module to raise the exceptions.
"""

from __future__ import annotations

import errno
from typing import TYPE_CHECKING, Any, Literal

from dcos_etcd._base.errors import EtcdError, InvalidArgumentError, MissingDependencyError
from dcos_etcd._base.model import model

if TYPE_CHECKING:
    from dcos_etcd.models.job import JobReport
else:
    JobReport = Any  # for `get_type_hints`. The models import this module.

__all__ = [
    "AccessDeniedError",
    "ArchiveExistsError",
    "CompactedError",
    "CorruptSnapshotError",
    "DataDefect",
    "DataDirInUseError",
    "DatabaseChangedError",
    "DcosError",
    "DefragError",
    "DiscoveryError",
    "EtcdError",
    "FutureRevisionError",
    "IncompleteManifestsError",
    "InitialClusterError",
    "InvalidArgumentError",
    "JobError",
    "KeyNotFoundError",
    "KubectlError",
    "MissingDependencyError",
    "MissingHashError",
    "NoDiskSpaceError",
    "NoEndpointAvailableError",
    "NoKubernetesDataError",
    "NotASnapshotError",
    "ObjectDecodeError",
    "ObjectNotFoundError",
    "PutBackRefusal",
    "PutBackRefusedError",
    "PutBackStoppedError",
    "RecoveryError",
    "RequestRefusedError",
    "RestoreDestinationNotEmptyError",
    "RestoredDataError",
    "Risk",
    "RiskError",
    "SnapshotClosedError",
    "SnapshotError",
    "SnapshotTransferError",
    "SnapshotWarning",
    "StalledError",
    "UnsavedChangesError",
    "UnsupportedStorageVersionError",
]


@model
class DataDefect:
    """A corrupt or inconsistent part of a snapshot or a data directory.

    Attributes:
        code: The name of the violated rule, such as `hash-mismatch`. It is stable, so scripts can use it.
        message: The expected and the found value.
        page: The page number in the database file, or `None` if the defect is not in a page.
        offset: The byte offset of the defect: in the database if `page` is set, else in the file that `message` names.
    """

    code: str
    message: str
    page: int | None = None
    offset: int | None = None

    def __str__(self) -> str:
        place = [f"page {self.page}"] if self.page is not None else []
        if self.offset is not None:
            place.append(f"byte {self.offset}")
        return f"{self.message} ({', '.join(place)})" if place else self.message


class ArchiveExistsError(EtcdError, FileExistsError):
    """The destination of a backup already exists. Backups never overwrite files.

    Attributes:
        path: The destination. It is also in `filename`; `errno` is `EEXIST`.
    """

    _errno = errno.EEXIST
    path: str


class RestoreDestinationNotEmptyError(EtcdError, FileExistsError):
    """The destination of a restore is not empty. A restore does not overwrite files.

    Attributes:
        path: The data or WAL directory. It is also in `filename`; `errno` is `ENOTEMPTY`.
    """

    _hint = 'choose another data_dir or wal_dir, or keep the old directory under a new name with existing="keep"'
    _shell_hint = "choose another --data-dir or --wal-dir, or keep the old directory under a new name with --replace"
    _errno = errno.ENOTEMPTY
    path: str


class DataDirInUseError(EtcdError, OSError):
    """A restore can't replace the data directory, because etcd or another restore is using it. Nothing was changed.

    Attributes:
        path: The directory or the locked file. It is also in `filename`; `errno` is `EBUSY`.
    """

    _hint = "stop the etcd that uses the directory, or wait until the other restore has ended, and try again"
    _errno = errno.EBUSY
    path: str


class NoDiskSpaceError(EtcdError, OSError):
    """There is too little free disk space for a restore. Nothing was written.

    Attributes:
        path: The destination. It is also in `filename`; `errno` is `ENOSPC`.
        needed: The required space in bytes.
        free: The free space in bytes.
    """

    _errno = errno.ENOSPC
    path: str
    needed: int
    free: int


class UnsavedChangesError(EtcdError, OSError):
    """`Repository.record` has stopped, and the repository may lack changes that the cluster had at this moment.

    Attributes:
        path: The repository. It is also in `filename`; `errno` is `EIO`.
        saved_revision: The last revision that is saved and has a backup. `None` if this call has neither saved nor
            continued such a revision.
        reason: The reason why later changes are not saved, or are not known.
    """

    _hint = _shell_hint = "fix the cause and start 'record' again: it adds the missing changes, or takes a new backup"
    _errno = errno.EIO
    path: str
    saved_revision: int | None
    reason: str


class SnapshotError(EtcdError, ValueError):
    """A file can't be used as a snapshot. This is the base class of more specific exceptions.

    The file is not always corrupt: only `CorruptSnapshotError` says that.

    Attributes:
        path: The file.
    """

    path: str


class NotASnapshotError(SnapshotError):
    """The file is not an etcd snapshot.

    Attributes:
        reason: What the file is or contains instead.
    """

    _hint = "pass a file that dcos_etcd.backup(), `etcdctl snapshot save` or another backup tool for etcd has written"
    reason: str


class MissingHashError(SnapshotError):
    """The snapshot has no SHA-256, so it can't be checked for missing or changed data.

    For example, a `db` file that was copied from a data directory has no SHA-256. `skip_hash_check=True` accepts it.
    """

    _hint = "if you trust the file, accept it with skip_hash_check=True"
    _shell_hint = "if you trust the file, accept it with --skip-hash-check"


class CorruptSnapshotError(SnapshotError):
    """The snapshot is corrupt.

    Attributes:
        defects: All defects that were found, at least one.
    """

    _hint = "the attribute `defects` of the exception lists what is corrupt; use another backup"
    _shell_hint = "'dcos-etcdctl verify' lists all defects; use another backup"
    defects: tuple[DataDefect, ...]


class UnsupportedStorageVersionError(SnapshotError):
    """The database was written by a later etcd version, which this release does not support.

    Attributes:
        found: The storage version of the database.
        supported: The latest supported storage version.
    """

    found: str
    supported: str


class DatabaseChangedError(SnapshotError):
    """Another process, such as a running etcd, changed the database file while it was read. The data can't be used.

    Attributes:
        before: The id of the last transaction when the file was opened.
        now: The id of the last transaction now.
    """

    before: int
    now: int


class SnapshotClosedError(SnapshotError):
    """The snapshot was already closed."""

    _hint = "open the snapshot again with dcos_etcd.open(), and read it inside the `with` block"


class SnapshotWarning(UserWarning):
    """A file can be read, but it is not a normal snapshot, or its data may be older than the wanted time.

    A file is not a normal snapshot if it is the database of a member, if one of its two meta pages is corrupt, or if it
    had to be decompressed first.
    """


class CompactedError(EtcdError, LookupError):
    """The requested revision was compacted, like etcd's error `required revision has been compacted`.

    Attributes:
        revision: The requested revision.
        compact_revision: The oldest revision that can be read.
    """

    _cause = "etcd has compacted this revision, or a restore or export without {}; an older snapshot may still have it"
    _hint = _cause.format("bump_revision=0")
    _shell_hint = _cause.format("--bump-revision 0")
    revision: int
    compact_revision: int


class FutureRevisionError(EtcdError, LookupError):
    """The requested revision does not exist yet, like etcd's error `required revision is a future revision`.

    Attributes:
        revision: The requested revision.
        current_revision: The newest revision that can be read.
    """

    _hint = 'to use the newest revision, pass "latest" as the revision'
    _shell_hint = "to use the newest revision, pass latest as the revision"
    revision: int
    current_revision: int


class KeyNotFoundError(EtcdError, KeyError):
    """The key does not exist at this revision.

    Attributes:
        key: The key.
        revision: The revision.
    """

    _hint = "snapshot.history(key) shows whether the key was deleted; snapshot.get(key) returns None for a missing key"
    _shell_hint = "'dcos-etcdctl get --history' shows whether the key was deleted"
    key: bytes
    revision: int


class ObjectNotFoundError(EtcdError, LookupError):
    """The object of Kubernetes does not exist at this revision."""


class NoKubernetesDataError(EtcdError, LookupError):
    """The snapshot has no keys of a Kubernetes API server."""


class ObjectDecodeError(EtcdError, ValueError):
    """A value can't be decrypted, or can't be decoded as an object of Kubernetes.

    Attributes:
        key: The etcd key.
        reason: The cause. `no-key`: the encryption configuration or its key is missing. `wrong-key`: the key of this
            name has another secret. `kms`: the plugin of a key management service is missing or fails, or the value
            has KMS v1. `damaged`: the value is malformed or exceeds a limit. `not-kubernetes`: it belongs to another
            program.
    """

    key: bytes
    reason: Literal["no-key", "wrong-key", "kms", "damaged", "not-kubernetes"]


class IncompleteManifestsError(EtcdError, ValueError):
    """Manifests would lack objects or fields: their namespace was being deleted, or a field can't be decoded.

    Attributes:
        revision: The last revision before the deletion of the namespace began, or `None`.
    """

    revision: int | None


class InitialClusterError(EtcdError, ValueError):
    """The names or URLs of the new cluster's members are invalid or inconsistent."""


@model
class Risk:
    """An effect of a command that does harm unless it is intended.

    Attributes:
        code: The stable name, which `accept` takes. It is the id of the `Problem`.
        message: The evidence, the harm, and how to avoid it.
    """

    code: str
    message: str


class RiskError(EtcdError, ValueError):
    """The command has risks whose codes are not in `accept`. Nothing was changed.

    Attributes:
        risks: These risks.
    """

    risks: tuple[Risk, ...]


class NoEndpointAvailableError(EtcdError, ConnectionError):
    """None of the endpoints could be used.

    Attributes:
        tried: Each endpoint with the reason why it could not be used, in the order of the attempts.
    """

    _hint = "check the endpoints; for https:// endpoints also pass tls=dcos_etcd.Tls(...)"
    _shell_hint = "check that etcd runs there, and check --endpoints, --cacert, --cert and --key"
    tried: tuple[tuple[str, str], ...]


class AccessDeniedError(EtcdError, PermissionError):
    """etcd rejected the certificate, the user, the password or the role.

    Attributes:
        endpoint: The endpoint that rejected the request.
    """

    _hint = 'pass user=("name", "password"), or a client certificate in tls=dcos_etcd.Tls(...)'
    endpoint: str


class RequestRefusedError(EtcdError, RuntimeError):
    """etcd answered a request with an error, for example because its database is full or it has no leader.

    Attributes:
        endpoint: The endpoint that returned the error.
    """

    endpoint: str


@model
class PutBackRefusal:
    """Planned changes that would harm a Kubernetes cluster for the same reason.

    Attributes:
        code: The name of the rule, such as `no-namespace`. It is stable, so scripts can use it.
        message: The first keys, the cause, and what to do instead.
        keys: The first 100 keys.
        count: The number of keys.
    """

    code: str
    message: str
    keys: tuple[bytes, ...]
    count: int


class PutBackRefusedError(EtcdError, RuntimeError):
    """The changes of a `put_back` would harm a Kubernetes cluster. Nothing was written.

    Attributes:
        refusals: The reasons.
    """

    refusals: tuple[PutBackRefusal, ...]


class PutBackStoppedError(EtcdError, RuntimeError):
    """`put_back` stopped before it was complete. Keys that are written stay written; run it again to write the others.

    The attribute `__cause__` contains the reason.

    Attributes:
        completed_changes: The number of changes that etcd confirmed. The changes of the last transaction may also be
            complete: etcd can execute a transaction without answering. It also executes the write that fills its quota
            before it returns an error.
        planned_changes: The number of planned changes.
        conflicts: The keys that were skipped, because another client changed them. Another run would overwrite them,
            because it plans with their current values.
    """

    _hint = "fix the cause and run it again: keys that are already correct are skipped"
    completed_changes: int
    planned_changes: int
    conflicts: tuple[bytes, ...]


class SnapshotTransferError(EtcdError, ConnectionError):
    """The connection ended before a snapshot was received completely, or the received data was invalid.

    Attributes:
        endpoint: The endpoint that sent the snapshot.
        received: The number of received bytes, including the hash.
        reason: The expected and the received data.
    """

    _hint = "try again, or use another member with endpoints="
    _shell_hint = "try again, or use another member with --endpoints"
    endpoint: str
    received: int
    reason: str


class StalledError(EtcdError, TimeoutError):
    """The server sent no data within the timeout.

    Attributes:
        endpoint: The endpoint that stopped sending.
        after: The timeout in seconds.
        received: The number of received bytes.
        expected: The announced size in bytes, or `None` if not even the first message arrived.
    """

    _hint = "if the server is slow, wait longer with stall_timeout="
    _shell_hint = "if the server is slow, wait longer with --stall-timeout"
    endpoint: str
    after: float
    received: int
    expected: int | None


class KubectlError(EtcdError, RuntimeError):
    """`revert` needs `kubectl`, but it is missing, does not start, or can't reach the API server."""


class RestoredDataError(EtcdError, RuntimeError):
    """`restore` has found defects in the new data directory, and has deleted it.

    Attributes:
        path: The destination of the restore, which was not changed.
        defects: The defects that were found.
    """

    path: str
    defects: tuple[DataDefect, ...]


class RecoveryError(EtcdError, RuntimeError):
    """The recovery of a cluster was refused, or has failed. The message names the hosts, the cause and the fix.

    Attributes:
        outcome: `unchanged` if etcd was not touched, and `undone` if the members have their old data again. After
            `unfinished`, call `resume_recovery` or `undo_recovery`. `recovered` if the recovery has ended, but a member
            has lost its new data, and must be replaced.
    """

    outcome: Literal["unchanged", "undone", "unfinished", "recovered"] = "unchanged"


class JobError(EtcdError, RuntimeError):
    """The backup is saved in a repository, but it may be stale, a later step has failed, or a lasting warning is open.

    A single file raises it if the data is saved, but its member had no quorum, or a path of `include` is not saved.

    Attributes:
        report: The `JobReport` with the result of each step.
    """

    report: JobReport


class DefragError(EtcdError, RuntimeError):
    """A defragmentation was refused, or has stopped between two members. The message says how far it has got."""


class DiscoveryError(EtcdError, RuntimeError):
    """The settings of the etcd on this machine were not found or can't be read, or `systemctl` has failed.

    Attributes:
        is_absent: True if the machine shows no sign of an etcd.
    """

    is_absent: bool = False


class DcosError(EtcdError, RuntimeError):
    """This machine is not a usable DC/OS master, or its settings or list of masters are missing or contradictory.

    The functions of `dcos_etcd.dcos` also raise other exceptions, for example `DataDirInUseError`.
    """
