"""The flags and the progress of the commands that reach the members through agents."""

import argparse
import os
from collections.abc import Callable, Generator
from contextlib import contextmanager
from functools import partial
from typing import Any

import dcos_etcd
from dcos_etcd._base.output.formats import escape_line
from dcos_etcd._calls.options import Hosts
from dcos_etcd._calls.progress import clear_progress_line
from dcos_etcd._cluster.fleet.access import TIMEOUT
from dcos_etcd._cluster.fleet.progress import open_progress
from dcos_etcd._cluster.fleet.target import NAMED_CLUSTER, NamedCluster
from dcos_etcd.cli._output import UsageError, print_warnings, write_line
from dcos_etcd.cli._parsing import shared
from dcos_etcd.cli._parsing.connection import read_endpoints, read_user
from dcos_etcd.cli._parsing.env_file import FROM_FILES
from dcos_etcd.cli._parsing.options import add_container_flags, add_options
from dcos_etcd.exceptions import EtcdError
from dcos_etcd.models import RecoveryProgress

_VARIABLE = "ETCDCTL_ENDPOINTS"
_PATIENCE = 2.0


def add_member_flags(parser: argparse.ArgumentParser) -> None:
    group = parser.add_argument_group("flags for the members")
    add_options(group, Hosts)
    add = group.add_argument
    add(
        "--endpoints",
        metavar="URL,...",
        action="append",
        default=argparse.SUPPRESS,
        help="stop if these URLs belong to a different cluster",
    )
    add("--skip-peer-check", action="store_true", help="do not check that the members can reach each other")
    add_secret = partial(add, default=argparse.SUPPRESS)
    add_secret("--user", metavar="NAME[:PASSWORD]", help="user of etcd with the role root, if it has authentication")
    add_secret("--password", metavar="PASSWORD", help="password of --user; better set ETCDCTL_PASSWORD")
    add(
        "--timeout",
        metavar="DURATION",
        type=shared.parse_duration,
        default=TIMEOUT,
        help="timeout for the stop of etcd, and again for its start (default 6m)",
    )
    add_secret("--cacert", metavar="FILE", help="for containers: CA certificate of etcd (default: from the container)")
    add_secret(
        "--cert", metavar="FILE", help="for containers: client certificate of root (default: from the container)"
    )
    add_secret("--key", metavar="FILE", help="for containers: private key of --cert")
    add_secret("--server-name", metavar="NAME", help="for containers, with --cacert: host name in etcd's certificate")
    add_container_flags(parser)


def read_access(flags: argparse.Namespace) -> dict[str, Any]:
    """Return the arguments that say how the members are reached."""
    access = {name: getattr(flags, name) for name in ("ssh", "remote_command", "timeout")}
    if containers := shared.read_container_flags(flags):
        access |= containers | {"client_tls": shared.read_client_files(flags)}
    elif not hasattr(flags, "endpoints"):
        given = (name for name in ("cacert", "cert", "key", "server-name") if hasattr(flags, name.replace("-", "_")))
        print_warnings(f"--{name} is ignored: the members have their own certificates" for name in given)
    return access | {"hosts": ",".join(flags.hosts) if flags.hosts else None, "user": read_user(flags, os.environ)}


@contextmanager
def guard_target(flags: argparse.Namespace, user: tuple[str, str] | None) -> Generator[None]:
    """Let the plans of a `with` block compare their machines with the cluster at the user's endpoints."""
    token = NAMED_CLUSTER.set(_ask_named_cluster(flags, user))
    try:
        yield
    finally:
        NAMED_CLUSTER.reset(token)


def _ask_named_cluster(flags: argparse.Namespace, user: tuple[str, str] | None) -> NamedCluster | None:
    if not (hasattr(flags, "endpoints") or os.environ.get(_VARIABLE)):
        return None
    source = "--endpoints" if hasattr(flags, "endpoints") else "--env-file" if _VARIABLE in FROM_FILES else _VARIABLE
    try:
        endpoints, tls = read_endpoints(flags, os.environ)
        listed = dcos_etcd.member_list(endpoints, tls=tls, user=user, dial_timeout=_PATIENCE, command_timeout=_PATIENCE)
    except (EtcdError, OSError, UsageError) as error:
        # In an outage, it is normal that nothing answers.
        if source == "--endpoints":
            print_warnings([f"--endpoints is ignored, so check the hosts of the plan: {error}"])
        return None
    return NamedCluster(
        source=source, is_inherited=source == _VARIABLE, cluster_id=listed.header.cluster_id, members=listed.members
    )


@contextmanager
def show_progress(
    flags: argparse.Namespace, *, is_listed: bool = False
) -> Generator[Callable[[RecoveryProgress], None]]:
    """Yield a callback that draws the progress line. With `is_listed`, each step of a host also gets its own line."""
    steps: dict[str | None, str] = {}
    with open_progress(flags.progress) as draw_line:

        def show(event: RecoveryProgress) -> None:
            if is_listed and flags.progress and steps.get(event.host) != event.step:
                steps[event.host] = event.step
                clear_progress_line()
                write_line(escape_line(f"{event.host or 'backup'}: {event.step}"))
            if event.obstacle:
                clear_progress_line()
                print_warnings([event.obstacle])
            draw_line(event)

        yield show
