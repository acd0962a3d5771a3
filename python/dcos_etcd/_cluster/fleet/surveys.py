"""Asks the agents about their members, and about their connections to each other. Changes nothing."""

from collections.abc import Iterable, Iterator, Mapping, Sequence
from ipaddress import ip_address
from urllib.parse import urlsplit

from dcos_etcd._base.output.options import switch
from dcos_etcd._cluster.examine.peers import Peer, Probe
from dcos_etcd._cluster.examine.survey import Survey
from dcos_etcd._cluster.fleet import calls
from dcos_etcd._cluster.fleet.hosts import Fleet, Host, describe_failures
from dcos_etcd._cluster.fleet.relatives import may_be_unrelated, refuse_unrelated_containers, refuse_unrelated_hosts
from dcos_etcd._machine.system import is_loopback, url_hosts
from dcos_etcd.exceptions import RecoveryError


def survey_hosts(
    fleet: Fleet,
    hosts: Iterable[str],
    unit: str | None = None,
    recovery_id: str | None = None,
    *,
    as_is: bool = False,
    is_optional: bool = False,
) -> tuple[dict[str, Survey], dict[str, str]]:
    """With `as_is`, a member that can't be recovered is no failure. `Fleet.attempt` explains `is_optional`."""
    return fleet.attempt(
        hosts,
        lambda host: host.call(calls.survey, unit=unit, recovery_id=recovery_id, as_is=as_is),
        is_optional=is_optional,
    )


def check_one_cluster(fleet: Fleet, answers: Mapping[str, tuple[str, str] | None], unit: str | None = None) -> None:
    """Refuse named members of different clusters. `answers` has the cluster id and the member id of each."""
    ids = set(filter(None, answers.values()))
    # Containers from one Compose file have equal ids, and a silent one may belong to any cluster.
    is_doubtful = may_be_unrelated() and len(ids) < len(answers)
    if len(answers) > 1 and (is_doubtful or len({cluster for cluster, _ in ids}) > 1):
        surveys, _ = survey_hosts(fleet, answers, unit, as_is=True)
        refuse_unrelated_containers(surveys)
        refuse_unrelated_hosts(surveys)


def ask_peer(fleet: Fleet, surveys: Mapping[str, Survey], peer_urls: Sequence[str]) -> Probe:
    """Ask a member that has no agent at its peer URLs, from the first of the hosts."""
    name, survey = next(iter(surveys.items()))
    return fleet.run([name], lambda host: host.call(calls.ask_peer, setup=survey.setup, urls=peer_urls))[name]


def refuse_loopback(fleet: Fleet, surveys: Mapping[str, Survey], urls: Mapping[str, tuple[str, ...]]) -> None:
    """Refuse peer URLs that would lead each of the other hosts to itself, such as etcd's default."""
    for host, peer_urls in urls.items():
        is_private = len(surveys) > 1 and all(map(is_loopback, url_hosts(peer_urls)))
        if is_private and not fleet.access.transport.share_network(surveys):
            source = surveys[host].setup.source
            raise RecoveryError(
                f"{host} has no peer URL that the others can reach; set one in {source}. If a proxy on each host "
                f"forwards these URLs, add {switch('skip_peer_check')}"
            )


def check_peers(fleet: Fleet, surveys: Mapping[str, Survey], urls: Mapping[str, tuple[str, ...]], subject: str) -> None:
    """Refuse hosts that could not listen, or could not talk to each other at these peer URLs."""
    chains = fleet.run(urls, lambda host: host.call(calls.chains, setup=surveys[host.name].setup))
    peers = [
        Peer(
            host=host,
            urls=urls[host],
            chains=chains[host],
            is_running=surveys[host].status.answers,
            cluster_id=surveys[host].status.cluster_id or surveys[host].cluster_id,
        )
        for host in urls
    ]

    def check(host: Host) -> str:
        others = tuple(peer for peer in peers if peer.host != host.name)
        return ". ".join(host.call(calls.check_peers, setup=surveys[host.name].setup, others=others)[:1])

    faults = {host: text for host, text in fleet.run(urls, check).items() if text}
    if not faults and len(urls) > 1:
        faults = dict(_check_listeners(fleet, surveys, urls))
    if faults:
        raise RecoveryError(
            f"{subject} could not start. {describe_failures(faults)}. If etcd accepts this, or connects in a way that "
            f"this check can't try, such as through a proxy, add {switch('skip_peer_check')}"
        )


def _check_listeners(
    fleet: Fleet, surveys: Mapping[str, Survey], urls: Mapping[str, tuple[str, ...]]
) -> Iterator[tuple[str, str]]:
    """Yield the hosts whose peer ports would stay closed after a start, each with the reason."""
    for host, peer_urls in urls.items():
        setup = surveys[host].setup
        if setup.peer is None or not (listen_urls := setup.peer.listen_urls):
            continue
        is_running = surveys[host].to_evidence(host).process in ("running", "starting")
        is_missed = all(_listens_elsewhere(url, listen_urls, is_running=is_running) for url in peer_urls)
        # A proxy may listen in etcd's place.
        if is_missed and ask_peer(fleet, surveys, peer_urls).reach == "closed":
            reason = (
                f"nothing listens at its peer URL {', '.join(peer_urls)}, and its etcd is set to listen only at "
                f"{', '.join(listen_urls)}; correct listen-peer-urls in {setup.source}"
            )
            yield host, reason


def _listens_elsewhere(peer_url: str, listen_urls: Sequence[str], *, is_running: bool) -> bool:
    """Return whether the settings of a member explain why its peer URL is closed.

    NAT can lead to another address or port, but not to loopback. So only loopback counts for a stopped etcd.
    """
    try:
        advertised = urlsplit(peer_url)
        hosts = [urlsplit(url).hostname or "::" for url in listen_urls if urlsplit(url).port == advertised.port]
        if not hosts:
            return is_running
        if all(map(is_loopback, hosts)):
            return not is_loopback(advertised.hostname or "")
        address = ip_address(advertised.hostname or "")
        return is_running and not any(bound.is_unspecified or bound == address for bound in map(ip_address, hosts))
    except ValueError:  # a name can stand for any address
        return False
