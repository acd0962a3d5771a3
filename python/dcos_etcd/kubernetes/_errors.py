"""Builds errors whose hints depend on the case."""

from dcos_etcd._base.output.commands import (
    PROGRAM,
    Command,
    Need,
    flag,
)
from dcos_etcd._base.output.formats import escape_bytes
from dcos_etcd.exceptions import EtcdError


def with_hints[E: EtcdError](error: E, hint: str, shell_hint: str) -> E:
    """Replace the hints of an error: the one for Python code, and the one for the command line."""
    vars(error).update(__notes__=[f"hint: {hint}"], _hint=hint, _shell_hint=shell_hint)
    return error


def deletion_hint(key: bytes) -> str:
    """Return the hint of the command line for objects with this prefix that are missing."""
    command = Command(PROGRAM, "log", Need.SOURCE, "--deleted", *flag("--prefix", escape_bytes(key)))
    return f"if it was deleted, this shows when: {command}"
