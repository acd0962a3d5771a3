"""Lets a failing service pick up a corrected `--env-file`, such as a new password."""

import argparse
from collections.abc import Callable
from copy import copy
from pathlib import Path

from dcos_etcd._base.paths import expand_path
from dcos_etcd._calls import log
from dcos_etcd._calls.recipients import has_recipient_variable
from dcos_etcd.cli._output import UsageError
from dcos_etcd.cli._parsing.env_file import export, read_env_files, read_exported
from dcos_etcd.exceptions import EtcdError
from dcos_etcd.models import Problem
from dcos_etcd.models._problems import make_problem

# The flags that get their defaults from variables. The recipients and the connection are read from them later.
_RELOADED = ("path", "include")


def reload_settings[T](
    flags: argparse.Namespace, create_task: Callable[[argparse.Namespace], T], *, backs_up: bool = True
) -> T | Problem | None:
    """If the files have changed, update the variables and `flags`, and return the task with the new settings.

    If `create_task` refuses them, nothing changes, and a warning is returned.
    """
    if not are_files(flags.env_files):
        return None
    old, was_encrypted = read_exported(), backs_up and _is_encrypted(flags)
    try:
        new = read_env_files(flags.env_files)
        if (new.variables, new.faults) == (old.variables, old.faults):
            return None
        new.check()
        export(new)
        new_flags = _read_flags(flags, was_encrypted=was_encrypted) if backs_up else flags
        task = create_task(new_flags)
    except (UsageError, EtcdError, OSError) as error:
        export(old)
        message = f"the service keeps its old settings until you correct --env-file: {error}"
        return make_problem("settings-rejected", message)
    vars(flags).update(vars(new_flags))
    log.info("job", "--env-file has changed; continuing with the new settings")
    return task


def are_files(paths: list[str]) -> bool:
    """Return whether settings can be read again. A pipe can be read only once."""
    return all(Path(expand_path(path)).is_file() for path in paths)


def _is_encrypted(flags: argparse.Namespace) -> bool:
    return not flags.no_encryption and bool(flags.recipients or flags.recipients_file or has_recipient_variable())


def _read_flags(old: argparse.Namespace, *, was_encrypted: bool) -> argparse.Namespace:
    new, parsed = copy(old), old.parse_again()
    vars(new).update({name: getattr(parsed, name) for name in _RELOADED})
    if not _is_encrypted(new):
        # A half-written file must not put the cluster's secrets into a new repository as plaintext.
        if was_encrypted:
            raise UsageError("it no longer has a recipient; add it again, or restart the service with --no-encryption")
        if new.include:
            raise UsageError("it includes files, which needs a recipient")
    return new
