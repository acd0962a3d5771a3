"""What a column is, and the formats that many kinds share."""

from collections.abc import Callable, Iterable
from dataclasses import replace
from datetime import datetime

from dcos_etcd._base.model import model
from dcos_etcd.kubernetes._field import Field

Cell = str | int | float | bool | None

NONE = "<none>"
UNKNOWN = "<unknown>"
UNSET = "<unset>"

_SECONDS = {"s": 1, "m": 60, "h": 3600, "d": 86400, "y": 365 * 86400}
# The units of a duration that is shorter than a limit.
_UNITS = (
    (2, "m", "s"), (10, "m", "ms"), (3, "h", "m"), (8, "h", "hm"), (2, "d", "h"), (8, "d", "dh"), (2, "y", "d"),
    (8, "y", "yd"),
)  # fmt: skip


class Row(Field):
    """An object, and the time up to which its ages are counted."""

    __slots__ = ("now",)

    def __init__(self, value: object, now: datetime) -> None:
        super().__init__(value)
        self.now = now

    def age(self, *fields: Field) -> str:
        """Return the age of the first field that has a time."""
        time = next(filter(None, (field.time for field in fields)), None)
        return UNKNOWN if time is None else format_duration((self.now - time).total_seconds())

    def ago(self, field: Field) -> str:
        """Say when something has happened."""
        return f"{self.age(field)} ago"

    def since(self, field: Field) -> str:
        """Say how long something has been running."""
        return self.age(field)


@model(kw_only=False)
class Column:
    """A column of a table.

    Attributes:
        name: The heading. kubectl prints it in upper case.
        read: Computes the cell of an object.
        type: `string`, `integer`, `number`, `boolean` or `date`.
        priority: 0, or more for a column that only `-o wide` shows.
        format: `name` for the column in which kubectl adds the kind, as in `pod/web`.
    """

    name: str
    read: Callable[[Row], Cell]
    type: str = "string"
    priority: int = 0
    format: str = ""


def text(name: str, path: str, default: str = "") -> Column:
    return Column(name, lambda row: row[path].text or default)


def number(name: str, path: str) -> Column:
    return Column(name, lambda row: row[path].number, "integer")


def flag(name: str, path: str) -> Column:
    return Column(name, lambda row: bool(row[path]), "boolean")


def count(name: str, *paths: str) -> Column:
    return Column(name, lambda row: sum(len(row[path]) for path in paths), "integer")


def labels(name: str, path: str) -> Column:
    return Column(name, lambda row: join(f"{key}={value}" for key, value in row[path].mapping.items()))


def selector(name: str, path: str) -> Column:
    return Column(name, lambda row: _format_selector(row[path]))


def wide(*columns: Column) -> list[Column]:
    return [replace(column, priority=1) for column in columns]


def join(texts: Iterable[str], default: str = NONE) -> str:
    return ",".join(texts) or default


def shorten(texts: list[str], default: str) -> str:
    """Join the first three texts, and count the others."""
    shown, more = texts[:3], texts[3:]
    return join(shown, default) + (f" + {len(more)} more..." if more else "")


def format_duration(seconds: float) -> str:
    """Format a duration as kubectl does, such as `95s`, `3m20s` or `12d`."""
    rest = int(seconds)
    if rest <= 0:
        return "<invalid>" if rest < -1 else "0s"
    parts: list[str] = []
    for unit in next((units for limit, of, units in _UNITS if rest < limit * _SECONDS[of]), "y"):
        amount, rest = divmod(rest, _SECONDS[unit])
        if amount:
            parts.append(f"{amount}{unit}")
    return "".join(parts)


def _format_selector(field: Field) -> str:
    terms = [(key, f"{key}={value}") for key, value in field["matchLabels"].mapping.items()]
    for expression in field["matchExpressions"]:
        key, operator = expression["key"].text, expression["operator"].text
        values = ",".join(sorted(expression["values"].texts()))
        forms = {"Exists": key, "DoesNotExist": f"!{key}"}
        terms.append((key, forms.get(operator, f"{key} {operator.lower()} ({values})")))
    return join(term for _, term in sorted(terms, key=lambda pair: pair[0]))


NAME = Column("Name", lambda row: row["metadata.name"].text, format="name")
AGE = Column("Age", lambda row: row.age(row["metadata.creationTimestamp"]))
