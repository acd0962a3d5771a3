"""Finds the choices of a plan that are dangerous but can be intended, and its other warnings."""

from __future__ import annotations

from typing import TYPE_CHECKING

from dcos_etcd import _core
from dcos_etcd._base.output.options import option
from dcos_etcd._commands.recover import identity, membership
from dcos_etcd._machine.system import is_loopback
from dcos_etcd.models import RecoveryRisk

if TYPE_CHECKING:
    from collections.abc import Collection, Iterator, Mapping

    from dcos_etcd._commands.recover.export import Export
    from dcos_etcd._commands.recover.survey import Survey
    from dcos_etcd._machine.journal import Log

OLDER_RECOVERY = (
    "whether etcd can listen and reach the other members, which services stop with it, and whether it gets writes "
    "after this plan. Its data is compared only by revision, and not by term and index"
)
"""What a recovery can't check on a member with an older agent."""


def check_agents(surveys: Mapping[str, Survey], unchecked: str) -> Iterator[RecoveryRisk]:
    """Name the hosts whose agents lack calls, and what is `unchecked` there."""
    if older := ", ".join(host for host, survey in surveys.items() if survey.is_older):
        yield RecoveryRisk(
            code="older-agent",
            message=f"dcos-etcdctl is from an older release on {older}. So this is not checked there: {unchecked}. For "
            f"all checks, first install version {_core.__version__} there",
        )


def check_source(export: Export, surveys: Mapping[str, Survey]) -> Iterator[RecoveryRisk]:
    """Check the data of a backup."""
    if identity.is_foreign(export, surveys):
        members = ", ".join(f"{one.name or one.id} at {membership.host_of(one)}" for one in export.members)
        cluster = f"the cluster {export.cluster_id}" if export.cluster_id else "a cluster"
        yield RecoveryRisk(
            code="other-cluster",
            message=f"the data is from other machines, or from another cluster on them: from {cluster} with {members}. "
            f"Neither the data nor the journals of {', '.join(surveys)} have its ids: check that it belongs there",
        )
    if export.reset_warning:
        yield RecoveryRisk(code="emptied-cluster", message=export.reset_warning)


def check_own_member(
    surveys: Mapping[str, Survey], without: Collection[str], unit: str | None
) -> Iterator[RecoveryRisk]:
    """Check that default hosts include the member of this machine, if it has one."""
    setup, data = membership.find_own_member(unit)
    if setup is None or not {setup.name, *membership.url_hosts(setup.peer_urls)}.isdisjoint(without):
        return
    # A package that was installed for its etcdctl leaves a member with the default URL, and without keys.
    if all(map(is_loopback, membership.url_hosts(setup.peer_urls))) and not (data and (data.highest_revision or 0) > 1):
        return
    member_id = data and data.member_id
    if not any(
        (member_id and member_id == one.member_id) or not set(setup.peer_urls).isdisjoint(one.peer_urls)
        for one in surveys.values()
    ):
        yield RecoveryRisk(
            code="own-member-left-out",
            message=f"this machine has the member {setup.name} ({', '.join(setup.peer_urls)}), but the plan replaces "
            f"the data of {', '.join(surveys)}, which the backup or the survivor lists. To recover the cluster of this "
            f"machine, name its members with {option('hosts')}",
        )


def check_survivor(survivor: str, surveys: Mapping[str, Survey], warnings: list[str]) -> Iterator[RecoveryRisk]:
    """Compare the log of the survivor with those of the other members, as raft does."""
    own, empty = surveys[survivor].present_log, membership.find_empty_cluster(surveys)
    logs = {host: log for host, one in surveys.items() if (log := one.present_log) and host not in (survivor, *empty)}
    if own is None:
        return
    for host, log in logs.items():
        origin = surveys[host].origin
        if log.cluster_id != own.cluster_id and origin is not None and own.cluster_id in origin.former_ids:
            message = (
                f"{survivor} has the data from before the recovery {origin.id}, and {host} has the data from after it. "
                f"To keep that, use {option('from_member', host)}"
            )
            yield RecoveryRisk(code="survivor-behind", message=message)
            return
    # A member that has just confirmed a read with the majority has all acknowledged writes.
    if not surveys[survivor].status.has_quorum:
        related = {host: log for host, log in logs.items() if log.cluster_id == own.cluster_id}
        placed = {host: log for host, log in related.items() if log.has_positions and own.has_positions}
        others = {host: log for host, log in related.items() if host not in placed}
        yield from _compare_positions(survivor, own, placed, warnings)
        yield from _compare_revisions(survivor, own, others)


def _compare_revisions(survivor: str, own: Log, logs: Mapping[str, Log]) -> Iterator[RecoveryRisk]:
    if ahead := {host: log.revision for host, log in logs.items() if log.revision > own.revision}:
        host = max(ahead, key=ahead.__getitem__)
        evidence = f"{host} has up to revision {ahead[host]}, and {survivor} up to {own.revision}"
        yield _survivor_behind(survivor, ahead, host, evidence)


def _compare_positions(survivor: str, own: Log, logs: Mapping[str, Log], warnings: list[str]) -> Iterator[RecoveryRisk]:
    if not (ahead := {host: log for host, log in logs.items() if log.end > own.end}):
        return
    host, log = max(ahead.items(), key=lambda pair: pair[1].end)
    ends = (
        f"the log of {host} ends in term {log.end[0]} at index {log.end[1]}, and that of {survivor} in term "
        f"{own.end[0]} at index {own.end[1]}"
    )
    if log.write <= own.end and not own.is_overruled_by(log):
        warnings.append(f"{ends}; the later entries have no writes")
    else:
        yield _survivor_behind(survivor, ahead, host, ends)


def _survivor_behind(survivor: str, ahead: Collection[str], best: str, evidence: str) -> RecoveryRisk:
    return RecoveryRisk(
        code="survivor-behind",
        message=f"{', '.join(ahead)} has newer data than {survivor}: {evidence}. To keep the acknowledged writes, use "
        f"{option('from_member', best)}, unless {best} was started without data and has another history",
    )


def warn_about_members(surveys: Mapping[str, Survey]) -> Iterator[str]:
    """Yield the warnings about members whose data is going to be replaced."""
    if empty := membership.find_empty_cluster(surveys):
        yield (
            f"{', '.join(empty)} serve a cluster that was started without data; {next(iter(empty.values()))} has "
            "the data from before, and its etcd must stay stopped"
        )
    elif any(survey.status.has_quorum for survey in surveys.values()):
        yield (
            "the cluster still has a quorum. A recovery replaces all keys, and also loses the writes from now "
            "until the stop. If only some keys are wrong, use 'dcos-etcdctl put-back'. If only one member is "
            "broken, 'dcos-etcdctl diagnostic' says how to replace it"
        )
    for host, survey in surveys.items():
        if survey.own and survey.own.is_learner:
            yield f"{host} is a learner, and becomes a voting member"
        if survey.moved_urls:
            yield (
                f"{host} keeps the peer URL {', '.join(survey.moved_urls)} from its data, because "
                f"{', '.join(survey.setup.peer_urls)} in {survey.setup.source} does not lead to it; correct its "
                "initial-advertise-peer-urls"
            )


def check_salvage(export: Export) -> Iterator[RecoveryRisk]:
    """The last warning of a salvage is its report."""
    if export.salvage is not None and not export.salvage.is_exact:
        yield RecoveryRisk(code="salvage-inexact", message=export.warnings[-1])
