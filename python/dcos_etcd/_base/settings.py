"""The settings of a call or a command. An argument beats a file, which beats the environment.

A `Repository` holds its own, and so do the paths in its results. While a call runs, they are in `SETTINGS`. The command
line exports the variables of its files instead, because `ssh` and `kubectl` need them too.
"""

import os
import re
from collections.abc import Callable, Generator, Mapping, Sequence
from contextlib import contextmanager
from contextvars import ContextVar
from functools import partial
from typing import Any, NamedTuple

from dcos_etcd._base.errors import InvalidArgumentError
from dcos_etcd._base.variables import INCLUDE, REPOSITORY, Fault, is_store_variable, refuse, replace_store
lazy from dcos_etcd import _core
lazy from dcos_etcd._base import env_file
lazy from dcos_etcd._base.paths import check_quotes, clean_repository_path, expand_path


class Settings(NamedTuple):
    """What files and arguments add to the environment.

    Attributes:
        files: The settings files.
        variables: Their variables. `None` removes one.
        faults: Each of them is an error, but a backup is saved first if that is safe.
        doubts: Warnings about the files.
        identity: The files with private keys that an argument has named.
    """

    files: tuple[str, ...] = ()
    variables: Mapping[str, str | None] = {}
    faults: tuple[Fault, ...] = ()
    doubts: tuple[str, ...] = ()
    identity: tuple[str, ...] = ()

    @classmethod
    def load(cls, files: Sequence[str], source: str = "env_file", identity: Sequence[str] = ()) -> Settings:
        """Read settings files. `source` is their flag or their argument."""
        variables, faults, doubts = env_file.read_env_files(files, source) if files else ({}, [], [])
        return cls(tuple(files), variables, tuple(faults), tuple(doubts), tuple(identity))

    def __reduce__(self) -> tuple[Callable[..., Settings], tuple[Any, ...]]:
        """A pickle or a copy names the files, and has none of their secrets."""
        return _load_again, (self.files, self.identity)

    def __repr__(self) -> str:
        return f"<Settings of {list(self.files)}>"

    @property
    def of_files(self) -> dict[str, str]:
        return {name: value for name, value in self.variables.items() if value is not None}

    @property
    def environment(self) -> dict[str, str]:
        return {name: value for name, value in {**os.environ, **self.variables}.items() if value is not None}

    @property
    def store_variables(self) -> dict[str, str] | None:
        """The environment for the client of a store, or `None` for that of the process."""
        return self.environment if self.variables else None

    def without_outer_store(self) -> Settings:
        """If the files describe a store, drop what the environment says about one, which can be a second store."""
        if not any(map(is_store_variable, self.variables)):
            return self
        return self._replace(variables=dict.fromkeys(os.environ) | replace_store(os.environ, self.of_files))

    def check(self, concerns: Callable[[str], bool] = lambda _: True) -> None:
        """Raise the first fault in a variable for which `concerns` is true."""
        for fault in self.faults:
            if concerns(fault.variable):
                raise refuse(fault.message, fault.hint)

    def read_repository(self) -> str | None:
        """Return the repository for a call without a path."""
        self.check(REPOSITORY.__eq__)
        if not (path := self.environment.get(REPOSITORY, "").strip()):
            return None
        check_quotes(REPOSITORY, path)
        try:
            return clean_repository_path(path)
        except InvalidArgumentError as error:
            raise InvalidArgumentError(f"{REPOSITORY}: {error}") from None

    def list_includes(self) -> list[str]:
        paths = [path for path in map(str.strip, re.split(r"[,\r\n]", self.environment.get(INCLUDE, ""))) if path]
        for path in paths:
            check_quotes(INCLUDE, path)
        return paths

    def list_key_files(self, variable: str, *, way_out: str = ", or unset it") -> list[str]:
        """Return the paths in a variable, or raise `InvalidArgumentError` if one of them does not exist."""
        written = self.environment.get(variable, "").split(os.pathsep)
        paths = [expand_path(path) for path in map(str.strip, written) if path]
        try:
            for path in paths:
                check_quotes(variable, path)
                os.stat(path)  # noqa: PTH116 - the path stays text
        except OSError as error:
            # The value is not printed, because it can be a private key by mistake.
            fix = f"set it to the paths of files with keys, separated by '{os.pathsep}'"
            raise InvalidArgumentError(f"{variable}: {error.strerror}; {fix}{way_out}") from None
        return paths

    def hold(self, path: str) -> str:
        """Return a path that brings these settings to each call that gets it."""
        if not (self.files or self.identity):
            return path
        held = HeldPath(path)
        held._settings = self
        return held


def _load_again(files: Sequence[str], identity: Sequence[str]) -> Settings:
    """A stored report can still be read without its files. A call with it fails, and asks no other store."""
    try:
        return Settings.load(files, identity=identity)
    except InvalidArgumentError as error:
        return Settings(tuple(files), faults=(Fault("AWS_ENDPOINT_URL", error.message, "create the Repository again"),))


class HeldPath(str):  # noqa: SLOT000 - it has an attribute
    """A path or URL with its settings."""

    _settings: Settings

    @property
    def _store_variables(self) -> dict[str, str] | None:
        """The core reads this attribute of a path."""
        return self._settings.store_variables


SETTINGS = ContextVar("SETTINGS", default=Settings())  # noqa: B039 - it is never changed


VISIT: ContextVar[_core.Visit | None] = ContextVar("VISIT", default=None)
"""Lets the tasks of a drill or a job share their connections to a store, and its listings. See `visit.rs`."""


@contextmanager
def setting[T](variable: ContextVar[T], value: T) -> Generator[None]:
    """Give a variable a value during the block."""
    # A token would fail for a coroutine that is closed in another context.
    outer = variable.get()
    variable.set(value)
    try:
        yield
    finally:
        variable.set(outer)


using_settings = partial(setting, SETTINGS)


def carry_settings[**P, R](work: Callable[P, R]) -> Callable[P, R]:
    """Return a function that has the current settings, even if it runs later or on another thread."""
    return using_settings(SETTINGS.get())(work)


def find_settings(argument: object) -> Settings | None:
    """Return the settings that a repository, a path, or a result with a path holds."""
    mistake = getattr(argument, "_arguments", None)
    for owner in (argument, getattr(argument, "backup", None), isinstance(mistake, dict) and mistake.get("path")):
        for holder in (owner, getattr(owner, "path", None)):
            if isinstance(found := getattr(holder, "_settings", None), Settings):
                return found
    return None
