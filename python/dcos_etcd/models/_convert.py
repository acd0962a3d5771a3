"""Converts the data of the Rust core to models."""

from collections.abc import Callable, Mapping, Sequence
from dataclasses import is_dataclass
from datetime import UTC, datetime
from functools import cache
from pathlib import Path, PosixPath
from types import UnionType
from typing import TYPE_CHECKING, Any, Union, get_args, get_origin, get_type_hints

from dcos_etcd._base.settings import SETTINGS

if TYPE_CHECKING:
    from dcos_etcd._core_types import Data


def build_model[Model](model: type[Model], core_data: Data[Model] | Mapping[str, object] | Sequence[object]) -> Model:
    """Build a model from a dictionary with the names of its fields, or a named tuple from its values."""
    expected_type: Any = model
    built: Model = _converter(expected_type)(core_data)
    return built


@cache
def _converter(expected_type: Any) -> Callable[[Any], Any]:  # noqa: ANN401, PLR0911 - any type of a field
    """Return the function that converts data of the core to a value of the given type.

    The converter of an item is looked up only for data, so that no model is generated in vain.
    """
    arguments = get_args(expected_type)
    if type(None) in arguments:
        return lambda value: None if value is None else _converter(arguments[0])(value)
    if get_origin(expected_type) in (Union, UnionType) and is_dataclass(arguments[-1]):
        return _union_converter(arguments[0], arguments[-1])
    if get_origin(expected_type) is tuple:
        return lambda values: tuple(map(_converter(arguments[0]), values)) if values else ()
    if is_dataclass(expected_type):
        model: Any = expected_type
        fields = {name: _converter(kind) for name, kind in get_type_hints(expected_type).items()}
        return lambda data: model(**{name: convert(data[name]) for name, convert in fields.items() if name in data})
    if hasattr(expected_type, "_fields"):
        return lambda values: expected_type(*values)
    # freezegun replaces the name `datetime` with a subclass, but not the annotations that were already evaluated.
    if not arguments and isinstance(expected_type, type) and issubclass(expected_type, datetime):
        return _parse_time
    return _to_path if expected_type is Path else lambda value: value


def _union_converter(usual: Any, other: Any) -> Callable[[Any], Any]:  # noqa: ANN401 - any types
    """A value is of the `other` type if it has exactly its fields."""
    names, to_usual, to_other = get_type_hints(other).keys(), _converter(usual), _converter(other)
    return lambda value: to_other(value) if isinstance(value, dict) and value.keys() == names else to_usual(value)


class LocalPath(PosixPath):
    """A path that can hold the settings of its repository, also in a copy or a pickle."""

    def __reduce__(self) -> tuple[type, tuple[str], dict[str, Any]]:
        return type(self), (str(self),), vars(self)


class UrlPath(LocalPath):
    """Path of a file in an object store. Its text is a URL such as `s3://bucket/name`."""

    def __str__(self) -> str:
        """Return the URL, with the second slash that `Path` removes."""
        return super().__str__().replace(":/", "://", 1)

    __fspath__ = __str__


def _to_path(path_or_url: str | Path) -> Path:
    """A path keeps the settings of its repository, so that a later call can read it."""
    is_url, settings = "://" in str(path_or_url), SETTINGS.get()
    if not (settings.files or settings.identity):
        return UrlPath(path_or_url) if is_url else Path(path_or_url)
    path = UrlPath(path_or_url) if is_url else LocalPath(path_or_url)
    vars(path)["_settings"] = settings
    return path


def _parse_time(text: str) -> datetime:
    """Parse an RFC 3339 time and convert it to UTC."""
    return datetime.fromisoformat(text).astimezone(UTC)
