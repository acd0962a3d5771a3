"""Finds the arguments of a call that contradict their annotations. No value is printed, because it can be a secret."""

import inspect
import os
import typing
from annotationlib import Format
from collections import abc
from collections.abc import Callable, Iterator, Mapping
from types import NoneType, UnionType
from typing import Any, Literal, Union, get_args, get_origin

_ALSO_ACCEPTED: dict[object, tuple[type, ...]] = {float: (int,), tuple: (list,), os.PathLike: (bytes,)}


def find_mismatches(
    function: Callable[..., object], args: tuple[object, ...], kwargs: Mapping[str, object]
) -> dict[str, str]:
    """Return a text such as `expected str or PathLike, got int` for each wrong argument."""
    signature = inspect.signature(function, annotation_format=Format.FORWARDREF)
    try:
        given = signature.bind(*args, **kwargs).arguments
    except TypeError:
        return {}  # Python names a missing or unknown argument itself
    mismatches = {}
    for name, value in given.items():
        parameter = signature.parameters[name]
        if parameter.annotation is parameter.empty or parameter.kind is parameter.VAR_KEYWORD:
            continue
        expected = parameter.annotation
        values = value if parameter.kind is parameter.VAR_POSITIONAL else [value]
        for wrong in (item for item in values if not _fits(item, expected)):
            mismatches[name] = f"expected {_describe_type(expected)}, got {_describe_value(wrong)}"
    return mismatches


def list_texts(annotation: object) -> list[str] | None:
    """Return the texts that an annotation such as `bool | Literal["missing"]` allows, or `None` if it allows any."""
    alternatives = get_args(annotation)
    literals = (one for one in alternatives if get_origin(one) is Literal)
    return None if str in alternatives else [text for one in literals for text in get_args(one)]


def _list_alternatives(expected: object) -> Iterator[Any]:
    if get_origin(expected) in (Union, UnionType):
        for alternative in get_args(expected):
            yield from _list_alternatives(alternative)
    else:
        yield type(get_args(expected)[0]) if get_origin(expected) is Literal else expected


def _fits(value: object, expected: object) -> bool:
    return any(_is_instance(value, alternative) for alternative in _list_alternatives(expected))


def _is_instance(value: object, expected: Any) -> bool:  # noqa: ANN401 - any annotation
    cls, item_types = get_origin(expected) or expected, get_args(expected)
    if cls is Any or not isinstance(cls, type):
        return True
    if typing.Protocol in cls.__bases__:
        return all(hasattr(value, name) for name in vars(cls) if not name.startswith("_"))
    if not isinstance(value, (cls, *_ALSO_ACCEPTED.get(cls, ()))):
        return False
    # An iterator is not examined, because it can be read only once.
    if item_types and issubclass(cls, abc.Iterable) and isinstance(value, abc.Collection):
        return all(any(_fits(item, kind) for kind in item_types if kind is not ...) for item in value)
    return True


def _describe_type(expected: object) -> str:
    names = []
    for alternative in _list_alternatives(expected):
        cls, item_types = get_origin(alternative) or alternative, get_args(alternative)
        has_items = item_types and issubclass(cls, abc.Iterable) and not issubclass(cls, Mapping)
        names.append(_name(cls) + (f"[{_describe_type(item_types[0])}]" if has_items else ""))
    return " or ".join(dict.fromkeys(names))


def _describe_value(value: object) -> str:
    items = dict.fromkeys(_name(type(item)) for item in value) if isinstance(value, list | tuple | set) else {}
    return _name(type(value)) + (f"[{' or '.join(items)}]" if items else "")


def _name(cls: object) -> str:
    return "None" if cls is NoneType else getattr(cls, "__name__", str(cls))
