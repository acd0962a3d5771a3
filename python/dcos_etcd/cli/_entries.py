"""Prints the entries of a snapshot, for `keys`, `get` and `diff`."""

from dcos_etcd._base.output.formats import escape_bytes
from dcos_etcd._commands import read
from dcos_etcd.cli._output import print_stderr

# The format of a table row with the revision, the version, the size and the key or value of an entry.
ENTRY_ROW = "{:>10} {:>9} {:>10}  {}"


def write_lines(lines: str) -> None:
    """An unbuffered stdout ignores that a write was cut short. The separate last line feed then fails."""
    print(lines.removesuffix("\n"))


def warn_no_keys(snapshot: read.Snapshot, prefixes: list[bytes]) -> None:
    listed = " or ".join(map(escape_bytes, prefixes))
    message = f"no keys start with {listed}" if listed else "the snapshot has no keys"
    print_stderr("warning", f"{message} at revision {snapshot.revision}")
