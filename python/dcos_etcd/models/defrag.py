"""The result of `defrag`."""

from typing import Literal

from dcos_etcd._base.model import model
from dcos_etcd._base.output.formats import format_size
from dcos_etcd._base.output.printable import FieldList, PrintableReport, Prose, ReportTable
from dcos_etcd._base.output.report import TabularReport
from dcos_etcd.models._problems import WithProblems
from dcos_etcd.models.problem import Problem


@model
class DefragMember:
    """The database of one member. Sizes are in bytes.

    Attributes:
        name: The member's name.
        id: Its id in hexadecimal.
        endpoint: The URL at which it was reached, or an empty text.
        is_leader: True if it was the leader at the start.
        size: The size of the database at the start, or `None` if the member does not report it.
        used: The same without the free pages.
        quota: The size at which etcd rejects writes. `None` if it is unknown, and negative if there is none.
        action: `defragment`, or why it is skipped: `little-gain`, `unreachable`, `not-chosen` if `member` names
            another member, or `learner`, for which etcd refuses it.
        size_after: The size at the end, or `None` in a plan.
    """

    name: str
    id: str
    endpoint: str
    is_leader: bool
    size: int | None
    used: int | None
    quota: int | None
    action: Literal["defragment", "little-gain", "learner", "unreachable", "not-chosen"]
    size_after: int | None = None


@model
class DefragProgress:
    """The step that begins, as passed to the progress callback of `defrag`.

    Attributes:
        member: The name of the member, or `None` for the whole cluster.
        step: Only `defragmenting` keeps a member from answering.
    """

    member: str | None
    step: Literal[
        "checking",
        "waiting for the recorder",
        "compacting",
        "passing on the lead",
        "defragmenting",
        "waiting for a snapshot",
    ]


@model
class DefragReport(WithProblems, TabularReport):
    """The result of a defragmentation, or the plan if `dry_run` was set.

    Attributes:
        members: The members, in the order of the work.
        compact_revision: The revision before which all versions are dropped, or `None` without `compact`.
        alarm: The state of the alarm `NOSPACE`. While it is `active`, the cluster rejects writes.
        largest_prefixes: If the alarm stays, the prefixes that use the most space, each with its size in bytes. A
            prefix has up to two levels, such as `/registry/events/`.
        advice: What to do if the alarm stays, or else an empty text.
        dry_run: True if nothing was changed.
        problems: The warnings, each with its id.
    """

    members: tuple[DefragMember, ...]
    compact_revision: int | None
    alarm: Literal["none", "active", "cleared"]
    largest_prefixes: tuple[tuple[str, int], ...] = ()
    advice: str = ""
    dry_run: bool
    problems: tuple[Problem, ...]

    @property
    def ok(self) -> bool:
        """False if the cluster still rejects writes after the work."""
        return self.dry_run or self.alarm != "active"

    def _printable(self) -> PrintableReport:
        sizes = ("SIZE", "USED", "QUOTA") if self.dry_run else ("SIZE", "AFTER", "QUOTA")
        table = ReportTable(
            "members", ("NAME", *sizes, "ACTION"), map(self._describe, self.members), right_aligned=sizes
        )
        pairs: list[tuple[str, object]] = []
        if self.compact_revision is not None:
            verb = "are dropped first" if self.dry_run else "were dropped"
            pairs.append(("old versions", f"those before revision {self.compact_revision} {verb}"))
        if self.alarm != "none":
            pairs.append(
                ("alarm NOSPACE", "will be cleared if this frees enough space" if self.dry_run else self.alarm)
            )
        pairs += [("live keys", f"{format_size(size)} below {prefix or '/'}") for prefix, size in self.largest_prefixes]
        pairs += [("next", Prose(self.advice))] if self.advice else []
        return PrintableReport("Defragmentation", (table, *([FieldList(pairs)] if pairs else [])), self.warnings)

    def _describe(self, one: DefragMember) -> tuple[str | None, ...]:
        sizes = [
            None if size is None else format_size(size)
            for size in (one.size, one.used if self.dry_run else one.size_after)
        ]
        quota = "unknown" if one.quota is None else "none" if one.quota < 0 else format_size(one.quota)
        action = {
            "defragment": "defragment" if self.dry_run else "defragmented",
            "little-gain": "skip: little to gain",
            "learner": "skip: a learner",
            "unreachable": "skip: unreachable",
            "not-chosen": "skip: not chosen",
        }[one.action]
        return (f"{one.name}{' (leader)' * one.is_leader}", *sizes, quota, action)
