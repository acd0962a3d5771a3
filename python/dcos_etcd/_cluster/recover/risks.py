"""Finds the risks about the hosts of a plan, and its other warnings. `old_data.py` has the risks about the data."""

from collections.abc import Collection, Iterator, Mapping
from pathlib import Path

from dcos_etcd._base.output.commands import DIAGNOSE
from dcos_etcd._base.output.options import option, switch
from dcos_etcd._calls.arguments import StrPath
from dcos_etcd._cluster.advice.situation import describe_copies
from dcos_etcd._cluster.fleet import membership
from dcos_etcd._cluster.fleet.relatives import keep_remote
from dcos_etcd._cluster.judge import copies
from dcos_etcd._cluster.judge.evidence import Evidence
from dcos_etcd._cluster.recover import identity
from dcos_etcd._machine.data_dir import inspect
from dcos_etcd._machine.platforms.registry import find_platform
from dcos_etcd._machine.system import is_loopback, url_hosts
from dcos_etcd.models._problems import make_problem, make_risk
from dcos_etcd.models.problem import Problem
lazy from dcos_etcd._cluster.examine.survey import Survey
lazy from dcos_etcd._cluster.judge.verdict import Verdict
lazy from dcos_etcd._cluster.recover.export import Export


def check_empty_hosts(export: Export, surveys: Mapping[str, Survey]) -> Iterator[Problem]:
    """New hosts, as after a total loss, can't show where the data belongs. They have no keys to lose.

    But data that lists these very hosts with other peer URLs is that of a second cluster on them.
    """
    if any(survey.has_keys for survey in surveys.values()) or not identity.is_foreign(export, surveys):
        return
    members = ", ".join(f"{one.name or one.id} at {membership.host_of(one)}" for one in export.members)
    cluster = f"the cluster {export.cluster_id}" if export.cluster_id else "a cluster"
    message = (
        f"the data is from other machines, or from another cluster on them: from {cluster} with {members}. Neither the "
        f"data nor the journals of {', '.join(surveys)} have its ids: check that it belongs there"
    )
    listed = set(url_hosts(keep_remote(url for member in export.members for url in member.peer_urls)))
    is_neighbor = all(not listed.isdisjoint(url_hosts(survey.setup.peer_urls)) for survey in surveys.values())
    yield make_risk("other-cluster", message) if is_neighbor else make_problem("other-cluster", message)


def check_own_member(surveys: Mapping[str, Survey], without: Collection[str], unit: str | None) -> Iterator[Problem]:
    """Check that default hosts include the member of this machine, if it has one."""
    setup, data, _ = membership.find_own_member(unit)
    if setup is None or not {setup.name, *url_hosts(setup.peer_urls)}.isdisjoint(without):
        return
    # A package that was installed for its etcdctl leaves a member with the default URL, and without keys.
    if all(map(is_loopback, url_hosts(setup.peer_urls))) and not (
        data is not None and (data.highest_revision or 0) > 1
    ):
        return
    member_id = None if data is None else data.member_id
    if not any(
        (member_id and member_id == one.member_id) or not set(setup.peer_urls).isdisjoint(one.peer_urls)
        for one in surveys.values()
    ):
        yield make_risk(
            "own-member-left-out",
            f"this machine has the member {setup.name} ({', '.join(setup.peer_urls)}), but the plan replaces "
            f"the data of {', '.join(surveys)}, which the backup or the survivor lists. To recover the cluster of this "
            f"machine, name its members with {option('hosts')}",
        )


def check_survivor(source: Evidence, verdict: Verdict) -> Iterator[Problem]:
    """Report the members with writes that the source lacks. Those of a cluster that began empty are only a warning."""
    best = verdict.survivor or source
    ahead = {
        one: gap
        for one, gap in copies.find_ahead(source, verdict.members).items()
        if not copies.began_empty(one, source)
    }
    if copies.is_left_out(source, best):
        evidence = (
            f"{source.host} has the data from before the last recovery, and {best.host} has the data from after it"
        )
    elif ahead:
        evidence = ahead.get(best, next(iter(ahead.values()))).evidence
    else:
        return
    hosts = ", ".join(one.host for one in ahead or [best])
    salvage = f" with {switch('salvage')}" if best.is_damaged else ""
    is_fork = best in ahead and ahead[best].is_fork and not copies.is_left_out(source, best)
    weakness = _describe_weakness(source, best, verdict) if is_fork else None
    if weakness:
        yield make_risk(
            "survivor-behind",
            f"{source.host} {weakness}, and lacks the writes of {hosts}: {evidence}. "
            f"{describe_copies([source, *ahead])}. To keep those writes, use "
            f"{option('from_member', best.host)}{salvage}, unless the keys of {source.host} are the correct ones",
        )
    elif best is source:
        yield make_risk(
            "other-history",
            f"{hosts} has another timeline than {source.host}: {evidence}. These writes stay in its old data, "
            f"and the report says how to put their keys back. {describe_copies([source, *ahead])}",
        )
    else:
        yield make_risk(
            "survivor-behind",
            f"{hosts} has newer data than {source.host}: {evidence}. To keep the acknowledged writes, use "
            f"{option('from_member', best.host)}{salvage}, unless {best.host} was started without data",
        )


def _describe_weakness(source: Evidence, best: Evidence, verdict: Verdict) -> str | None:
    """Return why the timeline of the source ranks below that of the best copy, whatever their revisions are."""
    own, theirs = (copies.find_standing([copy], verdict.members) for copy in (source, best))
    if own >= theirs:
        return "is in another cluster" if copies.are_different_clusters(source, best) else None
    return (
        "has started without its data" if own.has_old_keys < theirs.has_old_keys else "has the timeline of fewer hosts"
    )


def warn_about_loss(uncompared: Collection[str]) -> Iterator[str]:
    """What can't be known is no risk: the operator has no other choice."""
    if uncompared:
        yield (
            f"the logs of {', '.join(uncompared)} are lost, or could not be compared. They may have had acknowledged "
            "writes that no other member has"
        )


def warn_about_settings(surveys: Mapping[str, Survey]) -> list[str]:
    """Return each warning about the settings once. `enable-v2` counts only if no member's data was searched."""
    setups = [survey.setup for survey in surveys.values()]
    warnings = [warning for setup in setups for warning in setup.warnings]
    if all(survey.has_v2_keys is None for survey in surveys.values()):
        warnings += (
            f"the etcd of {setup.source} has enable-v2, but keys of the v2 API are in no backup, and a recovery drops "
            "them; Patroni uses them if its configuration has the section 'etcd' instead of 'etcd3'"
            for setup in setups
            if setup.enables_v2
        )
    return list(dict.fromkeys(warnings))


def warn_about_v2_keys(surveys: Mapping[str, Survey], source: StrPath | None = None) -> Iterator[str]:
    """Name the members that have keys of the v2 API, and the source if it is a data directory with such keys."""
    holders = [host for host, survey in surveys.items() if survey.has_v2_keys]
    if source is not None:
        path = Path(source)
        data = inspect(path.parent if path.name == "member" else path)
        if data is not None and data.has_v2_keys:
            holders.append(str(path))
    if holders:
        yield (
            f"a recovery drops the keys of the v2 API, and the old data of {', '.join(holders)} has some. They do not "
            "count as lost revisions. To read them, run etcd 3.5 or older with --enable-v2 on a copy of the old data"
        )
    if holders or _is_unsearched(surveys):
        yield from filter(None, {find_platform(survey.setup).wording.v2_warning for survey in surveys.values()})


def _is_unsearched(surveys: Mapping[str, Survey]) -> bool:
    """Return whether the data that may have had keys of the v2 API is lost on all members."""
    return all(survey.has_v2_keys is None or not survey.has_keys for survey in surveys.values())


def warn_about_members(surveys: Mapping[str, Survey]) -> Iterator[str]:
    """Yield the warnings about members whose data is going to be replaced."""
    members = [survey.to_evidence(host) for host, survey in surveys.items()]
    if empty := {one.host: real.host for one in members for real in members if copies.began_empty(one, real)}:
        yield (
            f"{', '.join(empty)} serve a cluster that was started without data; {next(iter(empty.values()))} has "
            "the data from before, and its etcd must stay stopped"
        )
    elif any(survey.status.has_quorum for survey in surveys.values()):
        yield (
            "the cluster still has a quorum. A recovery replaces all keys. If only some keys are wrong, use "
            "'dcos-etcdctl revert'. If only one member is broken, "
            f'"{DIAGNOSE}" says how to replace it'
        )
    for host, survey in surveys.items():
        if survey.moved_urls:
            yield (
                f"{host} keeps the peer URL {', '.join(survey.moved_urls)} from its data, because "
                f"{', '.join(survey.setup.peer_urls)} in {survey.setup.source} does not lead to it; correct its "
                "initial-advertise-peer-urls"
            )
