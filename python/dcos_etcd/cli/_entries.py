"""Prints the entries of a snapshot, for `keys`, `get` and `diff`."""

from typing import Any

from dcos_etcd._base.output.formats import escape_bytes
from dcos_etcd._commands import read
from dcos_etcd.cli._output import print_stderr
from dcos_etcd.models import Entry

# The format of a table row with the revision, the version, the size and the key or value of an entry.
ENTRY_ROW = "{:>10} {:>9} {:>10}  {}"


def entry_json(entry: Entry, **more_fields: object) -> dict[str, Any]:
    """Build the JSON object of an entry, with `more_fields` instead of the value."""
    return {name: value for name, value in entry._asdict().items() if name != "value"} | more_fields


def warn_no_keys(snapshot: read.Snapshot, prefixes: list[bytes]) -> None:
    listed = " or ".join(map(escape_bytes, prefixes))
    message = f"no keys start with {listed}" if listed else "the snapshot has no keys"
    print_stderr("warning", f"{message} at revision {snapshot.revision}")
