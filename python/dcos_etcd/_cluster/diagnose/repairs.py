"""Adds the steps of the judge to the findings of the core, which name no repair of a member themselves."""

from contextlib import suppress
from dataclasses import replace

from dcos_etcd._base.output.options import either
from dcos_etcd._cluster.advice.adviser import Adviser
from dcos_etcd._cluster.examine.sources import Answers, from_answers
from dcos_etcd._cluster.judge import resizing
from dcos_etcd._cluster.judge.evidence import Evidence, Ids
from dcos_etcd._cluster.judge.steps import judge
from dcos_etcd._cluster.judge.verdict import Step, Verdict
from dcos_etcd._machine.platforms.controls import Controls
from dcos_etcd._machine.platforms.registry import find_platform
from dcos_etcd._machine.platforms.unknown import NO_CONTROLS
from dcos_etcd._machine.system import is_remote
from dcos_etcd.exceptions import EtcdError
from dcos_etcd.models import Diagnosis, Finding
from dcos_etcd.models.advice import (
    Advice,
    Part,
    join,
)
from dcos_etcd.models.diagnosis import LATER
lazy from dcos_etcd._machine.discovery.api import discover_member, find_among_several

_NO_STEP = "Run this diagnosis again. If the finding stays, check the log of etcd, and the network."
_MEMBER_WANTED = ("expected-member-missing", "even-voter-count")
_NO_QUORUM = ("quorum-lost", "cluster-unreachable", "linearizable-read-failed")
_SPLIT = ("cluster-id-mismatch", "duplicate-member-id")


def add_repairs(answers: Answers) -> Diagnosis:
    """Complete a diagnosis for which no machine was examined. Its findings keep their severity."""
    verdict = hold_promotions(judge(_list_members(answers)), answers)
    adviser = Adviser(verdict=verdict, controls={}, here=None, is_local=True, hint=_find_hint(verdict))
    pairs = list(zip(answers.diagnosis.findings, answers.subjects, strict=True))
    repairs: dict[int, Advice] = {}
    for step in verdict.steps:
        free = [number for number in range(len(pairs)) if number not in repairs]
        matching = [number for number in free if _is_about(adviser, step, *pairs[number])]
        # The step for one member can depend on another, whose finding then gets it.
        waiting = [number for number in free if not pairs[number][0].advice and len(verdict.steps) == 1]
        if places := matching or waiting:
            repairs[places[0]] = adviser.advise(step).steps
    findings = []
    for number, (finding, subject) in enumerate(pairs):
        if repair := repairs.get(number):
            findings.append(_append(finding, repair))
        elif repairs and number > 0 and not finding.advice:
            findings.append(replace(finding, steps=join(LATER)))
        else:
            findings.append(complete(adviser, answers, finding, subject))
    return replace(answers.diagnosis, findings=tuple(put_outage_first(verdict, findings)))


def hold_promotions(verdict: Verdict, answers: Answers) -> Verdict:
    """A promotion raises the quorum, and etcd accepts it even if the other members can't connect to the learner."""
    if not has_broken_link(answers):
        return verdict
    return replace(verdict, steps=[step for step in verdict.steps if step.problem.id != "member-is-learner"])


def has_broken_link(answers: Answers) -> bool:
    return any(finding.id == "peer-link-broken" for finding in answers.diagnosis.findings)


def put_outage_first(verdict: Verdict, findings: list[Finding]) -> list[Finding]:
    """A full database rejects all writes, and is repaired without a member that is away, which can take days."""
    are_only_away = all(problem.id == "member-unreachable" for problem in verdict.problems)
    needs_no_repair = all(step.action in ("gather", "replace") for step in verdict.steps)
    if not (verdict.steps and are_only_away and needs_no_repair and verdict.keeps_quorum()):
        return findings
    return sorted(findings, key=lambda finding: finding.id != "alarm-nospace")


def complete(adviser: Adviser, answers: Answers, finding: Finding, subject: str | None) -> Finding:
    """Complete a finding for which the verdict has no step. `subject` is the id of its member."""
    if finding.id == "endpoint-unreachable" and finding.severity == "critical":
        return _append(
            finding,
            "If its member was removed, leave this endpoint out, and run this diagnosis again. To check that no member "
            f"is missing, name all of them with {either('--expect', '`expected_members`')}.",
        )
    if finding.id == "member-is-learner" and has_broken_link(answers):
        return replace(finding, steps=join(LATER))
    if finding.id in _MEMBER_WANTED:
        addition = resizing.plan_addition(adviser.verdict)
        wait = "A member can be added when the listed members work again, or were removed."
        return _append(finding, adviser.advise(addition).steps if addition else wait)
    if finding.id == "unexpected-member":
        removal = _plan_removal(adviser, answers)
        if removal is not None and _find_id(adviser, removal.member) == subject:
            return _append(finding, adviser.advise(removal).steps)
    return replace(finding, steps=finding.steps or join(_NO_STEP))


def _plan_removal(adviser: Adviser, answers: Answers) -> Step | None:
    findings = answers.diagnosis.findings
    pairs = zip(findings, answers.subjects, strict=True)
    ids = {subject for finding, subject in pairs if finding.id == "unexpected-member"}
    unexpected = [member for member in adviser.verdict.members if _find_id(adviser, member) in ids]
    is_one_missing = any(finding.id == "expected-member-missing" for finding in findings)
    return resizing.plan_removal(adviser.verdict, unexpected, is_one_missing=is_one_missing)


def _list_members(answers: Answers) -> list[Evidence]:
    finding_ids = {finding.id for finding in answers.diagnosis.findings}
    if "cluster-unreachable" in finding_ids:
        # Without any answer, the endpoints are all that is known of the members.
        return [Evidence(host="", name=facts.endpoint, peer_urls=()) for facts in answers.diagnosis.endpoints]
    members = from_answers(answers)
    if "duplicate-member-id" in finding_ids:
        return members
    # Two endpoints of one server are one member.
    distinct: dict[object, Evidence] = {}
    for member in members:
        distinct.setdefault((member.ids.cluster, member.ids.member) if isinstance(member.ids, Ids) else member, member)
    return list(distinct.values())


def _find_hint(verdict: Verdict) -> Controls:
    """Return the controls of this machine if it is one of the members, because they show the platform."""
    urls = {url for member in verdict.members for url in member.peer_urls if is_remote(url)}
    if not urls:
        return NO_CONTROLS
    with suppress(EtcdError, OSError):
        setup = find_among_several(lambda member: not urls.isdisjoint(member.peer_urls)) or discover_member()
        if not urls.isdisjoint(setup.peer_urls):
            return replace(find_platform(setup).read_controls(setup), unit=setup.unit, ambiguity=setup.ambiguity)
    return NO_CONTROLS


def _is_about(adviser: Adviser, step: Step, finding: Finding, subject: str | None) -> bool:
    problem = step.problem
    if finding.id == problem.id:
        return subject is None or _find_id(adviser, problem.member) in (subject, None)
    if finding.id in _SPLIT:
        return problem.id in ("own-cluster", "cluster-split") and bool(step.cases)
    return finding.id in _NO_QUORUM and not adviser.verdict.serving


def _find_id(adviser: Adviser, member: Evidence | None) -> str | None:
    listed = adviser.find_listed(member) if member else None
    return listed.id if listed else None


def _append(finding: Finding, repair: Part) -> Finding:
    return replace(finding, steps=join(finding.steps, repair))
