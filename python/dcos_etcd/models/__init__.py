"""The results and arguments of the API functions: frozen dataclasses that can be compared and pickled.

`Entry` is a named tuple, because a snapshot can have millions of entries.

Ids of members and clusters are lower-case hexadecimal text, as etcd prints them. Sizes are in bytes, and durations in
seconds. Times are `datetime` values in UTC.
"""

# A short command needs few of these modules.
lazy from dcos_etcd.exceptions import DataDefect
lazy from dcos_etcd.models.advice import AdviceStep
lazy from dcos_etcd.models.arguments import Access, DataDirMoveHooks, Progress, Tls
lazy from dcos_etcd.models.change_log import ChangeCounts, ChangeGroup, ChangeLog, LoggedChange, Mistake
lazy from dcos_etcd.models.cluster import EndpointFacts, EndpointHealth, HashKv, Member, MemberList, MemberListHeader
lazy from dcos_etcd.models.comparison import (
    ClusterStateDifference,
    ComparedKeyCounts,
    Comparison,
    Growth,
    KeyDifference,
)
lazy from dcos_etcd.models.contents import (
    Alarm,
    Entry,
    KeyWithValueSize,
    KeyWithVersionCount,
    Lease,
    Permission,
    PrefixStats,
    RevisionRangeStats,
    Role,
    SnapshotStats,
    User,
)
lazy from dcos_etcd.models.copy import CopyReport
lazy from dcos_etcd.models.defrag import DefragMember, DefragProgress, DefragReport
lazy from dcos_etcd.models.diagnosis import Diagnosis, Finding
lazy from dcos_etcd.models.export import ExportReport
lazy from dcos_etcd.models.files import FilesReport, IncludedFile
lazy from dcos_etcd.models.install import InstallReport
lazy from dcos_etcd.models.job import FailedStep, JobReport
lazy from dcos_etcd.models.needs import RestoreNeeds
lazy from dcos_etcd.models.overview import CheckedRepository, Overview
lazy from dcos_etcd.models.problem import Problem
lazy from dcos_etcd.models.put_back import (
    PlannedKeyChange,
    PutBackConflict,
    PutBackPlanCounts,
    PutBackReport,
    UnansweredWrites,
)
lazy from dcos_etcd.models.recovery import (
    LostKeys,
    RecoveryMember,
    RecoveryProgress,
    RecoveryReport,
    RecoveryRisk,
    ReplacementReport,
)
lazy from dcos_etcd.models.repository import (
    BackupList,
    DamagedChangeFile,
    DrillResult,
    PruneDecision,
    PruneReport,
    RecordedRevisionRange,
    RecordingGap,
    RepositoryAlarm,
    RepositoryCheck,
    RestorableRange,
    StoredBackup,
    StoredHistory,
)
lazy from dcos_etcd.models.restore import DataDirInspection, LeasedKeys, RestoreReport, RewrittenDatabase
lazy from dcos_etcd.models.revert import NearbyChanges, RevertReport, RevertStep
lazy from dcos_etcd.models.salvage import Salvage
lazy from dcos_etcd.models.setup import MemberSetup, PeerSetup
lazy from dcos_etcd.models.snapshot import (
    BackupManifest,
    BackupReport,
    DatabaseCheck,
    IncludedSummary,
    SkippedEndpoint,
    SnapshotStatus,
    VerifyReport,
)
lazy from dcos_etcd.models.verification import RepositoryVerification, VerifiedBackup

__all__ = [
    "Access",
    "AdviceStep",
    "Alarm",
    "BackupList",
    "BackupManifest",
    "BackupReport",
    "ChangeCounts",
    "ChangeGroup",
    "ChangeLog",
    "CheckedRepository",
    "ClusterStateDifference",
    "ComparedKeyCounts",
    "Comparison",
    "CopyReport",
    "DamagedChangeFile",
    "DataDefect",
    "DataDirInspection",
    "DataDirMoveHooks",
    "DatabaseCheck",
    "DefragMember",
    "DefragProgress",
    "DefragReport",
    "Diagnosis",
    "DrillResult",
    "EndpointFacts",
    "EndpointHealth",
    "Entry",
    "ExportReport",
    "FailedStep",
    "FilesReport",
    "Finding",
    "Growth",
    "HashKv",
    "IncludedFile",
    "IncludedSummary",
    "InstallReport",
    "JobReport",
    "KeyDifference",
    "KeyWithValueSize",
    "KeyWithVersionCount",
    "Lease",
    "LeasedKeys",
    "LoggedChange",
    "LostKeys",
    "Member",
    "MemberList",
    "MemberListHeader",
    "MemberSetup",
    "Mistake",
    "NearbyChanges",
    "Overview",
    "PeerSetup",
    "Permission",
    "PlannedKeyChange",
    "PrefixStats",
    "Problem",
    "Progress",
    "PruneDecision",
    "PruneReport",
    "PutBackConflict",
    "PutBackPlanCounts",
    "PutBackReport",
    "RecordedRevisionRange",
    "RecordingGap",
    "RecoveryMember",
    "RecoveryProgress",
    "RecoveryReport",
    "RecoveryRisk",
    "ReplacementReport",
    "RepositoryAlarm",
    "RepositoryCheck",
    "RepositoryVerification",
    "RestorableRange",
    "RestoreNeeds",
    "RestoreReport",
    "RevertReport",
    "RevertStep",
    "RevisionRangeStats",
    "RewrittenDatabase",
    "Role",
    "Salvage",
    "SkippedEndpoint",
    "SnapshotStats",
    "SnapshotStatus",
    "StoredBackup",
    "StoredHistory",
    "Tls",
    "UnansweredWrites",
    "User",
    "VerifiedBackup",
    "VerifyReport",
]
