"""The flag `--env-file`, which sets variables from a file in the format of systemd's `EnvironmentFile=`."""

import argparse
import os
import re
import time
from collections.abc import Generator, Mapping, Sequence
from contextlib import contextmanager
from pathlib import Path

from dcos_etcd import _core
from dcos_etcd._base.paths import clean_local_path
from dcos_etcd._calls.stores import is_store_variable
from dcos_etcd.cli._output import UsageError, print_warning
from dcos_etcd.cli._parsing.defaults import REPOSITORY, warn_about_typos
from dcos_etcd.cli._parsing.paths import review_path
lazy from dcos_etcd._machine.discovery import quoting

_MAX_SIZE = 64 << 10
_TOKENS = ("AWS_SESSION_TOKEN", "AWS_SECURITY_TOKEN", "AWS_TOKEN")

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
        set_variables(read_env_files(paths))
        _core.set_env_files(list(paths))
        yield
    finally:
        _core.set_env_files([])
        set_variables({})


def read_env_files(paths: Sequence[str], flag: str = "--env-file") -> dict[str, str | None]:
    """Return the variables of the files. A later file wins."""
    changes: dict[str, str | None] = {}
    for path in paths:
        review_path(flag, path)
        variables = _read(clean_local_path(flag, path), flag)
        if len({name.strip().rstrip("/") for name in (changes.get(REPOSITORY), variables.get(REPOSITORY)) if name}) > 1:
            hint = (
                "give one file for each run; to check several repositories, pass their paths or their folder to 'check'"
            )
            raise UsageError(f"{flag}: {path} names another repository than an earlier file", hint)
        if "AWS_ACCESS_KEY_ID" in variables:
            changes |= dict.fromkeys(_TOKENS)  # they belong to the key that is replaced
        changes |= variables
    return changes


def set_variables(changes: Mapping[str, str | None]) -> None:
    """Undo the last call, and set the result of `read_env_files`."""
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


def _read(path: str, flag: str) -> dict[str, str]:
    """Return the variables of a file. No message quotes a value or a whole line, because it can be a secret."""
    variables: dict[str, str] = {}
    for line in quoting.scan_env_file(_read_text(path, flag)):
        place = f"{flag}: line {line.number} of {path}"
        name = re.sub(r"^export\s+", "", line.name.lstrip())
        if line.value is None or "\0" in line.value or not re.fullmatch(quoting.NAME, name):
            raise UsageError(f"{place} is not NAME=value", "correct the line, put # before it, or save it as UTF-8")
        if "\ufffd" in line.value:
            raise UsageError(f"{place} is not UTF-8", "save the file as UTF-8")
        if line.is_open:
            raise UsageError(f"{place} opens a quote that is never closed", "close it at the end of the value")
        if line.has_remark:
            print_warning(
                "setting-doubtful", f"{place}: as in systemd, the text after # is part of {name}; move it or quote it"
            )
        if name == "Environment":
            print_warning("setting-ignored", f"{place} is ignored: remove Environment= and the quotes after it")
        variables[name] = line.value
    # `deploy/backup-etcd.env` uses this short name.
    if "REPOSITORY" in variables:
        variables.setdefault(REPOSITORY, variables["REPOSITORY"])
    warn_about_typos((name for name in variables if name != "REPOSITORY"), prefix="")
    return variables


def _read_text(path: str, flag: str) -> str:
    try:
        with Path(path).open("rb") as file:
            content = file.read(_MAX_SIZE + 1)
    except OSError as error:
        hint = "run the command as its owner, for example with sudo" if isinstance(error, PermissionError) else None
        raise UsageError(f"{flag}: cannot read {path}: {error.strerror}", hint) from None
    if len(content) > _MAX_SIZE:
        raise UsageError(f"{flag}: {path} is larger than {_MAX_SIZE >> 10} KiB", "give a file of NAME=value lines")
    return _core.decode_text(content)
