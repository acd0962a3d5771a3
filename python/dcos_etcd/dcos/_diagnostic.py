"""Checks the etcd of all DC/OS masters, and the files on this master if its etcd does not answer.

DC/OS adds the reports to its diagnostics bundles, which leave the cluster. A report contains addresses, ids, file names
and numbers, but never keys, values or the content of certificates.
"""

from __future__ import annotations

from collections import Counter
from dataclasses import dataclass, replace
from pathlib import Path
from typing import TYPE_CHECKING, Any, NamedTuple
from urllib.parse import urlsplit

from dcos_etcd._base import compat
from dcos_etcd._base.output.commands import (
    PROGRAM,
    Command,
    Need,
    UserFlags,
    quote,
    using,
)
from dcos_etcd._base.output.options import option
from dcos_etcd._base.output.printable import FieldList
from dcos_etcd._base.output.report import ReportDisplay
from dcos_etcd._calls.arguments import COMMAND_TIMEOUT, DIAL_TIMEOUT, ClusterAccess
from dcos_etcd._commands.diagnose import Repair, diagnose_with_repairs
from dcos_etcd._commands.examine import causes, restart
from dcos_etcd._machine.dcos import liveness, local_master, master_lists, peers
from dcos_etcd._machine.discovery.api import discover_member
from dcos_etcd._machine.unfinished import add_recovery_finding
from dcos_etcd.dcos import _advice
from dcos_etcd.exceptions import DcosError, DiscoveryError, InvalidArgumentError
from dcos_etcd.models import Diagnosis, Finding

if TYPE_CHECKING:
    from collections.abc import Iterable

    from matplotlib.axes import Axes

    from dcos_etcd._base.output.printable import PrintableReport
    from dcos_etcd._calls.arguments import Duration, StrPath
    from dcos_etcd._machine.dcos.local_master import LocalMaster
    from dcos_etcd.models import DataDirInspection, EndpointFacts, MemberSetup

_UNREACHABLE = ("member-unreachable", "endpoint-unreachable")

_Repairs = dict[Finding, Repair]


class KnownCluster(NamedTuple):
    """The id of the cluster to which a master belongs, and the source of the id as text for the report."""

    cluster_id: str
    source: str


@dataclass(frozen=True, kw_only=True, slots=True)
class Diagnostic(ReportDisplay):
    """The health of etcd on all masters. The verdict is `ok`.

    A failed result is false, and this test issues a `RuntimeWarning`.

    Attributes:
        address: This master's address.
        masters: Addresses of the masters in ascending order; empty if the list is unknown.
        masters_source: The source of `masters`, such as Mesos-DNS.
        diagnosis: Members, endpoints and findings, including the findings about DC/OS.
        local: The data directory of this master, if its etcd does not answer.
    """

    address: str
    masters: tuple[str, ...]
    masters_source: str
    diagnosis: Diagnosis
    local: DataDirInspection | None

    @property
    def healthy(self) -> bool:
        """True if there is no critical finding."""
        return self.diagnosis.healthy

    @property
    def keys_compared(self) -> bool:
        """True if the keys of all members were compared, as in `Diagnosis`."""
        return self.diagnosis.keys_compared

    @property
    def findings(self) -> tuple[Finding, ...]:
        """All findings, critical ones first."""
        return self.diagnosis.findings

    @property
    def ok(self) -> bool:
        """The same as `healthy`."""
        return self.healthy

    def __bool__(self) -> bool:
        return compat.judge(self, is_ok=self.ok)

    def to_pandas(self, table: str | None = None) -> Any:  # noqa: ANN401 - pandas has no types
        """Return a table of `diagnosis`, like `Diagnosis.to_pandas`."""
        return self.diagnosis.to_pandas(table)

    def plot(self, ax: Axes | None = None) -> Axes:
        """Draw a chart that compares the members, like `Diagnosis.plot`."""
        return self.diagnosis.plot(ax)

    def _printable(self) -> PrintableReport:
        masters = f"{', '.join(self.masters) or 'not known'} (from {self.masters_source})"
        local = self.local._printable().blocks if self.local else ()
        return self.diagnosis._printable(FieldList([("masters", masters)]), *local)


def diagnostic(
    *,
    masters: str | Iterable[str] | None = None,
    dial_timeout: Duration = DIAL_TIMEOUT,
    command_timeout: Duration = COMMAND_TIMEOUT,
    root: StrPath = "/",
) -> Diagnostic:
    """Query etcd on every master, compare the answers, and report problems with advice.

    Args:
        masters: Addresses of all masters. With `None` they come from Mesos-DNS, or from all other sources if
            Mesos-DNS does not answer or the sources disagree.
        dial_timeout: As in `dcos_etcd.diagnose`.
        command_timeout: As in `dcos_etcd.diagnose`.
        root: A prefix for all DC/OS paths.

    Raises:
        DcosError: This machine is not a DC/OS master, or a setting is missing or invalid.
        InvalidArgumentError: An argument is invalid.
    """
    master = local_master.read_local_master(root)
    master_list, findings = _find_masters(master, masters)
    hosts_flag = () if masters is None else ("--hosts", ",".join(master_list.addresses))
    with using(UserFlags(members=hosts_flag)):
        found = _examine(master, master_list, findings, (dial_timeout, command_timeout), is_given=masters is not None)
    return replace(found, diagnosis=add_recovery_finding(found.diagnosis))


def _examine(
    master: LocalMaster,
    master_list: master_lists.MasterList,
    findings: list[Finding],
    timeouts: tuple[Duration, Duration],
    *,
    is_given: bool,
) -> Diagnostic:
    """Diagnose the masters of a list. `findings` are those about the list, which the user may have given."""
    # The etcd on this machine is always queried, even if the list of masters does not contain this machine.
    hosts = tuple(dict.fromkeys((*master_list.addresses, master.address)))
    urls = [master.client_url(host) for host in hosts]
    access = ClusterAccess(urls, master.tls, None, *timeouts)
    repairs: _Repairs = {}
    try:
        diagnosis, repairs, members_findings = _diagnose_masters(access, master_list.addresses)
        findings += members_findings
        if is_given and set(_member_hosts(diagnosis)) == set(master_list.addresses):
            # The given masters are the members of the cluster. So it does not matter that another list is outdated.
            findings = [finding for finding in findings if finding.id != "masters-unclear"]
    except OSError as error:
        findings.append(_tls_finding(error))
        diagnosis = Diagnosis(header=None, members=(), endpoints=(), findings=(), healthy=False, keys_compared=False)
    own = master.client_url(master.address)
    local = None
    remote_findings = diagnosis.findings
    if not any(facts.endpoint == own and facts.reachable for facts in diagnosis.endpoints):
        # The etcd on this master does not answer. The findings about its unreachable endpoint are replaced by the more
        # detailed finding `local-etcd-silent`.
        unreachable = [finding for finding in remote_findings if finding.endpoint == own and finding.id in _UNREACHABLE]
        remote_findings = tuple(finding for finding in remote_findings if finding not in unreachable)
        local, local_findings = _diagnose_local(
            master,
            master_list.addresses,
            other_masters_have_quorum=any(repairs[one].action == "replace" for one in unreachable),
            others_may_be_empty=any(
                one.id == "member-unstarted" and repairs[one].action == "rescue" for one in repairs
            ),
        )
        findings += local_findings
    elif (setup := _find_setup(master)) is not None:
        findings += restart.check(setup, diagnosis)
    clusters = _find_clusters(master, diagnosis.endpoints, hosts, local, access.dial_timeout)
    findings += _find_outsiders(master, diagnosis, clusters)
    findings += [
        _advice.adapt_advice(master, diagnosis, finding, repairs[finding])
        for finding in remote_findings
        # The finding `cluster-id-mismatch` is left out, because `masters-split` and `master-not-restored` say more.
        # DC/OS adds a member for each master, so `even-voter-count` is only a consequence of a missing master.
        if finding.id not in ("cluster-id-mismatch", "even-voter-count")
    ]
    # A lost quorum is listed before all other findings, because it is the cause of most of them.
    findings.sort(key=lambda finding: (causes.SEVERITIES.index(finding.severity), finding.id != "quorum-lost"))
    healthy = diagnosis.healthy and not _has_critical(findings)
    return Diagnostic(
        address=master.address,
        masters=master_list.addresses,
        masters_source=master_list.source,
        diagnosis=replace(diagnosis, findings=tuple(findings), healthy=healthy),
        local=local,
    )


def _diagnose_masters(access: ClusterAccess, masters: tuple[str, ...]) -> tuple[Diagnosis, _Repairs, list[Finding]]:
    """Return the diagnosis of the cluster, and an extra finding if none of the expected masters is a member."""
    try:
        return *diagnose_with_repairs(access, masters, option("masters")), []
    except InvalidArgumentError as error:
        # This error probably means that none of the expected masters is a member of the cluster. So the diagnosis is
        # repeated without expected masters. If another argument is invalid, the second diagnosis raises the error
        # again.
        diagnosis, repairs = diagnose_with_repairs(access, (), option("masters"))
        finding = Finding(
            id="masters-not-members",
            severity="critical",
            message="none of the listed masters is a member of this cluster",
            evidence=error.message,
            advice="Do not remove any member before the list is right. If the members of this cluster are the "
            "masters, run:\n" + _advice.diagnose_command(_member_hosts(diagnosis)),
        )
        return diagnosis, repairs, [finding]


def _member_hosts(diagnosis: Diagnosis) -> list[str]:
    """Return the hosts in the peer URLs of all members."""
    hosts = {urlsplit(url).hostname for member in diagnosis.members for url in member.peer_urls}
    return sorted(host for host in hosts if host)


def _find_masters(
    master: LocalMaster, given_masters: str | Iterable[str] | None
) -> tuple[master_lists.MasterList, list[Finding]]:
    """Find all masters. The findings are problems of the list, for example that its sources disagree."""
    try:
        master_list = master_lists.find_masters(master, given_masters, allow_disagreeing_sources=True)
    except DcosError as error:
        finding = Finding(
            id="masters-unknown",
            severity="critical",
            message="the list of masters is unknown",
            evidence=error.message,
            advice="Run this diagnosis with the addresses of all masters:\n  dcos-etcdctl diagnostic --masters IP,...",
        )
        return master_lists.MasterList(addresses=(), source="no source"), [finding]
    findings = [
        Finding(
            id="masters-unclear",
            severity="warning",
            message="the list of masters may be wrong",
            evidence=warning,
            advice="Check whether these are all masters. Run this diagnosis with the right list:\n"
            + _advice.diagnose_command(master_list.addresses),
        )
        for warning in master_list.warnings
    ]
    if master.address not in master_list.addresses:
        findings.append(
            Finding(
                id="not-a-master",
                severity="critical",
                message=f"this machine, {master.address}, is not in the list of masters",
                evidence=f"{master_list.source}: {', '.join(master_list.addresses)}",
                advice="If this machine is a master, find out why detect_ip and the list of masters differ. "
                "Otherwise, run this diagnosis on a master:\n  dcos-etcdctl diagnostic",
            )
        )
    return master_list, findings


def _tls_finding(error: OSError) -> Finding:
    return Finding(
        id="certificate-unreadable",
        severity="critical",
        message="etcd cannot be queried, because a certificate of this master cannot be read",
        evidence=f"{error.filename}: {error.strerror}",
        advice=f"{_advice.DIAGNOSE_AS_ROOT_STEPS}\nIf the file is missing, check whether the DC/OS bootstrap has run "
        "on this master.",
    )


def _find_clusters(
    master: LocalMaster,
    endpoints: Iterable[EndpointFacts],
    hosts: Iterable[str],
    local_data_dir: DataDirInspection | None,
    timeout_seconds: float,
) -> dict[str, KnownCluster]:
    """Return the cluster of each master whose cluster is known.

    The cluster id comes from the client port of etcd, from its peer port, or from the data directory of this master.
    """
    facts_by_endpoint = {facts.endpoint: facts for facts in endpoints}
    clusters: dict[str, KnownCluster] = {}
    for host in hosts:
        facts = facts_by_endpoint.get(master.client_url(host))
        if facts is not None and facts.reachable and facts.cluster_id:
            clusters[host] = KnownCluster(facts.cluster_id, "")
    from_peers = peers.query_cluster_ids(master, [host for host in hosts if host not in clusters], timeout_seconds)
    clusters |= {
        host: KnownCluster(found, " (from its peer port: it does not serve clients)")
        for host, found in from_peers.items()
    }
    if local_data_dir is not None and local_data_dir.cluster_id:
        clusters.setdefault(
            master.address, KnownCluster(local_data_dir.cluster_id, f" (from {local_data_dir.data_dir})")
        )
    return clusters


def _find_outsiders(
    master: LocalMaster, diagnosis: Diagnosis, clusters_by_host: dict[str, KnownCluster]
) -> list[Finding]:
    """Find masters that are not in the cluster of most masters, for example because a restore skipped them."""
    counted = Counter(cluster.cluster_id for cluster in clusters_by_host.values()).most_common()
    if len(counted) <= 1:
        return []
    [(main_cluster, number), (_, runner_up), *_] = counted
    if number == runner_up:
        return [
            Finding(
                id="masters-split",
                severity="critical",
                message="the masters run different clusters, and none of these has a majority of the masters",
                evidence="; ".join(
                    f"{host}: cluster {cluster.cluster_id}" for host, cluster in clusters_by_host.items()
                ),
                advice=_advice.choice_steps(master, diagnosis.endpoints),
            )
        ]
    return [
        Finding(
            id="master-not-restored",
            severity="critical",
            message=f"master {host} belongs to a different cluster than most masters",
            evidence=f"{host} is in cluster {cluster.cluster_id}{cluster.source}; {number} masters are in cluster "
            f"{main_cluster}",
            advice=_advice.rejoin_steps(diagnosis, main_cluster, host),
            endpoint=master.client_url(host),
        )
        for host, cluster in clusters_by_host.items()
        if cluster.cluster_id != main_cluster
    ]


def _diagnose_local(
    master: LocalMaster, masters: tuple[str, ...], *, other_masters_have_quorum: bool, others_may_be_empty: bool
) -> tuple[DataDirInspection | None, list[Finding]]:
    """Find out why etcd on this master does not answer, from its systemd unit, its ports and its files.

    `masters` is empty if the list is unknown. The returned inspection is `None` if the data directory can't be read.
    """
    state = liveness.unit_state(master)
    signs = liveness.signs_of_etcd(master)
    inspection: DataDirInspection | None = None
    try:
        inspection = master_lists.inspect_data_dir(master, check_pages=not signs)
        problem = _check_data_dir(
            master, inspection, is_running=bool(signs), other_masters_have_quorum=other_masters_have_quorum
        )
    except OSError as error:
        problem = Finding(
            id="data-dir-unreadable",
            severity="warning",
            message="the data directory of etcd on this master cannot be read",
            evidence=f"{error.filename}: {error.strerror}",
            advice=_advice.DIAGNOSE_AS_ROOT_STEPS,
        )
    problems = [problem] if problem else []
    if (setup := _find_setup(master)) is not None:
        problems += causes.check_machine(setup, inspection, _advice.START_COMMAND)
    if not _has_critical(problems) and (missing_files := _check_start_files(master, masters)):
        problems.append(missing_files)
    if _has_critical(problems):
        advice = "Follow the advice of the other findings about this master."
    elif others_may_be_empty:
        advice = "Before you start it, read the finding member-unstarted."
    elif signs:
        advice = (
            f"See its log (journalctl -u {local_master.UNIT}). If it starts again and again, stop it (systemctl stop "
            f"{local_master.UNIT}), and run this diagnosis again. It then checks the data."
        )
    else:
        advice = (
            f"Start it. If it stops again, see its log (journalctl -u {local_master.UNIT}):\n  {_advice.START_COMMAND}"
        )
    silent = Finding(
        id="local-etcd-silent",
        severity="critical",
        message=f"etcd on this master, {master.address}, does not answer",
        evidence="; ".join(signs)
        or f"the unit {local_master.UNIT} is {state or 'unknown'}, and nothing listens on its ports",
        advice=advice,
        endpoint=master.client_url(master.address),
    )
    return inspection, [silent, *problems]


def _find_setup(master: LocalMaster) -> MemberSetup | None:
    """Return the settings of a master that is this machine. Users, disks and ports say nothing about a mounted one."""
    try:
        return discover_member() if master.root == Path("/") else None
    except DiscoveryError:
        return None


def _has_critical(findings: Iterable[Finding]) -> bool:
    return any(finding.severity == "critical" for finding in findings)


def _check_data_dir(
    master: LocalMaster, inspection: DataDirInspection, *, is_running: bool, other_masters_have_quorum: bool
) -> Finding | None:
    """Return a finding if the data is missing or damaged, and `None` if no problem was found.

    Existing data of a running etcd is not checked, because it looks damaged while it is written.
    """
    data = inspection.data_dir / "member" if _advice.is_mounted(master) else inspection.data_dir
    if not data.is_dir():
        rescue = "" if other_masters_have_quorum else f"If most masters have lost their data, {_advice.open_steps()}\n"
        return Finding(
            id="data-dir-missing",
            severity="critical",
            message="this master has no etcd data",
            evidence=f"{data}: no such directory",
            advice=f"{rescue}Start etcd here only while most masters run with their data. DC/OS then adds this master "
            f"to the cluster, and it gets the data of the other masters:\n  {_advice.join_command(master)}",
        )
    if is_running:
        return None
    if other_masters_have_quorum:
        repair = f"Replace it by the data of the other masters:\n{_advice.replace_commands(master)}"
    else:
        salvage = Command(PROGRAM, "recover", "--from-member", master.address, "--salvage", Need.MEMBERS)
        repair = (
            "Repair the other masters first: run this diagnosis on each of them. If most masters have damaged data, "
            f"{_advice.open_steps()}\nIf there is neither, save what is left here:\n  {salvage}"
        )
    return causes.check_data(inspection, "this master", repair)


def _check_start_files(master: LocalMaster, masters_for_advice: tuple[str, ...]) -> Finding | None:
    """Return a finding if etcd has data, but a file that its start script reads is missing.

    The script fails without these files, although etcd ignores their content if it has a write-ahead log. DC/OS writes
    them if etcd has no data. The advice contains a command that writes them for the masters in `masters_for_advice`.
    """
    paths = (master.initial_nodes_path, master.initial_state_path)
    nodes, state = map(quote, paths)
    missing = [path for path in paths if not path.exists()]
    if not missing or not master.has_wal:
        return None
    write_files = " && ".join(
        (
            f"echo {local_master.build_initial_cluster(masters_for_advice or (master.address,))} > {nodes}",
            f"echo existing > {state}",
            f"chmod 644 {nodes} {state}",
            _advice.START_COMMAND,
        )
    )
    return Finding(
        id="start-file-missing",
        severity="critical",
        message="etcd cannot start, because a file for its start script is missing",
        evidence="; ".join(f"{path}: no such file" for path in missing),
        advice=f"Write the files again, and start etcd. Do not delete its data:\n  {write_files}",
    )
