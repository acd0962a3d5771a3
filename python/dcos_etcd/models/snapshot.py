"""The results of `backup`, `verify` and `status`, and the manifest of an archive."""

from collections.abc import Iterable
from dataclasses import field
from datetime import datetime
from pathlib import Path
from typing import Any, Literal

from dcos_etcd._base.model import model
from dcos_etcd._base.output.formats import (
    format_bytes,
    format_count,
    format_size,
    to_json_value,
)
from dcos_etcd._base.output.printable import FieldList, PrintableReport, ReportTable
from dcos_etcd._base.output.report import ReportDisplay, TabularReport
from dcos_etcd.models._problems import WithNamedWarnings, WithProblems
from dcos_etcd.models.cluster import Member
from dcos_etcd.models.needs import RestoreNeeds, needs_fields
from dcos_etcd.models.problem import Problem
lazy from dcos_etcd._base.output.frames import rows_frame

HOLD_DESCRIPTIONS = {
    "before-reset": "the cluster has lost its data after it",
    "original-tampered": "the original of this copy was wiped or tampered with after it",
    "keys-deleted": "many keys were deleted after it",
    "young-keys-deleted": "many recently created keys were deleted after it",
    "before-restore": "the cluster was restored after it",
    "recipient-dropped": "later backups lack one of its recipients",
    "files-dropped": "later backups lack its included files or keys",
    "files-differ": "later backups include other files, such as those of another master",
    "not-compared": "later backups could not be compared with it",
}
_FORMAT_DESCRIPTIONS = {
    "tar.gz": "tar archive, compressed with gzip",
    "tar.zst": "tar archive, compressed with zstd",
    "tar": "tar archive",
    "db": "plain snapshot, like that of etcdctl",
}


@model
class SnapshotStatus(WithProblems, ReportDisplay):
    """The values that `etcdutl snapshot status` prints.

    Attributes:
        hash: The CRC-32C of all keys and values in the database.
        revision: The revision of the newest key.
        total_key: The number of live keys, as etcd 3.6 and later count them.
        total_size: The size of the database in bytes, without unused space at the end of the file.
        version: The storage version. Empty before etcd 3.6.
        problems: The warnings that `status` issued. They are not part of JSON output and of comparisons.
    """

    hash: int
    revision: int
    total_key: int
    total_size: int
    version: str
    problems: tuple[Problem, ...] = field(default=(), compare=False, repr=False, metadata={"json": False})

    _DERIVED = ()

    def to_pandas(self) -> Any:  # noqa: ANN401 - pandas has no types
        """Return the status as a `pandas.DataFrame` with one row."""
        return rows_frame(SnapshotStatus, [self])

    def _printable(self) -> PrintableReport:
        columns = ("HASH", "REVISION", "TOTAL KEYS", "TOTAL SIZE", "STORAGE VERSION")
        table = ReportTable("snapshot", columns, [status_cells(self)], right_aligned=columns, has_borders=True)
        return PrintableReport("Snapshot status", (table,))


@model
class DatabaseCheck:
    """What a backup has found when it checked all pages and entries of its database, before any encryption.

    Attributes:
        verdict: `valid`: no defect was found. `needs-compact`: only the list of free pages is broken, so a restore
            needs `compact`. `corrupt`: only `salvage` can read it. `unchecked`: it exceeds a limit of the check.
        revision: The exact revision of the backup. `None` if it is corrupt or unchecked.
        key_count: The number of live keys. `None` if the backup is corrupt or unchecked.
    """

    verdict: Literal["valid", "needs-compact", "corrupt", "unchecked"]
    revision: int | None
    key_count: int | None

    def __str__(self) -> str:
        if self.key_count is None:
            return self.verdict
        return f"{self.verdict}, {format_count(self.key_count, 'key')} at revision {self.revision}"


@model
class IncludedSummary:
    """What the manifest says about the included files. Their paths are encrypted, and `files` lists them.

    Attributes:
        count: The number of saved files.
        complete: False if a path could not be saved.
        lacks_keys: True if values are encrypted at rest with a key that none of the files has. `None` if the
            database was not checked.
    """

    count: int
    complete: bool
    lacks_keys: bool | None = None

    def __str__(self) -> str:
        parts = [format_count(self.count, "file")]
        if not self.complete:
            parts.append("others could not be saved")
        if self.lacks_keys:
            parts.append("an encryption key is missing")
        return "; ".join(parts)


@model
class BackupManifest:
    """The manifest of an archive: where, when and how the backup was made.

    Attributes:
        format_version: The version of the manifest format.
        created_at: The time of the backup.
        tool: The name and version of the program that made the backup.
        endpoint: The endpoint that sent the snapshot.
        cluster_id: The cluster id in hexadecimal.
        member_id: The id of the member that sent the snapshot, in hexadecimal. Empty if the endpoint leads to several
            members.
        etcd_version: The etcd version of that member. Empty if it is unknown.
        storage_version: The storage version of that member. Empty before etcd 3.6.
        revision: The revision of the member when the backup started. The snapshot has this revision or a later one.
        raft_term: The raft term of the member when the backup started.
        raft_index: The raft index of the member when the backup started, or 0 if it is unknown.
        members: The members of the cluster.
        size: The size of the database in bytes, without the hash at its end.
        sha256: The SHA-256 of the database in hexadecimal.
        check: The result of the check of the database. `None` for an export, and if the backup has stored none.
        included: The included files. `None` for a backup without `include`.
    """

    format_version: int
    created_at: datetime
    tool: str
    endpoint: str
    cluster_id: str
    member_id: str
    etcd_version: str
    storage_version: str
    revision: int
    raft_term: int
    raft_index: int
    members: tuple[Member, ...]
    size: int
    sha256: str
    check: DatabaseCheck | None = None
    included: IncludedSummary | None = None


@model
class SkippedEndpoint:
    """An endpoint that a backup did not use.

    Attributes:
        endpoint: The endpoint.
        reason: The reason why it was skipped.
    """

    endpoint: str
    reason: str


def describe_holds(reasons: Iterable[str]) -> str:
    """Return why a backup is held, as the end of a sentence after "because"."""
    return ", and ".join(HOLD_DESCRIPTIONS[reason] for reason in reasons)


@model
class BackupReport(WithNamedWarnings, TabularReport):
    """The result of a backup.

    Attributes:
        path: The archive file.
        compression: The compression of the archive.
        archive_size: The size of the archive in bytes.
        endpoint: The endpoint that sent the snapshot.
        skipped: The endpoints that were tried before and skipped.
        manifest: The manifest of the archive.
        duration_seconds: The duration of the backup.
        kind: The format of the file, as in `VerifyReport`. `backup` always sets it.
        without_quorum: True if the member could not reach a quorum or has the alarm CORRUPT, so that the snapshot may
            lack the last writes of the cluster. A repository stores this with the backup.
        corrupt_member: True if the member has the alarm CORRUPT.
        archive_blake3: The BLAKE3 hash of the file in hexadecimal, as `b3sum` prints it. `backup` always sets it.
        encrypted: True if the file is encrypted.
        pin: The reason for which the backup is pinned in its repository, or `None`.
        held: The older backups that `Repository.prune` keeps from now on, because this one may not replace them. Each
            has its name, and a value of `StoredBackup.held`. A backup with several reasons appears several times.
        needs: What a restored cluster needs besides the data. `None` for a corrupt or unchecked database.
        include_error: Names the paths of `include` that were not saved. Only the report of a failed job has it.
        problems: The warnings, each with its id.
    """

    path: Path
    compression: Literal["gzip", "zstd", "none"]
    archive_size: int
    endpoint: str
    skipped: tuple[SkippedEndpoint, ...]
    manifest: BackupManifest
    duration_seconds: float
    kind: Literal["tar.gz", "tar.zst", "tar", "db"] | None = None
    without_quorum: bool = False
    corrupt_member: bool = False
    archive_blake3: str | None = None
    encrypted: bool = False
    pin: str | None = None
    held: tuple[tuple[str, str], ...] = ()
    needs: RestoreNeeds | None = None
    include_error: str | None = None
    problems: tuple[Problem, ...] = ()

    @property
    def revision(self) -> int:
        """The revision of the saved data. For a corrupt or unchecked database, the revision when the backup started."""
        check = self.manifest.check
        return self.manifest.revision if check is None or check.revision is None else check.revision

    def __fspath__(self) -> str:
        """Return the path or URL of the backup, so that `open`, `verify` and `restore` accept this object."""
        return str(self.path)

    def _describe_kept(self) -> list[tuple[str, str]]:
        held = [("kept", f"{name}, because {HOLD_DESCRIPTIONS[reason]}") for name, reason in self.held]
        return [("pinned", self.pin), *held] if self.pin else held

    def _printable(self) -> PrintableReport:
        manifest = self.manifest
        pairs = [
            ("snapshot", self.path),
            ("format", self.kind and _FORMAT_DESCRIPTIONS[self.kind]),
            ("encrypted", "yes" if self.encrypted else "no"),
            ("file size", format_bytes(self.archive_size)),
            ("database size", format_bytes(manifest.size)),
            ("sha256", manifest.sha256),
            ("endpoint", self.endpoint),
            *(("skipped", f"{skipped.endpoint}: {skipped.reason}") for skipped in self.skipped),
            ("cluster", manifest.cluster_id),
            ("member", f"{manifest.member_id or 'unknown'} (etcd version {manifest.etcd_version or 'unknown'})"),
            ("members", len(manifest.members)),
            ("revision", f"{manifest.revision} (when the backup started)"),
            *([("database", str(manifest.check))] if manifest.check else []),
            *needs_fields(self.needs),
            *([("included", manifest.included)] if manifest.included else []),
            *self._describe_kept(),
            ("duration", f"{self.duration_seconds:.1f} s"),
        ]
        return PrintableReport("Backup", (FieldList(pairs),), self.warnings)


@model
class VerifyReport(WithProblems, ReportDisplay):
    """The result of `verify` for a snapshot without defects.

    Attributes:
        path: The snapshot file.
        kind: The file format, detected from the content: `db`, `tar` or `zip` with the extension of each compression,
            such as `tar.gz` or `db.xz`, or `directory` for a data directory.
        file_size: The size of the file in bytes.
        database_size: The size of the database in bytes, without the hash at its end.
        sha256: The SHA-256 of the database in hexadecimal.
        hash_checked: True if the snapshot contains a SHA-256 that matches the database. For an archive with block
            hashes, the backup has compared the SHA-256, and `verify` has compared the hashes of all blocks.
        status: The values that `etcdutl snapshot status` prints.
        key_count: The number of keys that clients can read. `etcdutl` also counts the entry that raises the revision.
        manifest: The manifest of the archive, or `None` if another program wrote the file.
        pages: The number of database pages.
        pages_free: The number of free database pages.
        problems: The warnings, each with its id. The snapshot has no defects.
        entry: The name of the database in another tool's archive or in a data directory, or `None`.
        incr_revision: The revision up to which the recorded changes or Gardener's `Incr` files after the snapshot were
            checked too. `None` if there are none.
        needs: What a restored cluster needs besides the data.
    """

    path: Path
    kind: str
    file_size: int
    database_size: int
    sha256: str
    hash_checked: bool
    status: SnapshotStatus
    key_count: int
    manifest: BackupManifest | None
    pages: int
    pages_free: int
    problems: tuple[Problem, ...]
    entry: str | None = None
    incr_revision: int | None = None
    needs: RestoreNeeds | None = None

    def __fspath__(self) -> str:
        """Return the path or URL of the backup, so that `open`, `verify` and `restore` accept this object."""
        return str(self.path)

    def _printable(self) -> PrintableReport:
        hash_result = "matches the hash in the snapshot" if self.hash_checked else "not checked"
        pairs: list[tuple[str, object]] = [
            ("snapshot", self.path),
            ("format", self.kind),
            *([("entry", self.entry)] if self.entry else []),
            ("file size", format_bytes(self.file_size)),
            ("database size", format_bytes(self.database_size)),
            ("pages", f"{self.pages} ({self.pages_free} free)"),
            ("sha256", f"{self.sha256} ({hash_result})"),
            ("hash", f"{self.status.hash:x}"),
            ("revision", self.status.revision),
            ("total keys", self.key_count),
            ("storage", f"version {self.status.version}" if self.status.version else "no version"),
        ]
        if self.incr_revision:
            pairs.append(("changes" if self.manifest else "Incr files", f"checked up to revision {self.incr_revision}"))
        if manifest := self.manifest:
            members = format_count(len(manifest.members), "member")
            pairs += [
                ("created", f"{to_json_value(manifest.created_at)} by {manifest.tool} from {manifest.endpoint}"),
                ("cluster", f"{manifest.cluster_id} (etcd {manifest.etcd_version}, {members})"),
                *([("included", manifest.included)] if manifest.included else []),
            ]
        fields = FieldList([*pairs, *needs_fields(self.needs), ("verdict", "valid")], highlight="good")
        return PrintableReport("Verified snapshot", (fields,), self.warnings)


def status_cells(status: SnapshotStatus) -> tuple[str, ...]:
    """Format the values of a snapshot status like `etcdutl snapshot status`."""
    size = format_size(status.total_size)
    return (f"{status.hash:x}", str(status.revision), str(status.total_key), size, status.version)
