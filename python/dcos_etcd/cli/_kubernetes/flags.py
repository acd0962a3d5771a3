"""The flags that the commands for Kubernetes share, and the cluster that they choose."""

from __future__ import annotations

import warnings
from contextlib import contextmanager
from typing import TYPE_CHECKING

from dcos_etcd._base.output.commands import format_flag, format_identities, format_path
from dcos_etcd.cli._opening import open_snapshot
from dcos_etcd.cli._output import print_stderr
from dcos_etcd.exceptions import EtcdError

if TYPE_CHECKING:
    import argparse
    from collections.abc import Generator

    from dcos_etcd.kubernetes import Cluster


def add_encryption_flag(parser: argparse.ArgumentParser) -> None:
    parser.add_argument(
        "--encryption-config",
        metavar="FILE",
        help="the API server's --encryption-provider-config, to decrypt Secrets and other encrypted objects",
    )


def add_secrets_flag(parser: argparse._ActionsContainer) -> None:
    parser.add_argument("--show-secrets", action="store_true", help="show the values of Kubernetes Secrets")


def add_etcd_prefix_flag(parser: argparse.ArgumentParser) -> None:
    parser.add_argument(
        "--etcd-prefix", metavar="P", help="the API server's --etcd-prefix; needed only if etcd has several clusters"
    )


def format_source(flags: argparse.Namespace) -> str:
    """Write PATH and the flags that another command needs to read it."""
    files = [format_flag("--env-file", path) for path in dict.fromkeys(flags.env_files)]
    return " ".join([format_path(flags.path), *files, *format_identities(flags.identity or [])])


@contextmanager
def open_cluster(flags: argparse.Namespace) -> Generator[Cluster]:
    """Open the cluster in PATH at `--at` or `--revision`, and print each `KubernetesWarning` of the block once.

    A command in the hint of an error gets the path that was typed.
    """
    from dcos_etcd.kubernetes import KubernetesWarning  # noqa: PLC0415 - `get` and `diff` need only the flags
    from dcos_etcd.kubernetes._errors import SOURCE  # noqa: PLC0415

    snapshot = open_snapshot(flags)
    printed: set[str] = set()

    def print_once(message: Warning | str, *_place: object, **_more: object) -> None:
        if str(message) not in printed:
            printed.add(str(message))
            print_stderr("warning", str(message))

    with snapshot, warnings.catch_warnings():
        warnings.simplefilter("always", KubernetesWarning)
        warnings.showwarning = print_once
        try:
            yield snapshot.kubernetes(flags.encryption_config, etcd_prefix=getattr(flags, "etcd_prefix", None))
        except EtcdError as error:
            if error._shell_hint:
                vars(error)["_shell_hint"] = error._shell_hint.replace(SOURCE, format_source(flags))
            raise
