"""`--dry-run` of the commands that have no plan of their own. Each function checks what it can, and writes nothing."""

import argparse
from typing import Any

from dcos_etcd import _core
from dcos_etcd._base.output.formats import escape_line, format_count, format_size
from dcos_etcd._calls.arguments import check_integer, read_identities
from dcos_etcd._calls.steps import run_blocking
from dcos_etcd._calls.tasks import run_raw
from dcos_etcd._commands.drill.choice import choose, find_backup
from dcos_etcd._commands.drill.damage import shows_damage
from dcos_etcd._commands.drill.runner import Drill
from dcos_etcd.cli._output import print_json, print_messages, print_stderr, would
from dcos_etcd.exceptions import EtcdError, SnapshotError


def print_backup(flags: argparse.Namespace, plan: dict[str, Any], *, is_recording: bool = False) -> None:
    """Print the result of `review_plan`."""
    in_repository = plan.pop("is_repository")
    source = f"{plan['endpoint']} (revision {plan['revision']}, {format_size(plan['size'])})"
    form = f"{plan['kind']}, {'encrypted' if plan['encrypted'] else 'not encrypted'}"
    if getattr(flags, "pin", None) and in_repository:
        form += ", pinned"
    if plan["included_files"]:
        form += f", with {format_count(plan['included_files'], 'file')}"
    if is_recording:
        action = f"record the changes and regular backups of {source} in the repository {flags.path}"
    elif flags.path == "-":
        action = f"write a snapshot of {source} to standard output"
    else:
        place = "in the repository" if in_repository else "as"
        action = f"save a snapshot of {source} {place} {flags.path}"
    _print_plan(flags, {"path": flags.path, **plan}, f"{action} ({form})")


def print_drill(flags: argparse.Namespace) -> None:
    """Choose the data as a drill does, and print the choice."""
    members = check_integer("--members", flags.members, minimum=1)
    drill = Drill(
        flags.path, members, flags.at, flags.revision, flags.identity, encryption_config=flags.encryption_config
    )
    drill.read_config()
    repository, source = run_blocking(choose(drill))
    run_raw(_core.open_drill_source(source.path, identities=read_identities(drill.identity)))
    print_messages(drill.problems)
    stored = "" if repository is None else f", and store the result in {repository}"
    plan = {"backup": source.backup, "revision": source.revision, "at": source.at, "members": members}
    _print_plan(flags, plan, f"restore {source.name} in a temporary cluster of {members}{stored}")


def print_mark(error: SnapshotError) -> None:
    """Say whether `verify` would mark a corrupt file."""
    if not shows_damage(error):
        return
    path = error.path
    try:
        found = run_blocking(find_backup(Drill(path)))
    except (EtcdError, OSError) as reason:
        print_stderr("warning", f"{path} would not be marked as bad: {reason}")
        return
    if found is None:
        return
    if found[1].problem == "incomplete" or found[1].read_error:
        print_stderr("warning", f"{path} would not be marked as bad: it may only be incomplete")
    else:
        would(f"mark {path} as bad")


def _print_plan(flags: argparse.Namespace, plan: dict[str, Any], action: str) -> None:
    if getattr(flags, "write_out", None) == "json":
        print_json({"plan": plan})
        would(action)
    elif flags.path == "-":
        would(action)
    elif not flags.quiet:
        print(escape_line(f"would {action}"), "nothing was changed; to do this, omit --dry-run", sep="\n")
