"""Diagnoses the cluster of this machine's member, and advises only what is safe whatever the others hold."""

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import replace
from pathlib import Path
from typing import Any, Unpack

from dcos_etcd import _core
from dcos_etcd._base.output.commands import USER_FLAGS, using
from dcos_etcd._base.paths import expand_path
from dcos_etcd._calls.arguments import ClusterAccess, StrPath
from dcos_etcd._calls.keywords import takes
from dcos_etcd._calls.options import Login
from dcos_etcd._calls.tasks import BlockingTask, Task, make_blocking
from dcos_etcd._cluster.advice.adviser import Adviser
from dcos_etcd._cluster.diagnose.doubts import read_doubts, require_certainty
from dcos_etcd._cluster.diagnose.repairs import add_repairs
from dcos_etcd._cluster.diagnose.report import Report
from dcos_etcd._cluster.examine.local import Examination, Examiner, to_flags
from dcos_etcd._cluster.examine.sources import Answers
from dcos_etcd._cluster.findings import SEVERITIES
from dcos_etcd._cluster.judge.steps import judge
from dcos_etcd._machine.discovery.api import discover_member, find_among_several
from dcos_etcd._machine.discovery.container import find_contained
from dcos_etcd._machine.platforms.registry import find_platform
from dcos_etcd._machine.unfinished import add_recovery_finding
from dcos_etcd.exceptions import DiscoveryError, EtcdError, InvalidArgumentError
from dcos_etcd.models import Diagnosis, Finding, MemberSetup
from dcos_etcd.models.advice import join


class _Options(Login, closed=True): ...


@make_blocking
@takes(_Options)
def diagnose_member(
    setup: MemberSetup | None = None,
    *,
    data_dir: StrPath | None = None,
    accept: str | Iterable[str] = (),
    **options: Unpack[_Options],
) -> Task[Diagnosis]:
    """Check the etcd of this machine and its cluster, as `dcos-etcdctl diagnostic` does without `--endpoints`.

    >>> diagnosis = dcos_etcd.diagnose_member()
    >>> diagnosis.ok
    True

    Beyond the findings of `diagnose`, it says why this member does not start, or would not start again. Its first
    finding has a step that is safe whatever the other members hold, or else names `diagnose_all_members`. That needs
    root, and a member of systemd, the kubelet, k3s or RKE2; any other one is only queried. In a container, it reads
    the flags of etcd, or else the `ETCD_*` variables. On a DC/OS master, use `dcos_etcd.dcos.diagnostic`.

    Args:
        setup: A result of `discover_member`. `None` searches the member.
        data_dir: The data directory in the volume of a container, instead of `setup`.
        accept: As in `diagnose`.
        **options: The shared options.

    Raises:
        DiscoveryError: No member was found, or its settings can't be read.
    """
    if not isinstance(setup, MemberSetup | None):
        raise InvalidArgumentError("setup: pass a result of discover_member(); for endpoints, call diagnose()")
    if setup and data_dir:
        raise InvalidArgumentError("setup and data_dir can't be combined; pass one of them")
    accepted = read_doubts(accept)

    def work() -> Diagnosis:
        return require_certainty(examine(setup or find_member(data_dir), options, is_named=bool(data_dir)), accepted)

    return BlockingTask(work)


def find_member(data_dir: StrPath | None) -> MemberSetup:
    """Return the member of this machine, or else that of this container."""
    directory = Path(expand_path(data_dir)) if data_dir else None
    if directory and (owner := find_among_several(lambda setup: setup.data_dir.resolve() == directory.resolve())):
        return owner
    try:
        return (find_contained(directory) if directory else None) or discover_member()
    except DiscoveryError as error:
        if error.is_absent and (setup := find_contained()):
            return setup
        raise


def advise_here(found: Examination) -> Adviser:
    verdict = judge([found.own, *found.others])
    return Adviser(controls={found.own: found.controls}, verdict=verdict, here=found.own, is_local=True)


def examine(
    setup: MemberSetup,
    connection: Mapping[str, Any],
    endpoints: Iterable[str] = (),
    expected: Sequence[str] = (),
    *,
    is_named: bool = False,
) -> Diagnosis:
    """Do the work of `diagnose_member`. `endpoints` are those of other members, and `expected` is from `--expect`.

    `is_named` is true if the user has named the data directory or the unit.
    """
    flags = USER_FLAGS.get()
    if _core.names_arguments():  # the command line has set the flags of its user
        flags = to_flags(setup, ClusterAccess(setup.client_url, setup.tls, **connection).user)
    with using(flags):
        examiner = Examiner(setup, connection, wanted=expected)
        if is_named:
            examiner.ignore_guessed_url()
        answers = examiner.ask(endpoints)
        if find_platform(setup).is_found_by_variables:
            answers = examiner.identify(answers)
        if reason := _check_examinable(setup, answers):
            # The question was about this directory, so the health of some etcd is no answer.
            reason = replace(reason, severity="critical") if is_named else reason
            return add_recovery_finding(add_finding(add_repairs(answers), reason))
        found = examiner.run(answers)
        return add_recovery_finding(Report(advise_here(found), found.answers).build(found.findings))


def add_finding(diagnosis: Diagnosis, finding: Finding) -> Diagnosis:
    findings = sorted((*diagnosis.findings, finding), key=lambda found: SEVERITIES.index(found.severity))
    return replace(diagnosis, findings=tuple(findings), healthy=diagnosis.healthy and finding.severity != "critical")


def describe_unexamined(reason: str, advice: str) -> Finding:
    return Finding(
        id="member-not-examined",
        severity="warning",
        message="etcd was queried, but its files were not examined",
        evidence=reason,
        steps=join(advice),
    )


def _check_examinable(setup: MemberSetup, answers: Answers) -> Finding | None:
    """Return why the files of the member say nothing about the etcd that was queried."""
    platform = find_platform(setup)
    if not platform.is_examinable:
        reason = f"the settings of etcd can't be read from {setup.source}"
        return replace(
            describe_unexamined(reason, "Check this member with the tools of its distribution."), severity="info"
        )
    if not any(facts.endpoint == setup.client_url and facts.reachable for facts in answers.diagnosis.endpoints):
        return None
    try:
        if platform.uses_data_dir(setup):
            return None
    except (EtcdError, OSError) as error:
        return describe_unexamined(str(error), "Remove this cause, and run this diagnosis again as root.")
    return describe_unexamined(
        f"an etcd answers at {setup.client_url}, but nothing shows that it uses {setup.data_dir} ({setup.source})",
        "If that is its data directory and the files are gone, take a backup before etcd restarts. Otherwise name the "
        "right directory with --data-dir, or query only with --endpoints.",
    )
