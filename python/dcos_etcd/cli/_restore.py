"""The command `dcos-etcdctl restore`: creates the data directory of a member from a snapshot."""

import argparse
import grp
import os
import pwd
from contextlib import nullcontext
from dataclasses import replace
from datetime import datetime
from functools import partial

from dcos_etcd import api
from dcos_etcd._arguments import get_local_path
from dcos_etcd._formats import dump_json, to_json_value
from dcos_etcd._printable import FieldList
from dcos_etcd.cli import _flags
from dcos_etcd.cli._master import add_dcos_master_flags, get_dcos_master_arguments
from dcos_etcd.cli._output import DONE, UsageError, add_note_on_failure, print_warnings_unless_quiet
from dcos_etcd.cli._report import print_report_unless_quiet
from dcos_etcd.models import RestoreReport

# Flags that select the restored member or its directories. If none of these flags is given on a DC/OS master, the
# restore uses the member and the directories of the master.
_MEMBER_FLAGS = ("data_dir", "wal_dir", "name", "initial_cluster", "initial_advertise_peer_urls")

# Flags that select or change the restored data. They have the same names as the arguments of `dcos_etcd.restore`.
_DATA_FLAGS = (
    "at", "initial_cluster_token", "bump_revision", "mark_compacted", "revision", "prefixes", "exclude_prefixes",
    "compact", "disable_auth", "drop_leases", "skip_hash_check", "identity", "dry_run",
)  # fmt: skip


def add_arguments_of_restore_command(parser: argparse.ArgumentParser) -> None:
    add = parser.add_argument
    add("path", metavar="PATH", help="snapshot to read, or a repository to restore its newest backup")
    _flags.add_at_flag(parser, "restore the data of a repository as it was")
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
        help="token of the new cluster, the same on all members (default: derived from the snapshot and these flags)",
    )
    add(
        "--bump-revision",
        metavar="N",
        type=_flags.parse_unsigned_integer,
        help="increase the revision by N, so that watching clients notice the restore; needs --mark-compacted",
    )
    add("--mark-compacted", action="store_true", help="mark old revisions as compacted; needs --bump-revision")
    _flags.add_revision_flag(parser, "restore the keys as they were")
    add_prefix = partial(add, metavar="P", type=os.fsencode, action="append", default=[])
    add_prefix(
        "--prefix", dest="prefixes", help="restore only keys that start with P, with their history; can be repeated"
    )
    add_prefix(
        "--exclude-prefix", dest="exclude_prefixes", help="do not restore keys that start with P; can be repeated"
    )
    add("--compact", action="store_true", help="write a smaller database file, without free pages")
    add("--disable-auth", action="store_true", help="disable authentication; users and roles are kept")
    add("--drop-leases", action="store_true", help="do not restore leases; their keys are kept and never expire")
    _flags.add_skip_hash_check_flag(parser)
    _flags.add_identity_flag(parser)
    add(
        "--replace", action="store_true", help="replace an existing data directory; the old one is kept as DIR.old-DATE"
    )
    add("--discard-old", action="store_true", help="like --replace, but delete the old data directory at the end")
    add(
        "--owner",
        metavar="USER[:GROUP]",
        type=find_user_and_group_ids,
        help="owner of the restored files, as names or ids",
    )
    add("--dry-run", action="store_true", help="print the plan and write nothing")
    _flags.add_write_out_and_quiet_flags(parser, "table", "json")
    add_dcos_master_flags(parser, "--data-dir, --name or --initial-cluster", with_masters_flag=True)


def find_user_and_group_ids(user_and_group: str) -> tuple[int, int]:
    """Convert `USER[:GROUP]` to a user id and a group id. The default group is the primary group of the user."""
    user, _, group = user_and_group.partition(":")
    try:
        uid = int(user) if user.isdecimal() else pwd.getpwnam(user).pw_uid
        if group:
            return uid, int(group) if group.isdecimal() else grp.getgrnam(group).gr_gid
        return uid, pwd.getpwuid(uid).pw_gid
    except KeyError:
        raise argparse.ArgumentTypeError(
            f"{user_and_group}: this machine has no such user or group; use another one, or ids such as 1000:1000"
        ) from None


def run_restore(flags: argparse.Namespace) -> int:
    member = {name: getattr(flags, name) for name in _MEMBER_FLAGS if getattr(flags, name) is not None}
    data = {name: getattr(flags, name) for name in _DATA_FLAGS}
    master = get_dcos_master_arguments(flags, [f"--{name.replace('_', '-')}" for name in member])
    if master is None:
        if flags.name not in (None, "default") and not flags.initial_cluster:
            raise UsageError(
                "--name needs --initial-cluster",
                f"give the names and peer URLs of all members: --initial-cluster {flags.name}=http://10.0.0.1:2380,...",
            )
        if not member.get("data_dir"):
            member["data_dir"] = f"{member.get('name', 'default')}.etcd"
        member["existing"] = "discard" if flags.discard_old else "keep" if flags.replace else "refuse"
        report = api.restore(flags.path, owner=flags.owner, progress=flags.progress, **member, **data)
    else:
        from dcos_etcd import dcos  # noqa: PLC0415 - slow, and needed only on a master

        if flags.owner is not None:
            raise UsageError(
                "--owner needs --data-dir on a DC/OS master", "without --data-dir the files belong to dcos_etcd"
            )
        local_path = get_local_path(flags.path)
        if local_path and not local_path.exists():
            raise UsageError(f"argument PATH: {flags.path} does not exist")
        report = dcos.restore(flags.path, discard_old=flags.discard_old, progress=flags.progress, **master, **data)
    note = f"the restore is complete: the new data directory is {report.data_dir}"
    with nullcontext() if flags.dry_run else add_note_on_failure(note):
        print_warnings_unless_quiet(report.warnings)
        if flags.write_out == "json":
            print(dump_json(report))
        else:
            printable = report._build_printable_report()
            next_step = () if flags.dry_run else (FieldList((), _describe_next_step(report, flags)),)
            print_report_unless_quiet(replace(printable, blocks=printable.blocks + next_step))
    return DONE


def _describe_next_step(report: RestoreReport, flags: argparse.Namespace) -> str:
    """Say that the restore succeeded, and what the user does next.

    All members must be restored from the same data. So the text names the restored backup instead of its repository, or
    contains a fixed time instead of an age such as `--at 10m`.
    """
    others = sorted(member.name for member in report.members if member.name != report.name)
    source = str(report.path) if flags.at is None and flags.revision is None else flags.path
    if isinstance(flags.at, datetime):
        source += f" --at {to_json_value(flags.at)}"
    if flags.revision is not None:
        source += f" --revision {flags.revision}"
    next_step = f"restore {', '.join(others)} from {source}, then start etcd on all members"
    return f"restored {report.name} to {report.data_dir}; next: {next_step if others else 'start etcd'}"
