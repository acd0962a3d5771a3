"""`dcos-etcdctl objects --history`, which prints the changes of objects field by field."""

import argparse
import sys
from itertools import groupby
from textwrap import TextWrapper

from dcos_etcd._base.output.formats import escape_line, escape_text
from dcos_etcd._base.output.printable import ReportBlock, ReportTable
from dcos_etcd._base.output.text import format_blocks
from dcos_etcd.cli._commands.objects.targets import find_targets, split_words
from dcos_etcd.cli._objects import add_secrets_flag, open_cluster
from dcos_etcd.cli._output import DONE, FAILED, UsageError, print_error, print_json, print_stderr, print_warnings
from dcos_etcd.cli._parsing import shared
from dcos_etcd.cli._terminal import terminal_width
from dcos_etcd.exceptions import ObjectDecodeError
from dcos_etcd.kubernetes._history import read_history, to_time


def add_history_flags(parser: argparse.ArgumentParser) -> None:
    group = parser.add_argument_group("history flags")
    group.add_argument(
        "--history",
        action="store_true",
        help="print each change field by field, with its time and manager; reads all recorded changes up to --at",
    )
    group.add_argument(
        "--since", metavar="TIME", type=shared.parse_time, help="leave out the changes before TIME, such as 2h"
    )
    group.add_argument(
        "--all-fields", action="store_true", help="also compare status, managedFields and the last-applied annotation"
    )
    add_secrets_flag(group)


def check_history_flags(flags: argparse.Namespace) -> None:
    if not flags.history:
        if flags.since is not None or flags.all_fields:
            raise UsageError(f"{'--all-fields' if flags.all_fields else '--since'} needs --history")
        return
    for name in ("selector", "field_selector", "manifests"):
        if getattr(flags, name, None):
            raise UsageError(f"--history cannot be used with --{name.replace('_', '-')}")
    if flags.write_out == "name":
        raise UsageError("--history cannot be used with --write-out name", "use table, yaml or json")
    if not flags.words or len(split_words(flags.words)) > 1:
        raise _needs_one_kind()


def print_history(flags: argparse.Namespace) -> int:
    since = to_time("--since", flags.since)
    with open_cluster(flags) as store:
        targets = find_targets(store, flags.words, flags.namespace)
        if len(targets) != 1:
            raise _needs_one_kind()
        history = read_history(
            store,
            *targets[0],
            flags.namespace,
            since=since,
            all_fields=flags.all_fields or flags.show_managed_fields,
            show_secrets=flags.show_secrets,
            progress=flags.progress,
        )
    print_warnings(history.warnings)
    if flags.write_out == "json":
        print_json(history)
    elif flags.write_out == "yaml":
        print(escape_text(history.to_yaml()), end="")
    else:
        width = terminal_width(sys.stdout)
        print("\n\n".join(_format_block(block, width) for block in history._printable("--all-fields").blocks))
    if not history.errors:
        return DONE
    print_error(ObjectDecodeError, "the history is incomplete, because versions can't be decrypted or are corrupt")
    for hint in dict.fromkeys(filter(None, (error._shell_hint for error in history.errors))):
        print_stderr("hint", hint)
    return FAILED


def _format_block(block: ReportBlock, width: int | None) -> str:
    """Format a block. If the table is wider than the terminal, the changes stand below their revision and manager."""
    if width is None or not isinstance(block, ReportTable) or _measure(format_blocks([block])) <= width:
        return format_blocks([block], width)
    groups = [(origin, [row[-1] for row in rows]) for origin, rows in groupby(block.rows, lambda row: row[:-1])]
    origins = ReportTable("", block.columns[:-1], (origin for origin, _ in groups), right_aligned=block.right_aligned)
    table = format_blocks([origins])
    if _measure(table) > width:
        return format_blocks([block], width)
    heading, *origin_lines = table.split("\n")
    indent = " " * heading.index(block.columns[1])
    wrapper = TextWrapper(width, initial_indent=indent, subsequent_indent=f"{indent}  ", break_on_hyphens=False)
    lines = [heading]
    for origin_line, (_, changes) in zip(origin_lines, groups, strict=True):
        lines += [origin_line, *(wrapper.fill(escape_line(change)) for change in changes)]
    return "\n".join(lines)


def _measure(text: str) -> int:
    return max(map(len, text.split("\n")))


def _needs_one_kind() -> UsageError:
    return UsageError("--history needs one KIND, and at most one NAME", "for example: deployment web -n shop --history")
