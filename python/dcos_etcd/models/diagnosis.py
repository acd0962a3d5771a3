"""The result of `diagnose`: the status of a cluster, and findings with advice."""

from collections.abc import Sequence
from dataclasses import field
from typing import Literal

from dcos_etcd._base.model import model
from dcos_etcd._base.output import charts
from dcos_etcd._base.output.charts import Axes
from dcos_etcd._base.output.formats import (
    format_size,
)
from dcos_etcd._base.output.printable import (
    FieldList,
    Highlight,
    PrintableReport,
    Prose,
    RemoteShellLine,
    ReportBlock,
    ReportTable,
    ShellLine,
)
from dcos_etcd._base.output.report import TabularReport
from dcos_etcd.models.advice import AdviceStep, add_ask, format_advice, list_lines
from dcos_etcd.models.cluster import EndpointFacts, EndpointHealth, Member, MemberListHeader

# The advice of findings that have no fix of their own yet. The text report gives such a finding one line.
FOLLOW_FIRST = "First follow the advice of the first finding."
LATER = f"{FOLLOW_FIRST} Then run this diagnosis again."

_BLOCK_WRITES = ("alarm-nospace", "alarm-corrupt", "requests-time-out")
_FIXED_WITH_NOSPACE = ("database-near-quota", "database-fragmented")
# Their evidence is the size of a database, which the table of endpoints shows for each member.
_ABOUT_SIZE = ("alarm-nospace", *_FIXED_WITH_NOSPACE)
# The findings that qualify the verdict "healthy", the gravest first.
_RESERVATIONS = {
    "old-peers-calling": "this member is alone, and another cluster still lists it",
    "unit-disabled": "this etcd may have been retired",
    "started-empty": "a member has started without its data",
    "member-restarts": "a member has restarted several times",
    "members-missing": "this member is alone, and its settings list others",
    **dict.fromkeys(("peers-would-fail", "settings-changed"), "this member may not rejoin the others after a restart"),
    **dict.fromkeys(("facts-incomplete", "member-not-examined", "member-private"), "some checks are missing"),
}


@model
class Finding:
    """A problem or other fact about a cluster, with advice.

    Attributes:
        id: The name of the rule that found it, such as `quorum-lost`. It is stable, so scripts can use it.
        severity: The severity: `critical`, `warning` or `info`.
        endpoint: The endpoint with the problem, or `None` if it is about the whole cluster.
        message: The description of the problem.
        evidence: The data that shows the problem.
        steps: The advice, as sentences, conditions and commands.
        host: The machine on which these commands must run, or `None` for the one that has run the diagnosis.
    """

    id: str
    severity: Literal["critical", "warning", "info"]
    endpoint: str | None = None
    message: str
    evidence: str
    steps: tuple[AdviceStep, ...] = ()
    host: str | None = None
    # The loopback address of another machine would mislead the reader of the report.
    _hides_endpoint: bool = field(default=False, compare=False, repr=False, metadata={"json": False})

    _DERIVED = ("advice",)

    @property
    def advice(self) -> str:
        """The `steps` as text. A line that begins with two spaces is a command."""
        return format_advice(self.steps)


@model
class Diagnosis(TabularReport):
    """The status of a cluster, with all findings. The verdict is `ok`.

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

    @property
    def ok(self) -> bool:
        """The same as `healthy`."""
        return self.healthy

    @property
    def serving(self) -> tuple[str, ...]:
        """The names of the members that have answered a linearizable read, which needs a quorum."""
        answered = (facts for facts in self.endpoints if facts.linearizable and facts.linearizable.healthy)
        return tuple(sorted({facts.name or facts.endpoint for facts in answered}))

    def plot(self, ax: Axes | None = None) -> Axes:
        """Draw a bar for each member with the size of its database, split into used and free space.

        Args:
            ax: The axes to draw on. `None` creates a new figure.

        Raises:
            MissingDependencyError: matplotlib is not installed.
        """
        return plot_database_sizes(self, ax)

    def _printable(self, *extra_blocks: ReportBlock, lists_members: bool = False) -> PrintableReport:
        """Begin with the verdict, and end with the most important finding, where it can't scroll away."""
        title = f"Diagnosis of {', '.join(facts.endpoint for facts in self.endpoints)}"
        verdict, highlight = _verdict(self)
        groups = _group_findings(self)
        ending = FieldList((), f"verdict: {verdict}", highlight)
        if not self.healthy:
            ending = _finding_fields(self, groups.pop(0), f"verdict: {verdict}", ("clients", _describe_service(self)))

        def arrange(*, has_borders: bool) -> tuple[ReportBlock, ...]:
            members = _member_tables(self, has_borders=has_borders) if self.healthy or lists_members else []
            tables = (*members, *_endpoint_tables(self, has_borders=has_borders), *extra_blocks)
            return (FieldList((), verdict, highlight), *_finding_blocks(self, groups), *tables, ending)

        return PrintableReport(title, arrange(has_borders=True), terminal_blocks=arrange(has_borders=self.healthy))


def _verdict(diagnosis: Diagnosis) -> tuple[str, Highlight]:
    """Return the first line of the report, which scripts may read, and its color."""
    if diagnosis.healthy:
        gap = _missing_checks(diagnosis)
        return (f"healthy, but {gap}", "warning") if gap else ("healthy", "good")
    cause = diagnosis.findings[0]
    return f"unhealthy: {cause.message} [{cause.id}]", cause.severity


def _describe_service(diagnosis: Diagnosis) -> str:
    """Say whether a fault is an outage. The diagnosis writes no key, so only a finding shows that writes fail."""
    names, ids = ", ".join(diagnosis.serving), {finding.id for finding in diagnosis.findings}
    if names and ids.isdisjoint(_BLOCK_WRITES):
        return f"still served by {names}"
    if names:
        return f"reads are served by {names}, but writes can fail"
    if any(facts.denied for facts in diagnosis.endpoints):
        return "unknown, because etcd denies access"
    return "no member was found serving"


def _group_findings(diagnosis: Diagnosis) -> list[list[Finding]]:
    """Join the findings with the same advice. That a member is silent says nothing new after its cause."""
    groups: dict[object, list[Finding]] = {}
    explained = set()
    for finding in diagnosis.findings:
        if not (finding.id == "local-etcd-silent" and finding.advice == LATER and finding.endpoint in explained):
            groups.setdefault((finding.id, finding.severity, finding.advice), []).append(finding)
        explained.add(finding.endpoint)
    return list(groups.values())


def _finding_blocks(diagnosis: Diagnosis, groups: list[list[Finding]]) -> list[FieldList]:
    """Show each problem once with its advice, and then a line for each consequence."""
    blocks = []
    consequences: list[tuple[str, str]] = []
    for group in groups:
        first = group[0]
        if _is_consequence(diagnosis, first):
            consequences += [(first.severity, line) for line in _summarize(diagnosis, group)]
        else:
            blocks.append(_finding_fields(diagnosis, group, f"{first.severity}: {first.message} [{first.id}]"))
    return [*blocks, FieldList(consequences)] if consequences else blocks


def _is_consequence(diagnosis: Diagnosis, finding: Finding) -> bool:
    """Return whether the advice of another finding is all that there is to do about this finding for now."""
    if finding.id in _FIXED_WITH_NOSPACE:
        # An alarm without an endpoint can be left over from a removed member, and its advice frees no space.
        return any(other.id == "alarm-nospace" and other.endpoint for other in diagnosis.findings)
    return finding.advice in (FOLLOW_FIRST, LATER)


def _member_name(diagnosis: Diagnosis, finding: Finding) -> str:
    """Return the name of the member that a finding is about, or else its endpoint, or else an empty string."""
    names = {url: member.name for member in diagnosis.members for url in member.client_urls}
    names |= {facts.endpoint: facts.name for facts in diagnosis.endpoints if facts.name}
    return names.get(finding.endpoint or "") or finding.endpoint or ""


def _repeating_member(diagnosis: Diagnosis, first: Finding, other: Finding) -> str:
    """Return the member of `other` if it only repeats `first` for another endpoint, or else an empty string."""
    is_repeated = other.id in _ABOUT_SIZE or other.evidence == first.evidence
    return _member_name(diagnosis, other) if is_repeated and other.endpoint != first.endpoint else ""


def _summarize(diagnosis: Diagnosis, group: list[Finding]) -> list[str]:
    """Return one line for findings that differ only in their member, and otherwise a line for each message."""
    first, *others = group
    names = [_repeating_member(diagnosis, first, other) for other in others]
    if names and all(names):
        return [f"{first.message} (also {', '.join(names)}) [{first.id}]"]
    return list(dict.fromkeys(f"{finding.message} [{finding.id}]" for finding in group))


def _missing_checks(diagnosis: Diagnosis) -> str | None:
    """Return what the verdict does not cover."""
    ids = {finding.id for finding in diagnosis.findings}
    if not diagnosis.keys_compared and "started-empty" not in ids:
        return "the keys of the members were not compared"
    return next((reason for finding_id, reason in _RESERVATIONS.items() if finding_id in ids), None)


def _advice_fields(group: Sequence[Finding]) -> list[tuple[str, str]]:
    """Show the advice that findings share once, with each command for each of their machines."""
    fields: list[tuple[str, str]] = []
    hosts = dict.fromkeys(finding.host for finding in group)
    for line, is_command in list_lines(add_ask(group[0].steps)):
        if is_command:
            fields += [
                (f"run on {host}", RemoteShellLine(line)) if host else ("run", ShellLine(line)) for host in hosts
            ]
        else:
            fields.append(("advice", Prose(line)))
    return fields


def _finding_fields(diagnosis: Diagnosis, group: list[Finding], heading: str, *lead: tuple[str, str]) -> FieldList:
    """Show findings with the same advice as one. Evidence is repeated only if it differs."""
    first, *others = group
    places = [("endpoint", first.endpoint)] if first.endpoint and not first._hides_endpoint else []
    fields = [("evidence", first.evidence)]
    equal_members = []
    for other in others:
        if name := _repeating_member(diagnosis, first, other):
            equal_members.append(name)
        else:
            fields.append(("also", f"{other.message}: {other.evidence}"))
    if equal_members:
        places.append(("also on", ", ".join(equal_members)))
    return FieldList([*lead, *places, *fields, *_advice_fields(group)], heading, first.severity)


def _member_tables(diagnosis: Diagnosis, *, has_borders: bool) -> list[ReportTable]:
    members = sorted(diagnosis.members, key=lambda member: member.name)
    rows = ((member.name, member.id, ",".join(member.peer_urls), ",".join(member.client_urls)) for member in members)
    columns = ("NAME", "ID", "PEER ADDRS", "CLIENT ADDRS")
    return [ReportTable("members", columns, rows, has_borders=has_borders)] if members else []


def _endpoint_tables(diagnosis: Diagnosis, *, has_borders: bool) -> list[ReportTable]:
    """Show the state of each endpoint. Only JSON output contains the raft indexes."""
    # If no endpoint answers, the findings already contain everything that is known.
    if not any(facts.reachable for facts in diagnosis.endpoints):
        return []
    names = {member.id: member.name for member in diagnosis.members}
    columns = ("ENDPOINT", "STATE", "VERSION", "DB SIZE", "IN USE", "REVISION", "READ")

    def endpoint_label(endpoint: EndpointFacts) -> str:
        return names.get(endpoint.member_id or "") or endpoint.endpoint

    rows = (
        (
            endpoint_label(endpoint),
            _endpoint_state(endpoint),
            endpoint.version,
            None if endpoint.db_size is None else format_size(endpoint.db_size),
            None if endpoint.db_size_in_use is None else format_size(endpoint.db_size_in_use),
            endpoint.revision,
            _format_health(endpoint.linearizable),
        )
        for endpoint in sorted(diagnosis.endpoints, key=endpoint_label)
    )
    return [ReportTable("endpoints", columns, rows, right_aligned=columns[2:], has_borders=has_borders)]


def _endpoint_state(endpoint: EndpointFacts) -> str:
    if endpoint.denied:
        return "access denied"
    if not endpoint.reachable:
        return "unreachable"
    if endpoint.is_proxy or endpoint.is_learner:
        return "proxy" if endpoint.is_proxy else "learner"
    if endpoint.leader is None:
        return "unknown"
    if endpoint.leader == "0":
        return "no leader"
    return "leader" if endpoint.leader == endpoint.member_id else "follower"


def _format_health(health: EndpointHealth | None) -> str | None:
    if health is None:
        return None
    return f"{health.took_seconds * 1000:.1f} ms" if health.healthy else "failed"


def plot_database_sizes(diagnosis: Diagnosis, ax: Axes | None) -> Axes:
    """Draw a bar for each member with the size of its database, split into used and free space."""
    endpoints = diagnosis.endpoints
    sizes = [facts.db_size or 0 for facts in endpoints]
    in_use = [(facts.db_size or 0) if facts.db_size_in_use is None else facts.db_size_in_use for facts in endpoints]
    axes = charts.ensure_axes(ax, len(endpoints), "diagnosis.plot()")
    axes.barh(range(len(endpoints)), in_use, color=charts.LIVE_COLOR, label="in use")
    free = [size - used for size, used in zip(sizes, in_use, strict=True)]
    axes.barh(range(len(endpoints)), free, left=in_use, color=charts.FREE_COLOR, label="free")
    notes = [f" {_bar_note(facts)}" for facts in endpoints]
    charts.label_bars(axes, [charts.format_label(facts.name or facts.endpoint) for facts in endpoints], notes, sizes)
    databases = f"Databases of {len(endpoints)} members" if len(endpoints) != 1 else "Database of one member"
    axes.set_title(f"{databases}: {'healthy' if diagnosis.healthy else 'unhealthy'}")
    charts.add_legend(axes)
    return axes


def _bar_note(endpoint: EndpointFacts) -> str:
    """Return the text next to the bar of an endpoint: its size, role and revision, or why the size is missing."""
    if endpoint.db_size is None:
        return "did not answer" if not endpoint.reachable else "size unknown"
    role = ["leader"] if endpoint.leader and endpoint.leader == endpoint.member_id else []
    revision = [] if endpoint.revision is None else [f"revision {endpoint.revision}"]
    return ", ".join([format_size(endpoint.db_size), *role, *revision])
