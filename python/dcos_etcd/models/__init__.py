"""The results and arguments of the API functions: frozen dataclasses that can be compared and pickled.

`Entry` is a named tuple, because a snapshot can have millions of entries.

Ids of members and clusters are lower-case hexadecimal text, as etcd prints them. Sizes are in bytes, and durations in
seconds. Times are `datetime` values in UTC.
"""

from importlib import import_module
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from dcos_etcd.exceptions import DataDefect
    from dcos_etcd.models.advice import AdviceStep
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
    from dcos_etcd.models.copy import CopyReport
    from dcos_etcd.models.defrag import DefragMember, DefragProgress, DefragReport
    from dcos_etcd.models.diagnosis import Diagnosis, Finding
    from dcos_etcd.models.export import ExportReport
    from dcos_etcd.models.files import FilesReport, IncludedFile
    from dcos_etcd.models.install import InstallReport
    from dcos_etcd.models.job import FailedStep, JobReport
    from dcos_etcd.models.needs import RestoreNeeds
    from dcos_etcd.models.problem import Problem
    from dcos_etcd.models.put_back import (
        PlannedKeyChange,
        PutBackConflict,
        PutBackPlanCounts,
        PutBackReport,
        UnansweredWrites,
    )
    from dcos_etcd.models.recovery import (
        LostKeys,
        RecoveryMember,
        RecoveryProgress,
        RecoveryReport,
        RecoveryRisk,
        ReplacementReport,
    )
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
        StoredHistory,
    )
    from dcos_etcd.models.restore import DataDirInspection, LeasedKeys, RestoreReport, RewrittenDatabase
    from dcos_etcd.models.revert import NearbyChanges, RevertReport, RevertStep
    from dcos_etcd.models.salvage import Salvage
    from dcos_etcd.models.setup import MemberSetup, PeerSetup
    from dcos_etcd.models.snapshot import (
        BackupManifest,
        BackupReport,
        DatabaseCheck,
        IncludedSummary,
        SkippedEndpoint,
        SnapshotStatus,
        VerifyReport,
    )
    from dcos_etcd.models.verification import RepositoryVerification, VerifiedBackup

__all__ = [
    "AdviceStep",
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

# Each class is imported when it is first used. Building all of them would take half of the time of a short command.
_NAMES_OF_MODULE = {
    "exceptions": ("DataDefect",),
    "models.advice": ("AdviceStep",),
    "models.arguments": ("DataDirMoveHooks", "Progress", "Tls"),
    "models.change_log": ("ChangeCounts", "ChangeGroup", "ChangeLog", "LoggedChange", "Mistake"),
    "models.cluster": ("EndpointFacts", "EndpointHealth", "HashKv", "Member", "MemberList", "MemberListHeader"),
    "models.comparison": ("ClusterStateDifference", "ComparedKeyCounts", "Comparison", "KeyDifference"),
    "models.contents": (
        "Alarm",
        "Entry",
        "KeyWithValueSize",
        "KeyWithVersionCount",
        "Lease",
        "Permission",
        "PrefixStats",
        "RevisionRangeStats",
        "Role",
        "SnapshotStats",
        "User",
    ),
    "models.defrag": ("DefragMember", "DefragProgress", "DefragReport"),
    "models.diagnosis": ("Diagnosis", "Finding"),
    "models.copy": ("CopyReport",),
    "models.export": ("ExportReport",),
    "models.files": ("FilesReport", "IncludedFile"),
    "models.install": ("InstallReport",),
    "models.job": ("FailedStep", "JobReport"),
    "models.needs": ("RestoreNeeds",),
    "models.problem": ("Problem",),
    "models.put_back": (
        "PlannedKeyChange",
        "PutBackConflict",
        "PutBackPlanCounts",
        "PutBackReport",
        "UnansweredWrites",
    ),
    "models.recovery": (
        "LostKeys",
        "RecoveryMember",
        "RecoveryProgress",
        "RecoveryReport",
        "RecoveryRisk",
        "ReplacementReport",
    ),
    "models.repository": (
        "BackupList",
        "DamagedChangeFile",
        "DrillResult",
        "PruneDecision",
        "PruneReport",
        "RecordedRevisionRange",
        "RecordingGap",
        "RepositoryAlarm",
        "RepositoryCheck",
        "RestorableRange",
        "StoredBackup",
        "StoredHistory",
    ),
    "models.restore": ("DataDirInspection", "LeasedKeys", "RestoreReport", "RewrittenDatabase"),
    "models.revert": ("NearbyChanges", "RevertReport", "RevertStep"),
    "models.salvage": ("Salvage",),
    "models.setup": ("MemberSetup", "PeerSetup"),
    "models.snapshot": (
        "BackupManifest",
        "BackupReport",
        "DatabaseCheck",
        "IncludedSummary",
        "SkippedEndpoint",
        "SnapshotStatus",
        "VerifyReport",
    ),
    "models.verification": ("RepositoryVerification", "VerifiedBackup"),
}

if not TYPE_CHECKING:  # a type checker would accept every name

    def __getattr__(name: str) -> object:
        module = next((module for module, names in _NAMES_OF_MODULE.items() if name in names), None)
        if module is None:
            raise AttributeError(name)
        value = globals()[name] = getattr(import_module(f"dcos_etcd.{module}"), name)
        return value


def __dir__() -> list[str]:
    return sorted({*globals(), *__all__})
