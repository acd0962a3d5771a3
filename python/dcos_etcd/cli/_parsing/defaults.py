"""Takes the repository, the private keys and the included files from variables, if the command line has none."""

import argparse
import os

from dcos_etcd._base.settings import SETTINGS
from dcos_etcd._base.variables import IDENTITY, INCLUDE, RECIPIENTS, REPOSITORY, find_meant
from dcos_etcd.cli._output import UsageError, as_usage_error, print_warning
from dcos_etcd.cli._parsing.paths import review_path


def allow_omitted_path(parser: argparse.ArgumentParser) -> list[argparse.Action]:
    """If a variable names the repository, make the positional arguments optional, and return them for `fill_path`.

    `nargs="?"` would take the first argument of `get PATH --history KEY` as the key.
    """
    positionals = parser._get_positional_actions()
    if not has_default_repository():
        return []
    needed = [positionals[0], *(action for action in positionals[1:] if action.required)]
    for action in needed:
        action.required = False
    return needed


def fill_path(flags: argparse.Namespace, positionals: list[argparse.Action]) -> bool:
    """Put the repository before the positional arguments if one of them is missing. Returns whether it has done so."""
    given = [value for action in positionals if (value := getattr(flags, action.dest)) is not None]
    if len(given) == len(positionals) or not _uses_backup(flags):
        return False
    if len(given) + 1 < len(positionals):
        raise UsageError(f"the following arguments are required: {positionals[-1].metavar}")
    repository = default_repository()
    values = [[repository] if positionals[0].nargs == "+" else repository, *given]
    for action, value in zip(positionals, values, strict=True):
        setattr(flags, action.dest, value)
    return True


def has_default_repository() -> bool:
    return bool(os.environ.get(REPOSITORY, "").strip())


def default_repository() -> str:
    review_path(REPOSITORY, os.environ[REPOSITORY].strip())
    with as_usage_error():
        return str(SETTINGS.get().read_repository())


def fill_keys(flags: argparse.Namespace) -> None:
    """Set `--identity` and `--include` for a command that has them."""
    if getattr(flags, "include", ()) is None:
        # Files are never stored as plaintext, and the job's settings must not stop an urgent backup.
        flags.include = [] if flags.no_encryption else SETTINGS.get().list_includes()
        for path in flags.include:
            review_path(INCLUDE, path)
    if getattr(flags, "identity", ()) is None and _uses_backup(flags):
        flags.identity = SETTINGS.get().list_key_files(IDENTITY) or None


def warn_about_typos() -> None:
    """Warn about the shell's variables that resemble ours. They are no errors, because a script can use them."""
    for name, value in os.environ.items():
        if (meant := find_meant(name, value)) not in (None, name, RECIPIENTS):
            print_warning("setting-ignored", f"the variable {name} is ignored; did you mean {meant}?")


def _uses_backup(flags: argparse.Namespace) -> bool:
    return all(getattr(flags, name, None) in (None, False) for name in flags.spec.without_backup)
