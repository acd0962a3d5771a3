"""Lets a failing service pick up a corrected `--env-file`, such as a new password."""

from __future__ import annotations

from copy import copy
from pathlib import Path
from typing import TYPE_CHECKING

from dcos_etcd._base.paths import expand_path
from dcos_etcd._calls import log
from dcos_etcd._calls.recipients import has_recipient_variable
from dcos_etcd.cli._output import UsageError
from dcos_etcd.cli._parsing.env_file import FROM_FILES, read_env_files, set_variables
from dcos_etcd.exceptions import EtcdError
from dcos_etcd.models._warnings import make_warning

if TYPE_CHECKING:
    import argparse
    from collections.abc import Callable

    from dcos_etcd._commands.backup import BackupTask
    from dcos_etcd.models import Problem

# The flags that get their defaults from variables. The recipients and the connection are read from them later.
_RELOADED = ("path", "include")


def reload_settings(
    flags: argparse.Namespace, create_task: Callable[[argparse.Namespace], BackupTask]
) -> BackupTask | Problem | None:
    """If the files have changed, update the variables and `flags`, and return the backup with the new settings.

    If `create_task` refuses them, nothing changes, and a warning is returned.
    """
    # A pipe can be read only once.
    if not all(Path(expand_path(path)).is_file() for path in flags.env_files):
        return None
    old, was_encrypted = dict(FROM_FILES), _is_encrypted(flags)
    try:
        if (new := read_env_files(flags.env_files)) == old:
            return None
        set_variables(new)
        new_flags = _read_flags(flags, was_encrypted=was_encrypted)
        task = create_task(new_flags)
    except (UsageError, EtcdError, OSError) as error:
        set_variables(old)
        message = f"the service keeps its old settings until you correct --env-file: {error}"
        return make_warning("settings-rejected", message)
    vars(flags).update(vars(new_flags))
    log.info("job", "--env-file has changed; continuing with the new settings")
    return task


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
