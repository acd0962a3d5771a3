"""Decides whether data belongs to some hosts. Ids, peer URLs and journals count; names never do.

Each recovery gives the cluster and its members new ids, so the journal keeps the former ones.
"""

from collections.abc import Iterable, Mapping

from dcos_etcd._base.output.commands import name_members_option
from dcos_etcd._base.output.options import option
from dcos_etcd._cluster.fleet.relatives import (
    are_related,
    group_hosts,
    keep_remote,
    list_lineage,
    refuse_unrelated_containers,
)
from dcos_etcd._cluster.judge.evidence import Log
from dcos_etcd._machine.journal import Span
from dcos_etcd.exceptions import RecoveryError
lazy from dcos_etcd._cluster.examine.survey import Survey
lazy from dcos_etcd._cluster.recover.export import Export

_MAX_FORMER_IDS = 500
_MAX_SPANS = 200


def refuse_strangers(surveys: Mapping[str, Survey], *, are_named: bool) -> None:
    """Refuse hosts that hold the data of two different clusters.

    A cluster without keys counts only on a default host, and not if its member has etcd's default URL.
    """
    refuse_unrelated_containers(surveys)
    holders = [
        host
        for host, one in surveys.items()
        if one.members and (one.has_keys or (not are_named and one.own and keep_remote(one.own.peer_urls)))
    ]
    group, *rest = group_hosts(surveys, holders, are_related) or [[]]
    if others := [host for hosts in rest for host in hosts]:
        first, second = (surveys[hosts[0]].cluster_id or "unknown" for hosts in (group, others))
        raise RecoveryError(
            f"{', '.join(group)} and {', '.join(others)} are in different clusters ({first} and {second}); name only "
            f"the machines of one cluster with {option(name_members_option())}. To add a machine of another cluster, "
            "first remove it from that cluster, stop its etcd and move its data away"
        )


def is_from(export: Export, cluster_id: str | None, member_ids: Iterable[str]) -> bool:
    """Return whether exported data is from a cluster. A plain snapshot has only the ids of the members."""
    if export.cluster_id and cluster_id:
        return export.cluster_id == cluster_id
    return not {member.id for member in export.members}.isdisjoint(member_ids)


def is_foreign(export: Export, surveys: Mapping[str, Survey]) -> bool:
    """Return whether exported data is from a cluster that these hosts have never been."""
    known = {one for survey in surveys.values() for one in (*list_lineage(survey), *survey.kept_ids)}
    sources = {one for survey in surveys.values() if survey.origin for one in survey.origin.source_ids}
    if not export.ids or not (known | sources).isdisjoint(export.ids):
        return False
    if any(survey.has_keys for survey in surveys.values()):
        return True
    # Only the addresses are left of machines that have lost their data.
    listed = keep_remote(url for member in export.members for url in member.peer_urls)
    return bool(listed) and listed.isdisjoint(url for survey in surveys.values() for url in survey.setup.peer_urls)


def list_former_ids(export: Export, surveys: Mapping[str, Survey]) -> tuple[str, ...]:
    """Return the ids that the cluster has had until now, the newest first."""
    own = () if is_foreign(export, surveys) else export.ids
    found = (*own, *(one for survey in surveys.values() for one in (*list_lineage(survey), *survey.kept_ids)))
    return tuple(dict.fromkeys(found))[:_MAX_FORMER_IDS]


def list_given_up(surveys: Mapping[str, Survey]) -> tuple[Span, ...]:
    """Return the ends of the members' logs, and then what earlier recoveries have given up."""
    spans: list[Span] = []
    for host, survey in surveys.items():
        if survey.cluster_id and isinstance(log := survey.to_evidence(host).log, Log):
            spans += (Span(survey.cluster_id, run.first, run.last, run.term, run.mark) for run in log.runs if run.term)
    spans.sort(key=lambda span: span.last, reverse=True)
    spans += (span for survey in surveys.values() if survey.origin for span in survey.origin.given_up)
    return tuple(dict.fromkeys(spans))[:_MAX_SPANS]
