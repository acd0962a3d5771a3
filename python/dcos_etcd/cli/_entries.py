"""Prints the entries of a snapshot, for `keys`, `get` and `diff`."""

from collections.abc import Iterable, Iterator

from dcos_etcd._base.output.formats import escape_bytes
from dcos_etcd._commands import read
from dcos_etcd.cli._output import print_stderr
lazy from dcos_etcd.models import Entry

# The format of a table row with the revision, the version, the size and the key or value of an entry.
ENTRY_ROW = "{:>10} {:>9} {:>10}  {}"

_BATCH_SIZE = 1 << 20
_ENTRY_SIZE = 500
"""The bytes of an entry besides its value."""


def write_lines(lines: str) -> None:
    """An unbuffered stdout ignores that a write was cut short. The separate last line feed then fails."""
    print(lines.removesuffix("\n"))


def split_batches(entries: Iterable[Entry]) -> Iterator[list[Entry]]:
    """Yield the entries in lists of about a megabyte, which are formatted and printed together."""
    batch: list[Entry] = []
    size = 0
    for entry in entries:
        batch.append(entry)
        size += len(entry.value) + _ENTRY_SIZE
        if size >= _BATCH_SIZE:
            yield batch
            batch, size = [], 0
    if batch:
        yield batch


def warn_no_keys(snapshot: read.Snapshot, prefixes: list[bytes]) -> None:
    listed = " or ".join(map(escape_bytes, prefixes))
    message = f"no keys start with {listed}" if listed else "the snapshot has no keys"
    print_stderr("warning", f"{message} at revision {snapshot.revision}")
