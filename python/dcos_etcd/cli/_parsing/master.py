"""Flags for DC/OS masters. On a master, commands find addresses, certificates and directories by themselves."""

import argparse
from collections.abc import Sequence
from typing import Any

from dcos_etcd.cli._output import UsageError
lazy from dcos_etcd import dcos


def add_master_flags(
    parser: argparse.ArgumentParser, conflicting_flags_for_help: str, *, with_masters_flag: bool
) -> None:
    """Add `--root` and optionally `--masters`. The help says that the conflicting flags switch off the detection."""
    about = (
        "On a master, addresses, certificates and directories are detected, unless "
        f"{conflicting_flags_for_help} are given."
    )
    group = parser.add_argument_group("flags on a DC/OS master", about)
    if with_masters_flag:
        group.add_argument(
            "--masters",
            metavar="IP,...",
            action="append",
            default=argparse.SUPPRESS,
            help="IP addresses of all masters; can be repeated (default from Mesos-DNS or initial-nodes)",
        )
    group.add_argument(
        "--root", metavar="DIR", default=argparse.SUPPRESS, help="prefix for all DC/OS paths (default /)"
    )


def read_master_flags(flags: argparse.Namespace, given_conflicting_flags: Sequence[str]) -> dict[str, Any] | None:
    """Return `--masters` and `--root` as arguments for `dcos_etcd.dcos`, or `None` if the DC/OS defaults do not apply.

    The defaults apply if one of these two flags is given. They also apply on a DC/OS master, as long as
    `given_conflicting_flags` is empty.

    Raises:
        UsageError: `--masters` or `--root` was given together with one of `given_conflicting_flags`.
    """
    arguments: dict[str, Any] = {}
    if hasattr(flags, "masters"):
        arguments["masters"] = ",".join(flags.masters)
    if hasattr(flags, "root"):
        arguments["root"] = flags.root
    if arguments and given_conflicting_flags:
        dcos_flag, other_flag = f"--{next(iter(arguments))}", given_conflicting_flags[0]
        raise UsageError(
            f"{dcos_flag} cannot be used with {other_flag}",
            f"{dcos_flag} is for DC/OS masters, where {other_flag} is not needed",
        )
    if given_conflicting_flags:
        return None
    return arguments if arguments or dcos.is_master() else None
