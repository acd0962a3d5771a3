"""The columns that `kubectl get` shows. In a cluster, the API server computes them, and kubectl only prints them.

No cell contains a value of a Secret. Cells are stored text, so they must be escaped for terminals and HTML.
"""

from datetime import datetime
from typing import Any

from dcos_etcd.kubernetes._columns.column import AGE, NAME, UNKNOWN, Cell, Column, Row
from dcos_etcd.kubernetes._columns.custom import custom_columns
from dcos_etcd.kubernetes._columns.kinds import KINDS
lazy from dcos_etcd.kubernetes._resources import Resource

__all__ = ["Cell", "Column", "cells", "columns"]


def columns(resource: Resource) -> list[Column]:
    """Return all columns of a resource. kubectl shows those with a priority above 0 only with `-o wide`."""
    if resource.definition:
        return [NAME, *(custom_columns(resource.definition, resource.version) or [AGE])]
    return list(KINDS.get((resource.group, resource.kind), (NAME, AGE)))


def cells(resource: Resource, found: dict[str, Any], now: datetime) -> list[Cell]:
    """Return one cell for each of `columns`. Ages are counted up to `now`, which needs a time zone.

    An object that is only known from its key gets `<unknown>`, because zeros and defaults would be wrong.
    """
    row = Row(found, now)
    is_unread = found.keys() <= {"apiVersion", "kind", "metadata"} and not row["metadata.creationTimestamp"]
    return [UNKNOWN if is_unread and column.name != NAME.name else column.read(row) for column in columns(resource)]
