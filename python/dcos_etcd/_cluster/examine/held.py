"""Reads the keys of a member's data directory, and looks for its last writes in a cluster that serves.

This needs no agent on the other members. It can show that they have the writes, but never that they lack them.
"""

import sys
import warnings
from collections.abc import Mapping, Sequence
from contextlib import suppress
from typing import Any, NamedTuple

from dcos_etcd import _core
from dcos_etcd._calls.arguments import ClusterAccess, core_path, encode_prefixes, read_identities
from dcos_etcd._calls.tasks import StartableTask, run_quietly, run_raw
from dcos_etcd._cluster.judge.evidence import NOT_ASKED, Unknown
from dcos_etcd._commands import read
from dcos_etcd.exceptions import EtcdError, SnapshotError, SnapshotWarning, UnsupportedStorageVersionError
from dcos_etcd.models import Entry, HashKv, KeyDifference
from dcos_etcd.models._convert import build_model
lazy from dcos_etcd.models import DataDirInspection

_MAX_VERSIONS, _MAX_KEYS = 10_000, 200


class Reading(NamedTuple):
    """`damage` is why the keys can't be trusted. `is_read` is false if they could not be read for another reason."""

    is_read: bool
    damage: str | None = None
    is_held: bool = False
    key_count: int | Unknown = NOT_ASKED
    hash: HashKv | Unknown = NOT_ASKED


def read_keys(
    data: DataDirInspection,
    endpoints: Sequence[str],
    access: Mapping[str, Any],
    opened: _core.SnapshotReader | None = None,
) -> Reading:
    """Open the data as `recover` would, which compares the database with the WAL, unless it is `opened` already."""

    def summarize(snapshot: read.Snapshot) -> Reading:
        key_hash, count = run_raw(snapshot._core.stored_keys())
        key_space = HashKv(hash=key_hash, revision=snapshot.revision, compact_revision=snapshot.compact_revision)
        is_held = bool(endpoints) and not data.in_use and _is_held(snapshot, endpoints, access)
        return Reading(is_read=True, is_held=is_held, key_count=count, hash=key_space)

    if opened is not None:
        with suppress(EtcdError, OSError):  # etcd has started since, so a copy is needed
            return summarize(read.Snapshot(opened, str(data.data_dir)))
    database = data.data_dir / "member/snap/db"
    try:
        written = database.stat().st_mtime_ns
        try:
            with warnings.catch_warnings():
                warnings.simplefilter("ignore", SnapshotWarning)
                if data.in_use:
                    # Only damage counts here. `verify` would also fail at a doubt, such as an alarm.
                    path, no_keys = core_path(data.data_dir), read_identities(None)
                    run_raw(_core.verify_snapshot(path, identities=no_keys, skip_hash_check=True))
                with read.open(data.data_dir) as snapshot:
                    return summarize(snapshot)
        except UnsupportedStorageVersionError:
            raise
        except SnapshotError as error:
            is_quiet = database.stat().st_mtime_ns == written
            return Reading(is_read=is_quiet, damage=error.message if is_quiet else None)
    except EtcdError, OSError:
        return Reading(is_read=False)


def _is_held(snapshot: read.Snapshot, endpoints: Sequence[str], access: Mapping[str, Any]) -> bool:
    """Go back through the changes, up to one that the cluster has. It must have changed the other keys again."""
    versions = run_quietly(tuple[Entry, ...], snapshot._core.last_versions(_MAX_VERSIONS))
    newest = {entry.key: entry for entry in versions if entry.key}
    changes = sorted(newest.values(), key=lambda entry: entry.mod_revision, reverse=True)[:_MAX_KEYS]
    if not changes:
        return True
    try:
        different = _find_different(snapshot, ClusterAccess(endpoints, **access), {one.key for one in changes})
    except EtcdError, OSError:
        return False
    for change in changes:
        if change.key not in different and not change.deleted:
            return True
        if change.key in different and getattr(different[change.key], "mod_revision", 0) <= snapshot.revision:
            return False
    return False


def _find_different(snapshot: read.Snapshot, cluster: ClusterAccess, keys: set[bytes]) -> dict[bytes, Entry | None]:
    """Return the cluster's entry for each of the keys that differs.

    The command `compare` starts agents for containers, so the code of an agent calls the core instead.
    """
    different: dict[bytes, Entry | None] = {}

    def note(batch: _core.Differences) -> None:
        differences = (build_model(KeyDifference, fields) for fields in batch.to_list())
        different.update((difference.key, difference.b) for difference in differences if difference.key in keys)

    task = _core.compare_key_spaces(
        snapshot._core,
        cluster,
        prefixes=encode_prefixes(keys),
        given_prefixes=[],
        accept=[],
        revision_a=snapshot.revision,
        revision_b=None,
        with_values=False,
        with_metadata=False,
        ignore_rewritten=False,
        max_differences=sys.maxsize,
    )
    StartableTask(task, lambda _: None, handlers={"found": note}).run()
    return different
