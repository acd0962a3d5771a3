"""Checks the etcd of all DC/OS masters, and the files on this master if its etcd does not answer.

DC/OS adds the reports to its diagnostics bundles, which leave the cluster. A report contains addresses, ids, file names
and numbers, but never keys, values or the content of certificates.
"""

import os
from collections import Counter
from collections.abc import Iterable, Iterator, Sequence
from contextlib import suppress
from dataclasses import replace
from typing import Any

from dcos_etcd._base.model import model
from dcos_etcd._base.output.charts import Axes
from dcos_etcd._base.output.commands import PROGRAM, Command, using
from dcos_etcd._base.output.options import option
from dcos_etcd._base.output.printable import FieldList, PrintableReport
from dcos_etcd._base.output.report import ReportDisplay
from dcos_etcd._calls.arguments import COMMAND_TIMEOUT, DIAL_TIMEOUT, ClusterAccess, Duration, StrPath
from dcos_etcd._calls.tasks import hide_frames
from dcos_etcd._cluster.diagnose.doubts import read_doubts, require_certainty
from dcos_etcd._cluster.diagnose.member import advise_here
from dcos_etcd._cluster.diagnose.report import Report
from dcos_etcd._cluster.examine.answers import ask_cluster
from dcos_etcd._cluster.examine.local import Examination, Examiner, to_flags
from dcos_etcd._cluster.examine.sources import NO_ANSWERS, Answers
from dcos_etcd._cluster.judge.evidence import Evidence, Ids
from dcos_etcd._machine.dcos import local_master, master_lists
from dcos_etcd._machine.dcos.local_master import LocalMaster
from dcos_etcd._machine.discovery.systemd import describe_master
from dcos_etcd._machine.system import url_hosts
from dcos_etcd._machine.unfinished import add_recovery_finding
from dcos_etcd.exceptions import DcosError, InvalidArgumentError
from dcos_etcd.models import DataDirInspection, Diagnosis, Finding, Member
from dcos_etcd.models.advice import (
    AdviceStep,
    in_shell,
    join,
)
from dcos_etcd.models.diagnosis import LATER

_REPLACED = ("cluster-id-mismatch", "even-voter-count")
"""`masters-split` and `master-not-restored` say more than the first. The second only follows from a missing master."""


@model
class Diagnostic(ReportDisplay):
    """The health of etcd on all masters. The verdict is `ok`.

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

    def to_pandas(self, table: str | None = None) -> Any:  # noqa: ANN401 - pandas has no types
        """Return a table of `diagnosis`, like `Diagnosis.to_pandas`."""
        return self.diagnosis.to_pandas(table)

    def plot(self, ax: Axes | None = None) -> Axes:
        """Draw a chart that compares the members, like `Diagnosis.plot`."""
        return self.diagnosis.plot(ax)

    def _printable(self) -> PrintableReport:
        masters = f"{', '.join(self.masters) or 'not known'} (from {self.masters_source})"
        local = self.local._printable().blocks if self.local is not None else ()
        return self.diagnosis._printable(FieldList([("masters", masters)]), *local, lists_members=True)


@hide_frames
def diagnostic(
    *,
    masters: str | Iterable[str] | None = None,
    dial_timeout: Duration = DIAL_TIMEOUT,
    command_timeout: Duration = COMMAND_TIMEOUT,
    accept: str | Iterable[str] = (),
    root: StrPath = "/",
) -> Diagnostic:
    """Query etcd on every master, compare the answers, and report problems with advice.

    >>> dcos_etcd.dcos.diagnostic().healthy
    True

    Args:
        masters: Addresses of all masters. With `None` they come from Mesos-DNS, or from all other sources if
            Mesos-DNS does not answer or the sources disagree.
        dial_timeout: As in `dcos_etcd.diagnose`.
        command_timeout: As in `dcos_etcd.diagnose`.
        accept: As in `dcos_etcd.diagnose`.
        root: A prefix for all DC/OS paths.

    Raises:
        DcosError: This machine is not a DC/OS master, or a setting is missing or invalid.
        InvalidArgumentError: An argument is invalid.
    """
    accepted, master = read_doubts(accept), local_master.read_local_master(root)
    master_list, findings = _find_masters(master, masters)
    addresses, owner = master_list.addresses, (0, 0)
    with suppress(DcosError):
        owner = local_master.etcd_owner(master)
    setup = describe_master(master, owner)
    # The etcd on this machine is always queried, even if the list of masters does not contain this machine.
    urls = [master.client_url(host) for host in dict.fromkeys((*addresses, master.address))]
    access = ClusterAccess(urls, master.tls, None, dial_timeout, command_timeout)
    connection = {"user": None, "dial_timeout": access.dial_timeout, "command_timeout": access.command_timeout}
    hosts_flag = () if masters is None else ("--hosts", ",".join(addresses))
    with using(to_flags(setup, None)._replace(endpoints=",".join(urls), members=hosts_flag)):
        answers = _ask_masters(access, addresses, findings)
        if masters is not None and set(_member_hosts(answers.diagnosis)) == set(addresses):
            # The given masters are the members of the cluster. So it does not matter that another list is outdated.
            findings = [finding for finding in findings if finding.id != "masters-unclear"]
        examiner = Examiner(setup, connection, master.root)
        expected = [
            Member(id="", name=local_master.member_name(host), peer_urls=(local_master.peer_url(host),))
            for host in (*addresses, master.address)
        ]
        diagnosis = _report(master, examiner.run(answers, expected), findings)
    is_silent = not any(one.endpoint == setup.client_url and one.reachable for one in diagnosis.endpoints)
    return Diagnostic(
        address=master.address,
        masters=addresses,
        masters_source=master_list.source,
        diagnosis=require_certainty(add_recovery_finding(diagnosis), accepted),
        local=examiner.member.data if is_silent else None,
    )


def _ask_masters(access: ClusterAccess, masters: tuple[str, ...], findings: list[Finding]) -> Answers:
    """Diagnose the cluster. Adds a finding if no master is a member, or if a certificate can't be read."""
    try:
        return ask_cluster(access, masters, option("masters"))
    except OSError as error:
        findings.append(_tls_finding(error))
        return NO_ANSWERS
    except InvalidArgumentError as error:
        # If another argument than the masters is invalid, this raises the error again.
        answers = ask_cluster(access)
        findings.append(
            Finding(
                id="masters-not-members",
                severity="critical",
                message="none of the listed masters is a member of this cluster",
                evidence=error.message,
                steps=join(
                    "Do not remove any member before the list is right. If the members of this cluster are the "
                    "masters, run:",
                    _diagnose_command(_member_hosts(answers.diagnosis)),
                ),
            )
        )
        return answers


def _report(master: LocalMaster, found: Examination, first: list[Finding]) -> Diagnosis:
    """`first` are the findings about the list of masters, on which all others depend."""
    adviser = advise_here(found)
    report = Report(adviser, found.answers, lists_endpoint_errors=True)
    diagnosis = report.build([*found.findings, *_find_outsiders(master, adviser.verdict.members)])
    findings = [one for one in diagnosis.findings if one.id not in _REPLACED]
    findings = [
        *(one for one in first if one.severity == "critical"),
        *findings,
        *(one for one in first if one.severity != "critical"),
    ]
    is_healthy = diagnosis.healthy and all(one.severity != "critical" for one in findings)
    return replace(diagnosis, findings=tuple(findings), healthy=is_healthy)


def _member_hosts(diagnosis: Diagnosis) -> list[str]:
    """Return the hosts in the peer URLs of all members."""
    return sorted({host for member in diagnosis.members for host in url_hosts(member.peer_urls)})


def _diagnose_command(masters: Iterable[str]) -> AdviceStep:
    return in_shell(Command(PROGRAM, "diagnostic", "--masters", ",".join(masters)))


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
            steps=join("Run this diagnosis with the addresses of all masters:", _diagnose_command(["IP", "..."])),
        )
        return master_lists.MasterList(addresses=(), source="no source"), [finding]
    findings = [
        Finding(
            id="masters-unclear",
            severity="warning",
            message="the list of masters may be wrong",
            evidence=warning,
            steps=join(
                "Check whether these are all masters. Run this diagnosis with the right list:",
                _diagnose_command(master_list.addresses if given_masters is None else ["IP", "..."]),
            ),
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
                steps=join(
                    "If this machine is a master, find out why detect_ip and the list of masters differ. "
                    "Otherwise, run this diagnosis on a master:",
                    in_shell(Command(PROGRAM, "diagnostic")),
                ),
            )
        )
    return master_list, findings


def _tls_finding(error: OSError) -> Finding:
    as_root = ("Run this diagnosis as root:", in_shell(Command(PROGRAM, "diagnostic")))
    return Finding(
        id="certificate-unreadable",
        severity="critical",
        message="etcd cannot be queried, because a certificate of this master cannot be read",
        evidence=f"{error.filename}: {error.strerror}",
        steps=join(
            as_root if os.geteuid() else "Make this file readable.",
            "If the file is missing, check whether the DC/OS bootstrap has run on this master.",
        ),
    )


def _find_outsiders(master: LocalMaster, members: Sequence[Evidence]) -> Iterator[Finding]:
    """Report masters that are not in the cluster of most masters, for example because a restore skipped them."""
    clusters = {one.host: one.ids.cluster for one in members if isinstance(one.ids, Ids)}
    counted = Counter(clusters.values()).most_common()
    if len(counted) <= 1:
        return
    [(main, number), (_, runner_up), *_] = counted
    if number == runner_up:
        message = "the masters run different clusters, and none of these has a majority of the masters"
        evidence = "; ".join(f"{host}: cluster {cluster}" for host, cluster in clusters.items())
        yield Finding(id="masters-split", severity="critical", message=message, evidence=evidence, steps=join(LATER))
        return
    for host in (host for host, cluster in clusters.items() if cluster != main):
        yield Finding(
            id="master-not-restored",
            severity="critical",
            message=f"master {host} belongs to a different cluster than most masters",
            evidence=f"{host} is in cluster {clusters[host]}; {number} masters are in cluster {main}",
            steps=join(LATER),
            endpoint=master.client_url(host),
        )
