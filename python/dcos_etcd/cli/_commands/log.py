"""The command `dcos-etcdctl log`: lists changes, and prints the commands that undo mistakes."""

import argparse

from dcos_etcd._base.output.formats import dump_json, escape_bytes
from dcos_etcd._base.output.printable import FieldList, PrintableReport
from dcos_etcd._calls.arguments import check_integer
from dcos_etcd._commands.log.api import DEFAULT_LIMIT, log
from dcos_etcd.cli._objects import add_encryption_flag
from dcos_etcd.cli._output import DONE, FAILED, print_error, print_json, print_messages, print_stderr
from dcos_etcd.cli._parsing import shared
from dcos_etcd.cli._parsing.etcdctl import add_switch
from dcos_etcd.cli._parsing.span import add_span_flags, read_span
from dcos_etcd.cli._parsing.spec import Spec
from dcos_etcd.cli._report import hide_warnings, print_report
from dcos_etcd.exceptions import CorruptSnapshotError
from dcos_etcd.models import LoggedChange
from dcos_etcd.models.change_log import format_arrival

_CHANGE_ROW = "{:>10}  {:7} {:>8}  {}"
_TIME_WIDTH = 29  # a time can begin with "before"


def _add_args(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("path", metavar="PATH", help="repository to read; a single snapshot has no times")
    add_span_flags(parser, "list")
    parser.add_argument(
        "--keys", action="store_true", help="list every change on its own line instead of grouping them"
    )
    parser.add_argument("--all", action="store_true", help="also show routine changes, such as heartbeats and Events")
    parser.add_argument(
        "--limit",
        metavar="N",
        type=shared.parse_integer,
        default=DEFAULT_LIMIT,
        help=f"if there are more than N lines, merge similar lines into summaries (default {DEFAULT_LIMIT}, 0: never)",
    )
    parser.add_argument(
        "--endpoints",
        metavar="URL,...",
        action="append",
        default=argparse.SUPPRESS,
        help="add these client URLs to the printed commands, and also --cacert, --cert, --key and --user",
    )
    parser.add_argument("--server-name", metavar="NAME", default=argparse.SUPPRESS, help=argparse.SUPPRESS)
    for flag in ("--cacert", "--cert", "--key", "--user"):
        parser.add_argument(flag, default=argparse.SUPPRESS, help=argparse.SUPPRESS)
    add_switch(parser, "--insecure-skip-tls-verify")
    add_encryption_flag(parser)
    shared.add_identity_flag(parser)
    shared.add_output_flags(parser, "table", "json")


def _run(flags: argparse.Namespace) -> int:
    as_json, limit = flags.write_out == "json", check_integer("--limit", flags.limit)
    with hide_warnings():
        found = log(
            flags.path,
            **read_span(flags),
            limit=limit or None,
            on_change=_ChangePrinter(as_json=as_json) if flags.keys else None,
            encryption_config=flags.encryption_config,
            identity=flags.identity,
            progress=flags.progress and not flags.keys,
        )
    print_messages(problem for problem in found.problems if problem.id != "changes-damaged")
    for message in found.damaged:
        print_error(CorruptSnapshotError, message)
    if as_json:
        print_json(found)
    elif not (found.groups or found.operations):
        _warn_empty(flags)
        if found._ending:
            print_stderr("warning", " ".join(filter(None, found._ending)))
    elif flags.quiet:
        print(end=f"{found.undo}\n" if found.undo else "")
    else:
        if found.groups and not flags.keys:
            print_report(PrintableReport("", tuple(found._list_changes(with_routine=flags.all))))
        for text, command in found._advice():
            print()
            print_report(PrintableReport("", (FieldList((), text),)))
            if command:
                print(f"  {command}")
    return FAILED if found.damaged else DONE


def _warn_empty(flags: argparse.Namespace) -> None:
    chosen = [escape_bytes(key) for key in flags.exact_key or ()]
    if flags.prefix:
        chosen.append(f"keys that start with {' or '.join(map(escape_bytes, flags.prefix))}")
    place = f" of {' or '.join(chosen)}" if chosen else ""
    span = " in this span" if flags.since or flags.until or flags.revisions else ""
    print_stderr("warning", f"no {'deletions' if flags.deleted else 'changes'}{place} were found{span}")


class _ChangePrinter:
    """Prints each change as soon as it is read."""

    def __init__(self, *, as_json: bool) -> None:
        self._as_json, self._has_header = as_json, False

    def __call__(self, change: LoggedChange) -> None:
        if self._as_json:
            print(dump_json(change))
            return
        width = 0 if change.time is None else _TIME_WIDTH
        if not self._has_header:
            self._has_header = True
            print("TIME".ljust(width)[:width] + _CHANGE_ROW.format("REVISION", "ACTION", "SIZE", "KEY"))
        size = "-" if change.action == "deleted" else change.size
        row = _CHANGE_ROW.format(change.revision, change.action, size, escape_bytes(change.key))
        print(format_arrival(change.time, is_late=change.is_late).ljust(width) + row)


SPEC = Spec(_add_args, _run, ignores_endpoints=None)
