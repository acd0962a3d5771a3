"""Finds out whether the members have continued the timeline of a backup.

Ids and revisions can't show this. A cluster that is wiped gets the same ids again, and soon passes the revision of its
backup. But a stored version of a key never changes, so the versions up to that revision must be those of the backup.
"""

import hashlib
import warnings
from collections.abc import Mapping
from contextlib import suppress
from dataclasses import replace
from pathlib import Path

from dcos_etcd._calls.tasks import run_quietly, run_raw
from dcos_etcd._cluster.recover import calls, identity
from dcos_etcd._cluster.recover.export import ChosenData
from dcos_etcd._commands import read
from dcos_etcd._commands.view import SnapshotAtRevision
from dcos_etcd._machine.journal import Recovery
from dcos_etcd._machine.member_files import open_view
from dcos_etcd.exceptions import EtcdError, SnapshotWarning
from dcos_etcd.models import Entry, MemberSetup
lazy from dcos_etcd._cluster.examine.survey import Survey
lazy from dcos_etcd._cluster.fleet.hosts import Fleet, Host
lazy from dcos_etcd._cluster.recover.planning import Draft

_COMPARED_KEYS = 50


def check_timeline(fleet: Fleet, draft: Draft) -> Recovery:
    """Return the recovery of a draft, which counts lost revisions only where the keys show one timeline."""
    recovery = draft.recovery
    if recovery.survivor is not None:
        return recovery
    has_past = _compare_members(fleet, draft.surveys, draft.data)
    targets = tuple(
        replace(target, base=None) if has_past.get(target.host) is False else target for target in recovery.members
    )
    unproven = tuple(target.name for target in targets if has_past.get(target.host, True) is None)
    return replace(recovery, members=targets, uncompared=recovery.uncompared or unproven)


def _compare_members(fleet: Fleet, surveys: Mapping[str, Survey], data: ChosenData) -> dict[str, bool | None]:
    """Return whether each member that has the backup's ids and revision has its past too. `None` is unknown."""
    export = data.export
    hosts = [
        host
        for host, survey in surveys.items()
        if identity.is_from(export, survey.cluster_id, survey.member_ids)
        if 1 < export.revision <= (survey.revision or 0)
    ]

    def ask(host: Host) -> calls.Past | None:
        return host.call(calls.past, setup=surveys[host.name].setup, revision=export.revision)

    # Data that can't be read must not stop the plan: it may be the reason for the recovery.
    pasts, _ = fleet.attempt(hosts, ask)
    found: dict[str, bool | None] = {}
    if any(pasts.values()):
        with suppress(EtcdError, OSError), data.open() as backup:
            # An archive answers only its first lookups without an index of all keys, and most members agree.
            verdicts = {past: matches(past, backup, export.key_count) for past in set(pasts.values()) if past}
            found = {host: verdicts[past] for host, past in pasts.items() if past}
    # One corrupt member is no reason to doubt what the other members of its cluster show.
    shown = {host: is_same for host, is_same in found.items() if is_same is not None}
    assumed = all(shown.values()) if shown else None
    return {host: shown.get(host, assumed) for host in hosts}


def matches(past: calls.Past, backup: SnapshotAtRevision, key_count: int | None = None) -> bool | None:
    """Return whether a backup has the past of a member, or `None` if a compaction has left nothing to compare."""
    if past.count is None and not past.digests:
        return None
    has_entries = all(_digest(backup.get(bytes.fromhex(key))) == digest for key, digest in past.digests)
    return has_entries and (past.count is None or past.count == (key_count or len(backup)))


def read_member(setup: MemberSetup, revision: int) -> calls.Past | None:
    """Read the database in place. A copy with the WAL is made only if the database lags or changes meanwhile."""
    with suppress(EtcdError, OSError):
        if past := read_past(setup.data_dir / "member/snap/db", revision):
            return past
    with suppress(EtcdError, OSError), open_view(setup.data_dir, setup.wal_dir) as view:
        return read_past(view.path, revision)
    return None


def read_past(path: Path, revision: int) -> calls.Past | None:
    with warnings.catch_warnings():
        warnings.simplefilter("ignore", SnapshotWarning)
        with read.open(path) as snapshot:
            return find_past(snapshot, revision)


def find_past(snapshot: read.Snapshot, revision: int) -> calls.Past | None:
    """Return `None` if the data has not reached the revision."""
    if snapshot.revision < revision:
        return None
    last = run_quietly(tuple[Entry, ...], snapshot._core.last_written(_COMPARED_KEYS, up_to=revision))
    return calls.Past(
        digests=tuple((entry.key.hex(), _digest(entry)) for entry in last),
        count=run_raw(snapshot._core.count_keys_at(revision)) if revision >= snapshot.compact_revision else None,
    )


def _digest(entry: Entry | None) -> str:
    if entry is None:
        return ""
    numbers = f"{entry.create_revision} {entry.mod_revision} {entry.version} "
    return hashlib.sha256(numbers.encode() + entry.value).hexdigest()
