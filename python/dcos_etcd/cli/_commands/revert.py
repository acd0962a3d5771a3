"""The command `dcos-etcdctl revert`: undoes the changes of some revisions, and reads the result back."""

import argparse
import functools
import os

from dcos_etcd._base.output.commands import PROGRAM
from dcos_etcd._base.output.formats import format_large_count
from dcos_etcd._calls.arguments import DEFAULT_ENDPOINTS, ClusterAccess
from dcos_etcd._commands.revert.api import TIMEOUT, plan_revert
from dcos_etcd._commands.revert.request import ETCD_FINDER
from dcos_etcd.cli._local_member import complete_connection
from dcos_etcd.cli._objects import add_encryption_flag, add_etcd_prefix_flag
from dcos_etcd.cli._output import DONE, FAILED, UsageError, print_json, print_messages, print_stderr, print_warnings
from dcos_etcd.cli._parsing import shared
from dcos_etcd.cli._parsing.connection import read_connection
from dcos_etcd.cli._parsing.options import add_container_flags
from dcos_etcd.cli._parsing.span import add_span_flags, read_span
from dcos_etcd.cli._parsing.spec import Spec
from dcos_etcd.cli._question import confirm
from dcos_etcd.cli._report import print_report
from dcos_etcd.cli._risks import add_accept_flag
from dcos_etcd.models._problems import omit_known
from dcos_etcd.models.revert import WRITES, name_step


def _add_args(parser: argparse.ArgumentParser) -> None:
    parser.usage = f"{PROGRAM} revert PATH [KIND [NAME ...]] [flags]"
    parser.add_argument(
        "path", metavar="PATH", help="repository or snapshot that has the changes, or the state to return to"
    )
    parser.add_argument(
        "words", metavar="KIND [NAME]", nargs="*", help="undo only such Kubernetes objects, as in 'deploy,svc web'"
    )
    add_span_flags(parser, "undo")
    shared.add_at_flag(parser, "return the chosen keys or objects to their state", "--to")
    parser.add_argument("--values", action="store_true", help="show the present and the restored values of plain keys")
    parser.add_argument(
        "-n", "--namespace", metavar="NAME", action="append", help="undo only this namespace; can be repeated"
    )
    parser.add_argument(
        "--object",
        metavar="KIND/[NAMESPACE/]NAME",
        action="append",
        help="undo only this Kubernetes object; can be repeated",
    )
    parser.add_argument("--new-addresses", action="store_true", help="create Services with new IPs and node ports")
    parser.add_argument("--delete-created", action="store_true", help="also delete what these changes have created")
    parser.add_argument(
        "--force", action="store_true", help="also restore keys that were overwritten with another lease"
    )
    parser.add_argument("--kubeconfig", metavar="FILE", help="the configuration for kubectl (default: its own choice)")
    parser.add_argument(
        "--context",
        dest="kube_context",
        metavar="NAME",
        help="the context in this configuration; both apply to --statefulset too",
    )
    parser.add_argument(
        "--allow-other-cluster", action="store_true", help="write to a cluster that the backup was not taken from"
    )
    parser.add_argument(
        "--timeout",
        metavar="DURATION",
        type=shared.parse_duration,
        default=TIMEOUT,
        help=f"how long to wait for deletions to end, and for volumes and pods (default {TIMEOUT}s)",
    )
    add_encryption_flag(parser)
    add_etcd_prefix_flag(parser)
    shared.add_identity_flag(parser)
    add_accept_flag(parser)
    shared.add_output_flags(parser, "table", "json")
    shared.add_cluster_flags(parser)
    add_container_flags(parser, has_context=True)


def _run(flags: argparse.Namespace) -> int:
    span, connection = read_span(flags), read_connection(flags, os.environ)
    routed = shared.route_connection(flags, connection)

    @functools.cache
    def find_etcd(given: ClusterAccess) -> ClusterAccess:
        return given if routed else ClusterAccess(**{"endpoints": DEFAULT_ENDPOINTS, **complete_connection(connection)})

    ETCD_FINDER.set(find_etcd)
    kind, names = _read_words(flags.words)
    plan = plan_revert(
        flags.path,
        **span,
        to=flags.to,
        values=flags.values,
        namespace=flags.namespace,
        kind=kind,
        name=names or None,
        object=flags.object,
        delete_created=flags.delete_created,
        force=flags.force,
        accept=flags.accept,
        new_addresses=flags.new_addresses,
        kubeconfig=flags.kubeconfig,
        context=flags.kube_context,
        allow_other_cluster=flags.allow_other_cluster,
        encryption_config=flags.encryption_config,
        etcd_prefix=flags.etcd_prefix,
        timeout=flags.timeout,
        identity=flags.identity,
        progress=flags.progress,
        **(routed or connection),
    )
    as_json = flags.write_out == "json"
    print_warnings(plan.warnings)
    if not as_json:
        print_report(plan._printable(), is_asked=flags.ask)
    count = sum(one.action in WRITES for one in plan.steps)
    if not confirm(flags, has_work=count > 0, question=f"Make {format_large_count(count, 'change')}?"):
        if as_json:
            print_json({"plan": plan, "result": None})
        return DONE if plan.ok else FAILED
    report = plan.apply(progress=flags.progress)
    print_messages(omit_known(report.problems, plan.problems))
    if as_json:
        print_json({"plan": plan, "result": report})
    elif not flags.quiet:
        print()
        print_report(report._printable(plan.steps))
    if not report.complete and (as_json or flags.quiet):
        first = f"{name_step(report.left[0])}: {report.left[0].detail}"
        print_stderr("error", f"{format_large_count(len(report.left), 'step')} left; the first is {first}")
    return DONE if report.complete else FAILED


def _read_words(words: list[str]) -> tuple[str | None, list[str]]:
    """Return the kinds and the names of `KIND [NAME...]`, or of `KIND/NAME...` with one kind."""
    if not any("/" in word for word in words):
        return (words[0], words[1:]) if words else (None, [])
    kinds, _, names = zip(*(word.partition("/") for word in words), strict=True)
    if len(set(kinds)) > 1 or not all(names):
        raise UsageError("all names must be of the same kinds", "write --object before each of them")
    return kinds[0], list(names)


SPEC = Spec(_add_args, _run, rest="words", ignores_endpoints=None, confirms=True)
