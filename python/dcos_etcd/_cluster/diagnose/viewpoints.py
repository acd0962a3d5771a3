"""Keeps what only some machines have found when they asked the cluster.

The report about all members begins with the answers that one machine has got. Another machine can get other answers,
above all if the network is broken. Its critical findings may be left out only if the report explains them.
"""

from collections.abc import Iterator, Mapping
from dataclasses import replace

from dcos_etcd._cluster.advice.adviser import Adviser
from dcos_etcd._cluster.diagnose.repairs import complete
from dcos_etcd._cluster.diagnose.report import has_expired_certificate, place_finding
from dcos_etcd._cluster.examine.sources import Answers
from dcos_etcd._cluster.findings import SEVERITIES, traits_of
from dcos_etcd._cluster.judge.evidence import Evidence, Ids
from dcos_etcd._cluster.judge.verdict import Verdict
from dcos_etcd._machine.system import is_remote
from dcos_etcd.models import Diagnosis, Finding
from dcos_etcd.models.advice import join
from dcos_etcd.models.diagnosis import LATER

_CHECK_NETWORK = (
    "That member serves, and its data needs no repair. Check the network between the two machines: the firewalls, the "
    "routes and DNS."
)


def add_viewpoints(
    diagnosis: Diagnosis, adviser: Adviser, main: Answers, views: Mapping[Evidence, Answers]
) -> Diagnosis:
    """Add the critical findings in the `views` of the machines to a diagnosis that was built from `main`."""
    told = {_identify(finding, subject) for finding, subject in _list_critical(main)}
    added = []
    for observer, answers in views.items():
        for finding, subject in _list_critical(answers):
            identity = _identify(finding, subject)
            is_explained = not diagnosis.healthy and _is_symptom(adviser.verdict, observer, finding, subject)
            if identity not in told and not is_explained:
                told.add(identity)
                found = _advise(adviser, observer, answers, finding, subject)
                found = replace(found, _hides_endpoint=not is_remote(found.endpoint or ""))
                added.append(place_finding(found, observer, adviser.here))
    if not added:
        return diagnosis
    findings = sorted((*diagnosis.findings, *added), key=lambda finding: SEVERITIES.index(finding.severity))
    return replace(diagnosis, findings=tuple(findings), healthy=False)


def _list_critical(answers: Answers) -> Iterator[tuple[Finding, str | None]]:
    pairs = zip(answers.diagnosis.findings, answers.subjects, strict=True)
    return ((finding, subject) for finding, subject in pairs if finding.severity == "critical")


def _identify(finding: Finding, subject: str | None) -> tuple[str, str | None]:
    """Messages can have URLs that differ between the machines. That of a link has only the names of its members."""
    return finding.id, finding.message if finding.id == "peer-link-broken" else subject


def _is_symptom(verdict: Verdict, observer: Evidence, finding: Finding, subject: str | None) -> bool:
    """Return whether the judge has found a problem of the observer, or of what the finding is about."""
    if not traits_of(finding.id).is_symptom:
        return False
    return any(
        subject is None or problem.member in (None, observer) or _find_id(verdict, problem.member) == subject
        for problem in verdict.problems
    )


def _find_id(verdict: Verdict, member: Evidence | None) -> str | None:
    if member and verdict.cluster and (listed := member.find_in(verdict.cluster) or member.find_at(verdict.cluster)):
        return listed.id
    return member.ids.member if member and isinstance(member.ids, Ids) else None


def _advise(adviser: Adviser, observer: Evidence, answers: Answers, finding: Finding, subject: str | None) -> Finding:
    verdict = adviser.verdict
    serving = (member for member in verdict.members if member.answer == "serves" and member is not observer)
    target = next((member for member in serving if subject and _find_id(verdict, member) == subject), None)
    if finding.id == "member-unreachable" and target and not has_expired_certificate(verdict):
        is_cut_off = not set(target.peer_urls).isdisjoint(observer.unreached)
        finding = replace(finding, id="partition" if is_cut_off else finding.id, steps=join(_CHECK_NETWORK))
    return replace(finding, steps=join(LATER)) if verdict.steps else complete(adviser, answers, finding, subject)
