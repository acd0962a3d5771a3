"""Finds what would break the next start of a member that works now. The plan of `recover` makes the same checks."""

import os
import time
from collections.abc import Iterator

from dcos_etcd import _core
from dcos_etcd._cluster.examine import peers
from dcos_etcd._cluster.examine.causes import check_space
from dcos_etcd._machine.discovery.access import leads_here
from dcos_etcd._machine.platforms.base import describe_expiry
from dcos_etcd._machine.platforms.registry import find_platform
from dcos_etcd._machine.platforms.wording import KEEP_RUNNING, Wording
from dcos_etcd._machine.system import is_loopback, is_loopback_alias, is_remote, url_hosts
from dcos_etcd.exceptions import RecoveryError
from dcos_etcd.models import Diagnosis, EndpointFacts, Finding, Member, MemberSetup, PeerSetup
from dcos_etcd.models.advice import (
    join,
)

_NOTICE = 30 * 24 * 3600
"""Seconds before the end of a certificate from which on it is reported."""


def check(setup: MemberSetup, diagnosis: Diagnosis) -> Iterator[Finding]:
    """Check the member that answers at the client URL of `setup`."""
    facts = _find_facts(setup, diagnosis)
    yield from check_certificates(setup)
    yield from filter(None, [check_space(setup, (facts and facts.db_size) or 1)])
    yield from check_forcing(setup, is_alone=len(diagnosis.members) == 1)
    if setup.drift:
        yield Finding(
            id="settings-changed",
            severity="warning",
            message="the next start of etcd would use other settings",
            evidence=setup.drift,
            steps=join(
                "Check them before etcd restarts. With another data directory, it would start without its data."
            ),
        )


def _find_facts(setup: MemberSetup, diagnosis: Diagnosis) -> EndpointFacts | None:
    return next((facts for facts in diagnosis.endpoints if facts.given and facts.endpoint == setup.client_url), None)


def check_certificates(setup: MemberSetup) -> Iterator[Finding]:
    for path in setup.peer.certificates if setup.peer else ():
        # A file can list an old CA next to its successor, but a chain needs each of its certificates.
        ends = _core.read_expiries(path)
        is_authority = setup.tls is not None and path in (
            setup.tls.cacert,
            setup.peer and setup.peer.tls and setup.peer.tls.cacert,
        )
        end = (max if is_authority else min)(ends, default=None)
        if end is None or end > time.time() + _NOTICE:
            continue
        evidence = describe_expiry(path, end)
        # No platform has a command that renews a CA.
        wording = Wording() if is_authority else find_platform(setup).wording
        renew = wording.renew_certificate(is_expired=end < time.time())
        if end < time.time():
            yield Finding(
                id="certificate-expired",
                severity="critical",
                message="a certificate of this member has expired, so no new connection works with it",
                evidence=evidence,
                steps=join(renew),
            )
        else:
            message = "a certificate of this member expires within 30 days"
            yield Finding(
                id="certificate-expires", severity="warning", message=message, evidence=evidence, steps=join(renew)
            )


def check_peer_name(setup: MemberSetup) -> Finding | None:
    """Report a peer certificate that is valid, but not for the address of this member."""
    reason = peers.check_own_name(setup)
    if reason is None or setup.peer is None:
        return None
    return Finding(
        id="peer-certificate-unfit",
        severity="critical",
        message="the other members refuse the peer certificate of this one, as if it was copied from another machine",
        evidence=f"{setup.peer.cert} does not fit {', '.join(setup.peer_urls)}: {reason}",
        steps=join(find_platform(setup).wording.reissue_peer_certificate()),
    )


def check_forcing(setup: MemberSetup, *, is_alone: bool) -> Iterator[Finding]:
    if setup.peer is not None and setup.peer.forces_new_cluster:
        yield Finding(
            id="force-new-cluster",
            severity="warning" if is_alone else "critical",
            message="etcd drops all other members at each start",
            evidence=f"{setup.source} has force-new-cluster",
            steps=join("Remove this setting before etcd starts again, and before you add a member."),
        )


def is_moved(setup: MemberSetup, own: Member) -> bool:
    """Return whether the listed peer URLs of a member lead elsewhere, while those in its settings lead to it."""
    peer = setup.peer
    if peer is None or set(own.peer_urls) & set(setup.peer_urls) or not leads_here(setup.peer_urls, peer):
        return False
    if _is_unprovable(own):
        return False
    # An address that is translated, or a name for it, leads here too.
    return not leads_here(own.peer_urls, peer) and all(one.id != own.id for one in _ask(setup, own).members)


def _is_unprovable(own: Member) -> bool:
    """Return whether a connection from here to the member's own peer URL says nothing about those of the others."""
    return any(map(is_loopback_alias, url_hosts(own.peer_urls)))


def _ask(setup: MemberSetup, member: Member) -> peers.Probe:
    return peers.ask(setup.peer, member.peer_urls)


def check_peer_urls(setup: MemberSetup, diagnosis: Diagnosis, own: Member, *, has_moved: bool) -> Iterator[Finding]:
    """Check that a running member listens at the peer URL under which it is listed, and could reach the others."""
    if not _is_unreached(setup, own):
        yield from _check_peers(setup, diagnosis)
    elif setup.peer and not has_moved:
        yield _describe_unused(setup, setup.peer, own)


def _describe_unused(setup: MemberSetup, peer: PeerSetup, own: Member) -> Finding:
    listening = f"; etcd listens at {', '.join(peer.listen_urls)}" if peer.listen_urls else ""
    return Finding(
        id="peer-url-unused",
        severity="critical",
        message=f"nothing listens at the peer URL of {own.name}",
        evidence=f"the member list has {', '.join(own.peer_urls)}, which refuses connections{listening}",
        steps=join(
            f"No other member can connect to it. Add this URL to listen-peer-urls in {setup.source}, check how "
            "that setting is spelled, and restart etcd. Or write the right URL into initial-advertise-peer-urls."
        ),
    )


def _is_unreached(setup: MemberSetup, own: Member) -> bool:
    # The loopback address of a member with a network of its own is not that of this process.
    if setup.peer is None or not (setup.peer.listen_urls or any(map(is_remote, own.peer_urls))):
        return False
    if _is_unprovable(own) and not all(map(is_loopback, url_hosts(setup.peer.listen_urls))):
        return False
    return not leads_here(own.peer_urls, setup.peer) and _ask(setup, own).reach == "closed"


def _check_peers(setup: MemberSetup, diagnosis: Diagnosis) -> Iterator[Finding]:
    """Connect to the members that answer clients. Other findings are about those that don't."""
    facts = _find_facts(setup, diagnosis)
    own = next((member for member in diagnosis.members if facts and member.id == facts.member_id), None)
    if own is None:
        return
    answering = {one.member_id for one in diagnosis.endpoints if one.reachable} - {own.id}
    cluster_id = next(one.cluster_id for one in diagnosis.endpoints if one.member_id == own.id)
    others = [
        peers.Peer(host=one.name, urls=one.peer_urls, chains=peers.Chains(), is_running=True, cluster_id=cluster_id)
        for one in diagnosis.members
        if one.id in answering
    ]
    try:
        faults = peers.find_faults(setup, others)
        faults += filter(None, [peers.check_own_chains(setup, own.peer_urls)] if others else ())
    except RecoveryError as error:
        faults = [error.message]
    # Only root and etcd can read the key.
    is_readable = not (setup.peer and setup.peer.tls) or os.access(str(setup.peer.tls.key), os.R_OK)
    if faults and is_readable:
        yield Finding(
            id="peers-would-fail",
            severity="warning",
            message="after a restart, this member could not talk to the others",
            evidence=". ".join(faults),
            steps=join(f"{KEEP_RUNNING} Run this diagnosis on the other members too."),
        )
