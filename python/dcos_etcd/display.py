"""Shows reports as field lists and tables, for the command line, notebooks and HTML pages."""

from collections.abc import Iterable
from datetime import datetime, timezone
from functools import singledispatch

from dcos_etcd import models
from dcos_etcd._base.output.formats import (
    dump_json,
    escape_bytes,
    format_age,
    format_count,
    format_size,
    to_json_value,
)
from dcos_etcd._base.output.printable import FieldList, PrintableReport, ReportBlock, ReportTable
from dcos_etcd.models.comparison import State

KEY_DIFFERENCE_COLUMNS = ("CHANGE", "REVISION A", "REVISION B", "SIZE A", "SIZE B", "KEY")
"""The column names for the result of `difference_cells`."""

_MAX_VALUE_LENGTH = 200

_FORMAT_DESCRIPTIONS = {
    "tar.gz": "tar archive, compressed with gzip",
    "tar.zst": "tar archive, compressed with zstd",
    "tar": "tar archive",
    "db": "plain snapshot, like that of etcdctl",
}

_GAP_DESCRIPTIONS = {
    "recorder-started": "'record' was started again",
    "cluster-restored": "the cluster was restored",
    "compacted": "compacted before it was recorded",
    "too-far-behind": "'record' was too far behind",
    "server-skipped-revisions": "a server left out revisions",
    "files-deleted": "deleted, for example by 'prune'",
    "received-late": "recorded later: use --revision, not --at",
    "clock-set-back": "the clock was set back: use --revision, not --at",
    "file-damaged": "a change file is damaged",
    "unknown": "changes were not recorded",
}

_GARDENER_GAPS = {
    **_GAP_DESCRIPTIONS,
    "recorder-started": "no Incr file just before a Full file, as is usual",
    "files-deleted": "Incr files are missing",
}

_UNCHECKED_DESCRIPTIONS = {
    "age": "the age of the backups (no --max-age)",
    "drill-age": "the age of the last test restore (no --max-drill-age)",
    "backup-data": "the data in the newest backup ('drill' tests it)",
    "change-data": "the data in the recorded changes ('drill --at random' tests it)",
    "change-files": "old or encrypted change files (needs --read-all, and --identity with all keys)",
    "recording": "whether changes are still recorded (there is no recording status)",
    "backup-file": "whether the newest backup is whole (needs a SHA-256, --read-all if large, --identity if encrypted)",
    "backup-time": "the real age of the newest backup (only its modification time is known, which a copy changes)",
    "clusters": "whether all backups are of one cluster",
}

_TIME_SOURCES = {
    "name": "name",
    "local-name": "name, local time",
    "day": "name, only the day",
    "modified": "modification time",
}

_NOTES_BY_PROBLEM = {
    "from-future": "from the future",
    "not-restorable": "can't be restored",
    "incomplete": "incomplete",
    "unreadable": "can't be read",
}


@singledispatch
def to_printable(report: object) -> PrintableReport:
    """Convert a report of any type to field lists and tables."""
    raise TypeError(f"{type(report).__name__} is not a report")


def _format_size(byte_count: int | None, *notes: str) -> str | None:
    return None if byte_count is None else f"{byte_count} bytes ({', '.join([format_size(byte_count), *notes])})"


@to_printable.register
def _status(status: models.SnapshotStatus) -> PrintableReport:
    columns = ("HASH", "REVISION", "TOTAL KEYS", "TOTAL SIZE", "STORAGE VERSION")
    table = ReportTable("snapshot", columns, [status_cells(status)], right_aligned=columns, has_borders=True)
    return PrintableReport("Snapshot status", (table,))


def status_cells(status: models.SnapshotStatus) -> tuple[str, ...]:
    """Format the values of a snapshot status like `etcdutl snapshot status`."""
    size = format_size(status.total_size)
    return (f"{status.hash:x}", str(status.revision), str(status.total_key), size, status.version)


@to_printable.register
def _backup(report: models.BackupReport) -> PrintableReport:
    manifest = report.manifest
    pairs = [
        ("snapshot", report.path),
        ("format", report.kind and _FORMAT_DESCRIPTIONS[report.kind]),
        ("file size", _format_size(report.archive_size)),
        ("database size", _format_size(manifest.size)),
        ("sha256", manifest.sha256),
        ("endpoint", report.endpoint),
        *(("skipped", f"{skipped.endpoint}: {skipped.reason}") for skipped in report.skipped),
        ("cluster", manifest.cluster_id),
        ("member", f"{manifest.member_id or 'unknown'} (etcd version {manifest.etcd_version or 'unknown'})"),
        ("members", len(manifest.members)),
        ("revision", f"at least {manifest.revision}"),
        ("duration", f"{report.duration_seconds:.1f} s"),
    ]
    return PrintableReport("Backup", (FieldList(pairs),), report.warnings)


@to_printable.register
def _backup_list(backups: models.BackupList) -> PrintableReport:
    """Show the backups and the recorded changes. The newest ones are the last, so they stay visible on a terminal."""
    if not backups.snapshots and not backups.others:
        return PrintableReport("Backups", (FieldList((), "no complete backup"),), backups.warnings)
    now = datetime.now(timezone.utc)
    last_drills = {drill.backup: drill for drill in backups.drills}
    # The table has no columns for the time and the revision, because the name of a backup contains both.
    columns = ("NAME", "AGE", "SIZE", "NOTES")

    def describe(backup: models.StoredBackup) -> tuple[str | None, ...]:
        age = None if backup.problem == "from-future" else format_age(now - backup.created_at)
        time = (to_json_value(backup.created_at), _TIME_SOURCES[backup.time_source]) if backup.tool else ()
        return (backup.name, *time, age, format_size(backup.size), _backup_notes(backup, last_drills.get(backup.name)))

    rows = (describe(backup) for backup in backups.snapshots if not backup.tool)
    foreign = (describe(backup) for backup in (*backups.others, *backups.snapshots) if backup.tool)
    foreign_columns = ("FROM OTHER TOOLS" if backups.others else "NAME", "TIME", "TIME FROM", *columns[1:])
    changes = (
        (to_json_value(one.started_at), to_json_value(one.ended_at), f"{one.first_revision} to {one.last_revision}")
        for one in backups.restorable
    )
    texts = _GARDENER_GAPS if any(backup.tool for backup in backups.snapshots) else _GAP_DESCRIPTIONS
    gaps = (
        (to_json_value(gap.started_at), to_json_value(gap.ended_at), _describe_gap(gap, texts)) for gap in backups.gaps
    )
    failed = ((drill.tested_data, drill.failure) for drill in backups.failed_drills)
    tables = (
        ReportTable("backups of other tools", foreign_columns, foreign, right_aligned=["AGE", "SIZE"]),
        ReportTable("backups", columns, rows, right_aligned=["AGE", "SIZE"]),
        ReportTable("recorded changes", ("RESTORABLE FROM", "TO", "REVISIONS"), changes),
        ReportTable("gaps", ("GAP FROM", "TO", "REASON"), gaps),
        ReportTable("failed test restores", ("NOT RESTORABLE", "REASON"), failed),
    )
    blocks: list[ReportBlock] = [table for table in tables if table.rows]
    if backups.unchecked_files:
        files = format_count(backups.unchecked_files, "old or encrypted change file")
        advice = "pass --read-all, and --identity for encrypted ones"
        blocks.append(FieldList([("not checked", f"{files}, so there may be more gaps ({advice})")]))
    damage = (file.message + ("; other files have its changes" if file.has_copy else "") for file in backups.damaged)
    return PrintableReport("Backups", tuple(blocks), (*damage, *backups.warnings))


def _describe_gap(gap: models.RecordingGap, texts: dict[str, str]) -> str:
    revisions = gap.revisions and "revisions {} to {}".format(*gap.revisions)
    if gap.reason == "no-backup":
        return f"no good backup for {revisions}"
    return texts[gap.reason] + (f" ({revisions})" if revisions else "")


def _backup_notes(backup: models.StoredBackup, last_drill: models.DrillResult | None) -> str:
    """Return the notes about a backup, for example `encrypted, can be restored`."""
    notes = [backup.tool] if backup.tool and backup.tool != "unknown" else []
    if backup.encrypted:
        notes.append("encrypted")
    if backup.problem:
        notes.append(_NOTES_BY_PROBLEM[backup.problem])
    elif last_drill and not last_drill.failure:
        notes.append("can be restored")
    return ", ".join(notes)


@to_printable.register
def _check(check: models.RepositoryCheck) -> PrintableReport:
    alarms = [FieldList((), f"alarm: {alarm.message} [{alarm.id}]", "critical") for alarm in check.alarms]
    newest, drill = check.newest, check.last_drill
    pairs = [
        ("backups", f"{check.backups} ({format_size(check.total_size)})"),
        ("newest good backup", newest and newest.name),
        *([("its time", _describe_time(newest))] if newest and newest.tool else []),
        ("last good test restore", drill and f"{to_json_value(drill.finished_at)} ({drill.tested_data})"),
        ("changes recorded until", check.changes_saved_until and to_json_value(check.changes_saved_until)),
        *(("not checked", _UNCHECKED_DESCRIPTIONS[name]) for name in check.not_checked),
    ]
    verdict = FieldList((), "healthy", "good")
    if "age" in check.not_checked:
        verdict = FieldList((), "healthy, but the age of the backups was not checked: add --max-age", "warning")
    if check.warnings or {"backup-file", "backup-time", "clusters"} & set(check.not_checked):
        verdict = FieldList((), "no alarm, but not everything could be checked", "warning")
    blocks = alarms or [verdict]
    return PrintableReport("Repository", (*blocks, FieldList(pairs)), check.warnings)


def _describe_time(backup: models.StoredBackup) -> str:
    return f"{to_json_value(backup.created_at)} (from the {_TIME_SOURCES[backup.time_source]})"


@to_printable.register
def _drill(drill: models.DrillResult) -> PrintableReport:
    pairs = [
        *([("backup", drill.backup)] if drill.backup else []),
        ("revision", drill.revision),
        ("members", drill.members),
        ("duration", f"{drill.seconds:.1f} s"),
        ("verdict", f"can't be restored: {drill.failure}" if drill.failure else "can be restored"),
    ]
    fields = FieldList(pairs, highlight="critical" if drill.failure else "good")
    return PrintableReport("Test restore", (fields,), drill.warnings)


@to_printable.register
def _prune(report: models.PruneReport) -> PrintableReport:
    rows = (
        (
            decision.backup.name,
            format_size(decision.backup.size),
            ", ".join(decision.keep) or ("delete" if report.dry_run else "deleted"),
        )
        for decision in report.decisions
    )
    # A terminal table wraps only its last column. The keep rules go there, so that backup names stay on one line.
    columns = ("NAME", "SIZE", "KEPT BY")
    deleted = [decision.backup.size for decision in report.decisions if not decision.keep]
    fate = "to delete" if report.dry_run else "deleted"
    summary = [
        ("kept", len(report.decisions) - len(deleted)),
        (fate, f"{len(deleted)} ({format_size(sum(deleted))})"),
        *(("manifest without archive", f"{name} ({fate})") for name in report.incomplete),
        *([("files with changes", f"{report.change_files} ({fate})")] if report.change_files else []),
    ]
    table = ReportTable("backups", columns, rows, right_aligned=["SIZE"])
    return PrintableReport("Prune", (*([table] if table.rows else []), FieldList(summary)), report.warnings)


@to_printable.register
def _verify(report: models.VerifyReport) -> PrintableReport:
    hash_result = "matches the hash in the snapshot" if report.hash_checked else "not checked"
    pairs: list[tuple[str, object]] = [
        ("snapshot", report.path),
        ("format", report.kind),
        *([("entry", report.entry)] if report.entry else []),
        ("file size", _format_size(report.file_size)),
        ("database size", _format_size(report.database_size)),
        ("pages", f"{report.pages} ({report.pages_free} free)"),
        ("sha256", f"{report.sha256} ({hash_result})"),
        ("hash", f"{report.status.hash:x}"),
        ("revision", report.status.revision),
        ("total keys", report.status.total_key),
        ("storage", f"version {report.status.version}" if report.status.version else "no version (etcd before 3.6)"),
    ]
    if report.incr_revision:
        pairs.append(("Incr files", f"checked up to revision {report.incr_revision}"))
    if manifest := report.manifest:
        members = format_count(len(manifest.members), "member")
        pairs += [
            ("created", f"{to_json_value(manifest.created_at)} by {manifest.tool} from {manifest.endpoint}"),
            ("cluster", f"{manifest.cluster_id} (etcd {manifest.etcd_version}, {members})"),
        ]
    fields = FieldList([*pairs, ("verdict", "valid")], highlight="good")
    return PrintableReport("Verified snapshot", (fields,), report.warnings)


@to_printable.register
def _restore(report: models.RestoreReport) -> PrintableReport:
    database = report.rewritten
    revision = database.revision if database else report.revision
    raised = "" if report.bumped_revision is None else f", raised to {report.bumped_revision}"
    pairs = [
        ("snapshot", f"{report.path}{' (a backup and recorded changes)' if report.has_recorded_changes else ''}"),
        ("data dir", report.data_dir),
        ("wal dir", report.wal_dir),
        *([("old data dir", report.replaced)] if report.replaced else []),
        ("member", f"{report.name} ({report.member_id})"),
        ("cluster", report.cluster_id),
        *_member_fields("added member", report.members),
        ("revision", f"{revision}{raised}"),
        *([("last revision", report.revision)] if revision != report.revision else []),
        ("snapshot size" if database else "database size", _format_size(report.database_size)),
        ("backup sha256" if report.has_recorded_changes else "sha256", report.sha256),
    ]
    if database:
        pairs += [
            ("restored keys", f"{database.keys} ({format_count(database.versions, 'version')})"),
            ("left out", format_count(database.versions_dropped, "version")),
            ("restored size", _format_size(database.database_size)),
        ]
    if not report.dry_run:
        pairs += [("changed", change) for change in report.changes]
        return PrintableReport("Restore", (FieldList(pairs),), report.warnings)
    steps = ((str(number), step) for number, step in enumerate(report.steps, start=1))
    plan = FieldList(steps, "plan, nothing was written:")
    return PrintableReport("Restore", (FieldList(pairs), plan), report.warnings)


@to_printable.register
def _recovery(report: models.RecoveryReport) -> PrintableReport:
    pairs = [
        *recovery_fields(report.id, report.source, report.revision, report.time, report.new_revision),
        *([("cluster", report.cluster_id)] if report.cluster_id else []),
        *([] if report.hash is None else [("hash", report.hash)]),
    ]
    is_undone = report.outcome == "undone"
    label = "recovered data" if is_undone else "old data"
    kept = [(label, f"{member.host}:{member.kept}") for member in report.members if member.kept]
    result = FieldList([*kept, (report.outcome, report.proof)], highlight="good")
    lost = lost_field(report.lost_revisions, report.replaced, is_exact=False)
    blocks = (FieldList([*(pairs[:1] if is_undone else pairs), lost]), recovery_table(report.members), result)
    return PrintableReport("Recovery", blocks, report.warnings)


def recovery_fields(
    recovery_id: str, source: str, revision: int, time: datetime | None, new_revision: int
) -> list[tuple[str, object]]:
    """Return the fields that the plan and the report of a recovery share."""
    return [
        ("recovery", recovery_id),
        ("data from", source),
        ("time", "unknown" if time is None else to_json_value(time)),
        ("revision", f"{revision}, raised to {new_revision}"),
    ]


def lost_field(revisions: int | None, replaced: str | None, *, is_exact: bool) -> tuple[str, object]:
    """Return the field with the loss of a recovery."""
    if revisions is None:
        return "lost revisions", f"unknown; other data replaces {replaced}" if replaced else "unknown"
    return "lost revisions", revisions if is_exact or not revisions else f"at most {revisions}"


def recovery_table(members: Iterable[models.RecoveryMember]) -> ReportTable:
    """Return the table of the members in the plan or the report of a recovery."""
    rows = [(member.host, member.name, member.state, member.revision, member.data_dir) for member in members]
    return ReportTable("members", ("HOST", "MEMBER", "STATE", "REVISION", "DATA DIR"), rows, right_aligned=["REVISION"])


def _member_fields(label: str, members: Iterable[models.Member]) -> list[tuple[str, object]]:
    """Return one field for each member, sorted by name. All fields have the same label."""
    return [
        (label, f"{one.name or '-'} ({one.id}) {','.join(one.peer_urls)}")
        for one in sorted(members, key=lambda member: member.name)
    ]


@to_printable.register
def _data_dir(inspection: models.DataDirInspection) -> PrintableReport:
    data_dir = inspection.data_dir
    pairs = [
        ("data dir", data_dir if inspection.exists else f"{data_dir} (does not exist)"),
        ("in use by", inspection.in_use or "no process"),
        ("member", f"{inspection.name or '-'} ({inspection.member_id or '-'})"),
        ("cluster", inspection.cluster_id),
        *_member_fields("cluster member", inspection.members_at_start),
        ("raft term", inspection.term),
        ("raft commit index", inspection.commit),
        ("raft applied index", inspection.applied_index),
        ("revision", inspection.revision),
        ("keys", inspection.total_key),
        ("database size", _format_size(inspection.database_size)),
        *(("defect", f"{defect.code}: {defect}") for defect in inspection.defects),
        *(("repaired at start", f"{defect.code}: {defect}") for defect in inspection.repaired_at_start),
    ]
    return PrintableReport("Data directory", (FieldList(pairs),))


@to_printable.register
def printable_diagnosis(diagnosis: models.Diagnosis, *extra_blocks: ReportBlock) -> PrintableReport:
    """Show a diagnosis: the verdict with the most important problem, the other findings, and the members."""
    findings, gap = list(diagnosis.findings), _missing_checks(diagnosis)
    if diagnosis.healthy:
        verdict = FieldList((), f"healthy, but {gap}", "warning") if gap else FieldList((), "healthy", "good")
    else:
        cause = findings.pop(0)
        heading = f"unhealthy: {cause.message} [{cause.id}]"
        verdict = _finding_fields(cause, f"{heading}; {gap}" if gap else heading)
    members = sorted(diagnosis.members, key=lambda member: member.name)
    rows = ((one.name, one.id, ",".join(one.peer_urls), ",".join(one.client_urls)) for one in members)
    member_table = ReportTable("members", ("NAME", "ID", "PEER ADDRS", "CLIENT ADDRS"), rows, has_borders=True)
    blocks = (
        verdict,
        *(_finding_fields(one, f"{one.severity}: {one.message} [{one.id}]") for one in findings),
        *([member_table] if members else []),
        # If no endpoint answers, the findings already contain everything that is known.
        *([_endpoint_table(diagnosis)] if any(one.reachable for one in diagnosis.endpoints) else []),
        *extra_blocks,
    )
    return PrintableReport(f"Diagnosis of {', '.join(one.endpoint for one in diagnosis.endpoints)}", blocks)


def _missing_checks(diagnosis: models.Diagnosis) -> str | None:
    """Return what the verdict does not cover. If no endpoint answers, the verdict says that already."""
    if not diagnosis.keys_compared and any(one.reachable for one in diagnosis.endpoints):
        return "the keys of the members were not compared"
    if any(one.id == "facts-incomplete" for one in diagnosis.findings):
        return "some checks are missing"
    return None


def _finding_fields(finding: models.Finding, heading: str) -> FieldList:
    # Each command in the advice is printed on its own line, so that the user can copy the command.
    advice = [
        ("run", line.strip()) if line.startswith("  ") else ("advice", line) for line in finding.advice.split("\n")
    ]
    place = [("endpoint", finding.endpoint)] if finding.endpoint else []
    return FieldList([*place, ("evidence", finding.evidence), *advice], heading, finding.severity)


@to_printable.register
def _member_list(member_list: models.MemberList) -> PrintableReport:
    """Show members with the columns of `etcdctl member list`."""
    columns = ("ID", "STATUS", "NAME", "PEER ADDRS", "CLIENT ADDRS", "IS LEARNER")
    rows = (
        (
            member.id,
            "started" if member.name else "unstarted",
            member.name,
            ",".join(member.peer_urls),
            ",".join(member.client_urls),
            member.is_learner,
        )
        for member in member_list.members
    )
    table = ReportTable("members", columns, rows, right_aligned=["IS LEARNER"], has_borders=True)
    return PrintableReport("Members", (table,))


def _endpoint_table(diagnosis: models.Diagnosis) -> ReportTable:
    """Show the state of each endpoint. Only JSON output contains the raft indexes."""
    names = {member.id: member.name for member in diagnosis.members}
    columns = ("ENDPOINT", "STATE", "VERSION", "DB SIZE", "IN USE", "REVISION", "READ")

    def endpoint_label(endpoint: models.EndpointFacts) -> str:
        return names.get(endpoint.member_id or "") or endpoint.endpoint

    rows = (
        (
            endpoint_label(endpoint),
            _endpoint_state(endpoint),
            endpoint.version,
            None if endpoint.db_size is None else format_size(endpoint.db_size),
            None if endpoint.db_size_in_use is None else format_size(endpoint.db_size_in_use),
            endpoint.revision,
            _format_health(endpoint.linearizable),
        )
        for endpoint in sorted(diagnosis.endpoints, key=endpoint_label)
    )
    return ReportTable("endpoints", columns, rows, right_aligned=columns[2:], has_borders=True)


def _endpoint_state(endpoint: models.EndpointFacts) -> str:
    if endpoint.denied:
        return "access denied"
    if not endpoint.reachable:
        return "unreachable"
    if endpoint.is_proxy or endpoint.is_learner:
        return "proxy" if endpoint.is_proxy else "learner"
    if endpoint.leader is None:
        return "unknown"
    if endpoint.leader == "0":
        return "no leader"
    return "leader" if endpoint.leader == endpoint.member_id else "follower"


def _format_health(health: models.EndpointHealth | None) -> str | None:
    if health is None:
        return None
    return f"{health.took_seconds * 1000:.1f} ms" if health.healthy else "failed"


@to_printable.register
def printable_stats(
    stats: models.SnapshotStats, *, database_size: int | None = None, database_size_in_use: int | None = None
) -> PrintableReport:
    """Show the statistics of a snapshot, with the largest prefixes first.

    `database_size` and `database_size_in_use` are in bytes.
    """
    total = stats.total
    sizes = (("database size", database_size), ("in use", database_size_in_use))
    summary = [
        ("revision", stats.revision),
        *((name, _format_size(size)) for name, size in sizes if size is not None),
        ("keys", f"{total.keys} ({format_size(total.key_bytes)})"),
        ("values", format_size(total.value_bytes)),
        ("versions", f"{total.versions} ({format_size(total.version_bytes)})"),
        ("deletions", total.tombstones),
    ]
    tables = (
        _prefix_table(largest_prefixes(stats)),
        _key_ranking(("BYTES", "LARGEST VALUES"), stats.largest),
        _key_ranking(("VERSIONS", "MOST REWRITTEN KEYS"), stats.most_rewritten),
        _revision_table(stats.spans),
    )
    return PrintableReport("Snapshot statistics", (FieldList(summary), *(table for table in tables if table.rows)))


def _prefix_table(prefixes: list[models.PrefixStats]) -> ReportTable:
    columns = ("KEYS", "LIVE SIZE", "VERSIONS", "TOTAL SIZE", "DELETIONS", "PREFIX")
    rows = (
        (
            group.keys,
            format_size(group.key_bytes + group.value_bytes),
            group.versions,
            format_size(_stored_size(group)),
            group.tombstones,
            escape_bytes(group.prefix) or "(none)",
        )
        for group in prefixes
    )
    sizes = map(_stored_size, prefixes)
    return ReportTable("by prefix", columns, rows, right_aligned=columns[:-1], bar_lengths=sizes)


def _key_ranking(columns: tuple[str, str], keys_with_numbers: Iterable[tuple[bytes, int]]) -> ReportTable:
    rows = [(number, escape_bytes(key)) for key, number in keys_with_numbers]
    return ReportTable("", columns, rows, right_aligned=columns[:-1], bar_lengths=[number for number, _ in rows])


def _revision_table(spans: tuple[models.RevisionRangeStats, ...]) -> ReportTable:
    columns = ("VERSIONS", "VERSIONS SIZE", "DELETIONS", "WRITTEN IN REVISIONS")
    rows = (
        (one.versions, format_size(one.version_bytes), one.tombstones, f"{one.first} to {one.last}") for one in spans
    )
    sizes = (one.version_bytes for one in spans)
    return ReportTable("by revision", columns, rows, right_aligned=columns[:-1], bar_lengths=sizes)


def largest_prefixes(stats: models.SnapshotStats) -> list[models.PrefixStats]:
    """Return the statistics of each prefix, with the largest prefix first."""
    return sorted(stats.prefixes, key=lambda group: (-_stored_size(group), group.prefix))


def _stored_size(stats: models.PrefixStats) -> int:
    """Return the size of a prefix in the database: its keys, and the values of all versions."""
    return stats.key_bytes + stats.version_bytes


@to_printable.register
def printable_comparison(comparison: models.Comparison, *, with_keys: bool = True) -> PrintableReport:
    """Show the differences and the summary of a comparison. Different keys are listed only if `with_keys` is true."""
    counts = comparison.counts
    summary = [
        ("revisions", f"{comparison.revision_a} and {comparison.revision_b}"),
        ("keys", f"{counts.keys_a} and {counts.keys_b}"),
        ("added", counts.added),
        ("removed", counts.removed),
        ("other value", counts.value),
        ("other lease", counts.lease),
        ("rewritten", "counted as unchanged" if comparison.ignore_rewritten else counts.rewritten),
        ("unchanged", counts.same),
        ("compared", ", ".join(comparison.compared).replace("_", " ")),
        *(("only with prefix", escape_bytes(prefix)) for prefix in comparison.prefixes),
        ("verdict", "equal" if comparison.equal else "different"),
    ]
    keys = comparison.keys if with_keys else ()
    has_values = any(entry and entry.value for one in keys for entry in (one.a, one.b))
    columns = (*KEY_DIFFERENCE_COLUMNS, *(("VALUE A", "VALUE B") if has_values else ()))
    key_rows = ((*difference_cells(one), *(_format_values(one) if has_values else ())) for one in keys)
    state_rows = ((one.part, one.name, *map(_format_state, (one.a, one.b))) for one in comparison.state)
    tables = (
        ReportTable("different keys", columns, key_rows, right_aligned=KEY_DIFFERENCE_COLUMNS[1:5]),
        ReportTable("other differences", ("PART", "NAME", "A", "B"), state_rows),
    )
    fields = FieldList(summary, highlight="good" if comparison.equal else "warning")
    return PrintableReport("Comparison", (*(table for table in tables if table.rows), fields))


def difference_cells(difference: models.KeyDifference) -> tuple[str, ...]:
    """Return the kind of difference, the revisions and sizes in A and B, and the key."""
    a, b = difference.a, difference.b
    numbers = (a and a.mod_revision, b and b.mod_revision, difference.size_a, difference.size_b)
    cells = ("-" if number is None else str(number) for number in numbers)
    return (difference.change, *cells, escape_bytes(difference.key))


def _format_values(difference: models.KeyDifference) -> list[str | None]:
    """Format the start of both values. Of Kubernetes objects, these are the fields that differ, without Secrets."""
    from dcos_etcd.kubernetes._values import format_cells  # noqa: PLC0415 - a higher layer, which few reports need

    entries = (difference.a, difference.b)
    cells = zip(entries, format_cells(*entries), strict=True)
    texts = (None if entry is None else cell or escape_bytes(entry.value) for entry, cell in cells)
    return [f"{text[:_MAX_VALUE_LENGTH]}..." if text and len(text) > _MAX_VALUE_LENGTH else text for text in texts]


def _format_state(state: State | None) -> str | None:
    """Format a member, lease, user, role, alarm or version as JSON. The id of a lease is left out."""
    if state is None:
        return None
    return dump_json({"ttl": state.ttl} if isinstance(state, models.Lease) else state)


@to_printable.register
def _put_back(report: models.PutBackReport) -> PrintableReport:
    pairs = [
        ("created", report.created),
        ("updated", report.updated),
        ("deleted", report.deleted),
        ("already correct", report.already_correct),
        *([("lease no longer exists", report.lost_lease)] if report.lost_lease else ()),
        ("conflicts", len(report.conflicts)),
        *([("created without answer", sum(one.creates for one in report.unanswered))] if report.unanswered else ()),
        ("transactions", report.transactions),
    ]
    warnings = (*report.warnings, *map(conflict_warning, report.conflicts))
    return PrintableReport("Put-back result", (FieldList(pairs),), warnings)


def conflict_warning(conflict: models.PutBackConflict) -> str:
    """Describe a key that was skipped, because another client changed it."""
    planned = f"had revision {conflict.planned}" if conflict.planned else "did not exist"
    found = f"has revision {conflict.found}" if conflict.found else "does not exist"
    return f"skipped {escape_bytes(conflict.key)}: another client changed it (it {planned} and now {found})"


def unanswered_warning(unanswered: models.UnansweredWrites) -> str:
    """Warn about write requests that got no answer and can still be executed."""
    return (
        f"a request to {unanswered.endpoint} got no answer and may still be executed. It creates {unanswered.creates} "
        "keys: if you delete one of them now, it can come back"
    )
