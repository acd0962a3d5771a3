"""The command `dcos-etcdctl keys`: lists the keys in a snapshot."""

import argparse
import os
from itertools import chain

from dcos_etcd import _core
from dcos_etcd._base.output.formats import escape_bytes
from dcos_etcd._calls.arguments import check_integer, encode_prefixes
from dcos_etcd.cli._entries import ENTRY_ROW, warn_no_keys, write_lines
from dcos_etcd.cli._opening import open_snapshot
from dcos_etcd.cli._output import DONE
from dcos_etcd.cli._parsing import shared
from dcos_etcd.cli._parsing.spec import Spec
from dcos_etcd.cli._printed_keys import choose_prefixes


def _add_args(parser: argparse.ArgumentParser) -> None:
    parser.usage = f"{parser.prog} PATH [P] [flags]"
    parser.add_argument("path", metavar="PATH", help="snapshot to read")
    parser.add_argument(
        "start", metavar="P", nargs="?", type=os.fsencode, help="a prefix of the keys to list, as with --prefix"
    )
    shared.add_prefix_flag(parser, "list only keys that start with P")
    parser.add_argument("--keys-only", action="store_true", help="print only the keys, like -w simple")
    shared.add_moment_flags(parser)
    shared.add_salvage_flags(parser)
    shared.add_identity_flag(parser)
    parser.add_argument(
        "--limit", metavar="N", type=shared.parse_integer, default=0, help="list at most N keys (default 0: all)"
    )
    shared.add_output_flags(parser, "table", "simple", "json")


def _run(flags: argparse.Namespace) -> int:
    if flags.keys_only and flags.write_out == "table":
        flags.write_out = "simple"
    typed = [*(flags.prefix or []), *([flags.start] if flags.start else [])]
    limit = check_integer("--limit", flags.limit) or None
    with open_snapshot(flags) as snapshot:
        prefixes = encode_prefixes(choose_prefixes(typed, snapshot) or b"")
        entries = snapshot._list_sizes(prefixes, limit)
        first = next(entries, None)
        if first is None:
            warn_no_keys(snapshot, prefixes)
            return DONE
        if flags.write_out == "json":
            _core.write_sizes(chain([first], entries), write_lines)
            return DONE
        if flags.write_out == "table":
            print(ENTRY_ROW.format("REVISION", "VERSION", "SIZE", "KEY"))
        for key, size, _, mod_revision, version, _ in chain([first], entries):
            shown = escape_bytes(key)
            print(shown if flags.write_out == "simple" else ENTRY_ROW.format(mod_revision, version, size, shown))
    return DONE


SPEC = Spec(_add_args, _run)
