"""The members, the progress and the result of a recovery, and of the replacement of one member."""

from collections.abc import Iterable
from datetime import datetime
from pathlib import Path
from typing import Literal

from dcos_etcd._base.model import model
from dcos_etcd._base.output.formats import format_count, to_json_value
from dcos_etcd._base.output.printable import FieldList, PrintableReport, ReportTable
from dcos_etcd._base.output.report import TabularReport
from dcos_etcd.exceptions import Risk
from dcos_etcd.models._caches import RESTART_CACHES
from dcos_etcd.models._problems import WithProblems
from dcos_etcd.models.problem import Problem


@model
class RecoveryMember:
    """One machine of a recovery, as it is when the plan or the report is made.

    Attributes:
        host: The host, as `ssh` gets it.
        name: The member's name.
        data_dir: The data directory on the host.
        state: `serving`: etcd answers and has a quorum. `no quorum`: it answers without one. `no answer`: it is
            started, but does not answer. `stopped`: it is not started. `no data`: it has no data directory.
        revision: The member's revision, or `None` if it is unknown. If etcd does not answer, it is an upper limit.
        kept: The directory with the data that was replaced: the old data after a recovery, and the recovered data after
            an undo. `None` if there is none.
        dependents: The running units or static pods that stop with etcd.
        stopped_dependents: Those that are down, although they are enabled, or ran before the recovery.
    """

    host: str
    name: str
    data_dir: Path
    state: Literal["serving", "no quorum", "no answer", "stopped", "no data"]
    revision: int | None
    kept: Path | None = None
    dependents: tuple[str, ...] = ()
    stopped_dependents: tuple[str, ...] = ()


@model
class RecoveryRisk(Risk):
    """A choice in the plan of a recovery or a replacement that is dangerous, but can be intended.

    Attributes:
        code: The stable name, which `accept` takes.
        message: The evidence, and the other choice.
    """


class WithRisks(WithProblems):
    """A plan whose `problems` begin with its risks."""

    __slots__ = ()
    _DERIVED = ("warnings", "risks")

    @property
    def risks(self) -> tuple[RecoveryRisk, ...]:
        """The choices among `problems` that are dangerous, but can be intended. `apply` needs the code of each."""
        return tuple(RecoveryRisk(code=risk.id, message=risk.message) for risk in self._list_risks())


@model
class LostKeys:
    """Keys below one prefix whose last writes a plan drops.

    Attributes:
        host: The member on which they were counted.
        prefix: Their first two folders, as escaped text. After 20 prefixes, the other keys count for the empty one.
        count: The number of keys that were put or deleted. Deletions that etcd has compacted are missing.
        is_other_timeline: True if the member's whole timeline is replaced. Then all of its keys are counted.
    """

    host: str
    prefix: str
    count: int
    is_other_timeline: bool

    def _field(self) -> tuple[str, object]:
        keys = f"{format_count(self.count, 'key')}{f' below {self.prefix}' * bool(self.prefix)}"
        if self.is_other_timeline:
            return "other timeline", f"{keys} on {self.host}, not compared with the new data"
        return "lost writes to", f"{keys} on {self.host}"


@model
class RecoveryProgress:
    """The progress of one machine, as passed to the progress callback of a recovery.

    Attributes:
        host: The host, or `None` for work on this machine.
        step: What the machine does now. Only `stopping`, `exchanging` and `starting` interrupt the service.
        done: The number of bytes that this step has processed, or 0.
        total: The number of bytes that this step will process, or `None` if it is unknown.
        obstacle: Why the step can't go on, and what to do about it. Usually `None`.
    """

    host: str | None
    step: Literal["reading", "checking", "receiving", "staging", "stopping", "exchanging", "starting", "proving"]
    done: int = 0
    total: int | None = None
    obstacle: str | None = None


@model
class RecoveryReport(WithProblems, TabularReport):
    """The result of a recovery, or of its undo.

    Attributes:
        id: The id of the recovery.
        outcome: `recovered` if the members have the new data, and `undone` if they have their old data.
        source: The backup, the repository or the member from which the new data came.
        revision: The revision of the new data.
        time: When the cluster had the new data, or `None` if this is unknown.
        new_revision: The revision at which the recovered cluster has started, or the raised one of an undo.
        cluster_id: The id with which the members have answered, in hexadecimal. `None` after an undo that led back to a
            cluster without a quorum.
        hash: The hash of the key space that every member has reported. `None` after an undo that has not raised the
            revision.
        proof: What was checked, as text.
        members: The members.
        problems: The warnings, each with its id.
        lost_revisions: An upper limit for the revisions that only the replaced data has, counted after etcd was
            stopped. `None` if too little of that data could be compared, or if it has another timeline.
        replaced: The members and the cluster whose other timeline was replaced, as text, or `None`.
    """

    id: str
    outcome: Literal["recovered", "undone"]
    source: str
    revision: int
    time: datetime | None
    new_revision: int
    cluster_id: str | None
    hash: int | None
    proof: str
    members: tuple[RecoveryMember, ...]
    problems: tuple[Problem, ...]
    lost_revisions: int | None = None
    replaced: str | None = None

    def _printable(self) -> PrintableReport:
        pairs = [
            *recovery_fields(self.id, self.source, self.revision, self.time, self.new_revision),
            *([("cluster", self.cluster_id)] if self.cluster_id else []),
            *([] if self.hash is None else [("hash", self.hash)]),
        ]
        is_undone = self.outcome == "undone"
        label = "recovered data" if is_undone else "old data"
        kept = [(label, f"{member.host}:{member.kept}") for member in self.members if member.kept]
        result = FieldList([*kept, ("next", RESTART_CACHES), (self.outcome, self.proof)], highlight="good")
        lost = lost_field(self.lost_revisions, self.replaced, is_exact=False)
        blocks = (FieldList([*(pairs[:1] if is_undone else pairs), lost]), recovery_table(self.members), result)
        return PrintableReport("Recovery", blocks, self.warnings)


@model
class ReplacementReport(WithProblems, TabularReport):
    """The result of the replacement of one member.

    Attributes:
        name: The name of the new member.
        host: Its host.
        cluster_id: The id of the cluster, which stays the same.
        member_id: The id of the new member.
        revision: The revision at which the members were compared.
        hash: The hash of the key space that they have all reported.
        kept: The directory on the host with the old data, or `None` if it had none.
        members: The members that were reached.
        problems: The warnings, each with its id.
    """

    name: str
    host: str
    cluster_id: str
    member_id: str
    revision: int
    hash: int
    kept: Path | None
    members: tuple[RecoveryMember, ...]
    problems: tuple[Problem, ...]

    def _printable(self) -> PrintableReport:
        pairs = [("member", f"{self.name} ({self.member_id})"), ("cluster", self.cluster_id)]
        proof = f"{self.name} votes, and has the hash {self.hash} at revision {self.revision}, like the others"
        kept = [("old data", f"{self.host}:{self.kept}")] if self.kept else []
        result = FieldList([*kept, ("replaced", proof)], highlight="good")
        return PrintableReport("Replacement", (FieldList(pairs), recovery_table(self.members), result), self.warnings)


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


def recovery_table(members: Iterable[RecoveryMember]) -> ReportTable:
    """Return the table of the members in the plan or the report of a recovery."""
    rows = [(member.host, member.name, member.state, member.revision, member.data_dir) for member in members]
    return ReportTable("members", ("HOST", "MEMBER", "STATE", "REVISION", "DATA DIR"), rows, right_aligned=["REVISION"])
