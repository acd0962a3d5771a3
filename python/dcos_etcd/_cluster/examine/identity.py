"""Decides which answer comes from the etcd of a volume, when its process is not visible."""

from __future__ import annotations

from dcos_etcd._cluster.examine.sources import Answers, from_answers
from dcos_etcd._cluster.judge.evidence import Evidence, Ids
from dcos_etcd._machine.discovery.settings import DEFAULTS, PEER_URLS
from dcos_etcd.models import DataDirInspection, Finding, MemberSetup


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
    return (server.ids.cluster, server.ids.member) == (data.cluster_id, data.member_id)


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
        evidence="its ids are not those of the data, or no process has the data open",
        advice="If you meant this etcd, name its data directory. Never start a second etcd on a copy of its data.",
    )
