"""Warns about a destination of `backup` or `record` that was probably meant as something else."""

import os
from contextlib import suppress

from dcos_etcd._base.output.commands import PROGRAM, quote
from dcos_etcd._calls.arguments import as_local_path, is_repository
from dcos_etcd.cli._output import print_warning
from dcos_etcd.cli._parsing.help import COMMANDS
from dcos_etcd.exceptions import EtcdError, SnapshotError
lazy from dcos_etcd._commands.repository import list_backups


def warn_about_name(path: str) -> None:
    """Warn about `backup help` or `backup list`, which are commands in other tools."""
    if path in (*COMMANDS, "help") and not is_repository(path):
        meant = "backup --help" if path in ("help", "backup") else path
        print_warning(
            "file-name",
            f"'{path}' is the name of the new file, which gets all of etcd's data. Did you mean '{PROGRAM} {meant}'?",
        )


def warn_about_folder(path: str) -> None:
    """Warn if a folder with other files becomes a repository. In restic, the argument is the folder to save."""
    with suppress(EtcdError, OSError):  # the backup meets the same error
        folder = as_local_path(path)
        if folder is None or not is_repository(path) or os.path.lexists(folder / "snapshots"):
            return
        if all(entry.name.startswith(".") or entry.name == "lost+found" for entry in folder.iterdir()):
            return
        try:
            found = list_backups(path)
        except SnapshotError as error:
            print_warning("file-name", f"the backup goes into the folder itself, and not into a repository: {error}")
            return
        if not (found.snapshots or found.others):
            print_warning(
                "file-name",
                f"{path} is the destination, so it becomes a repository for etcd's data, and its own files are not "
                f"saved. To save them with the backup, give another destination, and add --include {quote(path)}",
            )
