"""What the judge returns."""

from __future__ import annotations

from typing import TYPE_CHECKING, Literal

from dcos_etcd._base.model import model
from dcos_etcd._cluster.judge import copies
from dcos_etcd._cluster.judge.evidence import Ids, Unknown

if TYPE_CHECKING:
    from collections.abc import Sequence

    from dcos_etcd._cluster.judge.copies import Gap
    from dcos_etcd._cluster.judge.evidence import Evidence
    from dcos_etcd._cluster.judge.problems import Problem
    from dcos_etcd.models import Finding

Action = Literal[
    "gather", "log-in", "wait", "repair", "reconnect", "upgrade", "stop", "start", "update", "promote", "remove",
    "replace", "back-up", "recover", "salvage", "restore", "choose", "add", "investigate", "bring-back", "relocate",
]  # fmt: skip

Assumption = Literal["as-shown", "intact", "new", "lost", "mistake", "wal-lost"]
"""What is taken for granted about the members that nobody has examined.

- `as-shown`: they all answer, and their files hold what their answers show.
- `intact`: those that don't answer have the data with which they last ran.
- `new`: they are set up, and have never run.
- `lost`: they have no usable data.
- `mistake`: they were added to the list, but have no machine.
- `wal-lost`: those that apply no write have lost the end of their WAL.
"""


@model(kw_only=False)
class Step:
    """One thing to do. The member of `back-up`, `recover` and `salvage` is the source of the data.

    Attributes:
        fault: What `repair` is about.
        starts: True if the member is started after `repair` or `update`.
        loss: The writes that the cluster will lack, or may lack. They stay in a copy.
        rival: A copy that the step would drop, and that may be the right one. The operator must choose between the two.
        unknown: The members whose evidence is missing, or that `bring-back` is about.
        cases: What an operator who can't `gather` this evidence does instead. Only one of them applies.
        fallback: The step for an operator who gives up what this step would keep.
    """

    action: Action
    problem: Problem
    member: Evidence | None = None
    fault: Finding | None = None
    starts: bool = False
    loss: Gap | Unknown | None = None
    rival: Evidence | None = None
    unknown: tuple[Evidence, ...] = ()
    cases: tuple[Case, ...] = ()
    fallback: Step | None = None


@model(kw_only=False)
class Case:
    """The steps of `verdict` follow each other. They are right only if the assumption about `members` holds."""

    assumption: Assumption
    members: tuple[Evidence, ...]
    verdict: Verdict


@model
class Verdict:
    """The judgment of a cluster.

    Attributes:
        serving: The members whose cluster goes on.
        survivor: The member with the best copy of the data.
        steps: Each of them is safe now, and the first one is the next. For `replacing`, they follow each other.
        assumed: The members whose evidence is made up for a `Case`. The steps are then taken by hand.
    """

    members: Sequence[Evidence]
    serving: Sequence[Evidence]
    survivor: Evidence | None
    problems: Sequence[Problem]
    steps: Sequence[Step] = ()
    assumed: Sequence[Evidence] = ()

    @property
    def cluster(self) -> Ids | None:
        """The list of the members that serve."""
        return next((member.ids for member in self.serving if isinstance(member.ids, Ids)), None)

    def problem_of(self, member: Evidence | None) -> Problem | None:
        return next((problem for problem in self.problems if problem.member is member), None)

    def keeps_quorum(self, without: str | None = None) -> bool:
        """Return whether one cluster serves, and still would after the removal of the member with this id."""
        if self.cluster is None or len(copies.find_groups(self.members)) > 1:
            return False
        staying = [member for member in self.serving if isinstance(member.ids, Ids) and member.ids.member != without]
        return 2 * len(staying) > sum(voter.id != without for voter in self.cluster.voters)
