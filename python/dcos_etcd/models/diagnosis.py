"""The result of `diagnose`: the status of a cluster, and findings with advice."""

from __future__ import annotations

from dataclasses import dataclass
from typing import TYPE_CHECKING, Literal

from dcos_etcd._base.output.report import ReportDisplay
from dcos_etcd.models.cluster import EndpointFacts, Member, MemberListHeader

if TYPE_CHECKING:
    from matplotlib.axes import Axes


@dataclass(frozen=True, kw_only=True, slots=True)
class Finding:
    """A problem or other fact about a cluster, with advice.

    Attributes:
        id: The name of the rule that found it, such as `quorum-lost`. It is stable, so scripts can use it.
        severity: The severity: `critical`, `warning` or `info`.
        endpoint: The endpoint with the problem, or `None` if it is about the whole cluster.
        message: The description of the problem.
        evidence: The data that shows the problem.
        advice: The next steps. A line that begins with two spaces is a command.
    """

    id: str
    severity: Literal["critical", "warning", "info"]
    endpoint: str | None = None
    message: str
    evidence: str
    advice: str


@dataclass(frozen=True, kw_only=True, slots=True)
class Diagnosis(ReportDisplay):
    """The status of a cluster, with all findings.

    Attributes:
        header: The header of the response with the member list, or `None` if no endpoint sent one.
        members: The members of the cluster.
        endpoints: The status of each endpoint.
        findings: The findings, most severe first.
        healthy: True if there is no critical finding.
        keys_compared: True if the keys of all members were compared, or if the cluster has only one member. Otherwise
            the members may have different keys, even if `healthy` is true.
    """

    header: MemberListHeader | None
    members: tuple[Member, ...]
    endpoints: tuple[EndpointFacts, ...]
    findings: tuple[Finding, ...]
    healthy: bool
    keys_compared: bool = True

    def plot(self, ax: Axes | None = None) -> Axes:
        """Draw a bar for each member with the size of its database, split into used and free space.

        Args:
            ax: The axes to draw on. `None` creates a new figure.

        Raises:
            MissingDependencyError: matplotlib is not installed.
        """
        from dcos_etcd import plots  # noqa: PLC0415 - matplotlib is slow to import

        return plots.plot_database_sizes(self, ax)
