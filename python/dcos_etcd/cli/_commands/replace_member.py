"""The command `dcos-etcdctl replace-member`: replaces one member while the others serve."""

import argparse

from dcos_etcd._cluster.replace.api import plan_replacement
from dcos_etcd.cli._members import add_member_flags, guard_target, read_access, show_progress
from dcos_etcd.cli._output import DONE, failure_note, print_json, print_messages
from dcos_etcd.cli._parsing import shared
from dcos_etcd.cli._parsing.spec import Spec
from dcos_etcd.cli._question import confirm, print_plan_warnings
from dcos_etcd.cli._report import print_report
from dcos_etcd.cli._risks import add_accept_flag
from dcos_etcd.models._problems import omit_known


def _add_args(parser: argparse.ArgumentParser) -> None:
    add = parser.add_argument
    add("name", metavar="NAME", help="name, id or address of the member")
    add("--host", metavar="HOST", help="machine of the new member (default: that of the old one)")
    shared.add_hosts_flag(parser.add_argument)
    add("--drop-writes", action="store_true", help="replace it even if it has writes that the others lack")
    add_accept_flag(parser)
    shared.add_output_flags(parser, "table", "json")
    add_member_flags(parser)


def _run(flags: argparse.Namespace) -> int:
    options = {name: getattr(flags, name) for name in ("host", "drop_writes", "unit", "skip_peer_check")}
    access = read_access(flags)
    with guard_target(flags, access["user"]), show_progress(flags) as progress:
        plan = plan_replacement(flags.name, progress=progress, **options, **access)
    print_plan_warnings(flags, plan.problems)
    output: dict[str, object] = {"plan": plan}
    if as_json := flags.write_out == "json":
        print_json(output)
    else:
        print_report(plan._printable(), is_asked=flags.ask)
    if not confirm(flags, risks=plan._list_risks()):
        return DONE
    with show_progress(flags, is_listed=True) as progress:
        report = plan.apply(accept=flags.accept, progress=progress)
    with failure_note("the member is replaced"):
        print_messages(omit_known(report.problems, plan.problems))
        if as_json:
            output["report"] = report
        elif not flags.quiet:
            print()
            print_report(report._printable())
    return DONE


SPEC = Spec(
    _add_args,
    _run,
    has_repository=False,
    ignores_endpoints=None,
    confirms=True,
)
