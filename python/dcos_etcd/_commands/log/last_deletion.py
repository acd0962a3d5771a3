"""Writes the command of `ChangeLog.undo`, which `log --quiet` prints.

Scripts run this command unseen, and expect it to write only keys that were deleted.
"""

from dataclasses import replace
from typing import TYPE_CHECKING

from dcos_etcd._commands.log import keys
from dcos_etcd._commands.log.mistakes import choose_keys, choose_objects
from dcos_etcd._commands.log.request import Request
from dcos_etcd.models import ChangeGroup

if TYPE_CHECKING:
    from dcos_etcd._core_types import Found, FoundGroup, Log


def undo_last_deletion(log: Log, groups: tuple[ChangeGroup, ...], request: Request) -> str | None:
    """Return the command for the deletion that ends last."""
    pairs = zip(log["groups"], groups, strict=True)
    deletions = [(found, group) for found, group in pairs if group.undo or (group.note and group.deleted)]
    if not deletions:
        return None
    found, group = max(deletions, key=lambda pair: (pair[0]["ended_at"] or 0, pair[0]["last_revision"]))
    undo_operation = _undo_objects if found["subject"] else _undo_keys
    return undo_operation(found, log, replace(request, only_deleted=True)) or group.undo


def _undo_keys(deletion: FoundGroup, log: Log, request: Request) -> str | None:
    for operation in log["operations"]:
        is_same_folder = keys.top_folder(operation["prefix"]) == keys.top_folder(deletion["prefix"])
        if not (is_same_folder and _can_undo(operation, deletion)):
            continue
        if any(key.is_changed and key.is_deleted for key in keys.read_members(operation["members"])):
            return request.revert(choose_keys(operation, request), operation)
    return None


def _undo_objects(deletion: FoundGroup, log: Log, request: Request) -> str | None:
    """A group has only one kind of objects, so the command is that of all deletions of the operation."""
    for mistake in reversed(log["mistakes"]):
        objects = mistake["objects"]
        is_deletion = objects["dropped"] or (objects["sort"] == "deleted" and not objects["is_replacement"])
        if is_deletion and _can_undo(mistake, deletion):
            return request.revert(choose_objects(mistake, log["subjects"], request), mistake, "--yes")
    return None


def _can_undo(operation: Found, deletion: Found) -> bool:
    """Return whether an operation has a command, and includes the end of a deletion."""
    has_revision = operation["first_revision"] <= deletion["last_revision"] <= operation["last_revision"]
    # After a restore, revisions repeat.
    has_time = (operation["started_at"] or 0) <= (deletion["ended_at"] or 0) <= (operation["ended_at"] or 0)
    return has_revision and has_time and operation["obstacle"] is None
