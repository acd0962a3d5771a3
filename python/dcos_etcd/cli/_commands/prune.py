"""The command `dcos-etcdctl prune`: deletes old backups in a repository."""

import argparse

from dcos_etcd.cli._job import add_keep_flags, read_keep_flags
from dcos_etcd.cli._output import DONE, print_stderr
from dcos_etcd.cli._parsing import shared
from dcos_etcd.cli._parsing.spec import Spec
from dcos_etcd.cli._question import how_to_apply
from dcos_etcd.cli._report import print_result
from dcos_etcd.cli._repository import open_repository


def _add_args(parser: argparse.ArgumentParser) -> None:
    shared.add_repository(parser)
    add_keep_flags(parser)
    parser.add_argument("-y", "--yes", action="store_true", help="delete; without this flag, the plan is only printed")
    shared.add_identity_flag(parser)
    shared.add_output_flags(parser, "table", "json")


def _run(flags: argparse.Namespace) -> int:
    report = open_repository(flags.path).prune(**read_keep_flags(flags), dry_run=not flags.yes, identity=flags.identity)
    print_result(report, flags.write_out)
    has_old_backups = not all(decision.keep for decision in report.decisions)
    is_expected = flags.quiet and flags.dry_run
    if report.dry_run and not is_expected and (has_old_backups or report.incomplete or report.change_files):
        deleted = "backups" if has_old_backups else "files"
        print_stderr("hint", f"nothing was deleted; {how_to_apply(flags)} to delete these {deleted}")
    return DONE


SPEC = Spec(_add_args, _run, dry_run="print the plan and delete nothing, even with --yes")
