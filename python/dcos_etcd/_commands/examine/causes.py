"""Finds the reasons why etcd does not start on this machine. DC/OS masters use the same checks."""

from __future__ import annotations

import re
import shutil
import stat
import time
from contextlib import suppress
from typing import TYPE_CHECKING

from dcos_etcd._base.output.commands import Command
from dcos_etcd._base.output.formats import format_size
from dcos_etcd._commands.recover import peers
from dcos_etcd._commands.recover.survey import WAL_SPACE, nearest_dir
from dcos_etcd._machine import server_log
from dcos_etcd.models import Finding

if TYPE_CHECKING:
    from collections.abc import Iterator

    from dcos_etcd.models import DataDirInspection, MemberSetup

SEVERITIES = ("critical", "warning", "info")

_SEGMENT_SIZE = 64_000_000
"""The bytes that etcd allocates for the next file of its WAL, also at its start."""

_LOG_AGE = 7 * 24 * 3600

_NEWER_DATA = re.compile("invalid downgrade|cannot be downgraded|unsupported storage schema|is not supported by etcd")


def check_data(data: DataDirInspection, place: str, repair: str) -> Finding | None:
    """Report damage. The data of a running etcd is not checked, because it looks damaged while it is written."""
    if data.in_use:
        return None
    if data.defects:
        return Finding(
            id="data-dir-damaged",
            severity="critical",
            message=f"the etcd data on {place} is damaged",
            evidence="; ".join(f"{defect.code}: {defect}" for defect in data.defects[:3]),
            advice=f"Do not start etcd with this data. {repair}",
        )
    if data.repaired_at_start:
        return Finding(
            id="data-dir-write-cut-off",
            severity="info",
            message=f"the last write of etcd on {place} is incomplete, for example because of a power loss",
            evidence="; ".join(f"{defect.code}: {defect}" for defect in data.repaired_at_start),
            advice="Nothing to do: etcd repairs it when it starts, and keeps a copy of the cut log file as "
            "*.wal.broken. The incomplete write was never acknowledged, unless the disk lost data that it had "
            "confirmed.",
        )
    return None


def read_log(setup: MemberSetup) -> str | None:
    """Return the gravest line that etcd has logged lately."""
    return server_log.find_cause(setup, time.time() - _LOG_AGE)


def check_machine(setup: MemberSetup, data: DataDirInspection | None, start: str) -> Iterator[Finding]:
    """Report the causes that can be repaired in place. `start` is the command that starts etcd."""
    if full := check_space(setup, 0):
        yield full
    if owner := _check_owner(setup, start):
        yield owner
    for fault in peers.check_addresses(setup):
        yield Finding(
            id="address-not-here",
            severity="critical",
            message="etcd is set up for an address that this machine does not have",
            evidence=fault,
            advice=f"Give the machine its address back, or write the new one into all URLs in {setup.source}. Then "
            "run this diagnosis again.",
        )
    if (line := read_log(setup)) and _NEWER_DATA.search(line):
        version = data and data.storage_version and data.storage_version.rpartition(".")[0]
        yield Finding(
            id="data-of-newer-etcd",
            severity="critical",
            message="the data on this machine was written by a newer etcd than the installed one",
            evidence=f"its log says: {line}",
            advice=f"Install {f'etcd {version}' if version else 'the newer etcd'} again, and start it. A downgrade "
            f"needs 'etcdctl downgrade' while the newer one runs:\n  {start}",
        )


def check_space(setup: MemberSetup, database_size: int) -> Finding | None:
    """Report a full disk. With the size of the database, also one on which etcd could not defragment or receive it."""
    try:
        space = shutil.disk_usage(directory := nearest_dir(setup.data_dir))
    except OSError:
        return None
    needed = WAL_SPACE + database_size if database_size else _SEGMENT_SIZE
    if not space.total or space.free >= needed:
        return None
    evidence = f"{directory} has {format_size(space.free)} free, and etcd needs {format_size(needed)}"
    advice = (
        f"Free some space, or enlarge the volume. Never delete a file in {setup.data_dir / 'member'}. Then run this "
        "diagnosis again."
    )
    if space.free < _SEGMENT_SIZE:
        message = "the disk of etcd on this machine is full"
        return Finding(id="disk-full", severity="critical", message=message, evidence=evidence, advice=advice)
    message = "the disk of etcd on this machine is nearly full"
    return Finding(id="disk-nearly-full", severity="warning", message=message, evidence=evidence, advice=advice)


def _check_owner(setup: MemberSetup, start: str) -> Finding | None:
    """Report a file that the user of etcd can't write. Root can write them all."""
    (user, group), member = setup.owner, setup.data_dir / "member"
    with suppress(OSError):
        for path in (setup.data_dir, member, *member.glob("*"), member / "snap/db", *member.glob("wal/*.wal")) * bool(
            user
        ):
            found = path.stat()
            bit = stat.S_IWGRP if found.st_gid == group else stat.S_IWOTH
            if found.st_uid != user and not found.st_mode & bit:
                return Finding(
                    id="data-dir-wrong-owner",
                    severity="critical",
                    message="etcd can't write its data, which belongs to another user",
                    evidence=f"{path} belongs to user {found.st_uid}, and etcd runs as user {user}",
                    advice="Give the data to the user of etcd, and start it:\n"
                    f"  {Command('chown', '-R', f'{user}:{group}', str(setup.data_dir))} && {start}",
                )
    return None
