"""Describes each mistake, and writes the `revert` command that undoes it."""

from collections.abc import Iterator
from typing import TYPE_CHECKING, Any, NamedTuple

from dcos_etcd._base.output.formats import escape_line, format_large_count, list_some
from dcos_etcd._base.output.options import option
from dcos_etcd._calls.arguments import is_repository
from dcos_etcd._commands.log import keys, objects
from dcos_etcd._commands.log.request import Request, to_time
from dcos_etcd.models import Mistake

if TYPE_CHECKING:
    from dcos_etcd._core_types import (
        Found,
        FoundMistake,
        FoundOperation,
        Log,
        MistakeObjects,
        ObjectName,
        Subject,
        Teardown,
    )

_UNDATED = "the times of these changes are unknown, so they can be unrelated"
_MAX_LISTED = 5
_MAX_NAMED = 3
_MAX_OBJECTS = 10
"""A larger mistake is chosen by its kinds, if that is exact."""


class Entries(NamedTuple):
    """The fields of `ChangeLog` with these names."""

    operations: tuple[Mistake, ...]
    hidden_operations: int
    hidden_mistakes: int


def build_entries(log: Log, request: Request) -> Entries:
    plain = [_of_keys(found, request) for found in log["operations"]]
    # A revision that deletes several objects was not written by an API server, and counts as plain keys.
    bulk = {(found["first_revision"], found["last_revision"]) for found in log["operations"]}
    of_objects = [
        _of_objects(found, log["subjects"], request)
        for found in log["mistakes"]
        if (found["first_revision"], found["last_revision"]) not in bulk
    ]
    operations = sorted([*plain, *of_objects], key=_order)
    overwrites, deletions = log["hidden_operations"]
    return Entries(tuple(operations), log["hidden"] + deletions + overwrites, log["hidden"] + deletions)


def _order(entry: Mistake) -> tuple[bool, float, int]:
    """The entries that only delete come last, where scripts look for the newest one."""
    return (
        not (entry.changed or entry.created),
        entry.started_at.timestamp() if entry.started_at else 0,
        entry.last_revision,
    )


def choose_keys(found: FoundOperation, request: Request) -> dict[str, Any]:
    """Return the arguments of `plan_revert` that undo an operation on plain keys."""
    choice = {
        "deleted": not found["has_writes"],
        "prefix": found["prefixes"] or None,
        "exact_key": found["keys"] or None,
    }
    if request.only_deleted and found["changed"]:
        deleted = [member for member in keys.read_members(found["members"]) if member.is_deleted]
        # With its last value, a key that was changed and then deleted would come back half deleted.
        if len(deleted) == found["deleted"] and any(member.is_changed for member in deleted):
            choice |= {"prefix": None, "exact_key": [member.key for member in deleted]}
        else:
            choice["deleted"] = True
    return request.choose(found["first_revision"], found, **choice)


def choose_objects(found: FoundMistake, subjects: list[Subject], request: Request) -> dict[str, Any]:
    """Return the arguments of `plan_revert` that undo an operation on Kubernetes objects."""
    mistake = found["objects"]
    sort, namespaces = mistake["sort"], mistake["namespaces"]
    choice = {
        "deleted": sort == "deleted" and not mistake["is_replacement"],
        "delete_created": deletes_created(mistake),
    }
    narrowed = _narrow(mistake, subjects) or {}
    if request.only_deleted and _outlives_deletions(mistake):
        has_steps = mistake["is_replacement"] or not set(mistake["changed"]).isdisjoint(mistake["dropped"])
        choice = {"deleted": not (has_steps and mistake["is_named"]), "delete_created": False}
        if not choice["deleted"]:
            narrowed = {
                "object": sorted(
                    objects.format_found(name, subjects) for name in {*mistake["dropped"], *mistake["pending"]}
                )
            }
    place = objects.choose(namespaces[0] if len(namespaces) == 1 else None, mistake["root"], request)
    return request.choose(found["first_revision"], found, **choice, **narrowed, **place)


def _outlives_deletions(mistake: MistakeObjects) -> bool:
    """Whether the command for the whole operation can write an object that was not deleted."""
    is_all_deleted = mistake["is_named"] and set(mistake["changed"]) <= set(mistake["dropped"])
    return mistake["sort"] != "deleted" and (deletes_created(mistake) or not is_all_deleted)


def deletes_created(mistake: MistakeObjects) -> bool:
    """Return whether the command for an operation deletes the objects that the operation has created."""
    return mistake["sort"] == "created" or mistake["is_release"]


def _of_keys(found: FoundOperation, request: Request) -> Mistake:
    notes = []
    if found["is_crowded"]:
        notes.append("other keys changed there at the same time and would be undone too, so read its plan")
    if found["is_late"] and found["has_writes"] and found["first_revision"] < found["last_revision"]:
        notes.append(_UNDATED)
    notes += _doubt(found)
    if found["is_burst"]:
        notes.append("it was overwritten many times, so this can also be a heartbeat that has stopped")
    members = keys.read_members(found["members"])
    counts = {"changed": found["changed"], "deleted": found["deleted"]}
    if request.only_deleted and found["changed"]:
        members, counts["changed"] = [member for member in members if member.is_deleted] or members, 0
        notes.append(_describe_rest())
    elif found["deleted"] and any(member.is_changed for member in members):
        notes.append("it also undoes the overwrites, so add --deleted if those were intended")
    summary = keys.summarize(members, counts, found["prefix"])
    note = found["obstacle"] or "; ".join(notes) or None
    # Programs undo each of `ChangeLog.mistakes` without asking, and most overwrites of plain keys are meant.
    is_suspect = bool(found["deleted"] or found["is_among_heartbeats"])
    return _build(
        found, choose_keys(found, request), request, summary=summary, **counts, note=note, _is_suspect=is_suspect
    )


def _of_objects(found: FoundMistake, subjects: list[Subject], request: Request) -> Mistake:
    mistake = found["objects"]
    teardowns = [(subjects[tag], teardown) for tag in mistake["teardowns"] if (teardown := subjects[tag]["teardown"])]
    disks = _list_disks(mistake["pending"], subjects)
    if disks and found["obstacle"] and not teardowns and not is_repository(request.path):
        return _of_disks(found, disks, subjects, request)
    counts = {"deleted": 0, "changed": 0, mistake["sort"]: sum(mistake["counts"].values())}
    counts["deleted"] += sum(mistake["dropped_counts"].values())
    counts["deleted"] += sum(teardown["objects"] + teardown["is_finished"] for _, teardown in teardowns)
    notes = [found["obstacle"]] if found["obstacle"] else [*_warn(mistake["pending"], teardowns, subjects, request)]
    if request.only_deleted and _outlives_deletions(mistake):
        notes.append(_describe_rest())
    elif mistake["is_release"]:
        notes.append("it also deletes what this upgrade of Helm has created")
    notes += [] if len(teardowns) == 1 else _doubt(found)
    notes += ["other clients wrote at the same time, so read its plan"] * (_narrow(mistake, subjects) is None)
    return _build(
        found,
        choose_objects(found, subjects, request),
        request,
        summary=escape_line("; ".join(_summarize(mistake, teardowns, subjects))),
        **counts,
        manager=None if mistake["sort"] == "deleted" else mistake["author"],
        note=escape_line("; ".join(notes)) or None,
    )


def _list_disks(names: list[ObjectName], subjects: list[Subject]) -> list[ObjectName]:
    return [name for name in names if subjects[name[0]]["kind"] in ("PersistentVolumeClaim", "PersistentVolume")]


def _of_disks(found: FoundMistake, disks: list[ObjectName], subjects: list[Subject], request: Request) -> Mistake:
    """Describe the volumes and claims whose deletion began before the compaction. Their rescue needs no history."""
    mistake = found["objects"]
    arguments = request.choose(found["first_revision"], found, deleted=False) | {
        "revisions": None,
        "object": sorted(objects.format_found(name, subjects) for name in disks),
        **objects.choose(None, mistake["root"], request),
    }
    notes = [*_warn(disks, [], subjects, request)]
    if mistake["counts"] or len(disks) < len(mistake["pending"]):
        notes.append(f"it rescues only PVCs and volumes, because {found['obstacle']}")
    return _build(
        {**found, "obstacle": None},
        arguments,
        request,
        summary=escape_line("; ".join(_summarize(mistake, [], subjects))),
        deleted=sum(mistake["counts"].values()),
        changed=0,
        note=escape_line("; ".join(notes)),
    )


def _doubt(found: Found) -> list[str]:
    return [_UNDATED] * (found["started_at"] is None and found["first_revision"] < found["last_revision"])


def _describe_rest() -> str:
    return f"it restores only what was deleted; without {option('deleted')}, the log has the other changes too"


def _build(
    found: FoundMistake | FoundOperation,
    arguments: dict[str, Any],
    request: Request,
    **fields: Any,  # noqa: ANN401 - those of Mistake
) -> Mistake:
    is_possible = found["obstacle"] is None
    return Mistake(
        **fields,
        started_at=to_time(found["started_at"]),
        first_revision=found["first_revision"],
        last_revision=found["last_revision"],
        revert=request.revert(arguments, found) if is_possible else None,
        taken_back_at=to_time(found["taken_back"] and found["taken_back"] * 1000),
        **request.date(found),
        _arguments=arguments if is_possible else None,
    )


def _narrow(mistake: MistakeObjects, subjects: list[Subject]) -> dict[str, Any] | None:
    """Return the arguments that leave out what others have written in the same revisions, or `None` if none do."""
    if not mistake["crowd"]:
        return {}
    names = sorted({*mistake["names"], *mistake["pending"], *mistake["extras"]}, key=str)
    tags = {*mistake["counts"], *mistake["dropped_counts"], *(tag for tag, _, _ in names)}
    has_content = any(subjects[tag]["kind"] in ("Namespace", "CustomResourceDefinition") for tag in tags)
    if len(names) > _MAX_OBJECTS and not has_content and tags.isdisjoint(mistake["crowd"]):
        return {"kind": ",".join(sorted(objects.name_resource(subjects[tag]) for tag in tags))}
    words = sorted(objects.format_found(name, subjects) for name in names)
    return {"object": words} if mistake["is_named"] else None


def _summarize(
    mistake: MistakeObjects, teardowns: list[tuple[Subject, Teardown]], subjects: list[Subject]
) -> Iterator[str]:
    deleted = "deleted and created again" if mistake["is_replacement"] else "deleted"
    by_author = f" by {mistake['author']}" if mistake["author"] else ""
    names = mistake["changed"] if mistake["dropped"] else mistake["names"]
    if mistake["sort"] != "deleted":
        yield from _list_objects(mistake["counts"], names, f"{mistake['sort']}{by_author}", mistake, subjects)
    if len(teardowns) == 1:
        yield objects.summarize_teardown(*teardowns[0])
    elif teardowns:
        inside = format_large_count(sum(teardown["objects"] for _, teardown in teardowns), "object")
        listed = list_some([subject["namespace"] or "" for subject, _ in teardowns], _MAX_LISTED)
        yield f"{len(teardowns):,} namespaces deleted with {inside}: {listed}"
    if mistake["sort"] == "deleted":
        yield from _list_objects(mistake["counts"], names, deleted, mistake, subjects)
    else:
        if mistake["is_replacement"] and len(mistake["dropped"]) > 1:
            deleted = "deleted or replaced"
        verb = deleted if mistake["counts"] else f"{deleted}{by_author}"
        yield from _list_objects(mistake["dropped_counts"], mistake["dropped"], verb, mistake, subjects)
    if pending := sorted(objects.name_object(one, subjects) for one in mistake["pending"]):
        yield f"still being deleted: {list_some(pending, _MAX_LISTED)}"


def _list_objects(
    by_tag: dict[int, int], names: list[ObjectName], verb: str, mistake: MistakeObjects, subjects: list[Subject]
) -> Iterator[str]:
    """Yield the names of a few objects, or the numbers of many, with what has happened to them."""
    counts = sorted(by_tag.items(), key=lambda item: -item[1])
    if 0 < sum(by_tag.values()) <= _MAX_NAMED:
        yield f"{', '.join(sorted(objects.name_object(name, subjects) for name in names))} {verb}"
    elif counts:
        kinds = [objects.count_objects(subjects[tag], count) for tag, count in counts[:_MAX_LISTED]]
        others = sum(count for _, count in counts[_MAX_LISTED:])
        named = [one for one in mistake["namespaces"] if one]
        place = f" in {named[0]}" if len(named) == 1 else f" in {len(named):,} namespaces" * bool(named)
        yield f"{', '.join(kinds)}{f' and {others:,} other objects' * bool(others)} {verb}{place}"


def _warn(
    pending: list[ObjectName], teardowns: list[tuple[Subject, Teardown]], subjects: list[Subject], request: Request
) -> Iterator[str]:
    if _list_disks(pending, subjects):
        yield "URGENT: run it before the pods end, because their disks can be deleted then"
    if pending or not all(teardown["is_finished"] for _, teardown in teardowns):
        yield "with access to etcd it stops the deletion, so do not wait for its end"
    if request.has_locked and request.encryption_config is None:
        yield "for encrypted objects, add --encryption-config FILE"
