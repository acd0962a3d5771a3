"""Decides which answer comes from the etcd of a volume, when its process is not visible."""

from collections.abc import Mapping
from typing import Any

from dcos_etcd import _core
from dcos_etcd._calls.arguments import ClusterAccess
from dcos_etcd._calls.tasks import run_quietly
from dcos_etcd._cluster.examine.sources import Answers, from_answers
from dcos_etcd._cluster.judge.evidence import Evidence, Ids
from dcos_etcd._machine import data_dir
from dcos_etcd._machine.discovery.settings import DEFAULTS, PEER_URLS
from dcos_etcd.models import DataDirInspection, Finding, MemberSetup
from dcos_etcd.models.advice import join
lazy from dcos_etcd._cluster.examine.held import read_keys
lazy from dcos_etcd._cluster.examine.survey import Status


def sort_answers(setup: MemberSetup, data: DataDirInspection, answers: Answers) -> tuple[str | None, list[str]]:
    """Return the endpoint of the etcd that uses the data, and the endpoints of the servers that are unrelated to it."""
    own_url, strangers = None, []
    for server in from_answers(answers):
        if not server.is_running:
            continue
        if _uses(server, setup, data):
            own_url = server.endpoint
        elif server.endpoint == setup.client_url or _is_unrelated(server, setup, data):
            strangers.append(server.endpoint)
    return own_url, strangers


def _uses(server: Evidence, setup: MemberSetup, data: DataDirInspection) -> bool:
    """All servers with etcd's default settings have the same ids, so the data must be in use too."""
    if not data.in_use:
        return False
    if not isinstance(server.ids, Ids) or data.member_id is None:
        return server.endpoint == setup.client_url
    return _has_ids(server, data)


def _has_ids(server: Evidence, data: DataDirInspection) -> bool:
    return isinstance(server.ids, Ids) and (server.ids.cluster, server.ids.member) == (data.cluster_id, data.member_id)


def find_unlocked(
    setup: MemberSetup, data: DataDirInspection, answers: Answers, connection: Mapping[str, Any]
) -> str | None:
    """Return the endpoint of the etcd that uses the data on a file system that hides its lock, as NFS can.

    Besides having its ids, the data must grow meanwhile. Or it is intact, and has the server's last entry and writes.
    """
    server = next((server for server in from_answers(answers) if server.is_running and _has_ids(server, data)), None)
    if server is None or data.end_index is None:
        return None
    access = {**connection, "tls": setup.tls}
    status = run_quietly(Status, _core.request_status(access=ClusterAccess(server.endpoint, **access)))
    is_current = data.ok and status.applied_index == data.end_index
    is_equal = is_current and read_keys(data, [server.endpoint], access).is_held
    later = data_dir.inspect(setup.data_dir, setup.wal_dir, check_pages=is_equal)
    has_grown = later is not None and (later.end_index or 0) > data.end_index
    return server.endpoint if has_grown or (is_equal and later is not None and later.ok) else None


def _is_unrelated(server: Evidence, setup: MemberSetup, data: DataDirInspection) -> bool:
    """A cluster that was restored has another id, but the same addresses."""
    if not (isinstance(server.ids, Ids) and server.ids.members and data.members_at_start):
        return False
    known = {url for member in data.members_at_start for url in member.peer_urls}
    known.update(setup.peer_urls, setup.peer.initial_urls if setup.peer else ())
    listed = {url for member in server.ids.members for url in member.peer_urls} - {DEFAULTS[PEER_URLS]}
    return not listed or (server.ids.cluster != data.cluster_id and known.isdisjoint(listed))


def describe_stranger(setup: MemberSetup, endpoint: str) -> Finding:
    return Finding(
        id="other-etcd-answers",
        severity="warning",
        endpoint=endpoint,
        message=f"the etcd at {endpoint} does not use {setup.data_dir}, so its answer was ignored",
        evidence="its ids are not those of the data, or the data is neither locked nor as new as its own",
        steps=join("If you meant this etcd, name its data directory. Never start a second etcd on a copy of its data."),
    )
