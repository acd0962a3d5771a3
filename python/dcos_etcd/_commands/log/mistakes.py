"""Describes each mistake, and writes the `revert` command that takes it back."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

from dcos_etcd._base.output.formats import escape_line, format_large_count
from dcos_etcd._commands.log import objects
from dcos_etcd._commands.log.groups import choose_prefixes, has_undo
from dcos_etcd._commands.log.request import to_time
from dcos_etcd.kubernetes._errors import list_some
from dcos_etcd.models import Mistake

if TYPE_CHECKING:
    from collections.abc import Iterator, Sequence

    from dcos_etcd._commands.log.request import Found, Request
    from dcos_etcd.models import ChangeGroup

_MAX_LISTED = 5


def build_mistakes(log: dict[str, Any], groups: Sequence[ChangeGroup], request: Request) -> tuple[list[Mistake], int]:
    """Return the changes and then the deletions, each oldest first, and the number of further ones."""
    plain = [(found, group) for found, group in zip(log["groups"], groups, strict=True) if found["subject"] is None]
    deletions = [(found, group) for found, group in plain if found["kind"] == "deletion"]
    mistakes = [_of_keys(found, group, log["groups"], request) for found, group in deletions if found["runs"] == 1]
    # A revision that deletes several objects was not written by an API server, and counts as plain keys.
    bulk = {(one.first_revision, one.last_revision) for one in mistakes}
    mistakes += (
        _of_objects(found, log["subjects"], request)
        for found in log["mistakes"]
        if (found["first_revision"], found["last_revision"]) not in bulk
    )
    mistakes.sort(
        key=lambda one: (not one.changed, one.started_at.timestamp() if one.started_at else 0, one.last_revision)
    )
    return mistakes, log["hidden"] + sum(found["runs"] for found, _ in deletions if found["runs"] > 1)


def _of_keys(found: Found, group: ChangeGroup, groups: list[Found], request: Request) -> Mistake:
    words = ["--deleted", *choose_prefixes(found, groups, request)[0]]
    return Mistake(
        summary=group.summary,
        started_at=group.started_at,
        first_revision=group.first_revision,
        last_revision=group.last_revision,
        deleted=group.deleted,
        changed=0,
        revert=request.revert(group.first_revision, found, *words) if has_undo(found) else None,
        note=group.note,
    )


def _of_objects(found: Found, subjects: list[dict[str, Any]], request: Request) -> Mistake:
    mistake = found["objects"]
    teardowns = [subjects[tag] for tag in mistake["teardowns"]]
    count = sum(mistake["counts"].values()) + sum(
        one["teardown"]["objects"] + one["teardown"]["is_finished"] for one in teardowns
    )
    namespaces, pending = mistake["namespaces"], mistake["pending"]
    words = ["--deleted"] * mistake["is_deletion"]
    words += objects.choose(namespaces[0] if len(namespaces) == 1 else None, mistake["root"], request)
    notes = [found["obstacle"]] if found["obstacle"] else [*_warn(pending, teardowns, subjects, request)]
    return Mistake(
        summary=escape_line("; ".join(_summarize(mistake, teardowns, subjects))),
        started_at=to_time(found["started_at"]),
        first_revision=found["first_revision"],
        last_revision=found["last_revision"],
        deleted=count * mistake["is_deletion"],
        changed=count * (not mistake["is_deletion"]),
        revert=None if found["obstacle"] else request.revert(found["first_revision"], found, *words),
        note=escape_line("; ".join(notes)) or None,
    )


def _summarize(
    mistake: dict[str, Any], teardowns: list[dict[str, Any]], subjects: list[dict[str, Any]]
) -> Iterator[str]:
    if len(teardowns) == 1:
        yield objects.summarize_teardown(teardowns[0])
    elif teardowns:
        inside = format_large_count(sum(one["teardown"]["objects"] for one in teardowns), "object")
        names = list_some([one["namespace"] for one in teardowns], _MAX_LISTED)
        yield f"{len(teardowns):,} namespaces deleted with {inside}: {names}"
    counts = sorted(mistake["counts"].items(), key=lambda item: -item[1])
    verb = "deleted" if mistake["is_deletion"] else "changed"
    if len(mistake["names"]) == 1:
        yield f"{_name(mistake['names'][0], subjects)} {verb}"
    elif counts:
        kinds = [objects.count_objects(subjects[tag], count) for tag, count in counts[:_MAX_LISTED]]
        others = sum(count for _, count in counts[_MAX_LISTED:])
        named = [one for one in mistake["namespaces"] if one]
        place = f" in {named[0]}" if len(named) == 1 else f" in {len(named):,} namespaces" * bool(named)
        yield f"{', '.join(kinds)}{f' and {others:,} other objects' * bool(others)} {verb}{place}"
    if pending := sorted(_name(one, subjects) for one in mistake["pending"]):
        yield f"still being deleted: {list_some(pending, _MAX_LISTED)}"


def _warn(
    pending: list[Any], teardowns: list[dict[str, Any]], subjects: list[dict[str, Any]], request: Request
) -> Iterator[str]:
    if any(subjects[tag]["kind"] in ("PersistentVolumeClaim", "PersistentVolume") for tag, _, _ in pending):
        yield "URGENT: run it before the pods end, because their disks can be deleted then"
    if pending or not all(one["teardown"]["is_finished"] for one in teardowns):
        yield "with access to etcd it stops the deletion, so do not wait for its end"
    if request.has_locked and request.encryption_config is None:
        yield "for encrypted objects, add --encryption-config FILE"


def _name(name: Sequence[Any], subjects: list[dict[str, Any]]) -> str:
    return f"{objects.name_kind(subjects[name[0]])} {'/'.join(filter(None, name[1:]))}"
