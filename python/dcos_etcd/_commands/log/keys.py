"""Describes a set of plain keys in a few words: what was done to them, and where they are."""

from collections.abc import Iterable, Mapping, Sequence
from itertools import groupby, takewhile
from typing import TYPE_CHECKING, NamedTuple

from dcos_etcd._base.output.formats import escape_bytes, format_large_count, list_some

if TYPE_CHECKING:
    from dcos_etcd._core_types import MemberFields

_MAX_NAME_LEN = 200
_MAX_PLACES = 5


class Moment(NamedTuple):
    """When a change was made. `time` is in milliseconds, and a backup has none."""

    revision: int
    time: int | None


class Member(NamedTuple):
    """What was done to one key. A key that was neither changed nor deleted was created."""

    key: bytes
    first: Moment
    last: Moment
    is_changed: bool
    is_deleted: bool

    @property
    def action(self) -> str:
        if self.is_deleted:
            return "changed and deleted" if self.is_changed else "deleted"
        return "changed" if self.is_changed else "created"


def read_members(members: Iterable[MemberFields]) -> list[Member]:
    return [
        Member(key, Moment(*first), Moment(*last), is_changed, is_deleted)
        for key, first, last, is_changed, is_deleted in members
    ]


def name_key(key: bytes) -> str:
    text = escape_bytes(key)
    return text if len(text) <= _MAX_NAME_LEN else f"{text[:_MAX_NAME_LEN]}..."


def common_prefix(keys: Sequence[bytes]) -> bytes:
    first, last = min(keys, default=b""), max(keys, default=b"")
    return bytes(byte for byte, _ in takewhile(lambda pair: pair[0] == pair[1], zip(first, last, strict=False)))


def parent_folder(prefix: bytes) -> bytes:
    return prefix[: prefix.rfind(b"/") + 1]


def top_folder(key: bytes) -> bytes:
    """Return the first folder of a key. The core joins changes only within such a folder."""
    return key[: key.find(b"/", 1) + 1]


def name_place(prefix: bytes) -> str:
    """Return a text such as ` below /team/` for keys with this common prefix."""
    if b"/" in prefix:
        return f" below {name_key(parent_folder(prefix))}"
    return f" with the prefix {name_key(prefix)}" if prefix else ""


def summarize(members: Sequence[Member], counts: Mapping[str, int], prefix: bytes, remark: str = "") -> str:
    """Return a text such as `2 keys changed and 1 deleted below /app/: limits, routes/`.

    Args:
        members: The keys in their order. Of very many, only some.
        counts: The number of all keys, by their action.
        prefix: The common prefix of all keys.
        remark: A text that comes before the list of keys.
    """
    if sum(counts.values()) == 1:
        return f"{name_key(members[0].key)} {members[0].action}{remark}"
    (action, count), *others = ((action, count) for action, count in counts.items() if count)
    parts = [f"{format_large_count(count, 'key')} {action}", *(f"{count:,} {action}" for action, count in others)]
    start = len(parent_folder(prefix))
    places = [name_key(place[start:] or place) for place in _condense([member.key for member in members])]
    return f"{' and '.join(parts)}{name_place(prefix)}{remark}: {list_some(places, _MAX_PLACES)}"


def _condense(keys: list[bytes]) -> list[bytes]:
    """Return a few keys and folders that hold all of these keys, each as deep as their number allows."""
    branches = _split(keys)
    while True:
        splits = ((position, _split(branch)) for position, branch in enumerate(branches) if len(branch) > 1)
        room = _MAX_PLACES - len(branches)
        found = next(((position, parts) for position, parts in splits if len(parts) - 1 <= room), None)
        if found is None:
            return [branch[0] if len(branch) == 1 else parent_folder(common_prefix(branch)) for branch in branches]
        position, parts = found
        branches[position : position + 1] = parts


def _split(keys: list[bytes]) -> list[list[bytes]]:
    """Divide sorted keys by what follows their common folder."""
    start = len(parent_folder(common_prefix(keys)))
    return [list(branch) for _, branch in groupby(keys, lambda key: key[start:].partition(b"/")[:2])]
