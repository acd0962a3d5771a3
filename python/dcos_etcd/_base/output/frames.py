"""Converts the rows of results to tables of pandas, which is optional and slow to import."""

from annotationlib import Format, get_annotations
from collections.abc import Iterable, Iterator
from dataclasses import is_dataclass
from importlib import import_module
from pathlib import Path
from typing import Any, get_args, get_origin, get_type_hints

from dcos_etcd._base.errors import InvalidArgumentError, MissingDependencyError


def import_pandas() -> Any:  # noqa: ANN401 - pandas has no types
    try:
        return import_module("pandas")
    except ImportError:
        raise MissingDependencyError(
            "to_pandas() needs pandas: pip install pandas", package="pandas", extra="notebook"
        ) from None


def decode_key(key: bytes) -> str | bytes:
    """Return a key as text if it is valid UTF-8. Both forms can be used to look it up."""
    try:
        return key.decode()
    except UnicodeDecodeError:
        return key


def list_tables(report_type: type) -> dict[str, type]:
    """Return the attributes that are tuples of records, with the class of the records."""
    annotations = get_annotations(report_type, format=Format.FORWARDREF)
    for name in getattr(report_type, "_DERIVED", ()):
        annotations[name] = get_annotations(getattr(report_type, name).fget)["return"]
    tables = {}
    # The first table is the default, which should be the data.
    for name, annotation in sorted(annotations.items(), key=lambda item: item[0] == "problems"):
        if get_origin(annotation) is tuple and not name.startswith("_") and _is_record(row := get_args(annotation)[0]):
            tables[name] = row
    return tables


def table_frame(report: object, table: str | None) -> Any:  # noqa: ANN401 - pandas has no types
    """Return the rows in the attribute `table` of a report, or in its first attribute with rows."""
    tables = list_tables(type(report))
    name = next(iter(tables)) if table is None else table
    if name not in tables:
        raise InvalidArgumentError(f"table: {type(report).__name__} has no {name!r}; use one of {', '.join(tables)}")
    return rows_frame(tables[name], getattr(report, name))


def rows_frame(row_type: type, rows: Iterable[object]) -> Any:  # noqa: ANN401 - pandas has no types
    """Return a `pandas.DataFrame` with a column for each field, even without rows."""
    pd = import_pandas()
    # Without a type, pandas would turn whole numbers next to `None` into floats, and round the id of a lease.
    columns = {
        name: pd.array(cells, dtype="Int64") if is_nullable else cells
        for name, cells, is_nullable in _list_columns(row_type, list(rows))
    }
    return pd.DataFrame(columns)


def _list_columns(
    row_type: type, rows: list[Any], *, is_optional: bool = False
) -> Iterator[tuple[str, list[Any], bool]]:
    """Yield the name and the cells of each column, and whether they are integers that can be missing."""
    for declared, hint in get_type_hints(row_type).items():
        if declared.startswith("_"):
            continue
        name = "warnings" if declared == "problems" else declared  # a cell holds plain values
        cells = [None if row is None else getattr(row, name) for row in rows]
        kinds = get_args(hint)
        kind, can_miss = (kinds[0], True) if kinds[1:] == (type(None),) else (hint, is_optional)
        if _is_record(kind):
            inner = _list_columns(kind, cells, is_optional=can_miss)
            yield from ((f"{name}_{part}", values, is_nullable) for part, values, is_nullable in inner)
        else:
            yield name, [_to_cell(name, cell) for cell in cells], kind is int and can_miss


def _to_cell(name: str, value: object) -> object:
    if isinstance(value, bytes) and name != "value":
        return decode_key(value)
    return str(value) if isinstance(value, Path) else value


def _is_record(kind: object) -> bool:
    return isinstance(kind, type) and (is_dataclass(kind) or hasattr(kind, "_fields"))
