"""The exceptions that `_base` raises itself. `dcos_etcd.exceptions` exports them, and has all others."""

import os
from collections.abc import Callable
from functools import partial
from typing import Any, ClassVar

_PUBLIC_MODULE = "dcos_etcd.exceptions"
"""The module that tracebacks and pickles name."""


class EtcdError(Exception):
    """The base class of all exceptions of this package.

    Attributes:
        message: The error message, which `str()` also returns.
    """

    __module__ = _PUBLIC_MODULE

    message: str
    # The part of `message` that says why a revision of a repository can't be restored. `None` for other errors.
    _reason: str | None = None
    # True if the core has found that a file is damaged.
    _is_damage: bool = False
    # True if etcd was not reached, or went away during a transfer.
    _is_outage: bool = False
    # True if a file is encrypted, and no private key fits.
    _needs_key: bool = False
    # Hints that say what to do after this error. `_hint` is for Python code, which gets the hint as a note of the
    # exception. `_shell_hint` is for users of the command line.
    _hint: ClassVar[str | None] = None
    _shell_hint: ClassVar[str | None] = None
    # The `errno` of exception classes that are also an `OSError` for a path. `None` for other classes.
    _errno: ClassVar[int | None] = None

    def __init__(self, message: str, **details: Any) -> None:  # noqa: ANN401 - each class declares the types
        super().__init__(message)
        self.message = message
        # The details of an unpickled exception have its notes, which replace this one.
        if (hint := details.get("_hint", self._hint)) is not None:
            self.add_note(f"hint: {hint}")
        if self._errno is not None:
            details |= {"errno": self._errno, "strerror": os.strerror(self._errno), "filename": details["path"]}
        for name, value in details.items():
            setattr(self, name, value)

    def __str__(self) -> str:
        return self.message

    def __reduce__(self) -> tuple[Callable[..., Any], tuple[Any, ...]]:
        """Pickle the exception with its own attributes, because `OSError` would store other ones."""
        return partial(type(self), **vars(self)), ()


class InvalidArgumentError(EtcdError, ValueError):
    """An argument is invalid, or it can't be combined with another argument."""

    __module__ = _PUBLIC_MODULE


class MissingDependencyError(EtcdError, ImportError):
    """An optional package is not installed.

    Attributes:
        package: The missing package. It is also in `name`.
        extra: The extra of dcos-etcd that installs it.
    """

    __module__ = _PUBLIC_MODULE

    package: str
    extra: str

    def __init__(self, message: str, **details: Any) -> None:  # noqa: ANN401
        super().__init__(message, **details)
        self.name: str | None = self.package
