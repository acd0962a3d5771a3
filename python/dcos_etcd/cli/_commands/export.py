"""The command `dcos-etcdctl export`: writes the data of a restore as a snapshot for other tools."""

import argparse
from contextlib import nullcontext

import dcos_etcd
from dcos_etcd._calls.options import Encryption
from dcos_etcd.cli._output import DONE, UsageError, failure_note
from dcos_etcd.cli._parsing import shared
from dcos_etcd.cli._parsing.options import add_options, read_options
from dcos_etcd.cli._parsing.rewrite import DATA_FLAGS, PREFIX_FLAGS, add_data_flags
from dcos_etcd.cli._parsing.spec import Spec
from dcos_etcd.cli._printed_keys import resolve_prefixes
from dcos_etcd.cli._report import print_result


def _add_args(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("path", metavar="PATH", help="snapshot to read, or a repository to export its newest data")
    parser.add_argument(
        "file",
        metavar="NEW_FILE",
        help="file or URL to create, which must not exist: *.zip, *.gz or *.zst for a packed snapshot, *.tar.zst, "
        "*.tar.gz or *.tar for an archive, any other name for a plain snapshot with its SHA-256",
    )
    add_data_flags(parser)
    add_options(parser, Encryption)
    shared.add_output_flags(parser, "table", "json")


def _run(flags: argparse.Namespace) -> int:
    if flags.file == "-":
        raise UsageError("argument NEW_FILE: an export can't go to standard output", "name a file, such as etcd.db")
    identity = resolve_prefixes(flags, *PREFIX_FLAGS)
    names = (*DATA_FLAGS, "no_encryption", "progress")
    data = {name: getattr(flags, name) for name in names}
    data.update(read_options(flags, Encryption))
    report = dcos_etcd.export(flags.path, flags.file, identity=identity, salvage=shared.read_salvage(flags), **data)
    with nullcontext() if flags.dry_run else failure_note(f"the file {report.path} is complete"):
        print_result(report, flags.write_out)
    return DONE


SPEC = Spec(_add_args, _run, dry_run="check the data, print the plan, and write nothing")
