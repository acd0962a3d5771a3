"""Flags of etcdctl and etcdutl that a command accepts although they have no effect, so that their scripts work."""

import argparse
from functools import partial

from dcos_etcd.cli._output import UsageError
from dcos_etcd.cli._parsing.etcdctl import add_switch

_CLUSTER_FLAGS = (
    "--endpoints", "--cacert", "--cert", "--key", "--server-name", "--user", "--password", "--dial-timeout",
    "--command-timeout", "--keepalive-time", "--keepalive-timeout", "--max-recv-bytes", "--max-request-bytes",
)  # fmt: skip
_SWITCHES = ("--insecure-skip-tls-verify", "--insecure-transport", "--insecure-discovery")

ALWAYS_ON = "always_on"
"""The start of the `dest` of each switch of `accept_always_on`. The flag follows."""


def accept_always_on(parser: argparse.ArgumentParser, flag: str, *aliases: str) -> None:
    """Add a switch that asks for what the command does anyway. Only its value `false` gets a warning."""
    parser.add_argument(*aliases, flag, dest=ALWAYS_ON + flag, action="store_true", help=argparse.SUPPRESS)


def accept_ignored(parser: argparse.ArgumentParser, more: tuple[str, ...] = ()) -> tuple[str, ...]:
    """Add the global flags of etcdctl that a parser lacks, and `more`. Return the flags that were added."""
    ignored = tuple(flag for flag in (*_CLUSTER_FLAGS, *_SWITCHES, *more) if flag not in parser._option_string_actions)
    add = partial(parser.add_argument, help=argparse.SUPPRESS, default=argparse.SUPPRESS)
    for flag in ignored:
        if flag in _SWITCHES:
            add_switch(parser, flag)
        else:
            add(flag, dest=f"unused_{flag[2:]}", action="append" if flag == "--endpoints" else "store")
    return ignored


def describe_ignored(command: str, ignored: tuple[str, ...], flags: argparse.Namespace) -> list[str]:
    """Return a warning for each of the `ignored` flags that stands before or after the command."""
    warnings = []
    for flag in ignored:
        if _is_given(flag, flags):
            if flag == "--endpoints" and flags.spec.refuses_endpoints:
                hint = f"omit it to read the backup, or use 'etcdctl {command}' for the running cluster"
                raise UsageError(f"--endpoints cannot be used with '{command}', which reads a backup", hint)
            reason = flags.spec.ignores_endpoints if flag == "--endpoints" else "has no such setting"
            warnings.append(f"{flag} is ignored: '{command}' {reason}")
    for name, value in flags.given.values.items():
        if name.startswith(ALWAYS_ON) and value is False:
            warnings.append(f"{name.removeprefix(ALWAYS_ON)}=false is ignored: in '{command}', it is always on")
    return warnings


def _is_given(flag: str, flags: argparse.Namespace) -> bool:
    # `flags.key` can be the argument of `get`, so `given` decides. It lacks flags that can be repeated.
    names = vars(flags) if flag == "--endpoints" else flags.given.values
    return f"unused_{flag[2:]}" in names or flag[2:].replace("-", "_") in names
