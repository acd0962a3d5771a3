"""The command `dcos-etcdctl defrag`: makes the databases smaller while the cluster serves."""

import argparse
import os

from dcos_etcd._base.output.formats import escape_line
from dcos_etcd._cluster.defrag.api import TIMEOUT, defrag, describe
from dcos_etcd.cli._local_member import complete_connection
from dcos_etcd.cli._output import DONE, FAILED, print_json, print_quiet_failure, print_warnings, write_line
from dcos_etcd.cli._parsing import defaults, shared
from dcos_etcd.cli._parsing.connection import read_connection
from dcos_etcd.cli._parsing.ignored import accept_always_on
from dcos_etcd.cli._parsing.spec import Spec
from dcos_etcd.cli._question import print_unchanged
from dcos_etcd.cli._report import print_report
from dcos_etcd.models import DefragProgress


def _add_args(parser: argparse.ArgumentParser) -> None:
    add = parser.add_argument
    add("-y", "--yes", action="store_true", help="carry out the plan; without this flag, it is only printed")
    add("--compact", action="store_true", help="first drop the old versions of all keys")
    add(
        "--repository",
        metavar="REPO",
        help=f"with --compact, wait until its recorder has saved all changes (default ${defaults.REPOSITORY})",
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
    shared.add_container_flags(parser)


def _run(flags: argparse.Namespace) -> int:
    connection = read_connection(flags, os.environ)
    connection = shared.route_connection(flags, connection) or complete_connection(connection)
    if flags.repository is None and os.environ.get(defaults.REPOSITORY, "").strip():
        flags.repository = defaults.default_repository(os.environ)
    options = {name: getattr(flags, name) for name in ("compact", "repository", "min_gain", "member", "timeout")}
    shown: set[DefragProgress] = set()

    def show(event: DefragProgress) -> None:
        if flags.progress and flags.yes and event not in shown:
            shown.add(event)
            write_line(escape_line(describe(event)))

    report = defrag(dry_run=not flags.yes, progress=show, **options, **connection)
    print_warnings(report.warnings)
    if flags.write_out == "json":
        print_json({"report" if flags.yes else "plan": report})
    else:
        print_report(report._printable())
    if not flags.yes:
        print_unchanged(flags)
    if not report.ok:
        print_quiet_failure(f"the alarm NOSPACE stays: {report.advice}")
    return DONE if report.ok else FAILED


SPEC = Spec(
    _add_args,
    _run,
    has_repository=False,
    ignores_endpoints=None,
    dry_run="print the plan and change nothing, even with --yes",
)
