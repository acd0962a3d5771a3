"""Decides whether hosts belong to one cluster. Ids, peer URLs and journals count; names never do."""

from collections.abc import Callable, Iterable, Mapping, Sequence

from dcos_etcd._base.output.commands import name_members_option
from dcos_etcd._base.output.options import option
from dcos_etcd._machine.system import is_loopback, url_hosts
from dcos_etcd.exceptions import RecoveryError
lazy from dcos_etcd._cluster.examine.survey import Survey


def may_be_unrelated() -> bool:
    """Return whether the members were picked from one list with those of other clusters, as `docker ps` is."""
    return name_members_option() == "containers"


def refuse_unrelated_containers(surveys: Mapping[str, Survey]) -> None:
    """Refuse containers of several clusters, of which a command would otherwise pick one, or call one broken.

    A container without keys may be a member that has lost its data, unless all are set up to be alone.
    """
    if not may_be_unrelated():
        return
    are_all_single = all(map(_is_single, surveys.values()))
    holders = [host for host, survey in surveys.items() if survey.members and (survey.has_keys or are_all_single)]
    _refuse_groups(group_hosts(surveys, holders, _belong_together))


def refuse_unrelated_hosts(surveys: Mapping[str, Survey]) -> None:
    """Refuse hosts whose clusters have no machine in common. A member whose settings name no cluster may be in any."""

    def share_machine(first: Survey, second: Survey) -> bool:
        return are_related(first, second) or not _list_machines(first).isdisjoint(_list_machines(second))

    if name_members_option() == "hosts":
        holders = [host for host, survey in surveys.items() if survey.has_keys and _list_configured(survey)]
        _refuse_groups(group_hosts(surveys, holders, share_machine))


def _list_configured(survey: Survey) -> set[str]:
    return keep_remote(survey.setup.peer.initial_urls if survey.setup.peer else ())


def _list_machines(survey: Survey) -> set[str]:
    """Return the hosts that the data or the settings of a member name."""
    listed = keep_remote(url for member in survey.members for url in member.peer_urls)
    return set(url_hosts(listed | _list_configured(survey)))


def _refuse_groups(groups: Sequence[Sequence[str]]) -> None:
    if len(groups) > 1:
        listed = " and ".join(", ".join(group) for group in groups)
        choices = ", and once with ".join(option(name_members_option(), ",".join(group)) for group in groups)
        raise RecoveryError(
            f"{listed} are different clusters: neither their data nor their settings list each other. Run this "
            f"command once with {choices}"
        )


def _belong_together(first: Survey, second: Survey) -> bool:
    # Single members with equal settings have equal ids and URLs, as in two Compose projects from one file.
    if _is_single(first) and _is_single(second):
        return False
    return are_related(first, second) or (_is_set_up_with(first, second) and _is_set_up_with(second, first))


def _is_single(survey: Survey) -> bool:
    """Return whether the data lists only this member, and the settings name no other."""
    configured = survey.setup.peer.initial_urls if survey.setup.peer else ()
    return len(survey.members) == 1 and survey.peer_urls.issuperset(configured)


def group_hosts(
    surveys: Mapping[str, Survey], hosts: Sequence[str], are_linked: Callable[[Survey, Survey], bool]
) -> list[list[str]]:
    """Return the groups of hosts that are linked, directly or through others."""
    groups: list[list[str]] = []
    while hosts:
        group = [hosts[0]]
        for host in group:  # the list grows
            group += [other for other in hosts if other not in group and are_linked(surveys[host], surveys[other])]
        groups.append(group)
        hosts = [host for host in hosts if host not in group]
    return groups


def list_lineage(survey: Survey) -> tuple[str, ...]:
    """Return the ids in the data of a host, and in its journal, unless the machine has got other data since."""
    journal = survey.journal
    has_other_data = survey.has_keys and not survey.has_new_data and not survey.has_old_data
    if journal is None or has_other_data or not journal.is_of(survey.setup):
        return survey.ids
    ids = (one.cluster_id for one in (journal.staged, journal.before) if one)
    return (*survey.ids, *filter(None, ids), *journal.recovery.former_ids)


def are_related(first: Survey, second: Survey) -> bool:
    is_split = _is_set_up_with(first, second) and _is_set_up_with(second, first)
    # A restore without `--initial-cluster` makes each member a cluster of its own.
    is_alone = min(len(first.members), len(second.members)) == 1
    return _includes(first, second) or _includes(second, first) or (is_split and is_alone)


def _is_set_up_with(first: Survey, second: Survey) -> bool:
    return not _list_configured(first).isdisjoint(second.peer_urls)


def _includes(first: Survey, second: Survey) -> bool:
    """Return whether the data or the journal of the first host shows that the second one is a member."""
    listed, other_listed = (keep_remote(url for one in it.members for url in one.peer_urls) for it in (first, second))
    # Every etcd that has started with its defaults has the same ids.
    if (other_listed or len(second.members) > 1) and not set(list_lineage(first)).isdisjoint(second.ids):
        return True
    # An address may have been given to a member of a cluster with other machines.
    is_mutual = other_listed <= listed or not other_listed.isdisjoint(first.peer_urls)
    return is_mutual and not listed.isdisjoint(second.peer_urls)


def keep_remote(urls: Iterable[str]) -> set[str]:
    """Leave out the URLs that every machine has."""
    return {url for url in urls if not all(map(is_loopback, url_hosts([url])))}
