"""Finds out whether a namespace is whole at a moment, and else when it last was."""

from __future__ import annotations

from datetime import timedelta
from typing import TYPE_CHECKING

from dcos_etcd._base.output.commands import quote
from dcos_etcd._base.output.formats import escape_line, format_time
from dcos_etcd.exceptions import IncompleteManifestsError, ObjectDecodeError, ObjectNotFoundError
from dcos_etcd.kubernetes._errors import SOURCE, with_hints
from dcos_etcd.kubernetes._field import Field

if TYPE_CHECKING:
    from dcos_etcd.kubernetes._cluster import Cluster


def _key(cluster: Cluster, name: str) -> bytes:
    return cluster._key(cluster.resource("namespaces"), None, name)


def _find_last_whole(cluster: Cluster, name: str) -> int | None:
    """Return the revision before the last deletion of a namespace began, or `None` if etcd has compacted it."""
    began = None
    for entry in reversed(cluster._snapshot.history(_key(cluster, name))):
        try:
            is_whole = entry.version and not Field(cluster._decode(entry).to_dict())["metadata.deletionTimestamp"]
        except ObjectDecodeError:
            return None
        if is_whole:
            return began and began - 1
        began = entry.mod_revision
    return None


def check(cluster: Cluster, name: str) -> IncompleteManifestsError | None:
    """Return an error if the deletion of a namespace had begun, so that any of its objects can be missing.

    Raises:
        ObjectNotFoundError: The namespace does not exist.
        ObjectDecodeError: The namespace can't be decrypted.
    """
    entry = cluster._snapshot.get(_key(cluster, name))
    if entry is None:
        raise _not_found(cluster, name)
    deletion = Field(cluster._decode(entry).to_dict())["metadata.deletionTimestamp"]
    if not deletion:
        return None
    revision = _find_last_whole(cluster, name)
    message = (
        f"namespace {name} was already being deleted at revision {cluster.revision}, so objects may be missing; "
        f"its deletion began at {deletion.text}" + (f", after revision {revision}" if revision else "")
    )
    error = IncompleteManifestsError(escape_line(message), revision=revision)
    if revision:
        return with_hints(error, f"open it with revision={revision}", f"choose the moment with --revision {revision}")
    # The time is rounded down, and comes from the clock of the API server.
    time = format_time(deletion.time - timedelta(seconds=1)) if deletion.time else "TIME"
    return with_hints(
        error,
        f'open an older backup, or a repository with at="{time}"; allow_incomplete=True returns what is left',
        f"use an older backup, or a repository with --at {time}; --allow-incomplete prints what is left",
    )


def _not_found(cluster: Cluster, name: str) -> ObjectNotFoundError:
    message = f"namespace {name} does not exist at revision {cluster.revision}"
    if revision := _find_last_whole(cluster, name):
        error = ObjectNotFoundError(escape_line(f"{message}; its deletion began after revision {revision}"))
        return with_hints(error, f"open it with revision={revision}", f"choose the moment with --revision {revision}")
    prefix = f"{cluster.etcd_prefix.rstrip('/')}/namespaces/"
    return with_hints(
        ObjectNotFoundError(escape_line(message)),
        f'cluster.list("namespaces") lists the namespaces, and dcos_etcd.log(path, prefix={prefix!r}) their changes',
        f"if it was deleted, this shows when: dcos-etcdctl log {SOURCE} --deleted --prefix {quote(prefix + name)}",
    )
