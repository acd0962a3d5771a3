"""Reads the public keys for which a backup is encrypted."""

from collections.abc import Iterable

from dcos_etcd import _core
from dcos_etcd._calls import log
from dcos_etcd._calls.arguments import StrPath, list_identities, to_list


def read_recipients(
    recipients: str | Iterable[str], files: StrPath | Iterable[StrPath] | None
) -> tuple[list[str], list[str]]:
    """Return the given public keys with those in the files, and warnings about keys that were skipped."""
    keys, warnings = to_list(recipients), []
    paths = list_identities(files)
    for found, skipped in map(_core.read_recipients, paths):
        keys += found
        warnings += skipped
    # An unset variable gives an empty text. A Python warning would break programs that run with `-W error`.
    if isinstance(recipients, str) and not keys:
        log.warning("call", "warning: `recipients` is an empty text, so the data is not encrypted")
    return keys, warnings
