"""The flags and the progress of the commands that reach the members through agents."""

import argparse
import os
from collections.abc import Callable, Generator
from contextlib import contextmanager
from functools import partial
from typing import Any

from dcos_etcd._base.output.formats import escape_line
from dcos_etcd._calls.progress import clear_progress_line
from dcos_etcd._cluster.fleet.access import TIMEOUT
from dcos_etcd._cluster.fleet.progress import open_progress
from dcos_etcd.cli._output import print_warnings, write_line
from dcos_etcd.cli._parsing import shared
from dcos_etcd.cli._parsing.connection import read_user
from dcos_etcd.models import RecoveryProgress


def add_member_flags(parser: argparse.ArgumentParser) -> None:
    add = parser.add_argument_group("flags for the members").add_argument
    shared.add_transport_flags(add)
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
    add_secret("--cacert", metavar="FILE", help="for containers: CA certificate of etcd (default: theirs)")
    add_secret("--cert", metavar="FILE", help="for containers: client certificate of root (default: theirs)")
    add_secret("--key", metavar="FILE", help="for containers: private key of --cert")
    shared.add_container_flags(parser)


def read_access(flags: argparse.Namespace) -> dict[str, Any]:
    """Return the arguments that say how the members are reached."""
    access = {name: getattr(flags, name) for name in ("ssh", "remote_command", "timeout")}
    if containers := shared.read_container_flags(flags):
        access |= containers | {"client_tls": shared.read_client_files(flags)}
    else:
        given = (name for name in ("cacert", "cert", "key") if hasattr(flags, name))
        print_warnings(f"--{name} is ignored: the members have their own certificates" for name in given)
    return access | {"hosts": ",".join(flags.hosts) if flags.hosts else None, "user": read_user(flags, os.environ)}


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
                write_line(escape_line(f"{event.host}: {event.step}"))
            if event.obstacle:
                clear_progress_line()
                print_warnings([event.obstacle])
            draw_line(event)

        yield show
