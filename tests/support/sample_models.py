"""One report of each type. The names in them contain HTML, control characters and other dangerous text."""

from __future__ import annotations

from datetime import UTC, datetime
from pathlib import Path
from typing import Any

from dcos_etcd.models import (
    BackupList,
    BackupReport,
    ChangeCounts,
    ChangeGroup,
    ChangeLog,
    CheckedRepository,
    ClusterStateDifference,
    ComparedKeyCounts,
    Comparison,
    CopyReport,
    DataDirInspection,
    DefragMember,
    DefragReport,
    Diagnosis,
    DrillResult,
    Entry,
    ExportReport,
    FailedStep,
    FilesReport,
    IncludedFile,
    InstallReport,
    JobReport,
    KeyDifference,
    KeyWithValueSize,
    KeyWithVersionCount,
    Lease,
    MemberList,
    NearbyChanges,
    Overview,
    PrefixStats,
    Problem,
    PruneDecision,
    PruneReport,
    PutBackConflict,
    PutBackPlanCounts,
    PutBackReport,
    RecordedRevisionRange,
    RecoveryReport,
    ReplacementReport,
    RepositoryCheck,
    RepositoryVerification,
    RestoreReport,
    RevertReport,
    RevertStep,
    RevisionRangeStats,
    SnapshotStats,
    SnapshotStatus,
    StoredBackup,
    UnansweredWrites,
    VerifiedBackup,
    VerifyReport,
)
from dcos_etcd.models._convert import build_model
from dcos_etcd.models._problems import make_problem
from support import sample_reports
from support.sample_reports import copy_with_fields

# Keys that would run a script, change the layout or reverse the text direction if they were not escaped.
HOSTILE = (
    b"<script>alert(1)</script>",
    b'"onload="alert(1)',
    b"'><img src=http://example.org/x.png onerror=alert(1)>",
    b"</style></table></section><h1>gone</h1>",
    "\u202eelbadaer\u2066\u2028".encode(),
    b"\x1b[2J\x9b1m\x07",
    b"[bold]markup[/bold] [link=http://example.org]x[/link] :smile:",
    b"$\\frac{1}{0}$",
    b"tab\tand\nline feed",
    b"\xff\xfe no text",
    b"/long" * 60,
)


def build_prefix_stats(name: bytes, live: int, versions: int, version_bytes: int) -> PrefixStats:
    return PrefixStats(
        prefix=name,
        keys=live // 100,
        key_bytes=10,
        value_bytes=live,
        versions=versions,
        tombstones=1,
        version_bytes=version_bytes,
    )


STATS = SnapshotStats(
    revision=4000,
    total=PrefixStats(
        prefix=b"", keys=400, key_bytes=9000, value_bytes=70_000, versions=3900, tombstones=100, version_bytes=9_000_000
    ),
    prefixes=(
        build_prefix_stats(b"/calico/", 40_000, 900, 3_000_000),
        build_prefix_stats(b"/apps/", 20_000, 3000, 6_000_000),
        *(build_prefix_stats(name, 100, 1, 100) for name in HOSTILE),
    ),
    largest=tuple(KeyWithValueSize(key=name, value_bytes=1000 - place) for place, name in enumerate(HOSTILE)),
    most_rewritten=(
        KeyWithVersionCount(key=b"/apps/state", versions=2500),
        KeyWithVersionCount(key=b"/calico/ready", versions=12),
    ),
    spans=tuple(
        RevisionRangeStats(
            first=1 + 1000 * n, last=1000 + 1000 * n, versions=975, tombstones=25, version_bytes=900_000 * (n + 1)
        )
        for n in range(4)
    ),
)

COMPARISON = Comparison(
    revision_a=10,
    revision_b=20,
    counts=ComparedKeyCounts(keys_a=30, keys_b=31, added=3, removed=2, value=6, lease=0, rewritten=0, same=20),
    keys=tuple(
        KeyDifference(key=name, change="removed", a=Entry(name, b"", 1, 7, 1, 0), b=None, size_a=3, size_b=None)
        for name in HOSTILE
    ),
    state=(
        ClusterStateDifference(part="leases", name="4d2", a=Lease(id=1234, ttl=60, remaining_ttl=0, keys=()), b=None),
        ClusterStateDifference(part="cluster_version", name="", a="3.5.0", b="3.6.0"),
    ),
    compared=("keys", "leases"),
    equal=False,
)

PUT_BACK = PutBackReport(
    endpoint="http://127.0.0.1:2379",
    revision=40,
    cluster_revision=90,
    planned=PutBackPlanCounts(create=1, update=2, delete=3, unchanged=4, extra=5, leased=6, bytes=7000),
    created=1,
    updated=1,
    deleted=3,
    already_correct=0,
    lost_lease=0,
    transactions=1,
    conflicts=(PutBackConflict(key=HOSTILE[0], action="update", planned=7, found=91),),
    unanswered=(UnansweredWrites(endpoint="http://127.0.0.1:2379", creates=1),),
    problems=(make_problem("leases-changed", "6 keys had a lease in the snapshot"),),
)

INSPECTION = build_model(
    DataDirInspection,
    {
        "data_dir": "/var/lib/etcd/<b>m1</b>",
        "wal_dir": "/var/lib/etcd/m1/member/wal",
        "exists": True,
        "in_use": "etcd (pid 4711)",
        "cluster_id": "95c0b97798b70158",
        "member_id": None,
        "name": None,
        "members": [],
        "log_members": [],
        "term": 3,
        "commit": 7,
        "last_index": 7,
        "storage_version": None,
        "applied_index": None,
        "revision": 42,
        "total_key": 3,
        "database_size": 20480,
        "defects": [{"code": "torn", "message": "a <i>torn</i> record", "page": None, "offset": 7}],
        "repaired_at_start": [{"code": "wal-tail", "message": "<b>not</b> zero", "page": None, "offset": 9}],
    },
)

STORED_BACKUP = StoredBackup(
    name="20261217T060000Z-r12345-4f2a9c",
    path=Path("<b>backups</b>/snapshots/20261217T060000Z-r12345-4f2a9c.tar.zst"),
    created_at=datetime(2026, 12, 17, 6, tzinfo=UTC),
    revision=12345,
    size=7000,
    encrypted=True,
    problem=None,
)

RECORDED_CHANGES = RecordedRevisionRange(
    start_reason="compacted",
    first_revision=12300,
    last_revision=12400,
    started_at=datetime(2026, 12, 17, 5, 59, tzinfo=UTC),
    ended_at=datetime(2026, 12, 17, 6, 5, tzinfo=UTC),
    backup_names=(STORED_BACKUP.name,),
)

FAILED_DRILL = DrillResult(
    backup=STORED_BACKUP.name,
    revision=None,
    finished_at=datetime(2026, 12, 17, 7, tzinfo=UTC),
    seconds=2.5,
    members=0,
    failure="<b>m1</b> exited with status 2",
)

DELETION = ChangeGroup(
    started_at=None,
    ended_at=None,
    is_late=False,
    first_revision=38,
    last_revision=45,
    kind="deletion",
    summary="8 keys deleted below /<b>/",
    prefix=b"/<b>/",
    created=0,
    changed=0,
    deleted=8,
    undo="dcos-etcdctl put-back etcd.tar.gz --deleted 38-45 --prefix '/<b>/'",
)

REPORTS: dict[str, Any] = {
    "backup": build_model(BackupReport, sample_reports.BACKUP),
    "verify": build_model(VerifyReport, sample_reports.VERIFY),
    "restore": build_model(RestoreReport, sample_reports.RESTORE),
    "plan": build_model(RestoreReport, copy_with_fields(sample_reports.RESTORE, dry_run=True)),
    "status": build_model(SnapshotStatus, sample_reports.STATUS),
    "diagnosis": build_model(Diagnosis, sample_reports.DIAGNOSIS),
    "members": build_model(MemberList, {key: sample_reports.DIAGNOSIS[key] for key in ("header", "members")}),
    "inspection": INSPECTION,
    "stats": STATS,
    "comparison": COMPARISON,
    "put back": PUT_BACK,
    "replacement": build_model(ReplacementReport, sample_reports.REPLACEMENT),
    "recovery": build_model(RecoveryReport, sample_reports.RECOVERY),
    "backups": BackupList(
        snapshots=(STORED_BACKUP,),
        drills=(FAILED_DRILL,),
        spans=(RECORDED_CHANGES,),
        changes_saved_until=RECORDED_CHANGES.ended_at,
    ),
    "log": ChangeLog(
        path="etcd.tar.gz",
        has_times=False,
        groups=(DELETION,),
        undo=DELETION.undo,
        step=10,
        counts=(ChangeCounts(start=38, created=0, changed=0, deleted=8),),
        compact_revision=0,
        problems=(),
    ),
    "revert": RevertReport(
        complete=False,
        done=(),
        left=(RevertStep(key=b"/<b>\x1b", action="conflict", detail="changed <again>"),),
        problems=(),
        revisions=(5, 7),
        nearby=(NearbyChanges(first_revision=4, last_revision=4, summary="/<b> changed", keys=(b"/<b>",)),),
    ),
    "files": FilesReport(
        path=Path("<b>\x1b.age"), files=(IncludedFile(path="/<b>", mode=0o600, size=1, sha256="00"),), missed=()
    ),
    "install": InstallReport(version="3.6.2", directory=Path("<b>\x1b"), state="installed"),
    "export": ExportReport(
        path=Path("<b>\x1b.db"),
        source=STORED_BACKUP.path,
        kind="db",
        file_size=20512,
        sha256="ab" * 32,
        revision=5,
        bumped_revision=None,
        keys=3,
        leased_keys=(),
        changes=("keep only the keys below <b>",),
        salvage=None,
        dry_run=False,
        problems=(),
    ),
    "defrag": DefragReport(
        members=(
            DefragMember(
                name="<b>\x1b",
                id="1",
                endpoint="http://m1:2379",
                is_leader=True,
                size=9000,
                used=8000,
                quota=8000,
                action="defragment",
                size_after=8000,
            ),
        ),
        compact_revision=5,
        alarm="active",
        largest_prefixes=(("/<b>\x1b/", 7000),),
        advice="delete keys",
        dry_run=False,
        problems=(),
    ),
    "copy": CopyReport(
        original="s3://backups/<b>/",
        path="second/",
        backups=("20261217T060000Z-r12345-4f2a9c",),
        change_files=2,
        repaired=(),
        size=7000,
        missed=("a <i>file</i> is corrupt",),
        encrypted=False,
        follows_original=True,
        duration_seconds=0.5,
        dry_run=False,
    ),
    "drill": FAILED_DRILL,
    "check": RepositoryCheck(
        healthy=False,
        problems=(Problem(id="no-backup", severity="alert", message="there is no <i>good</i> backup"),),
        backups=1,
        total_size=7000,
        newest=None,
        last_drill=None,
        changes_saved_until=RECORDED_CHANGES.ended_at,
    ),
    "verify --all": RepositoryVerification(
        backups=(VerifiedBackup(backup=STORED_BACKUP, checked="hash", failure="a <i>bit</i> differs", corrupt=True),),
        failures=(),
        problems=(),
    ),
    "prune": PruneReport(
        decisions=(PruneDecision(backup=STORED_BACKUP, keep=("newest", "daily")),),
        incomplete=("20261216T060000Z-r12000-83d10e.json",),
        change_files=0,
        dry_run=True,
    ),
    "hostile path": build_model(
        BackupReport,
        copy_with_fields(sample_reports.BACKUP, path=Path(b"\xff<b>.tar.gz".decode(errors="surrogateescape"))),
    ),
}
REPORTS["overview"] = Overview(
    repositories=(
        CheckedRepository(name="<b>", path="all/<b>/", problems=REPORTS["check"].problems, check=REPORTS["check"]),
    )
)
REPORTS["job"] = JobReport(
    backup=REPORTS["backup"], check=REPORTS["check"], failed_steps=(FailedStep(step="prune", message="<b> is locked"),)
)
