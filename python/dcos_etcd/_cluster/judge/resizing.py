"""Chooses the steps with which a cluster gets the members that the operator expects."""

from collections.abc import Sequence

from dcos_etcd._cluster.judge.evidence import Evidence
from dcos_etcd._cluster.judge.problems import Problem
from dcos_etcd._cluster.judge.verdict import Step, Verdict
from dcos_etcd._cluster.judge.with_quorum import is_strict


def plan_addition(verdict: Verdict) -> Step | None:
    """Return the step that adds a member, or `None` if etcd would not carry it out now.

    Without a quorum, the command times out, and etcd executes it at some later time.
    """
    if not verdict.keeps_quorum() or verdict.cluster is None:
        return None
    is_voter_down = len(verdict.serving) < len(verdict.cluster.voters)
    if is_voter_down and all(map(is_strict, verdict.serving)):
        return None
    return Step("add", Problem("expected-member-missing", None, ""))


def plan_removal(verdict: Verdict, unexpected: Sequence[Evidence], *, is_one_missing: bool) -> Step | None:
    """Return the next step for members that are not expected. The list of expected members may be the mistake."""
    # A typo in that list gives one missing and one unexpected member.
    if verdict.cluster is None or (is_one_missing and plan_addition(verdict) is not None):
        return None
    # Only one member goes at a time, because each removal changes the quorum.
    for member in unexpected:
        listed = member.find_in(verdict.cluster)
        if listed is not None and verdict.keeps_quorum(without=listed.id):
            # A stop can be undone, and shows whether the cluster needs this vote. A removal is final.
            is_voting = member.answers_clients and not listed.is_learner
            return Step("stop" if is_voting else "remove", Problem("unexpected-member", member, ""), member)
    return None
