"""The command `dcos-etcdctl restore`: creates the data directory of a member from a snapshot."""

import argparse
import grp
import os
import pwd
import sys
from contextlib import nullcontext
from pathlib import Path
from typing import Any, cast

import dcos_etcd
from dcos_etcd._base.output.commands import (
    flag,
    path_word,
    quote,
)
from dcos_etcd._base.output.formats import encode_base64, escape_line, to_json_value
from dcos_etcd._base.paths import exists
from dcos_etcd._calls.arguments import as_local_path, core_path
from dcos_etcd._calls.moments import locate
from dcos_etcd._calls.tasks import run_task
from dcos_etcd._machine.unfinished import recovery_warnings
from dcos_etcd.cli._output import DONE, IS_QUIET, UsageError, failure_note, print_json, print_messages
from dcos_etcd.cli._parsing import shared
from dcos_etcd.cli._parsing.ignored import accept_always_on
from dcos_etcd.cli._parsing.master import add_master_flags, read_master_flags
from dcos_etcd.cli._parsing.rewrite import DATA_FLAGS, PREFIX_FLAGS, add_data_flags
from dcos_etcd.cli._parsing.spec import Spec
from dcos_etcd.cli._printed_keys import resolve_prefixes
from dcos_etcd.cli._report import print_report
from dcos_etcd.cli._terminal import terminal_width
from dcos_etcd.models import RestoreReport
from dcos_etcd.models._problems import omit_known
lazy from dcos_etcd import dcos
lazy from dcos_etcd._base.output.prose import wrap_prose

# Flags that select the restored member or its directories. If none of these flags is given on a DC/OS master, the
# restore uses the member and the directories of the master.
_MEMBER_FLAGS = ("data_dir", "wal_dir", "name", "initial_cluster", "initial_advertise_peer_urls")

# Flags that the other members need with the same value.
_REPEATED_FLAGS = (
    "drop_leases", "disable_auth", "compact", "bump_revision", "initial_cluster_token",
    "skip_hash_check", "salvage", "salvage_base", "identity", "accept",
)  # fmt: skip


def _add_args(parser: argparse.ArgumentParser) -> None:
    add = parser.add_argument
    add("path", metavar="PATH", help="snapshot to read, or a repository to restore its newest data")
    add(
        "--data-dir",
        metavar="DIR",
        help="data directory to create; must be empty or missing without --replace (default NAME.etcd)",
    )
    add("--wal-dir", metavar="DIR", help="directory for the write-ahead log (default member/wal in the data directory)")
    add("--name", metavar="NAME", help="name of this member (default 'default')")
    add(
        "--initial-cluster",
        metavar="NAME=URL,...",
        help="all members of the new cluster (default default=http://localhost:2380)",
    )
    add(
        "--initial-advertise-peer-urls",
        metavar="URL,...",
        help="peer URLs of this member (default: its URLs in --initial-cluster)",
    )
    add(
        "--initial-cluster-token",
        metavar="TOKEN",
        help="start of the new cluster's token; a hash of the data is added, so members with other data can't join",
    )
    add_data_flags(parser)
    add(
        "--replace",
        action="store_true",
        help="replace an existing data directory; the old one is kept as DIR.old-DATE, or in DIR on a mount point",
    )
    add("--discard-old", action="store_true", help="like --replace, but delete the old data directory at the end")
    add(
        "--owner",
        metavar="USER[:GROUP]",
        type=parse_owner,
        help="owner of the restored files, as names or ids",
    )
    accept_always_on(parser, "--yes", "-y")  # `restore` never asks, but its sister commands need this flag
    shared.add_output_flags(parser, "table", "json")
    add_master_flags(parser, "--data-dir, --name or --initial-cluster", with_masters_flag=True)


def parse_owner(user_and_group: str) -> tuple[int, int]:
    """Convert `USER[:GROUP]` to a user id and a group id. The default group is the primary group of the user."""
    user, _, group = user_and_group.partition(":")
    if any(part.isdecimal() and float(part) >= (1 << 32) - 1 for part in (user, group)):
        raise argparse.ArgumentTypeError(f"{user_and_group}: the id is too large; write ids such as 1000:1000")
    try:
        uid = int(user) if user.isdecimal() else pwd.getpwnam(user).pw_uid
        if group:
            return uid, int(group) if group.isdecimal() else grp.getgrnam(group).gr_gid
        return uid, pwd.getpwuid(uid).pw_gid
    except KeyError:
        raise argparse.ArgumentTypeError(
            f"{user_and_group}: this machine has no such user or group; use another one, or ids such as 1000:1000"
        ) from None


def _run(flags: argparse.Namespace) -> int:
    member = {name: getattr(flags, name) for name in _MEMBER_FLAGS if getattr(flags, name) is not None}
    identity = resolve_prefixes(flags, *PREFIX_FLAGS)
    data: dict[str, Any] = {name: getattr(flags, name) for name in (*DATA_FLAGS, "initial_cluster_token")} | {
        "identity": identity,
        "salvage": shared.read_salvage(flags),
    }
    master = read_master_flags(flags, [f"--{name.replace('_', '-')}" for name in member])
    early_warnings = recovery_warnings()
    print_messages(early_warnings)
    if master is None:
        if flags.name not in (None, "default") and not flags.initial_cluster:
            raise UsageError(
                "--name needs --initial-cluster",
                f"give the names and peer URLs of all members: --initial-cluster {flags.name}=http://10.0.0.1:2380,...",
            )
        if not member.get("data_dir"):
            member["data_dir"] = f"{member.get('name', 'default')}.etcd"
        member["existing"] = "discard" if flags.discard_old else "keep" if flags.replace else "refuse"
        report = dcos_etcd.restore(flags.path, owner=flags.owner, progress=flags.progress, **member, **data)
    else:
        if flags.owner is not None:
            raise UsageError(
                "--owner needs --data-dir on a DC/OS master", "without --data-dir the files belong to dcos_etcd"
            )
        if as_local_path(flags.path) and not exists(Path(run_task(locate(core_path(flags.path))))):
            raise UsageError(f"argument PATH: {flags.path} does not exist")
        report = dcos.restore(flags.path, discard_old=flags.discard_old, progress=flags.progress, **master, **data)
    note = f"the restore is complete: the new data directory is {report.data_dir}"
    with nullcontext() if flags.dry_run else failure_note(note):
        print_messages(omit_known(report.problems, early_warnings))
        if flags.write_out == "json":
            print_json(report)
        else:
            print_report(report._printable())
            if not flags.dry_run and not IS_QUIET.get():
                has_warnings = bool(early_warnings or report.warnings)
                print(f"\n{_next_step(report, flags, has_warnings=has_warnings)}")
    return DONE


def _next_step(report: RestoreReport, flags: argparse.Namespace, *, has_warnings: bool) -> str:
    """Say that the restore succeeded, and what the user does next."""
    outcome = f"restored {report.name} to {report.data_dir}"
    if has_warnings:
        # A warning can call for another restore, so etcd must not be started before it is read.
        outcome += "; read the warnings above first"
    if len(report.members) == 1:
        return _wrap(f"{outcome}; next: start etcd")
    # Nothing shows here which other members are restored already.
    opening = f"{outcome}; next: start etcd once all {len(report.members)} members are restored from"
    # The same path on another member is that member's own data.
    if not report.has_recorded_changes and os.path.isdir(report.path):  # noqa: PTH112 - it can be a URL
        opening += " a copy of this machine's"
    source = " ".join(map(quote, _data_arguments(report, flags)))
    if terminal_width(sys.stdout) is None:
        return escape_line(f"{opening} {source}")
    # The arguments are not wrapped, because the user would copy the line breaks with them.
    return f"{_wrap(opening)}\n    {escape_line(source)}"


def _wrap(text: str) -> str:
    """Escape text, and wrap it if stdout is a terminal."""
    width = terminal_width(sys.stdout)
    if width is None:
        return escape_line(text)
    return wrap_prose("", escape_line(text), width, indent=0)


def _data_arguments(report: RestoreReport, flags: argparse.Namespace) -> list[str]:
    """Return the path and the flags with which another member gets the same data, even if the repository grows."""
    revision = report.rewritten.revision if report.rewritten else report.revision
    at = report.history_at if flags.at in (None, "now") else flags.at
    values: dict[str, object] = {
        # After a restore of the cluster, a repository can have one revision twice. The time selects the history.
        "--at": to_json_value(at) if report.has_recorded_changes else None,
        "--revision": revision if report.has_recorded_changes or revision != report.revision else None,
        "--prefix": flags.prefix,
        "--exclude-prefix": flags.exclude_prefix,
        "--masters": getattr(flags, "masters", None),
    }
    values |= {f"--{name.replace('_', '-')}": getattr(flags, name) for name in _REPEATED_FLAGS}
    path = str(flags.path if report.has_recorded_changes else report.path)
    arguments = [path_word(path)]
    for name, value in values.items():
        for one in cast("list[object]", value) if isinstance(value, list) else [value]:
            if one is not None and one is not False:
                arguments += flag(name, _format_prefix(one) if isinstance(one, bytes) else one)
    return arguments


def _format_prefix(prefix: bytes) -> str:
    """Return a prefix as an argument, which can't contain a NUL byte."""
    return encode_base64(prefix) if b"\0" in prefix else os.fsdecode(prefix)


SPEC = Spec(
    _add_args,
    _run,
    ignored_flags=("--timeout", "--initial-memory-map-size"),
    dry_run="print the plan and write nothing",
)
