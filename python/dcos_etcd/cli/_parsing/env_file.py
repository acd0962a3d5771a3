"""The flag `--env-file`, which sets the variables of settings files in this process."""

import argparse
import os
import time
from collections.abc import Generator, Mapping, Sequence
from contextlib import contextmanager

from dcos_etcd import _core
from dcos_etcd._base.settings import SETTINGS, Settings, using_settings
from dcos_etcd._base.variables import is_store_variable
from dcos_etcd.cli._output import as_usage_error, print_warning

FROM_FILES: dict[str, str | None] = {}
"""The variables that the files of the current command have set. `None` removes a variable."""

_REPLACED: dict[str, str | None] = {}


def add_env_flag(parser: argparse.ArgumentParser) -> None:
    """Add `--env-file`. All commands have it, so their help shows `ENV_FILE_HELP` apart from their own flags."""
    parser.add_argument("--env-file", dest="env_files", action="append", default=[], help=argparse.SUPPRESS)


@contextmanager
def load_env_files(paths: Sequence[str]) -> Generator[None]:
    """Set the variables of the files in this process, where the core and `ssh` see them too."""
    try:
        with using_settings(Settings()):
            export(read_env_files(paths))
            _core.set_env_files(list(paths))
            yield
    finally:
        _core.set_env_files([])
        _set_variables({})


def read_env_files(paths: Sequence[str], flag: str = "--env-file") -> Settings:
    """Return the settings of the files, and print the warnings about them."""
    with as_usage_error():
        settings = Settings.load(paths, flag)
    for doubt in settings.doubts:
        print_warning("setting-doubtful", doubt)
    return settings


def export(settings: Settings) -> None:
    """Undo the last call, and set the variables. Only the faults are left for `SETTINGS`."""
    _set_variables(settings.variables)
    SETTINGS.set(Settings(faults=settings.faults))


def read_exported() -> Settings:
    """Return what `export` has got."""
    return SETTINGS.get()._replace(variables=dict(FROM_FILES))


def _set_variables(changes: Mapping[str, str | None]) -> None:
    _apply(_REPLACED)
    _REPLACED.clear()
    _REPLACED.update({name: os.environ.get(name) for name in changes})
    FROM_FILES.clear()
    FROM_FILES.update(changes)
    _apply(changes)


def read_outer_environment() -> dict[str, str]:
    """Return the variables that this process has without the files."""
    return {name: value for name, value in {**os.environ, **_REPLACED}.items() if value is not None}


def drop_outer_store() -> None:
    """If the files have settings for a store, remove all others, which can be those of a second store."""
    if any(map(is_store_variable, FROM_FILES)):
        others = {
            name: value for name, value in os.environ.items() if is_store_variable(name) and name not in FROM_FILES
        }
        _REPLACED.update(others)
        _apply(dict.fromkeys(others))


def _apply(changes: Mapping[str, str | None]) -> None:
    for name, value in changes.items():
        if value is None:
            os.environ.pop(name, None)
        else:
            os.environb[name.encode()] = value.encode(errors="surrogateescape")
    if "TZ" in changes:
        time.tzset()
