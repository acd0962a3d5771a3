"""The command `dcos-etcdctl get`: prints the value or the history of a key in a snapshot."""

import argparse
import os
import sys
from collections.abc import Iterable
from datetime import UTC, datetime
from itertools import chain
from typing import Literal

from dcos_etcd import _core
from dcos_etcd._base.output.formats import dump_json, escape_bytes, escape_text, format_count, format_time
from dcos_etcd._base.output.printable import FieldList
from dcos_etcd._base.output.text import format_blocks
from dcos_etcd._commands import read
from dcos_etcd.cli._entries import ENTRY_ROW, split_batches, warn_no_keys, write_lines
from dcos_etcd.cli._opening import open_snapshot
from dcos_etcd.cli._output import (
    DONE,
    FAILED,
    UsageError,
    print_error,
    print_messages,
    print_stderr,
    set_hint,
)
from dcos_etcd.cli._parsing import shared
from dcos_etcd.cli._parsing.spec import Spec
from dcos_etcd.cli._printed_keys import choose_key, choose_prefixes
from dcos_etcd.cli._values import ValuePrinter, add_value_flags
from dcos_etcd.exceptions import KeyNotFoundError
from dcos_etcd.models import Entry

# The maximum number of characters of a value that `get` prints to a terminal. Values in Kubernetes can have a megabyte.
_MAX_VALUE_ON_TERMINAL = 1000
# The maximum number of characters of a value in the table of key versions. With longer values, a row would have more
# than 80 characters.
_VALUE_WIDTH = 47
_TIME_WIDTH = 20


def _add_args(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("path", metavar="PATH", help="snapshot to read")
    parser.add_argument("key", metavar="KEY", help="the key, also as 'keys' prints it")
    shared.add_moment_flags(parser)
    shared.add_salvage_flags(parser)
    shared.add_identity_flag(parser)
    parser.add_argument(
        "--history",
        action="store_true",
        help="print all versions of the key, also deletions, and the changes that were recorded after the backup",
    )
    parser.add_argument("--print-value-only", action="store_true", help="print only the bytes of the value")
    parser.add_argument("--prefix", action="store_true", help="print all keys that start with KEY, and their values")
    parser.add_argument("--keys-only", action="store_true", help="print only the keys")
    add_value_flags(parser)
    shared.add_output_flags(parser, "table", "json")


def _run(flags: argparse.Namespace) -> int:
    try:
        return _print_key(flags)
    except FileNotFoundError as error:
        if _names_backup(flags.key) and not _names_backup(flags.path):
            set_hint(error, "PATH and KEY seem to be swapped: give the snapshot first, and then the key")
        raise


def _names_backup(argument: str) -> bool:
    """Return whether an argument can be a backup. `/` exists as a path, but is a usual prefix of keys."""
    return argument != "/" and (os.path.lexists(argument) or "://" in argument)


def _print_key(flags: argparse.Namespace) -> int:
    if flags.print_value_only and (flags.history or flags.write_out == "json"):
        raise UsageError("--print-value-only cannot be used with --history or --write-out json")
    if flags.keys_only and (flags.history or flags.print_value_only):
        if not flags.prefix:
            print_stderr("warning", "--keys-only is ignored with --history and --print-value-only")
            flags.keys_only = False
        elif flags.print_value_only:
            raise UsageError("--prefix with --keys-only and --print-value-only would print nothing")
    objects = ValuePrinter(flags)
    if flags.prefix:
        return _print_prefix(flags, objects)
    with open_snapshot(flags) as snapshot:
        objects.use_included(snapshot._find_decoder)
        # `os.fsencode` returns the original bytes of the argument KEY, which can be invalid UTF-8.
        key = choose_key(os.fsencode(flags.key), snapshot.history if flags.history else snapshot.__contains__)
        entries = snapshot.history(key) if flags.history else [snapshot[key]]
        if flags.history:
            _warn_compacted(snapshot, entries)
        if not entries:
            message = f'key "{escape_bytes(key)}" has no versions up to revision {snapshot.revision}'
            hint = "list the keys with 'dcos-etcdctl keys PATH --prefix P', or look in an older snapshot"
            print_error(KeyNotFoundError, message, hint)
            return FAILED
        times = _read_times(snapshot, entries) if flags.history else {}
    _print_versions(entries, times, _describe_backup(snapshot), flags, objects)
    return DONE


def _describe_backup(snapshot: read.Snapshot) -> str | None:
    """Name the backup that was chosen in a repository. With the path in a variable, the value could seem to be live."""
    if (chosen := snapshot._core.chosen_backup) is None:
        return None
    name, seconds, has_changes = chosen
    changes = f", with the recorded changes up to revision {snapshot.revision}" if has_changes else ""
    return f"{name} from {format_time(datetime.fromtimestamp(seconds, UTC))}{changes}"


def _read_times(snapshot: read.Snapshot, entries: list[Entry]) -> dict[int, datetime]:
    if snapshot._origin is None:
        return {}
    times, warnings = snapshot._origin.find_times(snapshot._core, (one.mod_revision for one in entries), snapshot._at)
    print_messages(warnings)
    return times


def _print_versions(
    entries: list[Entry],
    times: dict[int, datetime],
    backup: str | None,
    flags: argparse.Namespace,
    objects: ValuePrinter,
) -> None:
    def describe(fields: Iterable[object]) -> str:
        entry = Entry._make(fields)
        value = {"deleted": True} if entry.deleted else {} if flags.keys_only else objects.json_fields(entry)
        return dump_json(({"time": times[entry.mod_revision]} if entry.mod_revision in times else {}) | value)

    if flags.write_out == "json":
        _core.write_entries(entries, "described", describe, write_lines)
    elif flags.keys_only:
        print(escape_bytes(entries[0].key))
    elif flags.history:
        width = _TIME_WIDTH if times else 0
        print(f"{'TIME':{width}.{width}}" + ENTRY_ROW.format("REVISION", "VERSION", "SIZE", "VALUE"))
        for entry, lines in zip(entries, objects.format_history(entries), strict=True):
            shown = format_time(times[entry.mod_revision]) if entry.mod_revision in times else "-"
            print(f"{shown:{width}.{width}}" + _format_row(entry, lines).replace("\n", "\n" + " " * width))
    elif flags.print_value_only:
        _write_bytes(objects.read_bytes(entries[0]) + b"\n" * _is_terminal())
    else:
        print(_format_entry(entries[0], backup, *objects.describe(entries[0])))


def _warn_compacted(snapshot: read.Snapshot, versions: list[Entry]) -> None:
    """Warn if a compaction may have removed the key, or the first versions of its history."""
    compacted = snapshot.compact_revision
    if compacted > 1 and (not versions or versions[0].version != 1):
        print_stderr(
            "warning",
            f"the snapshot was compacted at revision {compacted}, so older versions are missing; an older backup can "
            f"have them (in a repository: --revision {compacted - 1})",
        )


def _print_prefix(flags: argparse.Namespace, objects: ValuePrinter) -> int:
    """Print each key and its value on its own line, like `etcdctl get --prefix`."""
    if flags.history:
        raise UsageError("--prefix cannot be used with --history")
    with open_snapshot(flags) as snapshot:
        objects.use_included(snapshot._find_decoder)
        [prefix] = choose_prefixes([os.fsencode(flags.key)], snapshot)
        entries = snapshot.range(prefix=prefix, keys_only=flags.keys_only)
        if (first := next(entries, None)) is None:
            warn_no_keys(snapshot, [prefix])
            return DONE
        if flags.write_out == "json":
            ending: Literal["nothing", "value"] = "nothing" if flags.keys_only else "value"
            _core.write_entries(chain([first], entries), ending, objects.dump_fields, write_lines)
            return DONE
        for batch in split_batches(chain([first], entries)):
            _print_batch(batch, flags, objects)
    return DONE


def _print_batch(entries: list[Entry], flags: argparse.Namespace, objects: ValuePrinter) -> None:
    if flags.print_value_only and _is_terminal():
        for entry in entries:
            print(_format_value(objects.read_bytes(entry)))
    elif flags.print_value_only:
        for entry in entries:
            _write_bytes(objects.read_bytes(entry) + b"\n")
    elif flags.keys_only:
        print("\n".join(escape_bytes(entry.key) for entry in entries))
    else:
        pairs = zip(entries, objects.format_each(entries), strict=True)
        print("\n".join(f"{escape_bytes(entry.key)}\n{text or _format_value(entry.value)}" for entry, text in pairs))


def _is_terminal() -> bool:
    return sys.stdout is not None and sys.stdout.isatty()


def _write_bytes(content: bytes) -> None:
    """Like `print`, this does nothing if the shell has closed standard output (`>&-`)."""
    if sys.stdout is not None:
        sys.stdout.buffer.write(content)


def _format_value(value: bytes) -> str:
    """Format a value as text. On a terminal, a long value is shortened."""
    try:
        text = escape_text(value.decode())
    except UnicodeDecodeError:
        text = escape_bytes(value)
    if len(text) <= _MAX_VALUE_ON_TERMINAL or not _is_terminal():
        return text
    return f"{text[:_MAX_VALUE_ON_TERMINAL]}...\n(shortened; --print-value-only prints all {len(value)} bytes)"


def _format_row(entry: Entry, lines: list[str] | None) -> str:
    """Format a version of a key as a table row. A long value is shortened, so that the row has 80 columns.

    `lines` replace the value.
    """
    if lines:
        first = ENTRY_ROW.format(entry.mod_revision, entry.version, len(entry.value), lines[0])
        return "\n".join([first, *(ENTRY_ROW.format("", "", "", line) for line in lines[1:])])
    if entry.deleted:
        return ENTRY_ROW.format(entry.mod_revision, "deleted", "", "").rstrip()
    value = escape_bytes(entry.value)
    shortened = value if len(value) <= _VALUE_WIDTH else f"{value[: _VALUE_WIDTH - 3]}..."
    return ENTRY_ROW.format(entry.mod_revision, entry.version, len(entry.value), shortened)


def _format_entry(entry: Entry, backup: str | None, object_name: str | None, text: str | None) -> str:
    """Format an entry as a list of fields, followed by `text` or the value."""
    fields = FieldList(
        [
            *([("backup", backup)] if backup else []),
            ("key", escape_bytes(entry.key)),
            ("create revision", entry.create_revision),
            ("mod revision", entry.mod_revision),
            ("version", entry.version),
            ("lease", f"{entry.lease:x}" if entry.lease else "none"),
            ("size", format_count(len(entry.value), "byte")),
            *([("kubernetes object", object_name)] if object_name else []),
        ]
    )
    return f"{format_blocks([fields])}\n\n{text or _format_value(entry.value)}"


SPEC = Spec(_add_args, _run, refuses_endpoints=True)
