"""Lets a failing service pick up a corrected `--env-file`, such as a new password."""

import argparse
import os
from pathlib import Path

from dcos_etcd._base.paths import expand_path
from dcos_etcd._calls import log
from dcos_etcd._calls.recipients import read_recipients
from dcos_etcd.cli._output import UsageError
from dcos_etcd.cli._parsing.connection import read_connection
from dcos_etcd.cli._parsing.env_file import FROM_FILES, read_env_files, set_variables
from dcos_etcd.exceptions import EtcdError


class SettingsChanged(Exception):  # noqa: N818 - no error
    """Ends a service so that it begins again with its new settings."""


def reload_settings(flags: argparse.Namespace) -> None:
    """If the files have changed, update the variables and `flags`, and raise `SettingsChanged`."""
    # A pipe can be read only once.
    if not all(Path(expand_path(path)).is_file() for path in flags.env_files):
        return
    old = dict(FROM_FILES)
    try:
        if (new := read_env_files(flags.env_files)) == old:
            return
        set_variables(new)
        _update_flags(flags)
    except (UsageError, EtcdError, OSError) as error:
        set_variables(old)
        log.warning("job", f"warning: the service keeps its old settings: {error}")
        return
    log.info("job", "--env-file has changed; continuing with the new settings")
    raise SettingsChanged


def _update_flags(flags: argparse.Namespace) -> None:
    new = flags.parse_again()
    read_connection(new, os.environ)
    recipients, _ = read_recipients(new.recipients, new.recipients_file)
    # A half-written file must not put the cluster's secrets into the store as plain text.
    if (flags.recipients or flags.recipients_file) and not recipients:
        raise UsageError(
            "--env-file no longer has a recipient; add it again, or restart the service to stop encrypting"
        )
    if new.include and not recipients:
        raise UsageError("--env-file includes files, which needs a recipient")
    flags.include = new.include
    flags.path, flags.recipients, flags.recipients_file = new.path, new.recipients, new.recipients_file
