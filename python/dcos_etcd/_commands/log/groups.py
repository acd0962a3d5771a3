"""Describes a group of changes, and writes the `put-back` command that undoes a deletion."""

from __future__ import annotations

from dataclasses import dataclass
from datetime import datetime, timedelta, timezone
from typing import Any

from dcos_etcd._base.output.commands import (
    PROGRAM,
    Command,
    Need,
    flag,
    path_word,
)
from dcos_etcd._base.output.formats import encode_base64, escape_bytes, format_large_count, format_time, unescape_bytes
from dcos_etcd._commands.log import objects
from dcos_etcd.models import ChangeGroup

Found = dict[str, Any]
"""A group as the core returns it."""

_EPOCH = datetime(1970, 1, 1, tzinfo=timezone.utc)
_MAX_NAME_LEN = 200


@dataclass(frozen=True)
class Request:
    """The arguments of `log` that its commands repeat.

    Attributes:
        path: The repository or the backup.
        prefixes: The prefixes that were listed.
        identities: The words of the flags for the files with private keys.
        encryption_config: The file with the keys of Kubernetes.
        has_locked: True if some Kubernetes objects could not be decrypted.
    """

    path: str
    prefixes: list[bytes]
    identities: list[str]
    encryption_config: str | None
    has_locked: bool


def to_time(millis: int | None) -> datetime | None:
    return None if millis is None else _EPOCH + timedelta(milliseconds=millis)


def build_groups(groups: list[Found], request: Request) -> tuple[ChangeGroup, ...]:
    # Only a deletion of several revisions can have another one inside.
    spans = [one for one in groups if one["deleted"] and one["kind"] in ("deletion", "transient")]
    return tuple(_build(found, spans, request) for found in groups)


def _build(found: Found, deletions: list[Found], request: Request) -> ChangeGroup:
    undo, note = None, found["obstacle"]
    can_undo = found["kind"] == "deletion" and found["runs"] == 1 and note is None
    if found["subject"] is None:
        summary = _summarize(found)
        if can_undo:
            undo, note = _advise(found, deletions, request)
    else:
        summary = objects.summarize(found)
        if can_undo:
            source = (path_word(request.path), _source_flags(found, request))
            undo, note = objects.advise(found, *source, request.encryption_config, has_locked=request.has_locked)
    same = ("is_late", "first_revision", "last_revision", "kind", "prefix", "created", "changed", "deleted")
    return ChangeGroup(
        **{name: found[name] for name in same},
        started_at=to_time(found["started_at"]),
        ended_at=to_time(found["ended_at"]),
        summary=summary,
        undo=undo,
        note=note,
    )


def _name(key: bytes) -> str:
    text = escape_bytes(key)
    return text if len(text) <= _MAX_NAME_LEN else f"{text[:_MAX_NAME_LEN]}..."


def _folder(prefix: bytes) -> bytes:
    return prefix[: prefix.rfind(b"/") + 1]


def _summarize(found: Found) -> str:
    prefix, kind = found["prefix"], found["kind"]
    if found["is_one_key"]:
        actions = [(action, found[action]) for action in ("created", "changed", "deleted") if found[action]]
        text = " and ".join(action if count == 1 else f"{action} {count:,} times" for action, count in actions)
        return f"{_name(prefix)} {text}{' (it had a lease)' if kind == 'leased' else ''}"
    place = f" below {_name(_folder(prefix))}" if b"/" in prefix else f" with the prefix {_name(prefix)}" * bool(prefix)
    if kind == "write":
        created = [f"{format_large_count(found['created'], 'key')} created"] * bool(found["created"])
        return " and ".join(created + [format_large_count(found["changed"], "change")] * bool(found["changed"])) + place
    keys = format_large_count(
        found["deleted"], {"leased": "leased key", "transient": "short-lived key"}.get(kind, "key")
    )
    runs = f" in {found['runs']:,} deletions" if kind == "deletion" and found["runs"] > 1 else ""
    return f"{keys} deleted{place}{runs}"


def _advise(found: Found, deletions: list[Found], request: Request) -> tuple[str, str | None]:
    first, last, prefix = found["first_revision"], found["last_revision"], found["prefix"]
    others = [
        one["prefix"]
        for one in (deletions if first < last else ())
        if one is not found
        and one["history"] == found["history"]
        and (one["first_revision"] <= last and first <= one["last_revision"])
    ]

    def is_shared(start: bytes) -> bool:
        return any(start.startswith(other) or other.startswith(start) for other in others)

    def is_listed(start: bytes) -> bool:
        return any(start.startswith(listed) for listed in request.prefixes)

    folder = _folder(prefix)
    if not found["is_one_key"] and folder and is_listed(folder) and not is_shared(folder):
        prefix = folder
    prefixes = [prefix] if is_listed(prefix) else [one for one in request.prefixes if one.startswith(prefix)]
    words = [
        *("put-back", path_word(request.path), "--deleted", f"{first}" + f"-{last}" * (first < last)),
        *(word for one in prefixes for word in flag("--prefix", _format_prefix(one))),
        *_source_flags(found, request),
    ]
    notes = [f"it leaves out {format_large_count(found['leased'], 'key')} with a lease"] * bool(found["leased"])
    if any(map(is_shared, prefixes)):
        notes.append("other keys were deleted there at the same time and can come back too, so read its plan")
    return str(Command(PROGRAM, *words, Need.ENV_FILES, Need.CLUSTER)), "; ".join(notes) or None


def _format_prefix(prefix: bytes) -> str:
    """Return an argument for `--prefix` that has only one meaning."""
    text = escape_bytes(prefix)
    is_literal = text.encode() == prefix and text.isprintable() and unescape_bytes(prefix) is None
    return text if is_literal else encode_base64(prefix)


def _source_flags(found: Found, request: Request) -> list[str]:
    at = [] if found["at"] is None else ["--at", format_time(_EPOCH + timedelta(seconds=found["at"]))]
    return [*at, *request.identities]
