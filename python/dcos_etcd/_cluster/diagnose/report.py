"""Puts the steps of the judge before the other findings of a diagnosis."""

from collections.abc import Iterable, Iterator
from dataclasses import replace

from dcos_etcd._cluster.advice.adviser import Adviser
from dcos_etcd._cluster.advice.causes import describe_newer_files
from dcos_etcd._cluster.diagnose.repairs import complete, has_broken_link, hold_promotions, put_outage_first
from dcos_etcd._cluster.examine.sources import Answers
from dcos_etcd._cluster.findings import FINDINGS, SEVERITIES, traits_of
from dcos_etcd._cluster.judge.evidence import Evidence, Ids, Settings, Unknown
from dcos_etcd._cluster.judge.problems import Problem
from dcos_etcd._cluster.judge.verdict import Step, Verdict
from dcos_etcd._machine.system import is_remote
from dcos_etcd.models import Diagnosis, Finding
from dcos_etcd.models.advice import (
    join,
)
from dcos_etcd.models.diagnosis import LATER

_CHECK_LISTENER = (
    "The other members can't connect to it. Check the firewall, and that the running etcd has this URL in its "
    "listen-peer-urls."
)
"""Replaces the advice of the core, which is to examine the machine."""


class Report:
    """The findings of one diagnosis.

    With `lists_endpoint_errors`, `cluster-unreachable` stays even if another finding says why this member is silent.
    """

    def __init__(self, adviser: Adviser, answers: Answers, *, lists_endpoint_errors: bool = False) -> None:
        self._adviser = replace(adviser, verdict=hold_promotions(adviser.verdict, answers))
        self._answers, self._lists_endpoint_errors = answers, lists_endpoint_errors
        self._core = list(zip(answers.diagnosis.findings, answers.subjects, strict=True))
        self._told: set[tuple[str, Evidence | None]] = set()
        self._quoted: set[Evidence | None] = set()

    def build(self, others: Iterable[Finding], host: str | None = None) -> Diagnosis:
        """`others` are the findings about the machines that the judge has not seen. The core has run on `host`."""
        verdict = self._adviser.verdict
        findings = self._add_logs([self._tell_step(step) for step in verdict.steps])
        later = LATER if verdict.steps else "Run this diagnosis again."
        unsaid = {"no-leader"}
        if has_expired_certificate(verdict):
            unsaid.add("partition")
        if has_broken_link(self._answers):
            unsaid.add("member-is-learner")  # the finding of the core follows that about the link
        for member in self._adviser.controls:
            faults = member.settings.faults if isinstance(member.settings, Settings) else ()
            findings += [self._place(fault, member) for fault in faults if (fault.id, member) not in self._told]
            problems = [found for found in verdict.problems if found.member is member]
            for problem in (*problems, *_list_symptoms(member)):
                if (problem.id, member) not in self._told and problem.id not in unsaid:
                    findings.append(replace(self._describe(problem), steps=join(later)))
            if member.empty_start and member.is_running and not member.elsewhere:
                findings.append(self._describe_empty_start(member))
        findings += [*others, *(replace(finding, host=host) for finding in self._list_rest())]
        findings += self._list_second_etcds()
        if all(finding.severity != "critical" for finding in findings):
            findings += self._list_obstacles()
        findings.sort(key=lambda finding: SEVERITIES.index(finding.severity))
        findings = put_outage_first(verdict, findings)
        if self._awaits_promotion(findings):
            findings = [
                replace(finding, severity="warning") if finding.severity == "critical" else finding
                for finding in findings
            ]
        is_healthy = self._answers.diagnosis.healthy and all(finding.severity != "critical" for finding in findings)
        return replace(self._answers.diagnosis, findings=tuple(findings), healthy=is_healthy)

    def _add_logs(self, findings: list[Finding]) -> list[Finding]:
        """Add the logged error of each stopped member to the finding of its step, or else to the first finding.

        `findings` has one item for each step. The text report shows no evidence of the findings that wait for these.
        """
        steps = self._adviser.verdict.steps
        for member in self._adviser.controls:
            if findings and member.has_logged and not member.is_running and member not in self._quoted:
                own = (number for number, step in enumerate(steps) if member in (step.member, step.problem.member))
                number = next(own, 0)
                state = member.state if self._adviser.is_local else f"on {member.name}: {member.state}"
                evidence = "; ".join(filter(None, (findings[number].evidence, state)))
                findings[number] = replace(findings[number], evidence=evidence)
        return findings

    def _list_second_etcds(self) -> Iterator[Finding]:
        for member, controls in self._adviser.controls.items():
            if controls.ambiguity:
                yield Finding(
                    id="second-etcd",
                    severity="info",
                    message=f"the machine of {member.name} has a second etcd, which was not examined",
                    evidence=f"this report is about {controls.unit or controls.data_dir}, and not about "
                    + " or ".join(controls.others),
                    steps=join(
                        "To check the other etcd, name it with --unit or --endpoints. On such a machine, 'recover' "
                        "and 'replace-member' work only for a systemd unit that you name with --unit."
                    ),
                )

    def _list_obstacles(self) -> Iterator[Finding]:
        """Yield what would block a recovery. In an outage, the advice for the recovery names it instead."""
        adviser = self._adviser
        if adviser.verdict.steps or not adviser.platform.is_driven:
            return
        for obstacle in adviser.list_obstacles(adviser.controls):
            yield Finding(
                id="recovery-blocked",
                severity="warning",
                message="'recover' and 'replace-member' would refuse this set-up",
                evidence=obstacle,
                steps=join("Take a backup, and change this while etcd is healthy."),
            )

    def _describe_empty_start(self, member: Evidence) -> Finding:
        finding = Finding(
            id="started-empty",
            severity="warning",
            message="etcd has started without its data, although this member had run before",
            evidence=member.empty_start,
            steps=join(LATER if self._adviser.verdict.steps else self._adviser.advise_empty_start(member)),
        )
        return replace(self._place(finding, member), host=None)

    def _awaits_promotion(self, findings: list[Finding]) -> bool:
        """Return whether the only fault is a running learner on a machine that was not examined."""
        faults = {finding.id for finding in findings if finding.severity == "critical"}
        is_examined = any(member.answer == "follows" for member in self._adviser.controls)
        return faults == {"member-is-learner"} and self._answers.diagnosis.healthy and not is_examined

    def _tell_step(self, step: Step) -> Finding:
        adviser = self._adviser
        if adviser.is_local and step.action == "gather":
            step = replace(step, problem=self._choose_problem(step))
        if step.fault is not None:
            self._told.add((step.fault.id, step.member))
            finding = replace(self._place(step.fault, step.member), severity="critical", steps=())
        else:
            finding = self._describe(step.problem)
        worded = adviser.advise(step)
        parts = (worded.steps, finding.steps) if step.action == "log-in" else (finding.steps, worded.steps)
        return replace(finding, host=self._host(worded.place), steps=join(parts))

    def _choose_problem(self, step: Step) -> Problem:
        """The problem of this machine says more than that of the cluster."""
        here = self._adviser.here
        if here is not None and here in step.unknown and isinstance(here.database, Unknown) and not here.is_hidden:
            return Problem("data-dir-unreadable", here, here.database.reason)
        own = (found for found in self._adviser.verdict.problems if found.member is here and found.id != "no-leader")
        return next((found for found in own if (found.id, here) not in self._told), step.problem)

    def _describe(self, problem: Problem) -> Finding:
        """Return the finding of the core for a problem, or else a new one."""
        member, cluster = problem.member, self._adviser.verdict.cluster
        self._told.add((problem.id, member))
        listed = member and cluster and member.find_in(cluster)
        member_id = listed.id if listed else member.ids.member if member and isinstance(member.ids, Ids) else None
        for pair in self._core:
            if pair[0].id == problem.id and (pair[1] in (None, member_id) or member_id is None):
                self._core.remove(pair)
                # The examination of a member without a leader shows more than its answer.
                if problem.id != "no-leader":
                    return replace(pair[0], severity="critical")
                break
        if problem.quotes_state:
            self._quoted.add(member)
        is_here = member is self._adviser.here and self._adviser.is_local
        name = "this member" if is_here else f"member {member.name or member.host}" if member else ""
        message = FINDINGS[problem.id].message.format(name)
        return Finding(
            id=problem.id,
            severity="critical",
            endpoint=(member and member.endpoint) or None,
            message=message,
            evidence=problem.evidence,
            steps=(),
            _hides_endpoint=member is not None and self._is_loopback_elsewhere(member),
        )

    def _is_loopback_elsewhere(self, member: Evidence) -> bool:
        return not self._adviser.is_local and member is not self._adviser.here and not is_remote(member.endpoint)

    def _list_rest(self) -> Iterator[Finding]:
        """Yield the other findings of the core. While there is a step, they name no second repair."""
        verdict = self._adviser.verdict
        silent = [member for member in self._adviser.controls if member.answer in ("hangs", "refuses")]
        listed = {entry.id for member in silent if verdict.cluster and (entry := member.find_at(verdict.cluster))}
        for finding, subject in self._core:
            is_told = finding.endpoint in {member.endpoint for member in silent} or subject in listed
            if finding.id == "cluster-unreachable":
                is_told = bool(silent) and not self._lists_endpoint_errors
            if finding.id == "member-private":
                is_told = self._is_examined(subject)
            if finding.id == "peer-url-unused" and self._has_fault(finding):
                continue
            if traits_of(finding.id).is_silence and is_told:
                continue
            if verdict.steps and (traits_of(finding.id).is_judged or not finding.advice):
                yield replace(finding, steps=join(LATER))
            elif finding.id == "peer-url-unused" and self._is_examined(subject):
                yield replace(finding, steps=join(describe_newer_files(self._adviser) + _CHECK_LISTENER))
            else:
                yield complete(self._adviser, self._answers, finding, subject)

    def _is_examined(self, member_id: str | None) -> bool:
        return any(isinstance(member.ids, Ids) and member.ids.member == member_id for member in self._adviser.controls)

    def _has_fault(self, finding: Finding) -> bool:
        """Return whether the examination of a machine has found the same, together with its cause."""
        settings = (member.settings for member in self._adviser.controls if isinstance(member.settings, Settings))
        return any(fault.message == finding.message for found in settings for fault in found.faults)

    def _place(self, finding: Finding, member: Evidence | None) -> Finding:
        return place_finding(finding, member, self._adviser.here) if not self._adviser.is_local and member else finding

    def _host(self, place: Evidence | None) -> str | None:
        return None if place is None or place is self._adviser.here else place.host


def place_finding(finding: Finding, member: Evidence, here: Evidence | None) -> Finding:
    """Return a finding of one machine as a part of the diagnosis of all."""
    if finding.id == "members-missing":  # its own advice is to diagnose all members
        advice = "If the cluster was made smaller, correct initial-cluster. Otherwise check the other machines in it."
        finding = replace(finding, steps=join(advice))
    return replace(
        finding, message=f"on {member.name}, {finding.message}", host=None if member is here else member.host
    )


def has_expired_certificate(verdict: Verdict) -> bool:
    """Such a certificate fails the connections between the members, so they show no partition."""
    settings = (member.settings for member in verdict.members if isinstance(member.settings, Settings))
    return any(fault.id == "certificate-expired" for found in settings for fault in found.faults)


def _list_symptoms(member: Evidence) -> Iterator[Problem]:
    if member.answer in ("hangs", "refuses"):
        yield Problem("local-etcd-silent", member, member.state)
