"""Describes a group of changes, and writes the command of its field `undo`."""

from typing import TYPE_CHECKING

from dcos_etcd._base.output.formats import format_large_count
from dcos_etcd._commands.log import objects
from dcos_etcd._commands.log.keys import name_key, name_place, parent_folder
from dcos_etcd._commands.log.request import Request, prefix_flags, to_time
from dcos_etcd.models import ChangeGroup

if TYPE_CHECKING:
    from dcos_etcd._core_types import FoundGroup

_ROLES = {"beat": " (status or heartbeat)", "routine": " (routine)", "own": " (by revert)"}


def build_groups(groups: list[FoundGroup], request: Request) -> tuple[ChangeGroup, ...]:
    return tuple(_build(found, groups, request) for found in groups)


def has_undo(found: FoundGroup) -> bool:
    return (found["kind"], found["role"], found["runs"]) == ("deletion", "usual", 1) and found["obstacle"] is None


def _build(found: FoundGroup, groups: list[FoundGroup], request: Request) -> ChangeGroup:
    undo, note = None, found["obstacle"]
    subject = found["subject"]
    summary = objects.summarize(found, subject) if subject else _summarize(found)
    summary += _ROLES.get(found["role"], "")
    if has_undo(found):
        undo, note = objects.advise(found, subject, request) if subject else _advise(found, groups, request)
    return ChangeGroup(
        is_late=found["is_late"],
        first_revision=found["first_revision"],
        last_revision=found["last_revision"],
        kind=found["kind"],
        prefix=found["prefix"],
        created=found["created"],
        changed=found["changed"],
        deleted=found["deleted"],
        started_at=to_time(found["started_at"]),
        ended_at=to_time(found["ended_at"]),
        summary=summary,
        undo=undo,
        note=note,
        is_routine=found["kind"] in ("routine", "transient") or found["role"] in ("beat", "routine"),
        **request.date(found),
    )


def _summarize(found: FoundGroup) -> str:
    prefix, kind = found["prefix"], found["kind"]
    if found["is_one_key"]:
        actions = [(action, found[action]) for action in ("created", "changed", "deleted") if found[action]]
        text = " and ".join(action if count == 1 else f"{action} {count:,} times" for action, count in actions)
        return f"{name_key(prefix)} {text}{' (it had a lease)' if kind == 'leased' else ''}"
    place = name_place(prefix)
    if kind == "write":
        created = [f"{format_large_count(found['created'], 'key')} created"] * bool(found["created"])
        return " and ".join(created + [format_large_count(found["changed"], "change")] * bool(found["changed"])) + place
    keys = format_large_count(
        found["deleted"], {"leased": "leased key", "transient": "short-lived key"}.get(kind, "key")
    )
    runs = f" in {found['runs']:,} deletions" if kind == "deletion" and found["runs"] > 1 else ""
    return f"{keys} deleted{place}{runs}"


def _choose_prefixes(found: FoundGroup, groups: list[FoundGroup], request: Request) -> tuple[list[bytes], bool]:
    """Return the prefixes for the keys of a deletion, and whether they also choose keys of another one."""
    first, last, prefix = found["first_revision"], found["last_revision"], found["prefix"]
    others = [
        one["prefix"]
        # Only a deletion of several revisions can have another one inside.
        for one in (groups if first < last else ())
        if one is not found
        and one["deleted"]
        and one["kind"] in ("deletion", "transient")
        and one["history"] == found["history"]
        and (one["first_revision"] <= last and first <= one["last_revision"])
    ]

    def is_shared(start: bytes) -> bool:
        return any(start.startswith(other) or other.startswith(start) for other in others)

    def is_listed(start: bytes) -> bool:
        return any(start.startswith(listed) for listed in request.prefixes)

    folder = parent_folder(prefix)
    if not found["is_one_key"] and folder and is_listed(folder) and not is_shared(folder):
        prefix = folder
    prefixes = [prefix] if is_listed(prefix) else [one for one in request.prefixes if one.startswith(prefix)]
    return prefixes, any(map(is_shared, prefixes))


def _advise(found: FoundGroup, groups: list[FoundGroup], request: Request) -> tuple[str, str | None]:
    prefixes, is_shared = _choose_prefixes(found, groups, request)
    leased = f"it leaves out {format_large_count(found['leased'], 'key')} with a lease, if that has ended"
    notes = [leased] * bool(found["leased"])
    if is_shared:
        notes.append("other keys were deleted there at the same time and can come back too, so read its plan")
    return request.put_back(found, *prefix_flags(prefixes)), "; ".join(notes) or None
