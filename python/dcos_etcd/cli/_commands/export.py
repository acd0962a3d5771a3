"""The command `dcos-etcdctl export`: writes the data of a restore as a snapshot for other tools."""

import argparse
import os
from contextlib import nullcontext

from dcos_etcd import api
from dcos_etcd.cli._output import DONE, UsageError, failure_note, print_warnings
from dcos_etcd.cli._parsing import defaults, shared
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
    shared.add_recipient_flags(parser)
    shared.add_output_flags(parser, "table", "json")


def _run(flags: argparse.Namespace) -> int:
    if flags.file == "-":
        raise UsageError("argument NEW_FILE: an export can't go to standard output", "name a file, such as etcd.db")
    if b"" in flags.prefixes:
        raise UsageError("--prefix must not be empty", "omit it to export all keys")
    identity = resolve_prefixes(flags, *PREFIX_FLAGS)
    data = {name: getattr(flags, name) for name in (*DATA_FLAGS, "recipients", "recipients_file", "progress")}
    prefixes = {"prefix": data.pop("prefixes") or None, "exclude_prefix": data.pop("exclude_prefixes")}
    report = api.export(
        flags.path, flags.file, identity=identity, salvage=shared.read_salvage(flags), **prefixes, **data
    )
    if not _is_encrypted(flags):
        print_warnings(
            f"{flags.file} is not encrypted: {variable} applies only to a name that ends with .age"
            for variable in (defaults.RECIPIENTS, defaults.RECIPIENTS_FILE)
            if os.environ.get(variable, "").strip()
        )
    with nullcontext() if flags.dry_run else failure_note(f"the file {report.path} is complete"):
        print_result(report, flags.write_out)
    return DONE


def _is_encrypted(flags: argparse.Namespace) -> bool:
    """The name decides, because the variables are set for backups, and other tools restore only plain snapshots."""
    return str(flags.file).lower().endswith(".age")


SPEC = Spec(_add_args, _run, may_encrypt=_is_encrypted, dry_run="check the data, print the plan, and write nothing")
