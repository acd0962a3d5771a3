"""Takes the repository, the private keys and the included files from variables, if the command line has none."""

import argparse
import re
from collections.abc import Iterable, Mapping

from dcos_etcd._base.paths import clean_repository_path
from dcos_etcd._calls.recipients import list_key_files
from dcos_etcd.cli._output import UsageError, print_warning
from dcos_etcd.cli._parsing.paths import review_path
from dcos_etcd.exceptions import InvalidArgumentError

_PREFIX = "DCOS_ETCD_"
REPOSITORY = f"{_PREFIX}REPOSITORY"
IDENTITY = f"{_PREFIX}IDENTITY"
INCLUDE = f"{_PREFIX}INCLUDE"
_VARIABLES = (REPOSITORY, INCLUDE, IDENTITY)


def allow_omitted_path(parser: argparse.ArgumentParser, environment: Mapping[str, str]) -> list[argparse.Action]:
    """If a variable names the repository, make the positional arguments optional, and return them for `fill_path`.

    `nargs="?"` would take the first argument of `get PATH --history KEY` as the key.
    """
    positionals = parser._get_positional_actions()
    if not (environment.get(REPOSITORY, "").strip()):
        return []
    needed = [positionals[0], *(action for action in positionals[1:] if action.required)]
    for action in needed:
        action.required = False
    return needed


def fill_path(flags: argparse.Namespace, positionals: list[argparse.Action], environment: Mapping[str, str]) -> bool:
    """Put the repository before the positional arguments if one of them is missing. Returns whether it has done so."""
    given = [value for action in positionals if (value := getattr(flags, action.dest)) is not None]
    if len(given) == len(positionals) or not _uses_backup(flags):
        return False
    if len(given) + 1 < len(positionals):
        raise UsageError(f"the following arguments are required: {positionals[-1].metavar}")
    repository = default_repository(environment)
    values = [[repository] if positionals[0].nargs == "+" else repository, *given]
    for action, value in zip(positionals, values, strict=True):
        setattr(flags, action.dest, value)
    return True


def default_repository(environment: Mapping[str, str]) -> str:
    review_path(REPOSITORY, environment[REPOSITORY].strip())
    try:
        return clean_repository_path(environment[REPOSITORY].strip())
    except InvalidArgumentError as error:
        raise UsageError(f"{REPOSITORY}: {error}") from None


def fill_keys(flags: argparse.Namespace, environment: Mapping[str, str]) -> None:
    """Set `--identity` and `--include` for a command that has them."""
    if getattr(flags, "include", ()) is None:
        # Files are never stored as plaintext, and the job's settings must not stop an urgent backup.
        paths = "" if flags.no_encryption else environment.get(INCLUDE, "")
        flags.include = [path for path in map(str.strip, re.split(r"[,\r\n]", paths)) if path]
        for path in flags.include:
            review_path(INCLUDE, path)
    if getattr(flags, "identity", ()) is None and _uses_backup(flags):
        try:
            flags.identity = list_key_files(IDENTITY) or None
        except InvalidArgumentError as error:
            raise UsageError(str(error)) from None


def warn_about_typos(names: Iterable[str], prefix: str = _PREFIX) -> None:
    """Warn about names that begin like our variables after `prefix`."""
    for name in names:
        start = _PREFIX + name.removeprefix(prefix)[:4]
        meant = [known for known in _VARIABLES if known.startswith(start)]
        if meant and name.startswith(prefix) and len(name) >= len(prefix) + 4 and name not in _VARIABLES:
            print_warning("setting-ignored", f"the variable {name} is ignored; did you mean {' or '.join(meant)}?")


def _uses_backup(flags: argparse.Namespace) -> bool:
    return all(getattr(flags, name, None) in (None, False) for name in flags.spec.without_backup)
