"""The results and arguments of the API functions: frozen dataclasses that can be compared and pickled.

`Entry` is a named tuple, because a snapshot can have millions of entries.

Ids of members and clusters are lower-case hexadecimal text, as etcd prints them. Sizes are in bytes, and durations in
seconds. Times are `datetime` values in UTC.
"""

from dcos_etcd._base import compat
from dcos_etcd.exceptions import DataDefect
from dcos_etcd.models.arguments import DataDirMoveHooks, Progress, Tls
from dcos_etcd.models.change_log import ChangeCounts, ChangeGroup, ChangeLog, LoggedChange, Mistake
from dcos_etcd.models.cluster import EndpointFacts, EndpointHealth, HashKv, Member, MemberList, MemberListHeader
from dcos_etcd.models.comparison import ClusterStateDifference, ComparedKeyCounts, Comparison, KeyDifference
from dcos_etcd.models.contents import (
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
from dcos_etcd.models.diagnosis import Diagnosis, Finding
from dcos_etcd.models.put_back import (
    PlannedKeyChange,
    PutBackConflict,
    PutBackPlanCounts,
    PutBackReport,
    UnansweredWrites,
)
from dcos_etcd.models.recovery import RecoveryMember, RecoveryProgress, RecoveryReport, RecoveryRisk, ReplacementReport
from dcos_etcd.models.repository import (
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
)
from dcos_etcd.models.restore import DataDirInspection, RestoreReport, RewrittenDatabase
from dcos_etcd.models.revert import RevertReport, RevertStep
from dcos_etcd.models.salvage import Salvage
from dcos_etcd.models.setup import MemberSetup, PeerSetup
from dcos_etcd.models.snapshot import BackupManifest, BackupReport, SkippedEndpoint, SnapshotStatus, VerifyReport

__all__ = [
    "Alarm",
    "BackupList",
    "BackupManifest",
    "BackupReport",
    "ChangeCounts",
    "ChangeGroup",
    "ChangeLog",
    "ClusterStateDifference",
    "ComparedKeyCounts",
    "Comparison",
    "DamagedChangeFile",
    "DataDefect",
    "DataDirInspection",
    "DataDirMoveHooks",
    "Diagnosis",
    "DrillResult",
    "EndpointFacts",
    "EndpointHealth",
    "Entry",
    "Finding",
    "HashKv",
    "KeyDifference",
    "KeyWithValueSize",
    "KeyWithVersionCount",
    "Lease",
    "LoggedChange",
    "Member",
    "MemberList",
    "MemberListHeader",
    "MemberSetup",
    "Mistake",
    "PeerSetup",
    "Permission",
    "PlannedKeyChange",
    "PrefixStats",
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
    "RestorableRange",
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
    "Tls",
    "UnansweredWrites",
    "User",
    "VerifyReport",
]


compat.add_old_names(__name__)
