"""The command `dcos-etcdctl replace-member`: replaces one member while the others serve."""

import argparse

from dcos_etcd._cluster.replace.api import plan_replacement
from dcos_etcd.cli._members import add_member_flags, guard_target, read_access, show_progress
from dcos_etcd.cli._output import DONE, FAILED, failure_note, print_json, print_warnings
from dcos_etcd.cli._parsing import shared
from dcos_etcd.cli._parsing.spec import Spec
from dcos_etcd.cli._question import add_answer_flags, confirm_plan, print_unchanged, should_ask
from dcos_etcd.cli._report import print_report


def _add_args(parser: argparse.ArgumentParser) -> None:
    add = parser.add_argument
    add("name", metavar="NAME", help="name, id or address of the member")
    add_answer_flags(parser)
    add("--host", metavar="HOST", help="machine of the new member (default: that of the old one)")
    shared.add_hosts_flag(parser.add_argument)
    add("--drop-writes", action="store_true", help="replace it even if it has writes that the others lack")
    shared.add_output_flags(parser, "table", "json")
    add_member_flags(parser)


def _run(flags: argparse.Namespace) -> int:
    asks = should_ask(flags)
    options = {name: getattr(flags, name) for name in ("host", "drop_writes", "unit", "skip_peer_check")}
    access = read_access(flags)
    with guard_target(flags, access["user"]), show_progress(flags) as progress:
        plan = plan_replacement(flags.name, progress=progress, **options, **access)
    print_warnings(printed := plan.warnings)
    as_json = flags.write_out == "json"
    if not as_json:
        print_report(plan._printable())
    if not (asks or flags.yes):
        if as_json:
            print_json({"plan": plan})
        print_unchanged(flags)
        return DONE
    if asks and not confirm_plan(has_risk=bool(plan.risks)):
        print("nothing was changed")
        return FAILED
    print(end="", flush=True)
    with show_progress(flags, is_listed=True) as progress:
        report = plan.apply(accept=[risk.code for risk in plan.risks], progress=progress)
    with failure_note("the member is replaced"):
        print_warnings(one for one in report.warnings if one not in printed)
        if as_json:
            print_json({"plan": plan, "report": report})
        elif not flags.quiet:
            print()
            print_report(report._printable())
    return DONE


SPEC = Spec(
    _add_args,
    _run,
    has_repository=False,
    ignores_endpoints=None,
    dry_run="print the plan and change nothing, even with --ask or --yes",
)
