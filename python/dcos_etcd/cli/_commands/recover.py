"""The command `dcos-etcdctl recover`: restores all members of a cluster. It runs the command `agent` on each."""

import argparse
from collections.abc import Callable
from typing import Any

from dcos_etcd._calls.options import Changes
from dcos_etcd._cluster.fleet.access import keep_connections
from dcos_etcd._cluster.recover.api import RecoveryPlan, plan_recovery, plan_resume, plan_undo
from dcos_etcd.cli._members import add_member_flags, guard_target, read_access, show_progress
from dcos_etcd.cli._output import DONE, UsageError, failure_note, print_json, print_warnings
from dcos_etcd.cli._parsing import shared
from dcos_etcd.cli._parsing.options import add_options
from dcos_etcd.cli._parsing.rewrite import CHANGE_FLAGS, PREFIX_FLAGS
from dcos_etcd.cli._parsing.spec import Spec
from dcos_etcd.cli._printed_keys import resolve_prefixes
from dcos_etcd.cli._question import confirm, print_plan_warnings
from dcos_etcd.cli._report import print_report
from dcos_etcd.cli._risks import add_accept_flag
from dcos_etcd.models import RecoveryProgress

# Flags of a new recovery. They have the names of the arguments of `plan_recovery`.
_NEW_FLAGS = ("from_member", "unit", "skip_peer_check", "at", "revision", "identity", "skip_hash_check", *CHANGE_FLAGS)


def _add_args(parser: argparse.ArgumentParser) -> None:
    parser.usage = f"{parser.prog} PATH|--from-member HOST|--resume|--undo [flags]"
    add = parser.add_argument
    add("path", metavar="PATH", nargs="?", help="snapshot, or a repository to restore its newest data")
    shared.add_hosts_flag(parser.add_argument)
    add("--from-member", metavar="HOST", help="use the data of this member instead of a backup")
    add(
        "--without",
        action="append",
        default=[],
        metavar="NAME,...",
        help="leave out members that are permanently lost; with --resume or --undo, skip members that are down now",
    )
    add("--resume", action="store_true", help="finish an interrupted recovery, from any machine")
    add("--undo", action="store_true", help="bring back the data from before the last recovery")
    add("--id", metavar="ID", help="id of the recovery; --resume and --undo need it after a day")
    shared.add_at_flag(parser, "restore the data of a repository as it was")
    add("--revision", metavar="R", type=shared.parse_revision, help="restore the keys as they were at revision R")
    add_options(parser, Changes)
    shared.add_hash_flag(parser)
    shared.add_salvage_flags(parser)
    shared.add_identity_flag(parser)
    add_accept_flag(parser)
    shared.add_output_flags(parser, "table", "json")
    add_member_flags(parser)


@keep_connections()
def _run(flags: argparse.Namespace) -> int:
    with show_progress(flags, is_listed=True) as progress:
        plan = _make_plan(flags, progress)
    print_plan_warnings(flags, plan.problems)
    output: dict[str, object] = {"plan": plan}
    if as_json := flags.write_out == "json":
        print_json(output)
    else:
        print_report(plan._printable(is_complete=False), is_asked=flags.ask)
    if not confirm(flags, risks=plan._list_risks()):
        return DONE
    with show_progress(flags, is_listed=True) as progress:
        report = plan.apply(accept=flags.accept, progress=progress)
    with failure_note(f"the cluster is {report.outcome}" if report.outcome == "recovered" else "the undo is complete"):
        print_warnings(report.warnings)
        if as_json:
            output["report"] = report
        elif not flags.quiet:
            print()
            print_report(report._printable())
    return DONE


def _make_plan(flags: argparse.Namespace, progress: Callable[[RecoveryProgress], None]) -> RecoveryPlan:
    actions = {"PATH": flags.path, "--from-member": flags.from_member, "--resume": flags.resume, "--undo": flags.undo}
    given = [name for name, value in actions.items() if value not in (None, False)]
    if len(given) != 1:
        problem = f"{given[0]} cannot be used with {given[1]}" if given else "the data for the recovery is missing"
        raise UsageError(problem, "give one of PATH, --from-member HOST, --resume and --undo")
    without, access = ",".join(flags.without), read_access(flags)
    identity = resolve_prefixes(flags, *PREFIX_FLAGS, sources=[(flags.path, "")] if flags.path else [])
    new: dict[str, Any] = {name: getattr(flags, name) for name in _NEW_FLAGS} | {
        "identity": identity,
        "salvage": shared.read_salvage(flags),
    }
    if not (flags.resume or flags.undo):
        if flags.id is not None:
            raise UsageError("--id needs --undo or --resume")
        with guard_target(flags, access["user"]):
            return plan_recovery(flags.path, without=without, dry_run=flags.dry_run, progress=progress, **new, **access)
    if unused := [name for name, value in new.items() if value and name not in ("unit", "skip_peer_check")]:
        flag = f"--{unused[0].replace('_', '-')}"
        raise UsageError(f"{flag} cannot be used with {given[0]}", "the members already have the data; omit the flag")
    plan = plan_undo if flags.undo else plan_resume
    with guard_target(flags, access["user"]):
        return plan(without=without, recovery_id=flags.id, unit=flags.unit, progress=progress, **access)


SPEC = Spec(
    _add_args,
    _run,
    without_backup=("from_member", "resume", "undo"),
    ignores_endpoints=None,
    confirms=True,
)
