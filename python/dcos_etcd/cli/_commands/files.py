"""The command `dcos-etcdctl files`: lists or extracts the files that a backup includes."""

import argparse

import dcos_etcd
from dcos_etcd.cli._output import DONE, FAILED
from dcos_etcd.cli._parsing import shared
from dcos_etcd.cli._parsing.spec import Spec
from dcos_etcd.cli._report import print_result


def _add_args(parser: argparse.ArgumentParser) -> None:
    parser.add_argument(
        "path", metavar="PATH", help="backup to read, or a repository for the backup of its newest data"
    )
    parser.add_argument(
        "--extract", metavar="DIR", help="create DIR, and write each file below it, under its full path"
    )
    shared.add_at_flag(parser, "use the backup for a restore")
    shared.add_revision_flag(parser, "use the backup for a restore")
    shared.add_identity_flag(parser)
    shared.add_output_flags(parser, "table", "json")


def _run(flags: argparse.Namespace) -> int:
    names = ("extract", "at", "revision", "identity", "dry_run", "progress")
    report = dcos_etcd.files(flags.path, **{name: getattr(flags, name) for name in names})
    print_result(report, flags.write_out)
    return DONE if report.ok else FAILED


SPEC = Spec(_add_args, _run, dry_run="check the files and DIR, and write nothing")
