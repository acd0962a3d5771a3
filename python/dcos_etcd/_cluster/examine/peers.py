"""Tries, on one member, what etcd does at its start: listen, and connect to the other members. Changes nothing.

Open connections outlive their certificates and addresses, so a cluster that works may be unable to start again.

Whether a certificate has the address from which its member connects is checked only against members that run.
"""

import errno
import socket
from collections.abc import Iterator, Sequence
from typing import Literal
from urllib.parse import urlsplit

from dcos_etcd import _core
from dcos_etcd._base.model import model
from dcos_etcd._calls.arguments import ClusterAccess
from dcos_etcd._calls.tasks import run_quietly
from dcos_etcd._calls.waiting import open_pool
from dcos_etcd._machine.discovery.units import is_absent_credential
from dcos_etcd._machine.platforms.registry import find_platform
from dcos_etcd._machine.system import is_loopback, url_hosts
from dcos_etcd.exceptions import EtcdError, RecoveryError
from dcos_etcd.models import Member, Tls
lazy from dcos_etcd.models import MemberSetup, PeerSetup

_TIMEOUT = 5.0


@model
class Probe:
    """The answer at a peer URL. `Reach` in the core describes the values of `reach`."""

    reach: Literal["unreachable", "closed", "silent", "rejected", "answered"]
    error: str | None = None
    cluster_id: str | None = None
    voters: int | None = None
    members: tuple[Member, ...] = ()

    @property
    def is_listening(self) -> bool:
        return self.reach not in ("unreachable", "closed")


@model
class Chains:
    """The peer certificates of a member, in hexadecimal DER. Empty if it has none, or if they are unknown."""

    server: tuple[str, ...] = ()
    client: tuple[str, ...] = ()


@model
class Peer:
    """Another member of the new cluster. `cluster_id` is that of its present data."""

    host: str
    urls: tuple[str, ...]
    chains: Chains
    is_running: bool
    cluster_id: str | None


def probe(own: PeerSetup | None, urls: Sequence[str], timeout: float = _TIMEOUT) -> Probe:
    """Ask a member at its peer URLs, with the certificate of this one. Returns the answer that has got farthest."""
    peer = _usable(own)
    tls = (peer and peer.tls) or Tls(insecure_skip_tls_verify=True)
    access = ClusterAccess(["http://127.0.0.1"], tls, None, timeout, timeout)
    found = [run_quietly(Probe, _core.request_peer(url, access=access)) for url in _web_urls(urls)]
    order = ("answered", "rejected", "silent", "closed", "unreachable")
    return min(found, key=lambda one: order.index(one.reach), default=Probe(reach="unreachable"))


def ask(own: PeerSetup | None, urls: Sequence[str], timeout: float = _TIMEOUT) -> Probe:
    """Do the same as `probe`, but without a certificate if that of this member can't be used."""
    try:
        return probe(own, urls, timeout)
    except EtcdError, OSError:
        return probe(None, urls, timeout)


def read_chains(setup: MemberSetup) -> Chains:
    """Read the peer certificates of this member. Raises `RecoveryError` if etcd could not start with them."""
    peer = _usable(setup.peer)
    if peer is None or peer.tls is None or peer.cert is None:
        return Chains()
    paths = (peer.cert, str(peer.tls.cert))
    server, client = chains = [tuple(one.hex() for one in _core.read_certificates(path)) for path in paths]
    for path, chain in zip(paths, chains, strict=True):
        if not chain:
            raise RecoveryError(f"etcd could not start, because {path} has no readable certificate; put it back")
    return Chains(server=server, client=client)


def find_faults(setup: MemberSetup, peers: Sequence[Peer]) -> list[str]:
    """Return the reasons why this member could not start, or could not talk to the others."""
    with open_pool(len(peers)) as pool:
        found = pool.map(lambda peer: _check_chains(setup, peer) or _check_connection(setup, peer), peers)
        return list(dict.fromkeys([*check_addresses(setup), *filter(None, found)]))


def check_own_chains(setup: MemberSetup, urls: tuple[str, ...]) -> str | None:
    """Return why a member with the same CAs would refuse the certificates of this one."""
    own = Peer(host="this member", urls=urls, chains=read_chains(setup), is_running=True, cluster_id=None)
    return (fault := _check_chains(setup, own)) and f"another member: {fault}"


def check_own_name(setup: MemberSetup) -> str | None:
    """Return why the peer certificate of this member fits none of its URLs, if nothing else is wrong with it."""
    peer, hosts = _usable(setup.peer), url_hosts(url for url in setup.peer_urls if url.startswith("https://"))
    if peer is None or peer.tls is None or peer.tls.cacert is None or peer.cert is None or all(map(is_loopback, hosts)):
        return None
    chain, authority = _core.read_certificates(peer.cert), str(peer.tls.cacert)
    if not chain or _core.check_peer_certificate(chain, authority, ""):
        return None
    reasons = [_core.check_peer_certificate(chain, authority, host) for host in hosts]
    return reasons[0] if all(reasons) else None


def _usable(peer: PeerSetup | None) -> PeerSetup | None:
    return None if peer is None or is_absent_credential(peer.tls) else peer


def _web_urls(urls: Sequence[str]) -> list[str]:
    return [url for url in urls if url.startswith(("http://", "https://"))]


def check_addresses(setup: MemberSetup) -> Iterator[str]:
    for host in dict.fromkeys(url_hosts(_web_urls(setup.peer.listen_urls if setup.peer else ()))):
        try:
            family, kind, _, _, address = socket.getaddrinfo(host, 0, flags=socket.AI_NUMERICHOST)[0]
            with socket.socket(family, kind) as trial:
                trial.bind(address)
        except (OSError, UnicodeError) as error:
            if getattr(error, "errno", None) == errno.EADDRNOTAVAIL:
                yield f"etcd can't listen on {host}, which is no address of this machine; correct {setup.source}"


def _check_chains(setup: MemberSetup, other: Peer) -> str | None:
    peer = _usable(setup.peer)
    if peer is None or peer.tls is None:
        return None
    authority = None if peer.tls.cacert is None else str(peer.tls.cacert)

    def check(chain: Sequence[str], host: str | None) -> str | None:
        return _core.check_peer_certificate([*map(bytes.fromhex, chain)], authority, host) if chain else None

    secure = [url for url in other.urls if url.startswith("https://")]
    reasons = [check(other.chains.server, urlsplit(url).hostname or "") for url in secure]
    if len(secure) == len(other.urls) and all(reasons):
        return f"it would refuse {other.host} at {secure[0]}: {reasons[0]}"
    is_asked = peer.checks_clients and all(url.startswith("https://") for url in setup.peer_urls)
    if is_asked and (reason := check(other.chains.client, None)):
        if check(other.chains.client, "") is None:
            reason = "it is not for clients; issue one with clientAuth"
        return f"it would refuse the peer certificate with which {other.host} connects: {reason}"
    return None


def _check_connection(setup: MemberSetup, other: Peer) -> str | None:
    platform = find_platform(setup)
    if not (urls := _web_urls(other.urls)) or not (platform.keeps_address or other.is_running):
        return None
    try:
        found = probe(setup.peer, urls)
        if found.reach == "rejected":  # so does an etcd that is just ending, but only once
            found = probe(setup.peer, urls)
    except (EtcdError, OSError) as error:
        return f"its peer certificate can't be used: {error}"
    where, peer = f"{other.host} at {', '.join(urls)}", _usable(setup.peer)
    if found.reach == "unreachable" or (found.reach == "closed" and other.is_running):
        return f"it can't connect to {where} ({found.error}); check initial-advertise-peer-urls there, and the firewall"
    if found.reach == "rejected" and peer is not None and peer.tls is not None and platform.shares_network():
        return (
            f"its connection to {where} has failed ({found.error}); check that its peer certificate has the address of "
            f"this machine, and read the log of etcd on {other.host}"
        )
    if found.cluster_id and other.cluster_id and found.cluster_id != other.cluster_id:
        return (
            f"it expects {where}, but the cluster {found.cluster_id} answers there, and {other.host} is in the cluster "
            f"{other.cluster_id}; check the hosts, and initial-advertise-peer-urls on {other.host}"
        )
    return None
