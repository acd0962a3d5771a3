"""The backups in a repository, and the results of checking it and of deleting old backups."""

from collections.abc import Iterator
from dataclasses import field
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

from dcos_etcd._base.model import model
from dcos_etcd._base.output.formats import (
    format_age,
    format_count,
    format_size,
    format_time,
    to_json_value,
)
from dcos_etcd._base.output.options import either, option, switch
from dcos_etcd._base.output.printable import FieldList, PrintableReport, Prose, ReportBlock, ReportTable
from dcos_etcd._base.output.report import ReportDisplay, TabularReport
from dcos_etcd.models._problems import WithNamedWarnings, WithProblems
from dcos_etcd.models.needs import RestoreNeeds, needs_fields
from dcos_etcd.models.problem import Problem
from dcos_etcd.models.snapshot import DatabaseCheck, describe_holds

_GAP_DESCRIPTIONS = {
    "recorder-started": "'record' was started again",
    "cluster-restored": "the cluster was restored",
    "compacted": "compacted before it was recorded",
    "too-far-behind": "'record' was too far behind",
    "server-skipped-revisions": "a server left out revisions",
    "files-deleted": "deleted, for example by 'prune'",
    "received-late": "recorded later: use {revision}, not {at}",
    "clock-set-back": "the clock was set back: use {revision}, not {at}",
    "file-damaged": "a change file is corrupt",
    "unknown": "changes were not recorded",
}
_GARDENER_GAPS = {
    **_GAP_DESCRIPTIONS,
    "recorder-started": "no Incr file just before a Full file, as is usual",
    "files-deleted": "Incr files are missing",
}
_UNCHECKED_DESCRIPTIONS = {
    "age": "the age of the backups (no {max_age})",
    "drill-age": "the age of the last test restore (no {max_drill_age})",
    "backup-data": "the data in the newest backup ('drill' tests it)",
    "decryption": "whether the values encrypted at rest can be read ('drill' needs their configuration or their KMS)",
    "change-data": "the data in the recorded changes ({drill} tests it)",
    "change-files": "old or encrypted change files (needs {read_all}, and {identity} with all keys)",
    "recording": "whether changes are still recorded (there is no recording status)",
    "backup-file": "whether the newest backup is whole (needs a SHA-256, {read_all} if large, {identity} if encrypted)",
    "backup-time": "the real age of the newest backup (only its modification time is known, which a copy changes)",
    "clusters": "whether all backups are of one cluster",
}
_TIME_SOURCES = {
    "name": "name",
    "local-name": "name, local time",
    "day": "name, only the day",
    "modified": "modification time",
}
NOTES_BY_PROBLEM = {
    "from-future": "from the future",
    "not-restorable": "can't be restored",
    "incomplete": "incomplete",
    "unreadable": "can't be read",
}


def _fill(template: str) -> str:
    """Put the names of options into a description."""
    names = {name: option(name) for name in ("at", "revision", "max_age", "max_drill_age", "identity")}
    return template.format(
        **names, read_all=switch("read_all"), drill=either("'drill --at random'", "drill(at='random')")
    )


@model
class StoredBackup:
    """A complete backup in a repository.

    Attributes:
        name: The name of the backup, such as `20261217T060000Z-r12345-4f2a9c`. For the backup of another tool, its path
            in the repository.
        path: The path or URL of the archive. All functions that read snapshots accept it.
        created_at: The time when the backup started.
        revision: The revision of the cluster when the backup started. The backup has this revision or a later one.
            0 means that it is not known: the names of most other tools have none. `dcos_etcd.status` reads it.
        size: The size of the archive in bytes.
        encrypted: True if the archive is encrypted.
        problem: The reason why the backup is not good: `from-future`, `not-restorable`, `incomplete` or `unreadable`.
            `None` if no problem is known. `Repository.list` checks only the newest archives and those that recorded
            changes need.
        read_error: The message of the failed read, if the problem is `unreadable`.
        tool: The other tool that has written the backup: `k3s` (also for RKE2), `rke1`, `k0s`, `talos`, `kops`,
            `openshift`, `bitnami`, `gardener` or `unknown`. `None` for a backup that was made into a repository.
        time_source: Where `created_at` comes from. `name`: the name. `local-name`: a name without a zone, which is read
            in the zone of this machine. `day`: a name with only the day. `modified`: the modification time, which
            changes when the file is copied.
        without_quorum: True if the backup was taken from a member that could not reach a quorum or had the alarm
            CORRUPT, so that its data can be wrong, or much older than `created_at`.
            False if the backup does not record this.
        pinned: True if `Repository.prune` keeps the backup, whatever its rules are.
        pin_reason: The reason for the pin. Only `Repository.list` and `Repository.pin` fill it in.
        check: What the backup has found in its database when it was taken. `None` if the manifest has no check, or
            was not read. `Repository.list` reads the newest 100, or all with `read_all`.
        keys_without_lease: The number of its live keys that have no lease, without the bookkeeping of Kubernetes.
            `None` in the same cases as `check`, and for a backup from before release 0.6.0.
        recipients: The fingerprints of the public keys for which the backup is encrypted: the first 16 digits of the
            SHA-256 of each key. `None` in the same cases as `check`.
        held: Why `Repository.prune` keeps the backup without a rule or a pin. `before-reset`: the cluster has lost its
            data after it. `keys-deleted`: many keys were deleted after it. `before-restore`: the cluster was restored
            after it. `recipient-dropped`: later backups lack one of its recipients. `files-dropped`: later backups lack
            its included files. `files-differ`: they include other files, such as those of another master.
            `not-compared`: later backups could not be compared with it. `original-tampered`: it is in a copy, whose
            original was then wiped, or got a backup with a false time.
            `young-keys-deleted`: half of the keys were deleted after it, but they were new. Only `Repository.list`,
            `pin` and `unpin` fill it in.
        holds: All such reasons. `held` is the most important one.
        released: The reasons that `Repository.unpin` has just ended.
    """

    name: str
    path: Path
    created_at: datetime
    revision: int
    size: int
    encrypted: bool
    problem: str | None
    read_error: str | None = None
    tool: str | None = None
    time_source: str = "name"
    without_quorum: bool = False
    pinned: bool = False
    pin_reason: str | None = None
    check: DatabaseCheck | None = None
    keys_without_lease: int | None = field(default=None, compare=False)
    recipients: tuple[str, ...] | None = None
    held: str | None = None
    holds: tuple[str, ...] = field(default=(), compare=False)
    released: tuple[str, ...] = field(default=(), compare=False)

    def __fspath__(self) -> str:
        """Return the path or URL of the backup, so that `open`, `verify` and `restore` accept this object."""
        return str(self.path)

    def to_dict(self) -> dict[str, Any]:
        """Return the attributes as plain data for `json.dumps`, as they appear in `BackupList.to_dict`."""
        document: dict[str, Any] = to_json_value(self)
        return document


@model
class DrillResult(WithProblems, ReportDisplay):
    """The result of a test restore. The verdict is `ok`.

    Attributes:
        backup: The name of the tested backup, or `None` if the recorded data of one revision was tested.
        revision: The tested revision, or `None` if it is not known, because the restore of a backup has failed.
        finished_at: The time when the test ended.
        seconds: The duration of the test.
        members: The number of etcd servers in the test. It is 0 if `verify` or `prune` has found the backup corrupt.
        failure: The reason why the data can't be restored or is in doubt, or `None` if the test was successful.
        problems: Checks that were skipped, a failure to store the result, and the risks that have failed the test.
        etcd_version: The version of the etcd in the test. It is `None` if the test needed no etcd for its verdict, and
            in results that were read from a repository, which does not store it.
        needs: What a restored cluster needs besides the data. A repository stores neither this nor the following.
        decrypted: The number of values that are encrypted at rest, and were decrypted and decoded.
        decrypted_with: The encryption configuration that has opened them, or several if no single one opens all.
        unproven: What was not tested for lack of an encryption configuration or a KMS, or `None`. It is a warning too.
        repository: The repository of the tested data, or `None` for a single file.
        data_time: The time up to which the tested data has all changes, if it is known. For the newest data, it is
            `RepositoryCheck.restorable_until`.
    """

    backup: str | None
    revision: int | None
    finished_at: datetime
    seconds: float
    members: int
    failure: str | None
    problems: tuple[Problem, ...] = field(default=(), compare=False)
    etcd_version: str | None = field(default=None, compare=False)
    needs: RestoreNeeds | None = field(default=None, compare=False)
    decrypted: int = field(default=0, compare=False)
    decrypted_with: tuple[str, ...] = field(default=(), compare=False)
    unproven: str | None = field(default=None, compare=False)
    repository: str | None = field(default=None, compare=False)
    data_time: datetime | None = field(default=None, compare=False)

    @property
    def ok(self) -> bool:
        """True if the data can be restored."""
        return self.failure is None

    @property
    def tested_data(self) -> str:
        """The name of the tested backup, or for example `revision 12890`."""
        return self.backup or f"revision {self.revision}"

    def _summarize(self) -> str:
        return f"{self.tested_data} {self._name_failure() if self.failure else _describe_success(self)}"

    def _name_failure(self) -> str:
        return "has not passed" if self._list_risks() else "can't be restored"

    def _printable(self) -> PrintableReport:
        opened = f"{format_count(self.decrypted, 'value')} with {', '.join(self.decrypted_with)}"
        success = _describe_success(self)
        pairs = [
            *([("repository", self.repository)] if self.repository else []),
            *([("backup", self.backup)] if self.backup else []),
            ("revision", self.revision),
            *([("data as of", format_time(self.data_time))] if self.data_time else []),
            ("members", self.members),
            *([("etcd", self.etcd_version)] if self.etcd_version else []),
            *needs_fields(self.needs),
            *([("opened", opened)] if self.decrypted else []),
            ("finished", format_time(self.finished_at)),
            ("duration", f"{self.seconds:.1f} s"),
            ("verdict", f"{self._name_failure()}: {self.failure}" if self.failure else success),
        ]
        fields = FieldList(pairs, highlight="critical" if self.failure else "warning" if self.unproven else "good")
        return PrintableReport("Test restore", (fields,), self._omit_risks())


@model
class RecordedRevisionRange:
    """A range of revisions that `Repository.record` has recorded without a gap.

    Attributes:
        first_revision: The first revision.
        last_revision: The last revision.
        started_at: The time at which the first revision was recorded.
        ended_at: The time at which the last revision was recorded.
        start_reason: The reason why the range does not continue an earlier one: `recorder-started`, `cluster-restored`,
            `compacted`, `too-far-behind`, `server-skipped-revisions` or `files-deleted`.
        backup_names: The names of the backups to which the changes can be added. Without a backup, the range can't be
            restored.
    """

    first_revision: int
    last_revision: int
    started_at: datetime
    ended_at: datetime
    start_reason: str
    backup_names: tuple[str, ...]


@model
class RestorableRange:
    """Revisions and times of one cluster. Each revision and each whole second can be restored.

    If a later range has the same revision, pass `at=ended_at` or the name of its timeline together with the revision.

    Attributes:
        first_revision: The first revision.
        last_revision: The last revision.
        started_at: The first second.
        ended_at: The last second.
        cluster_id: The id of the cluster in hex, or `None` if it is not known.
    """

    first_revision: int
    last_revision: int
    started_at: datetime
    ended_at: datetime
    cluster_id: str | None


@model
class StoredHistory:
    """The life of a cluster between two restores. Another timeline can have other data at the same revisions.

    Attributes:
        name: The value of `at` that chooses it, such as `history-1f2e3d4c`.
        cluster_id: The id of the cluster in hex.
        first_revision: The revision of its first backup.
        last_revision: Its last stored revision.
        started_at: The time of its first backup.
        ended_at: The time of its last stored revision.
        parent: The name of the timeline from which the cluster was restored. `None` if no common change was found.
        parent_revision: The last revision that is known to be the same in this timeline and its parent. The cluster
            may have been restored from a later revision.
    """

    name: str
    cluster_id: str
    first_revision: int
    last_revision: int
    started_at: datetime
    ended_at: datetime
    parent: str | None
    parent_revision: int | None


@model
class RecordingGap:
    """A time that can't be restored from the recorded changes.

    Attributes:
        started_at: The last second before the gap.
        ended_at: The first second after the gap.
        reason: A value of `RecordedRevisionRange.start_reason`, or `received-late`, `clock-set-back`, `file-damaged`,
            `no-backup` or `unknown`.
        revisions: The first and the last revision that can't be restored. `None` if no revision is missing, or if the
            cluster was restored.
    """

    started_at: datetime
    ended_at: datetime
    reason: str
    revisions: tuple[int, int] | None


@model
class DamagedChangeFile:
    """A file with recorded changes that is corrupt, or can't be read.

    Attributes:
        name: The name of the file in `changes/`.
        message: What is wrong with it.
        has_copy: True if good files have all its changes. They are used instead.
    """

    name: str
    message: str
    has_copy: bool


@model
class BackupList(WithNamedWarnings, TabularReport):
    """The backups, the results of test restores, and the recorded changes in a repository.

    Attributes:
        snapshots: All complete backups. The oldest backup is the first.
        drills: The results of all test restores. The oldest result is the first.
        spans: The recorded ranges of revisions. The oldest range is the first. Between two ranges, changes can be
            missing. After each restore of the cluster, a new range begins.
        changes_saved_until: The time until which all changes are recorded. `None` if no recorder writes here, as in a
            copy. While `Repository.record` runs, it is at most a few minutes old, even if the cluster does not change.
        restorable: What can be restored from the recorded changes. The oldest range is the first.
        gaps: The periods that can't be restored from the recorded changes.
        damaged: The change files that can't be used.
        failed_drills: The last test restore of each recorded revision, if it has failed.
        unchecked_files: The number of change files that were not read. They are assumed to be whole.
        locked_files: The number of encrypted change files that are whole, but that no private key has opened. They can
            hide gaps, so `restorable` may include times that a restore refuses.
        others: The backups of other tools, if the directory also has our own. Otherwise they are in `snapshots`.
        histories: The timelines that `backup` and `record` have stored, oldest first. Can be empty for old backups.
        problems: The warnings, each with its id.
        repository: The path or URL of the repository.
        restorable_until: As in `RepositoryCheck`.
        last_drill: As in `RepositoryCheck`.
    """

    snapshots: tuple[StoredBackup, ...]
    drills: tuple[DrillResult, ...]
    spans: tuple[RecordedRevisionRange, ...]
    changes_saved_until: datetime | None
    restorable: tuple[RestorableRange, ...] = ()
    gaps: tuple[RecordingGap, ...] = ()
    damaged: tuple[DamagedChangeFile, ...] = ()
    failed_drills: tuple[DrillResult, ...] = ()
    unchecked_files: int = 0
    others: tuple[StoredBackup, ...] = ()
    histories: tuple[StoredHistory, ...] = ()
    locked_files: int = 0
    problems: tuple[Problem, ...] = ()
    repository: str = field(default="", compare=False)
    restorable_until: datetime | None = None
    last_drill: DrillResult | None = None

    @property
    def backups(self) -> tuple[StoredBackup, ...]:
        """The same as `snapshots`. `backups[-1]` is the newest backup."""
        return self.snapshots

    def __iter__(self) -> Iterator[StoredBackup]:
        """Iterate over `backups`, oldest first."""
        return iter(self.snapshots)

    @property
    def ok(self) -> bool:
        """True if the list shows no corruption and no failed drill. `check` says whether the backups suffice."""
        return not (self.damaged or self.failed_drills or any(one.problem for one in self.snapshots))

    def _printable(self) -> PrintableReport:
        """Show the backups and the recorded changes. The newest are last, so they stay visible on a terminal."""
        if not self.snapshots and not self.others:
            return PrintableReport(
                "Backups", (FieldList((), f"no complete backup in {self.repository}"),), self.warnings
            )
        now = datetime.now(UTC)
        last_drills = {drill.backup: drill for drill in self.drills}
        key_sets = {frozenset(backup.recipients) for backup in self.snapshots if backup.recipients}
        # The table has no columns for the time and the revision, because the name of a backup contains both.
        columns = ("NAME", "AGE", "SIZE", "NOTES")

        def describe(backup: StoredBackup) -> tuple[str | None, ...]:
            age = None if backup.problem == "from-future" else format_age(now - backup.created_at)
            time = (to_json_value(backup.created_at), _TIME_SOURCES[backup.time_source]) if backup.tool else ()
            return (
                backup.name,
                *time,
                age,
                format_size(backup.size),
                _backup_notes(backup, last_drills.get(backup.name), names_keys=len(key_sets) > 1),
            )

        rows = (describe(backup) for backup in self.snapshots if not backup.tool)
        foreign = (describe(backup) for backup in (*self.others, *self.snapshots) if backup.tool)
        foreign_columns = ("FROM OTHER TOOLS" if self.others else "NAME", "TIME", "TIME FROM", *columns[1:])
        changes = (
            (to_json_value(one.started_at), to_json_value(one.ended_at), f"{one.first_revision} to {one.last_revision}")
            for one in self.restorable
        )
        texts = _GARDENER_GAPS if any(backup.tool for backup in self.snapshots) else _GAP_DESCRIPTIONS
        gaps = (
            (to_json_value(gap.started_at), to_json_value(gap.ended_at), _describe_gap(gap, texts)) for gap in self.gaps
        )
        failed = ((drill.tested_data, drill.failure) for drill in self.failed_drills)
        histories = map(_describe_history, self.histories if len(self.histories) > 1 else ())
        tables = (
            ReportTable("backups of other tools", foreign_columns, foreign, right_aligned=["AGE", "SIZE"]),
            ReportTable("backups", columns, rows, right_aligned=["AGE", "SIZE"]),
            ReportTable("recorded changes", ("RESTORABLE FROM", "TO", "REVISIONS"), changes),
            ReportTable("timelines", ("TIMELINE", "FROM", "TO", "REVISIONS", "BRANCHED FROM"), histories),
            ReportTable("gaps", ("GAP FROM", "TO", "REASON"), gaps),
            ReportTable("failed test restores", ("NOT RESTORABLE", "REASON"), failed),
        )
        blocks: list[ReportBlock] = [table for table in tables if table.rows]
        blocks.append(FieldList(list_facts(self)))
        if self.unchecked_files:
            files = format_count(self.unchecked_files, "old or encrypted change file")
            advice = _fill("pass {read_all}, and {identity} for encrypted ones")
            blocks.append(FieldList([("not checked", f"{files}, so there may be more gaps ({advice})")]))
        if self.locked_files:
            files = format_count(self.locked_files, "encrypted change file")
            advice = _fill("pass {identity} with the private key")
            blocks.append(FieldList([("not checked", f"gaps within {files}, so some times may be refused ({advice})")]))
        damage = (file.message + ("; other files have its changes" if file.has_copy else "") for file in self.damaged)
        return PrintableReport("Backups", tuple(blocks), (*damage, *self.warnings))


@model
class RepositoryAlarm:
    """A problem with the backups in a repository.

    Attributes:
        id: The name of the problem, such as `backup-too-old`. It is stable, so scripts can use it.
        message: The description of the problem, and what to do.
    """

    id: str
    message: str


@model
class RepositoryCheck(WithNamedWarnings, TabularReport):
    """The result of checking a repository. The verdict is `ok`.

    Attributes:
        healthy: True if there is no alert, and no warning with `Problem.fails`. It does not cover `not_checked`.
        backups: The number of backups, including bad ones.
        total_size: The size of all archives in bytes.
        newest: The newest good backup, or `None`. A backup is bad if its time is in the future, if its archive is
            incomplete, or if its last test restore has failed. A backup that can't be read does not count either.
            One that was taken without a quorum counts only if there is no other.
        last_drill: The last successful test restore, or `None` if there is none.
        changes_saved_until: As in `BackupList`.
        not_checked: What was not checked. `age`: the age of the newest data, just after a backup that is no job.
            `drill-age`: that of the last test restore, without `max_drill_age`.
            `backup-data`: the data in the newest good backup, which has had
            no test restore. `change-data`: the data in the recorded changes. `change-files`: whether old or encrypted
            change files are whole. `recording`: whether changes are still recorded, because the repository has no
            recording status. Only for the backups of other tools: `backup-file`: whether the newest one is whole,
            because it is large, encrypted or has no SHA-256. `backup-time`: its real age, because only its
            modification time is known. `clusters`: whether all are of one cluster.
            `decryption`: values encrypted at rest, which the last test restore, or that of the newest backup, could
            not decrypt.
        acceptable: The names with which `accept` ends these lasting warnings and alerts, apart from `cluster-reset`.
        strict: True if each of `named_warnings` fails the check.
        problems: The alerts and the warnings, each with its id.
        repository: The path or URL of the repository.
        restorable_until: The newest time that can be restored: that of the newest good backup, or the end of the
            changes that were recorded after it. `None` without a good backup that was taken with a quorum.
    """

    healthy: bool
    backups: int
    total_size: int
    newest: StoredBackup | None
    last_drill: DrillResult | None
    changes_saved_until: datetime | None
    not_checked: tuple[str, ...] = ()
    acceptable: tuple[str, ...] = field(default=(), compare=False)
    strict: bool = False
    problems: tuple[Problem, ...] = ()
    repository: str = field(default="", compare=False)
    restorable_until: datetime | None = None

    _DERIVED = ("alarms", *WithNamedWarnings._DERIVED)

    def __post_init__(self) -> None:
        if any(warning.fails for warning in self.named_warnings):
            object.__setattr__(self, "healthy", False)

    @property
    def alarms(self) -> tuple[RepositoryAlarm, ...]:
        """The alerts among `problems`."""
        alerts = (problem for problem in self.problems if problem.severity == "alert")
        return tuple(RepositoryAlarm(id=alert.id, message=alert.message) for alert in alerts)

    @property
    def ok(self) -> bool:
        """True if the repository is `healthy`, and a strict check has none of `named_warnings`."""
        return self.healthy and not (self.strict and self.named_warnings)

    def _has_doubts(self) -> bool:
        """Return whether a report must not say "healthy", even without an alert."""
        return bool(self.warnings or {"backup-file", "backup-time", "clusters"} & set(self.not_checked))

    def _printable(self) -> PrintableReport:
        alarms = [FieldList((), Prose(f"alert: {alarm.message} [{alarm.id}]"), "critical") for alarm in self.alarms]
        newest = self.newest
        pairs = [
            *list_facts(self),
            ("backups", f"{self.backups} ({format_size(self.total_size)})"),
            ("newest good backup", newest and newest.name),
            *([("its time", _describe_time(newest))] if newest and newest.tool else []),
            *([("changes recorded until", format_time(until))] if (until := self.changes_saved_until) else []),
            *(("not checked", _fill(_UNCHECKED_DESCRIPTIONS[name])) for name in self.not_checked),
        ]
        verdict = FieldList((), "healthy", "good")
        if self.warnings and newest and not newest.tool:
            verdict = FieldList((), "no alert, but see the warnings", "warning")
        elif self._has_doubts():
            verdict = FieldList((), "no alert, but not everything could be checked", "warning")
        if dangers := dict.fromkeys(warning.id for warning in self.named_warnings if warning.fails or self.strict):
            verdict = FieldList((), f"failed: {', '.join(dangers)}", "critical")
        blocks = alarms or [verdict]
        return PrintableReport("Repository", (*blocks, FieldList(pairs)), self.warnings)


@model
class PruneDecision:
    """A backup, and the rules that keep it.

    Attributes:
        backup: The backup.
        keep: The rules that keep the backup, such as `daily`. The backup is deleted if there is none. `newest` keeps
            the newest good backup and all later ones, whatever the rules are. `incomplete` keeps an incomplete archive,
            because another program may still copy it. `changes` keeps the only backup to which the newest changes can
            be added. `second-cluster` applies the rules to each cluster, if two have shared the repository.
            `newest-history` keeps the backup that a restore takes, if a wrong clock makes it look old.
            `before-reset` and `after-reset` keep the backups on both sides of an open reset, and `open-reset` keeps
            all others, as `open-tampering` does while the warning `original-tampered` is open.
            The other values of `StoredBackup.held` keep a backup that later ones may not replace.
            `pinned` keeps a backup until `Repository.unpin` is called. `last-checked` keeps the newest backup that
            could be checked, if a newer one could not. `just-saved` keeps the backup of the job that is pruning.
            `earlier-policy` keeps a backup for the rules that have pruned the repository before.
            `not-shown` keeps a backup that the plan of `prune --ask` did not list for deletion.
    """

    backup: StoredBackup
    keep: tuple[str, ...]

    def __fspath__(self) -> str:
        """Return the path or URL of the backup, so that `open`, `verify` and `restore` accept this object."""
        return str(self.backup.path)


@model
class PruneReport(WithNamedWarnings, TabularReport):
    """The backups that were kept and deleted, or the plan if `dry_run` was set.

    Attributes:
        decisions: All backups. The oldest backup is the first.
        incomplete: The names of manifests without an archive, and of the archives of unfinished backups, which are
            deleted too.
        change_files: The number of deleted files with recorded changes. The changes after a backup are deleted together
            with it. A small file is also deleted if a larger file contains its changes.
        dry_run: True if nothing was deleted.
        problems: The warnings, each with its id.
    """

    decisions: tuple[PruneDecision, ...]
    incomplete: tuple[str, ...]
    change_files: int
    dry_run: bool
    _change_names: tuple[str, ...] = field(default=(), repr=False, compare=False, metadata={"json": False})
    problems: tuple[Problem, ...] = ()

    def _describe_freeze(self) -> str | None:
        """Say until when backups stay that the rules would delete."""
        reasons = {reason for decision in self.decisions for reason in decision.keep}
        if "open-reset" in reasons:
            return "until the reset is repaired or accepted"
        return "until the warning original-tampered is accepted" if "open-tampering" in reasons else None

    def _list_deleted(self) -> list[str]:
        """Return the names of the backups, manifests and change files that are deleted."""
        return [*(one.backup.name for one in self.decisions if not one.keep), *self.incomplete, *self._change_names]

    def _printable(self) -> PrintableReport:
        rows = (
            (
                decision.backup.name,
                format_size(decision.backup.size),
                ", ".join(decision.keep) or ("delete" if self.dry_run else "deleted"),
            )
            for decision in self.decisions
        )
        # A terminal table wraps only its last column. The keep rules go there, so that backup names stay on one line.
        columns = ("NAME", "SIZE", "KEPT BY")
        deleted = [decision.backup.size for decision in self.decisions if not decision.keep]
        fate = "to delete" if self.dry_run else "deleted"
        summary = [
            ("kept", len(self.decisions) - len(deleted)),
            (fate, f"{len(deleted)} ({format_size(sum(deleted))})"),
            *([("reason", f"no data is deleted {until}")] if (until := self._describe_freeze()) else []),
            *(
                ("manifest without archive" if name.endswith(".json") else "unfinished backup", f"{name} ({fate})")
                for name in self.incomplete
            ),
            *([("files with changes", f"{self.change_files} ({fate})")] if self.change_files else []),
        ]
        table = ReportTable("backups", columns, rows, right_aligned=["SIZE"])
        return PrintableReport("Prune", (*([table] if table.rows else []), FieldList(summary)), self.warnings)


def list_facts(report: BackupList | RepositoryCheck) -> list[tuple[str, str | None]]:
    """Return the lines that each report of a repository has, so that they can be compared."""
    until, drill = report.restorable_until, report.last_drill
    drilled = (
        None if drill is None else f"{format_time(drill.finished_at)}, in {drill.seconds:.1f} s ({drill.tested_data})"
    )
    return [
        ("repository", report.repository),
        ("restorable until", None if until is None else format_time(until)),
        ("last passed drill", drilled),
    ]


def _describe_history(one: StoredHistory) -> tuple[str, ...]:
    shared = f"{one.parent} after revision {one.parent_revision}" if one.parent else ""
    times = (to_json_value(one.started_at), to_json_value(one.ended_at))
    return (one.name, *times, f"{one.first_revision} to {one.last_revision}", shared)


def _describe_gap(gap: RecordingGap, texts: dict[str, str]) -> str:
    revisions = gap.revisions and "revisions {} to {}".format(*gap.revisions)
    if gap.reason == "no-backup":
        return f"no good backup for {revisions}"
    return _fill(texts[gap.reason]) + (f" ({revisions})" if revisions else "")


def _describe_success(drill: DrillResult) -> str:
    return f"can be restored, but it is unproven {drill.unproven}" if drill.unproven else "can be restored"


def _backup_notes(backup: StoredBackup, last_drill: DrillResult | None, *, names_keys: bool) -> str:
    """Return the notes about a backup, for example `encrypted, can be restored`."""
    notes = [backup.tool] if backup.tool and backup.tool != "unknown" else []
    # A later problem of the file outweighs a good verdict.
    if backup.check and (backup.problem is None or backup.check.verdict == "corrupt"):
        notes.append(str(backup.check))
    if backup.encrypted:
        keys = " and ".join(backup.recipients or ()) if names_keys else ""
        notes.append(f"encrypted for {keys}" if keys else "encrypted")
    if backup.without_quorum:
        notes.append("taken without a quorum or with alarm CORRUPT")
    if backup.problem:
        notes.append(NOTES_BY_PROBLEM[backup.problem])
    elif last_drill is not None and last_drill.ok:
        notes.append(_describe_success(last_drill))
    if backup.pinned:
        notes.append(f"pinned: {backup.pin_reason}" if backup.pin_reason else "pinned")
    if backup.held:
        notes.append(f"kept because {describe_holds(backup.holds or [backup.held])}")
    return ", ".join(notes)


def _describe_time(backup: StoredBackup) -> str:
    return f"{to_json_value(backup.created_at)} (from the {_TIME_SOURCES[backup.time_source]})"
