"""The columns of a custom resource. Its definition has a JSONPath for each of them."""

import json
import operator
import re
from collections.abc import Callable
from functools import lru_cache, partial
from typing import Any

from dcos_etcd.kubernetes._columns.column import UNKNOWN, Cell, Column, Row
from dcos_etcd.kubernetes._field import Field

Step = Callable[[Field], list[Field]]

_STEP = re.compile(
    r"""(?P<all>\.\*|\.?\[\*\])
    | \.(?P<name>(?:[^.\[\\]|\\.)+)
    | \.?\[(?: ['"](?P<quoted>[^'"]*)['"]
             | (?P<index>-?\d{1,9})
             | (?P<start>-?\d{0,9}):(?P<end>-?\d{0,9})
             | \?\(\s*@(?P<left>[^=!<>()\s]*)\s*
               (?:(?P<operator>[=!<>]=|[<>])\s*(?P<right>"[^"]*"|'[^']*'|[^)\s]+)\s*)?\)
           )\]""",
    re.VERBOSE,
)
_OPERATORS = {
    "==": operator.eq, "!=": operator.ne, "<": operator.lt, "<=": operator.le, ">": operator.gt, ">=": operator.ge,
}  # fmt: skip


def custom_columns(definition: dict[str, Any], version: str) -> list[Column]:
    """Return the `additionalPrinterColumns` of a version."""
    listed = Field(definition)["spec.versions"].find("name", version)["additionalPrinterColumns"]
    return [
        Column(
            one["name"].text,
            partial(_read, one["jsonPath"].text, one["type"].text),
            one["type"].text,
            one["priority"].number,
            one["format"].text,
        )
        for one in listed
    ]


def _read(path: str, kind: str, row: Row) -> Cell:
    """Return the first value at a path, if it has the type of the column."""
    steps = _parse(path)
    if steps is None:
        return UNKNOWN
    field = next(iter(_follow(steps, row)), Field(None))
    value = field.value
    if kind == "string" and field.is_set:
        is_nested = isinstance(value, list | dict)
        return json.dumps(value, separators=(",", ":"), sort_keys=True, ensure_ascii=False) if is_nested else field.text
    if kind == "date" and isinstance(value, str):
        return row.age(field) if field.time or not value else "<invalid>"
    if kind == "boolean" and isinstance(value, bool):
        return value
    if kind in ("integer", "number") and type(value) in (int, float) and abs(value) < float("inf"):
        return int(value) if kind == "integer" or value == int(value) else float(value)
    return None


def _follow(steps: tuple[Step, ...], start: Field) -> list[Field]:
    fields = [start]
    for step in steps:
        fields = [child for field in fields for child in step(field) if child.is_set]
    return fields


@lru_cache(maxsize=1024)
def _parse(path: str) -> tuple[Step, ...] | None:
    """Parse a JSONPath. Return `None` for a form that is not supported, such as `..name` or a union."""
    steps, position = [], 0
    while position < len(path):
        match = _STEP.match(path, position)
        step = _build_step(match) if match else None
        if match is None or step is None:
            return None
        steps.append(step)
        position = match.end()
    return tuple(steps)


def _build_step(match: re.Match[str]) -> Step | None:
    if match["all"]:
        return lambda field: list(map(Field, field.value.values()) if isinstance(field.value, dict) else field)
    if match["name"] or match["quoted"] is not None:
        name = re.sub(r"\\(.)", r"\1", match["name"] or match["quoted"])
        return lambda field: [Field(field.value.get(name))] if isinstance(field.value, dict) else []
    if match["index"]:
        index = int(match["index"])
        return lambda field: list(field)[index : index + 1 or None]
    if match["left"] is None:
        start, end = (int(bound) if bound else None for bound in (match["start"], match["end"]))
        return lambda field: list(field)[start:end]
    left = _parse(match["left"])
    if left is None:
        return None
    return lambda field: [
        item for item in field if any(_compare(one, match["operator"], match["right"]) for one in _follow(left, item))
    ]


def _compare(left: Field, sign: str | None, right: str) -> bool:
    if sign is None:
        return True
    if type(left.value) in (int, float) and re.fullmatch(r"-?\d+(\.\d+)?", right):
        return bool(_OPERATORS[sign](left.value, float(right)))
    return bool(_OPERATORS[sign](left.text, right.strip("\"'")))
