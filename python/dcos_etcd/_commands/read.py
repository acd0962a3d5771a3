"""Reads the keys and the state of a snapshot without a server."""

from typing import Final, Self

from dcos_etcd import _core
from dcos_etcd._base.output import html
from dcos_etcd._base.output.printable import FieldList, PrintableReport
from dcos_etcd._base.paths import clean_repository_path, resolve_path
from dcos_etcd._base.settings import SETTINGS
from dcos_etcd._calls.arguments import (
    IdentityFiles,
    ProgressArgument,
    StrPath,
    as_local_path,
    check_revision,
    check_salvage,
    read_identities,
)
from dcos_etcd._calls.log import forward_records
from dcos_etcd._calls.moments import Revision, Time, choose_moment
from dcos_etcd._calls.origin import Origin
from dcos_etcd._calls.results import issue_problems
from dcos_etcd._calls.tasks import StartableTask, hide_frames, make_blocking, run_quietly, run_raw
from dcos_etcd._commands.view import SnapshotAtRevision
from dcos_etcd.models import Alarm, Lease, Member, Role, Salvage, User
from dcos_etcd.models._convert import build_model
from dcos_etcd.models._problems import WithProblems, read_problems
from dcos_etcd.models.contents import ClusterMetadata


@make_blocking
def open(  # noqa: A001 - like `gzip.open`
    path: StrPath,
    *,
    at: Time = None,
    revision: Revision = None,
    keep_history: bool = False,
    salvage: bool | StrPath = False,
    identity: IdentityFiles = None,
    progress: ProgressArgument = None,
) -> StartableTask[Snapshot]:
    """Open a snapshot for reading. Use it in a `with` block, or close it.

    >>> with dcos_etcd.open("monday.tar.gz") as snapshot:
    ...     snapshot["/app/limits"].value
    b'small'

    Archives of this package and uncompressed `.db` files are read in place. Other compressed files are first
    decompressed to an unnamed temporary file, if possible in the same directory. The same happens later to a large
    archive if reading it in place is slow, for example because its database is fragmented.

    The snapshot is not verified, use `verify` for that. Reading a corrupt part raises an exception, if the corruption
    can be detected.

    The database of a running etcd is opened without a lock. If etcd changes it while it is read, `DatabaseChangedError`
    is raised.

    Args:
        path: A snapshot in any format that `verify` accepts, a data directory, or a repository. A repository means its
            newest data, with the recorded changes.
        at: If `path` is a repository, read the keys as they were at this time. Without recorded changes
            (`Repository.record`), open the newest backup that started at this time or earlier. The name of a
            backup chooses it alone. `help(dcos_etcd)` lists the other forms. A
            `StoredHistory.name` chooses that history, alone or with `revision`.
        revision: Read the keys at this revision. In a repository, this can be any revision that
            `Repository.record` has recorded, also between two backups.
        keep_history: Keep the versions that the cluster has compacted after the backup to which recorded changes are
            added. `Snapshot.history` then contains all recorded changes, but `hash_kv` differs from the cluster's.
        salvage: As in `restore`. `Snapshot.salvage` says whether the result is exact.
        identity: As in `verify`.
        progress: The progress of the decompression, see `help(dcos_etcd)`.

    Warns:
        SnapshotWarning: The file is the database of a member, one of its two meta pages is corrupt, or it had to be
            decompressed. Or the recorded changes end before `at`. `Snapshot.warnings` contains the same texts.

    Raises:
        SnapshotError: The newest data of a repository is cut short, or follows a reset that nobody has accepted. The
            message lists the choices.
    """
    snapshot_path, moment = resolve_path(path), choose_moment(at, revision, only_reads=True)

    def build_snapshot(core: _core.SnapshotReader) -> Snapshot:
        snapshot = Snapshot(core, settings.hold(snapshot_path))
        issue_problems(snapshot.problems)
        snapshot._at = None if moment.at == _core.LATEST else moment.at
        # Without its slash, a URL could mean a single file in a later read.
        origin = clean_repository_path(path) if core.is_from_repository and not as_local_path(path) else snapshot_path
        snapshot._origin = Origin(settings.hold(origin), identities)
        return snapshot

    identities, settings = read_identities(identity), SETTINGS.get()
    core_task = _core.open_snapshot(
        moment.source(path),
        at_unix_seconds=moment.at,
        revision=moment.revision,
        keep_history=keep_history,
        salvage=check_salvage(salvage),
        identities=identities,
    )
    return StartableTask(core_task, build_snapshot, progress)


class Snapshot(WithProblems, SnapshotAtRevision):
    """An open snapshot: a view of its newest revision, with the members, leases, users and other state.

    After `close`, the snapshot and its views raise `SnapshotClosedError`. Iterators that were already started continue.
    """

    __slots__ = ("compact_revision", "entry", "kind", "path", "problems", "salvage", "size", "storage_version")

    def __init__(self, core: _core.SnapshotReader, path: str) -> None:
        """Use `open` instead."""
        properties = core.properties()
        super().__init__(core, properties["revision"])
        self._chosen_revision = properties["chosen_revision"]
        self.path: Final = path
        """The path or the URL of the snapshot."""
        self.kind: Final[str] = properties["kind"]
        """The file format, as in `VerifyReport`, such as `tar.gz`, `zip` or `db`."""
        self.entry: Final[str | None] = properties["entry"]
        """The name of the database in another tool's archive or in a data directory, or `None`."""
        self.problems = read_problems(properties["problems"])
        """The warnings that `open` issued, each with its id."""
        self.salvage: Final[Salvage | None] = properties["salvage"] and build_model(Salvage, properties["salvage"])
        """How the data of a corrupt member was saved, or `None` without `salvage`."""
        self.compact_revision: Final[int] = properties["compact_revision"]
        """The oldest revision that can be read, or 0 if there was no compaction."""
        self.storage_version: Final[str | None] = properties["storage_version"]
        """The storage version, such as `3.6.0`, or `None` before etcd 3.6."""
        self.size: Final[int] = properties["size"]
        """The size of the database in bytes, like etcd's `dbSize`."""

    def __repr__(self) -> str:
        return f"<Snapshot {self.path} at revision {self.revision}>"

    def _repr_html_(self) -> str:
        """Show the properties and the prefixes of the snapshot in a notebook."""
        properties = [("format", self.kind), ("storage version", self.storage_version), ("closed", self.closed)]
        blocks = () if self.closed else self.stats()._printable(database_size=self.size).blocks[:2]
        report = PrintableReport(f"Snapshot {self.path}", (FieldList(properties), *blocks), self.warnings)
        return html.html_fragment(report)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_exception: object) -> None:
        self.close()

    def close(self) -> None:
        """Close the file. Closing it again has no effect."""
        self._core.close()
        forward_records()

    @property
    def closed(self) -> bool:
        """True if the snapshot is closed."""
        return self._core.is_closed

    @hide_frames
    def at_revision(self, revision: int) -> SnapshotAtRevision:
        """Return a view of the keys at an older revision."""
        checked_revision = check_revision(revision)
        self._core.check_revision(checked_revision)
        view = SnapshotAtRevision(self._core, checked_revision)
        view._origin = self._origin
        return view

    @property
    def cluster_version(self) -> str | None:
        """The etcd version that all members of the cluster supported, such as `3.5.0`."""
        return self._read_metadata().cluster_version

    @property
    def size_in_use(self) -> int:
        """The size of the database without free pages, like etcd's `dbSizeInUse`. This reads the whole file."""
        return run_raw(self._core.size_in_use())

    @property
    def members(self) -> tuple[Member, ...]:
        """The members of the cluster."""
        return self._read_metadata().members

    @property
    def leases(self) -> tuple[Lease, ...]:
        """The leases with their keys. This reads the whole file."""
        return run_quietly(tuple[Lease, ...], self._core.read_leases())

    @property
    def alarms(self) -> tuple[Alarm, ...]:
        """The active alarms."""
        return self._read_metadata().alarms

    @property
    def auth_enabled(self) -> bool:
        """True if authentication is enabled."""
        return bool(self._read_metadata().auth_enabled)

    @property
    def users(self) -> tuple[User, ...]:
        """The users, sorted by name."""
        return self._read_metadata().users

    @property
    def roles(self) -> tuple[Role, ...]:
        """The roles, sorted by name."""
        return self._read_metadata().roles

    def _read_metadata(self) -> ClusterMetadata:
        return build_model(ClusterMetadata, self._core.metadata())
