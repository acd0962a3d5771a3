"""The result of `restore`, and the inspection of a data directory without a running server."""

from collections.abc import Iterable
from datetime import datetime
from pathlib import Path

from dcos_etcd._base.model import model
from dcos_etcd._base.output.formats import (
    format_bytes,
    format_count,
    to_json_value,
)
from dcos_etcd._base.output.printable import FieldList, PrintableReport
from dcos_etcd._base.output.report import TabularReport
from dcos_etcd.exceptions import DataDefect
from dcos_etcd.models._caches import RESTART_CACHES
from dcos_etcd.models._problems import WithProblems
from dcos_etcd.models.cluster import Member
from dcos_etcd.models.needs import RestoreNeeds, needs_fields
from dcos_etcd.models.problem import Problem
from dcos_etcd.models.salvage import Salvage


@model
class RewrittenDatabase:
    """The size and content of a database that a restore has rewritten.

    A restore rewrites the snapshot's database instead of copying it if only some prefixes or an older revision are
    restored, or if `compact` or `drop_leases` is set.

    Attributes:
        revision: The revision of the database, before `bump_revision` raises it.
        keys: The number of live keys.
        versions: The number of versions and deletions in the database.
        versions_dropped: The number of versions and deletions that are only in the snapshot.
        database_size: The size of the database in bytes.
    """

    revision: int
    keys: int
    versions: int
    versions_dropped: int
    database_size: int


@model
class LeasedKeys:
    """Restored keys with a lease. They belong to clients, and can be their locks.

    Attributes:
        prefix: Their first two folders, as escaped text. After 20 prefixes, the other keys count for the empty one.
        count: Their number.
    """

    prefix: str
    count: int


def leased_fields(leased: Iterable[LeasedKeys]) -> list[tuple[str, object]]:
    """Return a line of a report for each prefix."""
    return [
        ("with a lease", f"{format_count(one.count, 'key')}{f' below {one.prefix}' * bool(one.prefix)}")
        for one in leased
    ]


@model
class RestoreReport(WithProblems, TabularReport):
    """The result of a restore, or the plan if `dry_run` was set.

    Attributes:
        path: The snapshot file, or the repository if recorded changes were added to a backup.
        data_dir: The data directory.
        wal_dir: The directory of the write-ahead log.
        name: The name of the restored member.
        member_id: The id of the restored member in hexadecimal.
        cluster_id: The id of the new cluster in hexadecimal.
        initial_cluster_token: The token from which the ids are computed.
        members: All members of the new cluster, sorted by id, without client URLs.
        revision: The revision of the snapshot.
        bumped_revision: The revision after `bump_revision` has raised it, or `None`.
        snapshot_members: The number of members in the snapshot. The members of the new cluster replace them.
        database_size: The size of the database in the snapshot, in bytes.
        sha256: The SHA-256 of the database in the snapshot, in hexadecimal. If recorded changes were added to a backup,
            it is the SHA-256 of this backup.
        rewritten: The new database, or `None` if the database of the snapshot was copied.
        replaced: The new path of the old data directory, or `None` if no old directory was kept.
        dry_run: True if only the plan was made and nothing was written.
        steps: The steps of the restore, in order.
        changes: Only the steps that change the content of the snapshot.
        problems: The warnings, each with its id. Read them before you start the member.
        has_recorded_changes: True if recorded changes were added to a backup.
        history_at: The value of `at` that gives the other members the same data together with `revision`, even after
            the cluster has used this revision again. `None` without recorded changes, and for a single member.
        salvage: How the data of a corrupt member was saved, or `None` without `salvage`.
        leased_keys: The restored keys that have a lease, by prefix.
        data_time: The time of the backup, or of the last recorded change that was added to it. `None` if the time of
            the data is not known, as for a `.db` file, or for an earlier revision within a backup.
        needs: What a restored cluster needs besides the data.
    """

    path: Path
    data_dir: Path
    wal_dir: Path
    name: str
    member_id: str
    cluster_id: str
    initial_cluster_token: str
    members: tuple[Member, ...]
    revision: int
    bumped_revision: int | None
    snapshot_members: int
    database_size: int
    sha256: str
    rewritten: RewrittenDatabase | None
    replaced: Path | None
    dry_run: bool
    steps: tuple[str, ...]
    changes: tuple[str, ...]
    problems: tuple[Problem, ...]
    has_recorded_changes: bool = False
    history_at: datetime | None = None
    salvage: Salvage | None = None
    leased_keys: tuple[LeasedKeys, ...] = ()
    data_time: datetime | None = None
    needs: RestoreNeeds | None = None

    @property
    def ok(self) -> bool:
        """Always true, because a failure and a risk that is not accepted raise an error."""
        return True

    def _printable(self) -> PrintableReport:
        database = self.rewritten
        revision = database.revision if database else self.revision
        raised = "" if self.bumped_revision is None else f", raised to {self.bumped_revision}"
        pairs = [
            ("snapshot", f"{self.path}{' (a backup and recorded changes)' if self.has_recorded_changes else ''}"),
            ("data dir", self.data_dir),
            ("wal dir", self.wal_dir),
            *([("old data dir", self.replaced)] if self.replaced else []),
            ("member", f"{self.name} ({self.member_id})"),
            ("cluster", self.cluster_id),
            *_member_fields("added member", self.members),
            ("revision", f"{revision}{raised}"),
            ("time of data", to_json_value(self.data_time) or "unknown"),
            *([("last revision", self.revision)] if revision != self.revision else []),
            ("snapshot size" if database else "database size", format_bytes(self.database_size)),
            ("backup sha256" if self.has_recorded_changes else "sha256", self.sha256),
        ]
        if database:
            pairs += [
                ("restored keys", f"{database.keys} ({format_count(database.versions, 'version')})"),
                ("left out", format_count(database.versions_dropped, "version")),
                ("restored size", format_bytes(database.database_size)),
            ]
        pairs += leased_fields(self.leased_keys)
        pairs += needs_fields(self.needs)
        if not self.dry_run:
            pairs += [*(("changed", change) for change in self.changes), ("afterwards", RESTART_CACHES)]
            return PrintableReport("Restore", (FieldList(pairs),), self.warnings)
        steps = ((str(number), step) for number, step in enumerate(self.steps, start=1))
        plan = FieldList(steps, "plan, nothing was written:")
        return PrintableReport("Restore", (FieldList(pairs), plan), self.warnings)


@model
class DataDirInspection(TabularReport):
    """The state of a member, read from its data directory without a running server.

    Attributes:
        data_dir: The data directory.
        wal_dir: The directory of the write-ahead log.
        exists: True if the data directory exists.
        in_use: The process that uses the directory, such as `etcd (pid 4711)`, or `None`.
        cluster_id: The cluster id in hexadecimal, from the write-ahead log.
        member_id: The member id in hexadecimal, from the write-ahead log.
        name: The member's name.
        members: The members in the database, sorted by id, without client URLs.
        log_members: The members in the `.snap` file and in the committed entries of the log, sorted by id. etcd up to
            3.5 uses these.
        term: The raft term.
        commit: The highest committed raft index.
        last_index: The raft index of the last log entry.
        storage_version: The storage version of the database, such as `3.6.0`, or `None` before etcd 3.6.
        applied_index: The raft index up to which the database contains all changes.
        revision: The revision of the database.
        total_key: The number of live keys.
        database_size: The size of the database file in bytes.
        defects: Corruption in the database, the log or the `.snap` file. etcd can't start, or loses acknowledged
            writes. If the directory is in use, a write that was in progress is also listed.
        repaired_at_start: Incomplete writes, for example after a power loss. etcd repairs them when it starts.
        highest_revision: The highest revision that the member can have after it has applied its whole log.
        last_write_index: The raft index of the last write of a client in the log.
        last_write_term: The term of this write.
        end_index: The raft index at which the log ends: that of its last entry, or of a later snapshot.
        end_term: The term at this index. Raft compares two logs by this term, and then by the index.
        terms: The terms in the log, each after the first index that is known to have it.
        runs: The entries of each leader: the first index, the last one, the term, and a checksum of the first write.
            The checksum is `None` if the log begins here.
        committed_write_index: The raft index of the last write that is known to be committed.
        applied_term: The term at `applied_index`, or `None` before etcd 3.5.
        compact_revision: The revision of the last compaction, 0 without one, or `None` while one is unfinished.
        samples: The revision and a checksum of the first put from each of the revisions 2, 4, 8 and so on.
        has_v2_keys: True if the `.snap` file and the log have keys of the v2 API. A restore drops such keys.
        is_unused: True if the directory has only the remains of a failed first start: no log, no `.snap` file, and an
            intact database in which nothing was ever stored. `defects` still lists what is missing.
        alarms: The alarms of all members in the database, such as `NOSPACE`, sorted and each once.
        auth_enabled: True if authentication is enabled in the database.
    """

    data_dir: Path
    wal_dir: Path
    exists: bool
    in_use: str | None
    cluster_id: str | None
    member_id: str | None
    name: str | None
    members: tuple[Member, ...]
    log_members: tuple[Member, ...]
    term: int | None
    commit: int | None
    last_index: int | None
    storage_version: str | None
    applied_index: int | None
    revision: int | None
    total_key: int | None
    database_size: int | None
    defects: tuple[DataDefect, ...]
    repaired_at_start: tuple[DataDefect, ...]
    highest_revision: int | None = None
    last_write_index: int | None = None
    last_write_term: int | None = None
    end_index: int | None = None
    end_term: int | None = None
    terms: tuple[tuple[int, int], ...] = ()
    runs: tuple[tuple[int, int, int, int | None], ...] = ()
    committed_write_index: int | None = None
    applied_term: int | None = None
    compact_revision: int | None = None
    samples: tuple[tuple[int, int], ...] = ()
    has_v2_keys: bool = False
    is_unused: bool = False
    alarms: tuple[str, ...] = ()
    auth_enabled: bool = False

    @property
    def ok(self) -> bool:
        """True if the directory exists, and has no defects."""
        return self.exists and not self.defects

    @property
    def members_at_start(self) -> tuple[Member, ...]:
        """The members that etcd uses at its next start: `members` since etcd 3.6, `log_members` in older versions."""
        if self.storage_version is None:
            return self.log_members or self.members
        return self.members or self.log_members

    def _printable(self) -> PrintableReport:
        data_dir = self.data_dir
        pairs = [
            ("data dir", data_dir if self.exists else f"{data_dir} (does not exist)"),
            ("in use by", self.in_use or "no process"),
            ("member", f"{self.name or '-'} ({self.member_id or '-'})"),
            ("cluster", self.cluster_id),
            *_member_fields("cluster member", self.members_at_start),
            ("raft term", self.term),
            ("raft commit index", self.commit),
            ("raft applied index", self.applied_index),
            ("revision", self.revision),
            ("keys", self.total_key),
            ("database size", format_bytes(self.database_size)),
            *(("defect", f"{defect.code}: {defect}") for defect in self.defects),
            *(("repaired at start", f"{defect.code}: {defect}") for defect in self.repaired_at_start),
        ]
        return PrintableReport("Data directory", (FieldList(pairs),))


def _member_fields(label: str, members: Iterable[Member]) -> list[tuple[str, object]]:
    """Return one field for each member, sorted by name. All fields have the same label."""
    return [
        (label, f"{one.name or '-'} ({one.id}) {','.join(one.peer_urls)}")
        for one in sorted(members, key=lambda member: member.name)
    ]
