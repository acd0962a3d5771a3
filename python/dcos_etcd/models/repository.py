"""The backups in a repository, and the results of checking it and of deleting old backups."""

from dataclasses import dataclass
from datetime import datetime
from pathlib import Path

from dcos_etcd._base.output.report import ReportDisplay


@dataclass(frozen=True, kw_only=True, slots=True)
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


@dataclass(frozen=True, kw_only=True, slots=True)
class DrillResult(ReportDisplay):
    """The result of a test restore.

    Attributes:
        backup: The name of the tested backup, or `None` if the recorded data of one revision was tested.
        revision: The tested revision, or `None` if it is not known, because the restore of a backup has failed.
        finished_at: The time when the test ended.
        seconds: The duration of the test.
        members: The number of etcd servers in the test. It is 0 in a result of `dcos-etcdctl verify --mark-bad`.
        failure: The reason why the data can't be restored, or `None` if the test was successful.
        warnings: Checks that were skipped, and a failure to store the result, each with the reason.
    """

    backup: str | None
    revision: int | None
    finished_at: datetime
    seconds: float
    members: int
    failure: str | None
    warnings: tuple[str, ...] = ()

    @property
    def tested_data(self) -> str:
        """The name of the tested backup, or for example `revision 12890`."""
        return self.backup or f"revision {self.revision}"


@dataclass(frozen=True, kw_only=True, slots=True)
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


@dataclass(frozen=True, kw_only=True, slots=True)
class RestorableRange:
    """Revisions and times of one cluster. Each revision and each whole second can be restored.

    If a later range has the same revision, pass `at=ended_at` together with the revision.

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


@dataclass(frozen=True, kw_only=True, slots=True)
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


@dataclass(frozen=True, kw_only=True, slots=True)
class DamagedChangeFile:
    """A file with recorded changes that is damaged, or can't be read.

    Attributes:
        name: The name of the file in `changes/`.
        message: What is wrong with it.
        has_copy: True if good files have all its changes. They are used instead.
    """

    name: str
    message: str
    has_copy: bool


@dataclass(frozen=True, kw_only=True, slots=True)
class BackupList(ReportDisplay):
    """The backups, the results of test restores, and the recorded changes in a repository.

    Attributes:
        snapshots: All complete backups. The oldest backup is the first.
        drills: The results of all test restores. The oldest result is the first.
        spans: The recorded ranges of revisions. The oldest range is the first. Between two ranges, changes can be
            missing. After each restore of the cluster, a new range begins.
        changes_saved_until: The time until which all changes are recorded. `None` if changes were never recorded. While
            `Repository.record` runs, the time is at most a few minutes old, even if the cluster does not change.
        restorable: What can be restored from the recorded changes. The oldest range is the first.
        gaps: What can't.
        damaged: The change files that can't be used.
        failed_drills: The last test restore of each recorded revision, if it has failed.
        unchecked_files: The number of change files that were not read. They are assumed to be whole.
        others: The backups of other tools, if the directory also has our own. Otherwise they are in `snapshots`.
        warnings: Newer files that don't count as backups, other clusters, and other paths with backups.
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
    warnings: tuple[str, ...] = ()


@dataclass(frozen=True, kw_only=True, slots=True)
class RepositoryAlarm:
    """A problem with the backups in a repository.

    Attributes:
        id: The name of the problem, such as `backup-too-old`. It is stable, so scripts can use it.
        message: The description of the problem, and what to do.
    """

    id: str
    message: str


@dataclass(frozen=True, kw_only=True, slots=True)
class RepositoryCheck(ReportDisplay):
    """The result of checking a repository.

    Attributes:
        healthy: True if there is no alarm. This says nothing about what is in `not_checked`.
        alarms: All problems.
        backups: The number of backups, including bad ones.
        total_size: The size of all archives in bytes.
        newest: The newest good backup, or `None`. A backup is bad if its time is in the future, if its archive is
            incomplete, or if its last test restore has failed. A backup that can't be read does not count either.
        last_drill: The last successful test restore, or `None` if there is none.
        changes_saved_until: As in `BackupList`.
        not_checked: What was not checked. `age`: the age of the newest data, because `max_age` was not given.
            `drill-age`: the same for `max_drill_age`. `backup-data`: the data in the newest good backup, which has had
            no test restore. `change-data`: the data in the recorded changes. `change-files`: whether old or encrypted
            change files are whole. `recording`: whether changes are still recorded, because the repository has no
            recording status. Only for the backups of other tools: `backup-file`: whether the newest one is whole,
            because it is large, encrypted or has no SHA-256. `backup-time`: its real age, because only its
            modification time is known. `clusters`: whether all are of one cluster.
        warnings: Newer files of another tool that don't count as backups.
    """

    healthy: bool
    alarms: tuple[RepositoryAlarm, ...]
    backups: int
    total_size: int
    newest: StoredBackup | None
    last_drill: DrillResult | None
    changes_saved_until: datetime | None
    not_checked: tuple[str, ...] = ()
    warnings: tuple[str, ...] = ()


@dataclass(frozen=True, kw_only=True, slots=True)
class PruneDecision:
    """A backup, and the rules that keep it.

    Attributes:
        backup: The backup.
        keep: The rules that keep the backup, such as `daily`. The backup is deleted if there is none. `newest` keeps
            the newest good backup and all later ones, whatever the rules are. `incomplete` keeps an incomplete archive,
            because another program may still copy it. `changes` keeps the only backup to which the newest changes can
            be added. `second-cluster` keeps the newest backup of each cluster, if two share the repository.
            `before-reset` and `after-reset` keep the backups on both sides of a reset that was not accepted.
    """

    backup: StoredBackup
    keep: tuple[str, ...]


@dataclass(frozen=True, kw_only=True, slots=True)
class PruneReport(ReportDisplay):
    """The backups that were kept and deleted, or the plan if `dry_run` was set.

    Attributes:
        decisions: All backups. The oldest backup is the first.
        incomplete: The names of old manifests without an archive, which are deleted too.
        change_files: The number of deleted files with recorded changes. The changes after a backup are deleted together
            with it. A small file is also deleted if a larger file contains its changes.
        dry_run: True if nothing was deleted.
        warnings: Damage that was found, and files that could not be checked.
    """

    decisions: tuple[PruneDecision, ...]
    incomplete: tuple[str, ...]
    change_files: int
    dry_run: bool
    warnings: tuple[str, ...] = ()
