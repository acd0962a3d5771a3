"""Reads fields of stored objects. A field that is missing, or has an unexpected type, reads as empty."""

import re
from collections.abc import Iterator
from datetime import datetime
from functools import lru_cache
from typing import Any

_TIME = re.compile(r"(\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d)(?:\.\d+)?(Z|[+-]\d\d:\d\d)")


@lru_cache(maxsize=1024)
def _split(path: str) -> list[str]:
    """Split a path. The names are kept, so that each lookup need not hash them again."""
    return path.split(".")


class Field:
    """A part of an object, such as `Field(pod)["spec.containers"]`. It is false if it is missing, zero or empty."""

    __slots__ = ("value",)

    def __init__(self, value: object) -> None:
        self.value: Any = value

    def __getitem__(self, path: str) -> Field:
        value = self.value
        try:
            for name in _split(path):
                value = value.get(name)
        except AttributeError:
            return _MISSING
        return _MISSING if value is None else Field(value)

    def __iter__(self) -> Iterator[Field]:
        return map(Field, self.value if isinstance(self.value, list) else ())

    def __len__(self) -> int:
        return len(self.value) if isinstance(self.value, (list, dict)) else 0

    def __bool__(self) -> bool:
        return bool(self.value)

    @property
    def is_set(self) -> bool:
        """True if the field exists, even with the value 0."""
        return self.value is not None

    @property
    def text(self) -> str:
        """A string, number or boolean as text."""
        value = self.value
        if isinstance(value, str):
            return value
        return str(value).lower() if value is not None and isinstance(value, (int, float)) else ""

    @property
    def number(self) -> int:
        """An integer, or else 0."""
        return self.value if type(self.value) is int else 0

    @property
    def time(self) -> datetime | None:
        """A time in the form of RFC 3339, without its fraction of a second."""
        match = _TIME.fullmatch(self.text)
        try:
            return datetime.fromisoformat(match[1] + match[2]) if match else None
        except ValueError:
            return None

    @property
    def mapping(self) -> dict[str, str]:
        """A map with text values, such as labels, sorted by key."""
        pairs = self.value.items() if isinstance(self.value, dict) else ()
        return dict(sorted((str(name), Field(value).text) for name, value in pairs))

    def texts(self, path: str = "") -> list[str]:
        """Return the items of a list as text, or the field `path` of each item."""
        return [(item[path] if path else item).text for item in self]

    def find(self, path: str, text: str) -> Field:
        """Return the first item of a list whose field `path` has this value."""
        return next((item for item in self if item[path].text == text), Field(None))

    def has_condition(self, name: str) -> bool:
        """Return whether a condition in the status of this object is true."""
        return self["status.conditions"].find("type", name)["status"].text == "True"


_MISSING = Field(None)
