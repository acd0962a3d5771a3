"""Declares frozen dataclasses whose methods are generated only when they are needed.

Generating them takes about half a millisecond for each class, and loads the modules of the types of all its fields. A
command imports many more classes than it uses, so that would be a third of its start.
"""

import threading
from collections.abc import Callable
from dataclasses import dataclass, field
from typing import Any, dataclass_transform, overload
lazy import inspect


@overload
def model[T](cls: type[T], /) -> type[T]: ...
@overload
def model[T](*, kw_only: bool = True, eq: bool = True, repr: bool = True) -> Callable[[type[T]], type[T]]: ...
@dataclass_transform(frozen_default=True, kw_only_default=True, field_specifiers=(field,))
def model(cls: type | None = None, /, **options: bool) -> Any:
    """Does the same as `@dataclass(frozen=True, kw_only=True)`, at the first instance or the first look at a field."""
    if cls is None:
        return lambda cls: _defer(cls, options)
    return _defer(cls, options)


def _defer(cls: Any, options: dict[str, bool]) -> Any:  # noqa: ANN401 - any class
    lock, is_generated = threading.Lock(), False

    def generate() -> None:
        nonlocal is_generated
        with lock:
            if not is_generated:
                dataclass(cls, frozen=True, **{"kw_only": True, **options})
                is_generated = True

    # `pickle` and `copy` call this too. It stays, because another thread may still be generating `__init__`.
    def create(own: type[Any], /, *_args: object, **_kwargs: object) -> object:
        if not is_generated:
            generate()
        return object.__new__(own)

    def describe(own: type[Any]) -> inspect.Signature:
        signature = inspect.signature(own.__init__)
        return signature.replace(parameters=list(signature.parameters.values())[1:])

    cls.__new__ = staticmethod(create)
    cls.__signature__ = _Generated(generate, describe)
    cls.__dataclass_fields__ = _Generated(generate, lambda own: own.__dataclass_fields__)
    cls.__dataclass_params__ = _Generated(generate, lambda own: own.__dataclass_params__)
    return cls


class _Generated:
    """An attribute of a class that can be read once the class is generated."""

    def __init__(self, generate: Callable[[], None], read: Callable[[Any], object]) -> None:
        self._generate, self._read = generate, read

    def __get__(self, _instance: object, owner: type) -> object:
        self._generate()
        return self._read(owner)
