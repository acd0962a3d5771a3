"""The exceptions that `_base` raises itself. `dcos_etcd.exceptions` exports them, and has all others."""

import os
import re
from collections.abc import Callable
from errno import EDQUOT, ENOSPC
from functools import partial
from typing import Any, ClassVar

lazy from dcos_etcd._base.notes import drop_frames

_PUBLIC_MODULE = "dcos_etcd.exceptions"
"""The module that tracebacks and pickles name."""


class EtcdError(Exception):
    """The base class of all exceptions of this package.

    Attributes:
        message: The error message, which `str()` also returns.
        id: The stable name of the error, as in `--json`, such as `no-endpoint-available`.
        hint: What to do next, or `None`.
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

    @property
    def id(self) -> str:
        return error_id(self)

    @property
    def hint(self) -> str | None:
        # An error about a revision of a repository has its own advice.
        return None if self._reason else self._hint or self._shell_hint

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


OTHER_IDS: dict[type[BaseException], str] = {
    FileNotFoundError: "file-not-found",
    PermissionError: "permission-denied",
    OSError: "io",
    KeyboardInterrupt: "interrupted",
    SystemExit: "terminated",
}
"""The ids of built-in exceptions. The first class that fits counts."""


def error_id(error: BaseException | type[BaseException]) -> str:
    """Return the id of an exception. That of a class of `dcos_etcd.exceptions` is its name, which never changes."""
    if isinstance(error, OSError) and error.errno in (ENOSPC, EDQUOT):
        return "no-disk-space"
    kind = error if isinstance(error, type) else type(error)
    name = next((one.__name__ for one in kind.__mro__ if one.__module__ == _PUBLIC_MODULE), None)
    if name is not None:
        words = re.findall("[A-Z][a-z]*", name.removesuffix("Error"))
        return "failed" if name == "EtcdError" else "-".join(words).lower()
    default: str = getattr(kind, "error_id", "internal")
    return next((text for base, text in OTHER_IDS.items() if issubclass(kind, base)), default)


def find_file_hint(error: OSError) -> str | None:
    """Return what to do after an error of a file or of an object store."""
    path = os.fsdecode(error.filename) if isinstance(error.filename, str | bytes | os.PathLike) else ""
    # Root has no more rights in an object store than other users.
    if isinstance(error, PermissionError) and os.geteuid() != 0 and "://" not in path:
        return "run the command as root, or as a user that may access this file"
    if isinstance(error, FileNotFoundError) and path == "-":
        return "- does not stand for standard input here: save the data to a file, and give the name of that file"
    if isinstance(error, FileNotFoundError) and path == "latest":
        return "leave this word out: a repository gives its newest data"
    return None


def present(error: EtcdError | OSError) -> None:
    """Prepare an expected error for the caller: it has `id` and `hint`, and its traceback ends at the call."""
    if not isinstance(error, EtcdError):
        vars(error).update(id=error_id(error), hint=find_file_hint(error))
    drop_frames(error)
