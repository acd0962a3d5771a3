"""Fails a diagnosis that can't show that the members have the right keys.

The repairs share the rules of the diagnosis, and must go on despite these findings. So only the last step of a
diagnosis makes them critical.
"""

from collections.abc import Collection, Iterable
from dataclasses import replace

from dcos_etcd._base.output.options import option
from dcos_etcd._calls.risks import accept_option, split_codes
from dcos_etcd.exceptions import InvalidArgumentError
from dcos_etcd.models import Diagnosis, Finding
from dcos_etcd.models.advice import join

_DOUBTS = ("started-empty", "key-space-denied", "key-space-not-compared")


def read_doubts(accept: str | Iterable[str]) -> list[str]:
    """Check the argument `accept` of a diagnosis."""
    codes = split_codes(accept)
    if unknown := [code for code in codes if code not in _DOUBTS]:
        raise InvalidArgumentError(
            f"{option('accept')}: a diagnosis can't accept {unknown[0]!r}, but only {', '.join(_DOUBTS)}"
        )
    return codes


def require_certainty(diagnosis: Diagnosis, accepted: Collection[str]) -> Diagnosis:
    """Make the doubts critical that are not accepted. After another critical finding, its repair comes first."""

    def escalate(finding: Finding) -> Finding:
        way_on = f"If this is intended, add {accept_option(finding.id)}."
        return replace(finding, severity="critical", steps=join(finding.steps, way_on))

    doubts = [finding for finding in diagnosis.findings if finding.id in _DOUBTS and finding.id not in accepted]
    if not (doubts and diagnosis.healthy):
        return diagnosis
    others = (finding for finding in diagnosis.findings if finding not in doubts)
    return replace(diagnosis, findings=(*map(escalate, doubts), *others), healthy=False)
