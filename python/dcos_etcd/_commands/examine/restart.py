"""Finds what would break the next start of a member that works now. The plan of `recover` makes the same checks."""

from __future__ import annotations

import os
import tempfile
import time
from contextlib import suppress
from datetime import datetime, timezone
from typing import TYPE_CHECKING

from dcos_etcd import _core
from dcos_etcd._base.output.commands import PROGRAM, Command, Need
from dcos_etcd._commands.examine.causes import check_space
from dcos_etcd._commands.recover import peers
from dcos_etcd._machine.discovery.access import leads_here
from dcos_etcd.exceptions import RecoveryError
from dcos_etcd.models import Finding

if TYPE_CHECKING:
    from collections.abc import Iterator

    from dcos_etcd.models import Diagnosis, Member, MemberSetup

_NOTICE = 30 * 24 * 3600
"""Seconds before the end of a certificate from which on it is reported."""

_SLOW_SYNC = 0.25
"""Seconds that each of three syncs must exceed. etcd needs 0.01."""

_KEEP_RUNNING = "Do not restart etcd before this is repaired."


def check(setup: MemberSetup, diagnosis: Diagnosis) -> Iterator[Finding]:
    """Check the member that answers at the client URL of `setup`."""
    facts = next((one for one in diagnosis.endpoints if one.given and one.endpoint == setup.client_url), None)
    own = next((one for one in diagnosis.members if facts and one.id == facts.member_id), None)
    yield from check_certificates(setup)
    yield from filter(None, [check_space(setup, (facts and facts.db_size) or 1), _check_sync(setup)])
    if setup.peer is not None and setup.peer.forces_new_cluster:
        yield describe_forcing(setup, is_alone=len(diagnosis.members) == 1)
    with suppress(OSError):
        if setup.data_dir.is_dir() and not (database := setup.data_dir / "member/snap/db").exists():
            yield _describe_deleted(setup, f"{database}: no such file", is_alone=len(diagnosis.members) == 1)
    if own is not None:
        yield from _check_peers(setup, diagnosis, own)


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
        evidence = f"{path} is valid until {datetime.fromtimestamp(end, timezone.utc):%Y-%m-%dT%H:%M:%SZ}"
        renew = "Renew it, and check the other members. etcd reads a new CA only at its start."
        if end < time.time():
            yield Finding(
                id="certificate-expired",
                severity="critical",
                message="a certificate of this member has expired, so no new connection works with it",
                evidence=evidence,
                advice=f"{_KEEP_RUNNING} {renew}",
            )
        else:
            message = "a certificate of this member expires within 30 days"
            yield Finding(
                id="certificate-expires", severity="warning", message=message, evidence=evidence, advice=renew
            )


def describe_forcing(setup: MemberSetup, *, is_alone: bool) -> Finding:
    return Finding(
        id="force-new-cluster",
        severity="warning" if is_alone else "critical",
        message="etcd on this machine drops all other members at each start",
        evidence=f"{setup.source} has force-new-cluster",
        advice=f"{_KEEP_RUNNING} Remove this setting.",
    )


def describe_move(setup: MemberSetup, own: Member, repair: str) -> Finding | None:
    """Report a member whose listed peer URLs lead elsewhere, while those in its settings lead to this machine."""
    peer = setup.peer
    if peer is None or not leads_here(setup.peer_urls, peer) or set(own.peer_urls) & set(setup.peer_urls):
        return None
    # An address that is translated, or a name for it, leads here too.
    if leads_here(own.peer_urls, peer) or any(one.id == own.id for one in peers.probe(peer, own.peer_urls).members):
        return None
    return Finding(
        id="address-changed",
        severity="critical",
        message="this member has a new address, and the cluster lists the old one",
        evidence=f"the list has {', '.join(own.peer_urls)}, and {setup.source} has {', '.join(setup.peer_urls)}",
        advice=repair,
    )


def advise_update(setup: MemberSetup, own: Member) -> str:
    urls = f"--peer-urls={','.join(setup.peer_urls)}"
    update = Command("etcdctl", "member", "update", own.id, urls, Need.ENDPOINTS, Need.LOGIN)
    return f"Correct the list. The member keeps its data:\n  {update}"


def _check_peers(setup: MemberSetup, diagnosis: Diagnosis, own: Member) -> Iterator[Finding]:
    """Connect to the members that answer clients. Other findings are about those that don't."""
    if len(diagnosis.members) > 1 and (moved := describe_move(setup, own, advise_update(setup, own))):
        yield moved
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
            advice=f"{_KEEP_RUNNING} Run this diagnosis on the other members too.",
        )


def _describe_deleted(setup: MemberSetup, evidence: str, *, is_alone: bool) -> Finding:
    name = f"/root/etcd-rescue-{_core.now_stamp()}.tar.zst"
    save = Command(PROGRAM, "backup", name, Need.CLUSTER)
    restore = Command(PROGRAM, "recover", name, Need.MEMBERS)
    recover = (
        "etcd 3.4 can't send a backup now; there, first copy the file back from /proc/PID/fd. Stop the clients, and "
        f"save the keys:\n  {save}\nThen restore them:\n  {restore}"
    )
    replace = f"Give it the data of the others:\n  {Command(PROGRAM, 'replace-member', setup.name, Need.MEMBERS)}"
    return Finding(
        id="database-deleted",
        severity="critical",
        message="the database of this member was deleted, and is lost when etcd stops",
        evidence=evidence,
        advice=f"Do not restart etcd. {recover if is_alone else replace}\nThis only prints a plan until you add --yes.",
    )


def _check_sync(setup: MemberSetup) -> Finding | None:
    """Sync a file that has no name. One fast sync is enough."""
    times: list[float] = []
    try:
        with tempfile.TemporaryFile(dir=setup.data_dir, buffering=0) as file:
            while len(times) < 3 and min(times, default=_SLOW_SYNC) >= _SLOW_SYNC:  # noqa: PLR2004
                file.write(bytes(512))
                started = time.monotonic()
                os.fdatasync(file.fileno())
                times.append(time.monotonic() - started)
    except OSError:
        return None
    if min(times) < _SLOW_SYNC:
        return None
    return Finding(
        id="disk-slow",
        severity="warning",
        message="the disk of etcd on this machine is slow, which causes timeouts and elections",
        evidence=f"the fastest of three syncs in {setup.data_dir} took {min(times):.2f} s; etcd needs 0.01 s",
        advice="Give etcd a faster disk, or one that no other program keeps busy.",
    )
