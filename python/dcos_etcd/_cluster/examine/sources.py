"""Builds evidence from the answers at the client URLs, and from a data directory."""

import re
from collections.abc import Iterable, Sequence
from dataclasses import replace

from dcos_etcd._base.model import model
from dcos_etcd._cluster.judge.evidence import (
    NOT_ASKED,
    Answer,
    Database,
    Evidence,
    Ids,
    Keys,
    Log,
    Run,
    Seen,
    Settings,
    Unknown,
)
from dcos_etcd._machine.system import is_remote, url_hosts
from dcos_etcd.models import Diagnosis, Member
lazy from dcos_etcd._machine.journal import Recovery
lazy from dcos_etcd.models import DataDefect, DataDirInspection, EndpointFacts, MemberSetup

_MAX_RUNS = 10_000

_LASTING_DEFECTS = ("database-missing", "wal-missing", "wal-behind-database")
"""The defects that a write in progress can't cause."""


@model
class Details:
    """What the core reports about an endpoint, beyond its `EndpointFacts`."""

    members: tuple[Member, ...]
    is_stuck: bool
    keys: Keys | None


@model(kw_only=False)
class Answers:
    """The diagnosis of the core. `details` is by endpoint, and `subjects` has the member id of each finding."""

    diagnosis: Diagnosis
    details: tuple[Details, ...]
    subjects: tuple[str | None, ...]

    def is_private(self, member: Member) -> bool:
        pairs = zip(self.diagnosis.findings, self.subjects, strict=True)
        return any(finding.id == "member-private" and subject == member.id for finding, subject in pairs)


NO_ANSWERS = Answers(
    Diagnosis(header=None, members=(), endpoints=(), findings=(), healthy=False, keys_compared=False), (), ()
)


def from_answers(answers: Answers) -> list[Evidence]:
    """Return a value for each server that answers, and for each other member that one of them lists."""
    listed = {member.id: member for details in reversed(answers.details) for member in details.members}
    found: list[Evidence] = []
    for facts, details in zip(answers.diagnosis.endpoints, answers.details, strict=True):
        if (facts.reachable or facts.denied) and not facts.is_proxy:
            found.append(_from_endpoint(facts, details, listed.get(facts.member_id or "")))
    answering = {one.member_id for one in answers.diagnosis.endpoints if one.reachable or one.denied}
    for member in listed.values():
        if member.id not in answering:
            errors = (one.error for one in answers.diagnosis.endpoints if one.member_id == member.id)
            answer = Unknown(next(errors, None) or "no client URL reaches it")
            found.append(replace(from_list(member), answer=answer, is_private=answers.is_private(member)))
    return found


def from_list(member: Member) -> Evidence:
    return Evidence(host=next(iter(url_hosts(member.peer_urls)), ""), name=member.name, peer_urls=member.peer_urls)


def _from_endpoint(facts: EndpointFacts, details: Details, listed: Member | None) -> Evidence:
    own = next((one for one in details.members if one.id == facts.member_id), listed)
    found = from_list(own or Member(id="", name=facts.endpoint, peer_urls=()))
    ids = to_ids(facts.cluster_id, facts.member_id, details.members, is_live=True)
    return replace(
        found,
        name=facts.name or found.name or facts.endpoint,
        endpoint=facts.endpoint,
        answer=_to_answer(facts, details),
        process="running",
        version=parse_version(facts.version),
        ids=ids,
        revision=NOT_ASKED if facts.revision is None else facts.revision,
        applied=NOT_ASKED if facts.raft_index is None else facts.raft_index,
        keys=details.keys or NOT_ASKED,
    )


def _to_answer(facts: EndpointFacts, details: Details) -> Answer:
    if facts.is_learner and facts.leader != "0":  # it accepts no password
        return "follows"
    if facts.denied:
        return "denies"
    if details.is_stuck:
        return "stuck"
    return "serves" if facts.linearizable and facts.linearizable.healthy else "no-quorum"


def to_ids(cluster: str | None, member: str | None, members: Iterable[Member], *, is_live: bool) -> Ids | Unknown:
    if cluster is None or member is None:
        return Unknown("its ids were not read")
    listed = tuple(members)
    unstarted = tuple(one.id for one in listed if is_live and not one.client_urls and one.id != member)
    return Ids(cluster=cluster, member=member, members=listed, unstarted=unstarted)


def parse_version(text: str | None) -> tuple[int, ...] | Unknown:
    found = re.search(r"(\d+)\.(\d+)\.(\d+)", text or "")
    return tuple(map(int, found.groups())) if found else Unknown("the version of its etcd is unknown")


def from_setup(setup: MemberSetup) -> Evidence:
    return Evidence(
        host=next(iter(url_hosts(setup.peer_urls)), "localhost"),
        name=setup.name,
        peer_urls=setup.peer_urls,
        endpoint=setup.client_url,
        settings=Settings(is_strict=setup.peer is None or setup.peer.is_strict),
    )


def choose_peer_urls(own: Evidence, listed: tuple[str, ...]) -> tuple[str, ...]:
    """Return the peer URLs in a member's settings, or else the `listed` ones, which its data has for its id.

    etcd ignores the setting after its first start, so loopback URLs may only be the defaults. But copied data has the
    URLs of its source.
    """
    are_settings_right = any(map(is_remote, own.peer_urls)) or own.has_foreign_data
    return own.peer_urls if are_settings_right else listed or own.peer_urls


def add_origin(ids: Ids, origin: Recovery | None) -> Ids:
    if origin is None:
        return ids
    return replace(
        ids,
        former=origin.former_ids,
        survivor_revision=origin.revision if origin.survivor else None,
        given_up=tuple(Seen(one.cluster_id, Run(one.first, one.last, one.term, one.mark)) for one in origin.given_up),
    )


def add_data(one: Evidence, data: DataDirInspection | Unknown, origin: Recovery | None = None) -> Evidence:
    """Add the files of a member, and the recovery that has made them. What its etcd has answered comes first."""
    if isinstance(data, Unknown):
        return replace(one, database=data, log=data)
    is_answering = one.answer in ("serves", "stuck", "no-quorum")
    defects = [
        defect for defect in data.defects if defect.code in _LASTING_DEFECTS or not (data.in_use or is_answering)
    ]
    codes = {defect.code for defect in defects}
    database: Database = "whole" if data.total_key is not None else "unchecked"
    if is_answering and (data.database_size is None or "wal-missing" in codes):
        database = "deleted"
    elif data.is_unused or (data.database_size is None and not data.runs):
        database = "none"
    elif data.database_size is None or any(not code.startswith(("wal-", "snap-")) for code in codes):
        database = "damaged"
    ids = one.ids
    if not (isinstance(ids, Ids) and ids.members):
        ids = to_ids(data.cluster_id, data.member_id, data.members_at_start, is_live=False)
    is_current = isinstance(one.revision, int) and (one.answer == "serves" or database == "deleted")
    stored = Unknown("its database can't be read") if data.highest_revision is None else data.highest_revision
    return replace(
        one,
        ids=add_origin(ids, origin) if isinstance(ids, Ids) else ids,
        database=database,
        log=Unknown("its WAL was deleted") if database == "deleted" else _to_log(data, codes, database),
        revision=one.revision if is_current else stored,
        applied=one.applied if is_current or data.applied_index is None else data.applied_index,
        damage=_describe_damage(data, defects),
    )


def _describe_damage(data: DataDirInspection, defects: Sequence[DataDefect]) -> str:
    if data.is_unused:
        return f"{data.data_dir} has only the remains of a first start that failed"
    if not data.exists:
        return f"{data.data_dir}: no such directory"
    return "; ".join(f"{defect.code}: {defect}" for defect in defects[:3])


def _to_log(data: DataDirInspection, defects: set[str], database: Database) -> Log:
    if database == "none":
        return Log()
    # etcd may have begun a new WAL since, so its entries say nothing.
    if (applied := data.applied_index) and not defects.isdisjoint(("wal-missing", "wal-behind-database")):
        write = applied if (data.highest_revision or 0) > 1 else 0
        run = Run(applied, applied, data.applied_term or 0, None)
        return Log(runs=(run,), write=write, committed_write=write, is_whole=False)
    runs = tuple(Run(*run) for run in data.runs[-_MAX_RUNS:])
    # A snapshot from the leader stands for the writes before it.
    received = max((run.first for run in runs if run.mark is None and run is not runs[0]), default=0)
    write, committed = data.last_write_index or 0, data.committed_write_index or 0
    unapplied = max(write - (applied or 0), 0)
    return Log(
        runs=runs,
        write=write if write >= received else 0,
        committed_write=committed if committed >= received else 0,
        is_whole=not any(code.startswith(("wal-", "snap-")) for code in defects),
        stored=data.revision or (data.highest_revision and data.highest_revision - unapplied),
        limit=data.highest_revision,
        samples=() if database == "damaged" else data.samples,
        compact_revision=data.compact_revision,
    )
