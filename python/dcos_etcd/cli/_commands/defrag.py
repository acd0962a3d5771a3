"""The command `dcos-etcdctl defrag`: makes the databases smaller while the cluster serves."""

import argparse
import os
from dataclasses import replace
from typing import Any

from dcos_etcd._base.output.formats import escape_line
from dcos_etcd._base.variables import REPOSITORY
from dcos_etcd._calls.arguments import DEFAULT_ENDPOINTS, ClusterAccess
from dcos_etcd._calls.keywords import list_options
from dcos_etcd._calls.options import Containers
from dcos_etcd._cluster.defrag.api import TIMEOUT, defrag_task, describe
from dcos_etcd._cluster.defrag.plan import Request
from dcos_etcd._commands.route import Route
from dcos_etcd.cli._local_member import complete_connection
from dcos_etcd.cli._output import DONE, FAILED, print_json, print_quiet_failure, print_warnings, write_line
from dcos_etcd.cli._parsing import defaults, shared
from dcos_etcd.cli._parsing.connection import read_connection
from dcos_etcd.cli._parsing.ignored import accept_always_on
from dcos_etcd.cli._parsing.options import add_container_flags
from dcos_etcd.cli._parsing.spec import Spec
from dcos_etcd.cli._question import confirm
from dcos_etcd.cli._report import print_report
from dcos_etcd.models import DefragProgress


def _add_args(parser: argparse.ArgumentParser) -> None:
    add = parser.add_argument
    add("--compact", action="store_true", help="first drop the old versions of all keys")
    add(
        "--repository",
        metavar="REPO",
        help=f"with --compact, wait until its recorder has saved all changes (default ${REPOSITORY})",
    )
    add(
        "--min-gain",
        metavar="SIZE",
        type=shared.parse_size,
        default=0,
        help="skip a member whose database would shrink by less than SIZE, such as 100MiB, unless it is full",
    )
    add("--member", metavar="NAME", help="defragment only this member; the others need no reachable client URL")
    shared.add_duration_flag(parser, "--timeout", "timeout for each long step (default 10m)", default=TIMEOUT)
    # All members are defragmented by default, like with `etcdctl defrag --cluster`.
    accept_always_on(parser, "--cluster")
    shared.add_output_flags(parser, "table", "json")
    shared.add_cluster_flags(parser)
    add_container_flags(parser)


def _run(flags: argparse.Namespace) -> int:
    connection = read_connection(flags, os.environ)
    connection = shared.route_connection(flags, connection) or complete_connection(connection)
    if flags.repository is None and defaults.has_default_repository():
        flags.repository = defaults.default_repository()
    request = Request(**{name: getattr(flags, name) for name in ("compact", "repository", "min_gain", "member")})
    tunnel: Any = {name: connection.pop(name, None) for name in list_options(Containers)}
    route = Route(ClusterAccess(**{"endpoints": DEFAULT_ENDPOINTS, **connection}), tunnel)
    as_json = flags.write_out == "json"
    events: set[DefragProgress] = set()

    def show(event: DefragProgress) -> None:
        if flags.progress and event not in events:
            events.add(event)
            write_line(escape_line(describe(event)))

    if not flags.yes:
        plan = defrag_task(route, request, flags.timeout, dry_run=True, progress=None).run()
        print_warnings(plan.warnings)
        if as_json:
            print_json({"plan": plan})
        else:
            print_report(plan._printable(), is_asked=flags.ask)
        has_work = flags.compact or any(member.action == "defragment" for member in plan.members)
        if not (confirm(flags, has_work=has_work) and has_work):
            return DONE
        request = replace(request, shown=plan)
    report = defrag_task(route, request, flags.timeout, dry_run=False, progress=show).run()
    if request.shown is None:  # a confirmed plan gets no further warning
        print_warnings(report.warnings)
    if as_json:
        print_json({"report": report})
    else:
        print_report(report._printable())
    if not report.ok:
        print_quiet_failure(f"the alarm NOSPACE stays: {report.advice}")
    return DONE if report.ok else FAILED


SPEC = Spec(
    _add_args,
    _run,
    has_repository=False,
    ignores_endpoints=None,
    confirms=True,
)
