"""The command `dcos-etcdctl stats`: counts the keys, versions and bytes in a snapshot."""

import argparse
from dataclasses import replace

from dcos_etcd._base.output.formats import to_json_value
from dcos_etcd.cli._opening import open_snapshot
from dcos_etcd.cli._output import DONE, print_json
from dcos_etcd.cli._parsing import shared
from dcos_etcd.cli._parsing.spec import Spec
from dcos_etcd.cli._printed_keys import choose_prefixes
from dcos_etcd.cli._report import print_report, write_html


def _add_args(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("path", metavar="PATH", help="snapshot to read")
    shared.add_prefix_flag(parser, "count only keys that start with P")
    parser.add_argument(
        "--depth",
        metavar="N",
        type=shared.parse_integer,
        help="number of path levels in a prefix (default: the first level with several prefixes)",
    )
    parser.add_argument(
        "--top",
        metavar="N",
        type=shared.parse_integer,
        default=10,
        help="list the N largest and the N most rewritten keys (default 10)",
    )
    shared.add_moment_flags(parser)
    shared.add_salvage_flags(parser)
    shared.add_identity_flag(parser)
    shared.add_html_flag(parser)
    shared.add_output_flags(parser, "table", "json")


def _run(flags: argparse.Namespace) -> int:
    with open_snapshot(flags) as snapshot:
        stats = snapshot.stats(
            flags.depth, prefix=flags.prefix and choose_prefixes(flags.prefix, snapshot), top=flags.top
        )
        size, in_use = snapshot.size, snapshot.size_in_use
    report = stats._printable(database_size=size, database_size_in_use=in_use)
    if flags.write_out == "json":
        fields = to_json_value(stats)
        print_json({"revision": fields.pop("revision"), "size": size, "size_in_use": in_use, **fields})
    else:
        print_report(report)
    if flags.html is not None:
        write_html(flags.html, replace(report, title=f"{report.title} of {flags.path}"), dry_run=flags.dry_run)
    return DONE


SPEC = Spec(_add_args, _run, dry_run="print the report, but do not write the file of --html")
