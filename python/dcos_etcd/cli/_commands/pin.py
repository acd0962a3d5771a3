"""The command `dcos-etcdctl pin`: keeps a backup from `prune`."""

import argparse

from dcos_etcd._base.output.formats import escape_line
from dcos_etcd._commands.repository import warn_about_pinned
from dcos_etcd.cli._output import DONE, print_json, print_messages, would
from dcos_etcd.cli._parsing import shared
from dcos_etcd.cli._parsing.spec import Spec
from dcos_etcd.cli._report import hide_warnings
from dcos_etcd.cli._repository import open_repository
from dcos_etcd.models import StoredBackup
from dcos_etcd.models.snapshot import describe_holds

DRY_RUN = "only check that the backup exists"


def add_backup_args(parser: argparse.ArgumentParser) -> None:
    """Add the arguments that `pin` and `unpin` share."""
    shared.add_repository(parser)
    parser.add_argument("name", metavar="NAME", help="name of the backup, as 'list' shows it")
    shared.add_output_flags(parser, "table", "json")


def print_pin(backup: StoredBackup, flags: argparse.Namespace) -> None:
    """Print the new state of a backup."""
    if flags.dry_run:
        would(f"{'pin' if backup.pinned else 'unpin'} {backup.name}")
    if backup.released and flags.dry_run:
        would(f"release it, although {describe_holds(backup.released)}")
    if flags.write_out == "json":
        print_json({"backup": backup, "dry_run": flags.dry_run})
    elif not (flags.quiet or flags.dry_run):
        print(escape_line(f"{backup.name} is {_describe_state(backup)}"))
        if backup.released:
            print(f"released: it was kept because {describe_holds(backup.released)}")


def _describe_state(backup: StoredBackup) -> str:
    if backup.pinned:
        return f"pinned: {backup.pin_reason}"
    if backup.held:
        return f"not pinned, but 'prune' keeps it, because {describe_holds(backup.holds)}"
    if backup.problem == "incomplete":
        return "not pinned, and its files are incomplete or gone"
    return "not pinned, so the next 'prune' may delete it"


def _add_args(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("--reason", metavar="TEXT", required=True, help="why the backup is kept; 'list' shows it")
    add_backup_args(parser)


def _run(flags: argparse.Namespace) -> int:
    with hide_warnings():
        backup = open_repository(flags.path).pin(flags.name, flags.reason, dry_run=flags.dry_run)
    print_messages(warn_about_pinned(backup))
    print_pin(backup, flags)
    return DONE


SPEC = Spec(_add_args, _run, dry_run=DRY_RUN)
