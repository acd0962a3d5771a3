"""Hints for a flag or an argument that means something else in another command or program."""

import re
from collections.abc import Collection, Sequence

from dcos_etcd._base.output.commands import PROGRAM, quote
from dcos_etcd._calls.times import is_newest, parse_time

_BACKUP_NAME = r"\d{8}T\d{6}Z-r\d"
_ENDPOINT_SCHEMES = ("http://", "https://", "unix://", "unixs://")

_UNKNOWN = "unknown flag: {flag}"
_MISSING = "the following arguments are required"
_UNEXPECTED = "unexpected argument"
_NAMESPACE = (
    f"'log' chooses by key, as in --prefix /registry/pods/NAMESPACE/; '{PROGRAM} objects PATH KIND -n NAMESPACE "
    "--history' prints the changes of one kind"
)
_KEYS_ONLY = "--keys-only prints only the keys"
_EACH_KEY = "--keys prints each change of each key"
_READS_DATA = f"'{PROGRAM} verify REPO --all' reads the data of every backup, and finds corrupt ones"

_SLIPS = (
    *(
        (command, flag, _UNKNOWN, _READS_DATA)
        for command in ("check", "verify")
        for flag in ("--read-data", "--read-data-subset")
    ),
    ("backup", "--backup-every", _UNKNOWN, "write --every DURATION"),
    ("log", "-n", _UNKNOWN, _NAMESPACE),
    ("log", "--namespace", _UNKNOWN, _NAMESPACE),
    ("log", "--deleted", _UNEXPECTED, "--deleted takes no value in 'log'; add --revisions FIRST-LAST"),
    ("log", "--keys-only", _UNKNOWN, _EACH_KEY),
    ("log", "--only-keys", _UNKNOWN, _EACH_KEY),
    ("put-back", "--deleted", "argument --deleted: expected", "write --deleted FIRST-LAST; 'log' finds the revisions"),
    ("get", "get", _MISSING, "'get' reads a backup, so give its PATH before the KEY; 'etcdctl get' reads the cluster"),
    ("get", "--prefix", _UNEXPECTED, "--prefix takes no value in 'get': KEY is the prefix"),
    ("get", "--only-keys", _UNKNOWN, _KEYS_ONLY),
    ("keys", "--only-keys", _UNKNOWN, _KEYS_ONLY),
    ("diff", "--keys-only", _UNKNOWN, "--only-keys compares only the keys; values are printed only with --values"),
    (
        "diff",
        "--endpoints",
        _MISSING,
        f"give the cluster as B, without --endpoints: {PROGRAM} diff FILE http://127.0.0.1:2379",
    ),
)
"""The command, a word of its command line, the start of the error message, and the hint."""


def slip_hint(command: str, arguments: Sequence[str], message: str) -> str | None:
    """Return a better hint for a usage error, if there is one."""
    if message == _UNKNOWN.format(flag="--dry-run"):
        return f"'{command}' changes nothing; leave the flag out"
    given = {word.partition("=")[0] for word in arguments}
    for name, flag, start, hint in _SLIPS:
        matches = message == start.format(flag=flag) if start == _UNKNOWN else message.startswith(start)
        if name == command and flag in given and matches:
            return hint
    return None


def argument_hint(argument: str, known_flags: Collection[str]) -> str | None:
    """Return the flag that an unexpected argument lacks, if the argument is an endpoint, a time or a backup's name."""
    is_moment = _is_time(argument) or re.match(_BACKUP_NAME, argument)
    flag = "--endpoints" if argument.startswith(_ENDPOINT_SCHEMES) else "--at" if is_moment else None
    if flag not in known_flags:
        return None
    # In restic, `latest` is the newest backup. The changes after it can contain the mistake that is to be undone.
    if is_newest(argument):
        return f"leave the word out for the newest data, with all recorded changes. For one backup, pass {flag} NAME"
    return f"did you mean {flag} {quote(argument)}?"


def _is_time(text: str) -> bool:
    try:
        parse_time(text)
    except ValueError:
        return False
    return True
