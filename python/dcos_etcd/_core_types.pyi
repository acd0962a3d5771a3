"""The data that the tasks of the core take and return.

This module does not exist at run time: import it under `TYPE_CHECKING`. The paths below are relative to `src`.
"""

from pathlib import Path
from typing import Any, Generic, Literal, NotRequired, TypeAlias, TypedDict, TypeVar, overload

from dcos_etcd import models
from dcos_etcd._cluster.examine.sources import Details
from dcos_etcd._cluster.examine.survey import Status
from dcos_etcd._core import Identities
from dcos_etcd.models.contents import ClusterMetadata

_Model = TypeVar("_Model")

class Data(Generic[_Model]):  # noqa: UP046 - in brackets, an unused parameter would be covariant
    """Data that `build_model` converts to this model, and to no other."""

    def __len__(self) -> int: ...

class MemberProbe(Data[Status]):
    """A command can read these keys without the slow import of `Status`."""

    @overload
    def __getitem__(self, key: Literal["answers"]) -> bool: ...
    @overload
    def __getitem__(self, key: Literal["revision"]) -> int | None: ...

EntryFields: TypeAlias = tuple[bytes, bytes, int, int, int, int]
# The tag, which is an index into `Log.subjects`, the namespace and the name.
ObjectName: TypeAlias = tuple[int, str | None, str]
# The time in milliseconds, whether it is late, the revision, the key, its version, and the size of the value.
ChangeFields: TypeAlias = tuple[int | None, bool, int, bytes, int, int]
# The key, its first and last change as a revision and a time, and whether it was changed and deleted.
MemberFields: TypeAlias = tuple[bytes, tuple[int, int | None], tuple[int, int | None], bool, bool]

class RewriteOptions(TypedDict):
    """See `ChangesFromPython` in `python/restore.rs`."""

    revision: int | None
    prefixes: tuple[bytes, ...]
    exclude_prefixes: tuple[bytes, ...]
    compact: bool
    disable_auth: bool
    drop_leases: bool

class DataOptions(RewriteOptions):
    """See `DataFromPython` in `python/restore.rs`."""

    at: int | None
    is_age: bool
    bump_revision: int | None
    salvage: bool | str
    identities: Identities

class FileOptions(DataOptions):
    """Adds the plain values of `DataFromPython`."""

    accept: list[str]
    skip_hash_check: bool
    dry_run: bool

class RestoreOptions(FileOptions):
    """See `MemberFromPython` in `python/restore.rs`."""

    data_dir: str
    wal_dir: str | None
    etcd_wal_dir: Path | None
    existing: Literal["refuse", "keep", "discard"]
    copy_entries: list[str]
    owner: tuple[int, int] | None
    name: str
    initial_cluster: str
    initial_advertise_peer_urls: str | None
    initial_cluster_token: str
    is_inner: bool

class SnapshotExportOptions(RewriteOptions):
    """See `export_snapshot` in `python/recover.rs`."""

    at: int | None
    skip_hash_check: bool
    identities: Identities
    user: tuple[str, str] | None

class MemberExportOptions(RewriteOptions):
    """See `export_member` in `python/recover.rs`."""

    is_stopped: bool
    salvage: bool | str
    user: tuple[str, str] | None

class SkippedEndpoint(TypedDict):
    """See `commands/backup/mod.rs`."""

    endpoint: str
    reason: str

class BackupPlan(TypedDict):
    is_repository: bool
    """See `commands/backup/plan.rs`."""

    kind: str
    endpoint: str
    skipped: list[SkippedEndpoint]
    revision: int
    size: int
    included_files: int
    include_error: str | None
    problems: list[Data[models.Problem]]

class ComparisonResult(TypedDict):
    """See `Comparison` in `python/results.rs`."""

    revision_a: int
    revision_b: int
    counts: Data[models.ComparedKeyCounts]
    growth: list[Data[models.Growth]]
    metadata: tuple[Data[ClusterMetadata], Data[ClusterMetadata]] | None
    problems: list[Data[models.Problem]]

class CheckedRow(TypedDict):
    """See `Overview` in `python/results.rs`. The other keys go unread into `CheckedRepository`."""

    path: str
    error: NotRequired[Exception]
    check: NotRequired[Data[models.RepositoryCheck]]

class PutBackResult(TypedDict):
    """See `commands/put_back/apply.rs`. The other keys go unread into `PutBackReport`."""

    conflicts: list[Data[models.PutBackConflict]]

class DiagnosisFinding(TypedDict):
    """See `commands/diagnose/mod.rs`. The other keys go unread into `Finding`."""

    advice: list[str | dict[str, Any]]
    member_id: str | None

class DiagnosisResult(TypedDict):
    """See `commands/diagnose/mod.rs`. The other keys go unread into `Diagnosis`."""

    details: Data[tuple[Details, ...]]
    findings: list[DiagnosisFinding]
    lacks_root: bool

class Teardown(TypedDict):
    """The deletion of a namespace; see `kubernetes/log/mod.rs`."""

    objects: int
    is_finished: bool
    has_start: bool
    earlier: int
    requested: int

class Subject(TypedDict):
    """The Kubernetes objects of a group; see `kubernetes/log/mod.rs`."""

    root: str
    group: str
    resource: str
    kind: str | None
    namespace: str | None
    names: list[str]
    teardown: Teardown | None

class Found(TypedDict):
    """The keys that a group, an operation and a mistake share."""

    first_revision: int
    last_revision: int
    started_at: int | None
    ended_at: int | None
    at: int | None
    obstacle: str | None

class FoundGroup(Found):
    """See `convert_group` in `python/log.rs`."""

    kind: Literal["write", "deletion", "leased", "transient", "routine"]
    role: Literal["usual", "routine", "beat", "own"]
    history: int
    began: int
    is_late: bool
    prefix: bytes
    is_one_key: bool
    keys: list[bytes]
    created: int
    changed: int
    deleted: int
    leased: int
    runs: int
    subject: Subject | None

class MistakeObjects(TypedDict):
    """See `Mistake` in `kubernetes/log/mistakes/mod.rs`."""

    root: str
    sort: Literal["changed", "created", "deleted"]
    author: str | None
    counts: dict[int, int]
    names: list[ObjectName]
    changed: list[ObjectName]
    dropped_counts: dict[int, int]
    dropped: list[ObjectName]
    extras: list[ObjectName]
    namespaces: list[str | None]
    teardowns: list[int]
    pending: list[ObjectName]
    is_named: bool
    is_release: bool
    is_replacement: bool
    crowd: list[int]

class FoundMistake(Found):
    """See `convert_mistake` in `python/log.rs`."""

    taken_back: int | None
    objects: MistakeObjects

class FoundOperation(Found):
    """See `convert_operation` in `python/log.rs`."""

    taken_back: int | None
    is_late: bool
    members: list[MemberFields]
    prefix: bytes
    changed: int
    deleted: int
    has_writes: bool
    is_among_heartbeats: bool
    prefixes: list[bytes]
    keys: list[bytes]
    is_burst: bool
    is_crowded: bool

class Logins(TypedDict):
    """See `Logins` in `repository/logins.rs`."""

    path: str
    users: list[str]
    roles: list[str]

class Log(TypedDict):
    """See `NamedLog` in `python/log.rs`."""

    operations: list[FoundOperation]
    hidden_operations: list[int]
    backups: list[tuple[int, int]]
    strays: list[MemberFields]
    created: list[tuple[ObjectName, int, int | None]]
    is_created_cut: bool
    mistakes: list[FoundMistake]
    hidden: int
    subjects: list[Subject]
    path: str
    has_times: bool
    compact_revision: int
    groups: list[FoundGroup]
    step: int
    steps: dict[int, list[int]]
    gaps: list[str]
    damaged: list[str]
    problems: list[Data[models.Problem]]
    has_locked: bool
    logins: list[Logins]
