"""The flags that the commands for Kubernetes share, and the cluster that they choose."""

import argparse
import warnings
from collections.abc import Generator
from contextlib import contextmanager

from dcos_etcd.cli._opening import open_snapshot
from dcos_etcd.cli._output import print_stderr
lazy from dcos_etcd.kubernetes import KubernetesWarning
lazy from dcos_etcd.kubernetes._store import Store


def add_encryption_flag(parser: argparse.ArgumentParser) -> None:
    parser.add_argument(
        "--encryption-config",
        metavar="FILE",
        help="the API server's --encryption-provider-config, to decrypt Secrets (default: the included one)",
    )


def add_secrets_flag(parser: argparse._ActionsContainer) -> None:
    parser.add_argument("--show-secrets", action="store_true", help="show the values of Kubernetes Secrets")


def add_etcd_prefix_flag(parser: argparse.ArgumentParser) -> None:
    parser.add_argument(
        "--etcd-prefix", metavar="P", help="the API server's --etcd-prefix; needed only if etcd has several clusters"
    )


@contextmanager
def open_cluster(flags: argparse.Namespace) -> Generator[Store]:
    """Open the cluster in PATH at `--at` or `--revision`, and print each `KubernetesWarning` of the block once."""
    snapshot = open_snapshot(flags)
    printed: set[str] = set()

    def print_once(message: Warning | str, *_place: object, **_more: object) -> None:
        if str(message) not in printed:
            printed.add(str(message))
            print_stderr("warning", str(message))

    with snapshot, warnings.catch_warnings():
        warnings.simplefilter("always", KubernetesWarning)
        warnings.showwarning = print_once
        yield snapshot.kubernetes(flags.encryption_config, etcd_prefix=getattr(flags, "etcd_prefix", None))._store
