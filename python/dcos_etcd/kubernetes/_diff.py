"""Compares two versions of an object field by field."""

import json
import re
from collections.abc import Collection, Iterable, Iterator
from difflib import SequenceMatcher
from functools import cached_property
from typing import Any, Final, NamedTuple

from dcos_etcd import _core
from dcos_etcd.kubernetes._changes import FieldChange
from dcos_etcd.kubernetes._resources import LAST_APPLIED, Object
from dcos_etcd.kubernetes._secrets import HIDDEN, hide

Steps = tuple[str | int, ...]
"""The place of a value in an object: the names of fields, and the positions in lists."""

ABSENT: Final = object()
"""The value of a field that does not exist. `None` is JSON's `null`."""

REVISION: Final[Steps] = ("metadata", "resourceVersion")
BOOKKEEPING: Final[tuple[Steps, ...]] = (
    REVISION,
    ("metadata", "generation"),
    ("metadata", "managedFields"),
    ("metadata", "annotations", LAST_APPLIED),
)
"""The fields that only repeat a change of other fields."""

# The fields that identify the items of a list. A volume can be mounted twice, so its path comes before its name.
_NAME_KEYS = (("mountPath",), ("devicePath",), ("name",))
# These are tried after the keys that `managedFields` declares, which has none for lists that are replaced as a whole.
_OTHER_KEYS = (
    *((name,) for name in ("type", "containerPort", "port", "ip", "key", "host", "path", "topologyKey", "manager")),
    ("containerPort", "protocol"),
    ("port", "protocol"),
    ("key", "effect"),
    ("manager", "operation", "subresource"),
)
_PLAIN_NAME = re.compile(r"[\w-]+", re.ASCII)
_PLAIN_LABEL = re.compile(r"(?!\d+$)[\w./:-]+", re.ASCII)


class Difference(NamedTuple):
    """A field that differs.

    Attributes:
        path: The field for people, such as `spec.containers[web].image`. It ends with `[*]` if the items of a list have
            another order. The values are then the names of the items.
        old: The old value, or `ABSENT`.
        new: The new value, or `ABSENT`.
        old_at: The place in the old version.
        new_at: The place in the new version. It differs from `old_at` if an item has moved.
    """

    path: str
    old: Any
    new: Any
    old_at: Steps
    new_at: Steps


def compare(old: Object, new: Object, *, ignore: Collection[Steps] = ()) -> list[Difference]:
    """Return the fields that differ, except those at or below the places `ignore`."""
    return list(_Comparison(old, new, ignore).values(Difference("", old, new, (), ())))


def to_changes(old: Object, new: Object, differences: Iterable[Difference], *, show_secrets: bool) -> list[FieldChange]:
    """Convert differences for a result. The values of a Secret are hidden after the comparison, so a change shows."""
    shown_old, shown_new = (old, new) if show_secrets else (hide(old), hide(new))

    def show(value: object, version: Object, shown: Object, steps: Steps) -> object:
        if value is ABSENT or shown is version:
            return None if value is ABSENT else value
        return HIDDEN if (found := look_up(shown, steps)) is ABSENT else found

    return [
        FieldChange(
            path=one.path,
            action="added" if one.old is ABSENT else "removed" if one.new is ABSENT else "changed",
            old=show(one.old, old, shown_old, one.old_at),
            new=show(one.new, new, shown_new, one.new_at),
        )
        for one in differences
    ]


def look_up(value: Any, steps: Steps) -> Any:  # noqa: ANN401 - any JSON value
    """Return the value at a place, or `ABSENT`."""
    for step in steps:
        if isinstance(value, dict):
            value = value.get(step, ABSENT)
        elif isinstance(value, list) and isinstance(step, int) and step < len(value):
            value = value[step]
        else:
            return ABSENT
    return value


def parse_item_key(name: str) -> dict[str, Any] | None:
    """Parse the name of a list item in `managedFields`, such as `k:{"name":"web"}`. Return `None` for other names."""
    if not name.startswith("k:"):
        return None
    try:
        _core.check_json_size(name[2:])
        key = json.loads(name[2:])
    except ValueError, RecursionError:
        return None
    return key if isinstance(key, dict) and key else None


class _Comparison:
    def __init__(self, old: Object, new: Object, ignore: Collection[Steps]) -> None:
        self._versions = (old, new)
        self._ignore = ignore

    def values(self, at: Difference) -> Iterator[Difference]:
        old, new = at.old, at.new
        # Python takes `True` and 1 as equal.
        if at.new_at in self._ignore or (old == new and repr(old) == repr(new)):
            return
        if all(one is ABSENT or isinstance(one, dict) for one in (old, new)) and any(map(_has_content, (old, new))):
            yield from self._maps(at)
        elif all(one is ABSENT or _has_maps(one) for one in (old, new)) and any(map(_has_content, (old, new))):
            yield from self._lists(at)
        elif _canonical(old) != _canonical(new):
            yield at

    def _maps(self, at: Difference) -> Iterator[Difference]:
        old: Object = {} if at.old is ABSENT else at.old
        new: Object = {} if at.new is ABSENT else at.new
        for name in sorted(old.keys() | new.keys()):
            step = f".{name}" if _PLAIN_NAME.fullmatch(name) else f"[{_canonical(name)}]"
            path = f"{at.path}{step}".removeprefix(".")
            values = old.get(name, ABSENT), new.get(name, ABSENT)
            yield from self.values(Difference(path, *values, (*at.old_at, name), (*at.new_at, name)))

    def _lists(self, at: Difference) -> Iterator[Difference]:
        old: list[Object] = [] if at.old is ABSENT else at.old
        new: list[Object] = [] if at.new is ABSENT else at.new
        labels = self._label_items(old, new, at.new_at[-1])
        for label, old_index, new_index in _pair_by_label(*labels) if labels else _pair_by_content(old, new):
            item = Difference(
                f"{at.path}[{label}]",
                ABSENT if old_index is None else old[old_index],
                ABSENT if new_index is None else new[new_index],
                (*at.old_at, len(old) if old_index is None else old_index),
                (*at.new_at, len(new) if new_index is None else new_index),
            )
            yield from [item] if None in (old_index, new_index) else self.values(item)
        if labels:
            common = set(labels[0]).intersection(labels[1])
            old_order, new_order = ([label for label in side if label in common] for side in labels)
            if old_order != new_order:
                yield Difference(f"{at.path}[*]", old_order, new_order, at.old_at, at.new_at)

    def _label_items(self, old: list[Any], new: list[Any], field: str | int) -> tuple[list[str], list[str]] | None:
        """Name the items of both lists by the first key that is unique in each. Return `None` if there is none."""
        for key in self._keys(field):
            if all(isinstance(item.get(key[0]), str | int) for item in (*old, *new)):
                labels = [_label(item, key) for item in old], [_label(item, key) for item in new]
                if all(len(set(side)) == len(side) for side in labels):
                    return labels
        return None

    def _keys(self, field: str | int) -> Iterator[tuple[str, ...]]:
        yield from _NAME_KEYS
        yield from sorted(key for name, key in self._declared_keys if name == f"f:{field}")
        yield from _OTHER_KEYS

    @cached_property
    def _declared_keys(self) -> set[tuple[str, tuple[str, ...]]]:
        """The lists in `managedFields` with their keys, such as `("f:ports", ("port", "protocol"))`."""
        found = set()
        pending = [("", look_up(version, ("metadata", "managedFields"))) for version in self._versions]
        while pending:
            parent, node = pending.pop()
            if isinstance(node, list):
                pending += (("", item) for item in node)
            elif isinstance(node, dict):
                pending += node.items()
                found |= {(parent, tuple(key)) for key in map(parse_item_key, node) if key}
        return found


def _has_content(value: object) -> bool:
    return value is not ABSENT and bool(value)


def _has_maps(value: object) -> bool:
    """Return whether it is a list of maps. Other lists, such as `args`, are easier to read as a whole."""
    return isinstance(value, list) and all(isinstance(item, dict) for item in value)


def _canonical(value: object) -> str:
    return "" if value is ABSENT else json.dumps(value, sort_keys=True, ensure_ascii=False)


def _label(item: dict[str, Any], key: tuple[str, ...]) -> str:
    """Return `web` for an item with this name, and for example `port=80,protocol=TCP` for other keys."""

    def quote(value: object) -> str:
        return value if isinstance(value, str) and _PLAIN_LABEL.fullmatch(value) else _canonical(value)

    if key in _NAME_KEYS and isinstance(item[key[0]], str):
        return quote(item[key[0]])
    return ",".join(f"{name}={quote(item[name])}" for name in key if name in item)


_Pair = tuple[str | int, int | None, int | None]
"""The label of an item, and its positions in the old and the new list."""


def _pair_by_label(old: list[str], new: list[str]) -> Iterator[_Pair]:
    old_indexes, new_indexes = ({label: index for index, label in enumerate(side)} for side in (old, new))
    return ((label, old_indexes.get(label), new_indexes.get(label)) for label in old_indexes | new_indexes)


def _pair_by_content(old: list[Any], new: list[Any]) -> Iterator[_Pair]:
    """Pair items without a key as `diff` pairs lines, so that a new item does not change all later ones."""
    matcher = SequenceMatcher(None, list(map(_canonical, old)), list(map(_canonical, new)), autojunk=False)
    for _, old_start, old_end, new_start, new_end in matcher.get_opcodes():
        removed, added = range(old_start, old_end), range(new_start, new_end)
        if len(removed) == len(added):
            yield from zip(added, removed, added, strict=True)
        else:
            yield from ((index, index, None) for index in removed)
            yield from ((index, None, index) for index in added)
