"""Finds out whether a namespace is whole at a moment, and else when it last was."""

from datetime import timedelta

from dcos_etcd import _core
from dcos_etcd._base.output.formats import escape_line, format_time
from dcos_etcd._calls.tasks import run_raw
from dcos_etcd.exceptions import IncompleteManifestsError, ObjectNotFoundError
from dcos_etcd.kubernetes._errors import deletion_hint, with_hints
from dcos_etcd.kubernetes._field import Field
lazy from dcos_etcd.kubernetes._store import Store


def _key(store: Store, name: str) -> bytes:
    return store.key(store.resource("namespaces"), None, name)


def _find_last_whole(store: Store, name: str) -> int | None:
    """Return the revision before the last deletion of a namespace began, or `None` if etcd has compacted it."""
    key = _key(store, name)
    versions = store.snapshot.history(key)
    if not versions:
        return None
    task = _core.revision_before_deletion(store.snapshot._core, key, versions[-1].mod_revision - 1, store.decoder)
    return run_raw(task) or None


def check(store: Store, name: str) -> IncompleteManifestsError | None:
    """Return an error if the deletion of a namespace had begun, so that any of its objects can be missing.

    Raises:
        ObjectNotFoundError: The namespace does not exist.
        ObjectDecodeError: The namespace can't be decrypted.
    """
    entry = store.snapshot.get(_key(store, name))
    if entry is None:
        raise _not_found(store, name)
    deletion = Field(store.decode(entry).to_dict())["metadata.deletionTimestamp"]
    if not deletion:
        return None
    revision = _find_last_whole(store, name)
    message = (
        f"namespace {name} was already being deleted at revision {store.revision}, so objects may be missing; "
        f"its deletion began at {deletion.text}" + (f", after revision {revision}" if revision else "")
    )
    error = IncompleteManifestsError(escape_line(message), revision=revision)
    if revision:
        return with_hints(
            error, f"open it with revision={revision}", f"choose the point in time with --revision {revision}"
        )
    # The time is rounded down, and comes from the clock of the API server.
    time = format_time(deletion.time - timedelta(seconds=1)) if deletion.time else "TIME"
    return with_hints(
        error,
        f'open an older backup, or a repository with at="{time}"; allow_incomplete=True returns what is left',
        f"use an older backup, or a repository with --at {time}; --allow-incomplete prints what is left",
    )


def _not_found(store: Store, name: str) -> ObjectNotFoundError:
    message = f"namespace {name} does not exist at revision {store.revision}"
    if revision := _find_last_whole(store, name):
        error = ObjectNotFoundError(escape_line(f"{message}; its deletion began after revision {revision}"))
        return with_hints(
            error, f"open it with revision={revision}", f"choose the point in time with --revision {revision}"
        )
    prefix = f"{store.etcd_prefix.rstrip('/')}/namespaces/"
    return with_hints(
        ObjectNotFoundError(escape_line(message)),
        f'cluster.list("namespaces") lists the namespaces, and dcos_etcd.log(path, prefix={prefix!r}) their changes',
        deletion_hint(_key(store, name)),
    )
