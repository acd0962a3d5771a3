"""Finds the reasons why etcd does not start on this machine."""

import os
import re
import shutil
import stat
import time
from collections.abc import Iterator
from contextlib import suppress
from itertools import chain
from pathlib import Path

from dcos_etcd import _core
from dcos_etcd._base.output.commands import PROGRAM, Command, Need
from dcos_etcd._base.output.formats import format_size
from dcos_etcd._cluster.examine import peers
from dcos_etcd._cluster.examine.sources import parse_version
from dcos_etcd._cluster.judge.evidence import Evidence, Ids, Unknown
from dcos_etcd._machine import system
from dcos_etcd._machine.data_dir import WAL_SEGMENT, WAL_SPACE, is_paused, nearest_dir
from dcos_etcd._machine.discovery.process import find_holder, read_holder_age
from dcos_etcd._machine.member_files import find_unmounted
from dcos_etcd._machine.platforms.registry import find_platform
from dcos_etcd.exceptions import EtcdError
from dcos_etcd.models import Finding
from dcos_etcd.models.advice import (
    join,
    on_files,
)
lazy from dcos_etcd._cluster.examine.search import Search
lazy from dcos_etcd.models import DataDirInspection, MemberSetup

_LOG_AGE = 7 * 24 * 3600

_NEWER_DATA = re.compile(
    r"invalid downgrade|cannot be downgraded|unsupported storage schema|is not supported by etcd|"
    r"version \S+ is not supported"
)
_V2_REQUEST = "unmarshal should never fail"
_V2_DATA = re.compile(r"illegal v2store content|disallowed (custom content|v2)|[vV]2 ?(store )?(request|entr)")


def check_cut_write(data: DataDirInspection) -> Finding | None:
    if data.in_use or data.defects or not data.repaired_at_start:
        return None
    return Finding(
        id="data-dir-write-cut-off",
        severity="info",
        message="a write of etcd is incomplete, for example because of a power loss",
        evidence="; ".join(f"{defect.code}: {defect}" for defect in data.repaired_at_start),
        steps=join(
            "Nothing to do: etcd repairs it when it starts, and keeps a copy of a cut file as *.broken. The "
            "incomplete write was never acknowledged, unless the disk lost data that it had confirmed."
        ),
    )


def check_mount(setup: MemberSetup, own: Evidence) -> Finding | None:
    """Report a volume of /etc/fstab that should hold the data or the WAL."""
    if not (unmounted := find_unmounted(setup)):
        return None
    path, source, target = unmounted
    return Finding(
        id="volume-not-mounted",
        severity="critical" if own.is_blank else "warning",
        message="the volume for the data of etcd is not mounted",
        evidence=f"/etc/fstab mounts {source} at {target}",
        steps=join(
            f"Stop etcd first, and keep what it has written to {path} meanwhile. Then mount the volume. If it is gone "
            f"for good, mount a new one at {target}, or remove its line."
        ),
    )


def check_stored_alarm(data: DataDirInspection, own: Evidence) -> Finding | None:
    if "NOSPACE" not in data.alarms:
        return None
    compact = Command(PROGRAM, "recover", "--from-member", own.name, "--compact", Need.MEMBERS)
    return Finding(
        id="alarm-nospace",
        severity="critical",
        message="the data has the alarm NOSPACE, so etcd will reject writes after its start",
        evidence=f"the database in {data.data_dir} has {format_size(data.database_size or 0)}",
        steps=join(
            "When etcd runs, this diagnosis prints how to free space. If an application embeds etcd and exits on "
            f'the alarm, "{compact}" plans a smaller copy of its data without the alarm. By hand, '
            "'dcos-etcdctl restore --compact' does the same."
        ),
    )


def find_empty_start(setup: MemberSetup, own: Evidence, search: Search) -> str | None:
    """Return what shows that the member has lately started without the data that it had before."""
    if not isinstance(own.ids, Ids):
        return None
    is_new_single = len(own.ids.members) == 1 and own.has_restored_revisions is False
    platform, since = find_platform(setup), time.time() - _LOG_AGE
    evidence = platform.find_empty_start(setup, own.ids.member, since, is_new_single=is_new_single)
    if evidence is None and own.has_restored_revisions is False:
        # etcd derives its ids from its settings, so a start in an empty directory has those of the real data.
        found = search.find_data(newer_than=own.known_revision, reads_log=False)
        is_outdone = any(data.member == own.ids.member and data.revision for data in found)
        evidence = f"it has only revision {own.revision} in {setup.data_dir}" if is_outdone else None
    return evidence


def check_stored_members(setup: MemberSetup, own: Evidence) -> Finding | None:
    """Report members that only the database lists. etcd uses that list from 3.6 on."""
    if not (isinstance(own.ids, Ids) and own.ids.members and isinstance(own.version, tuple) and own.version < (3, 6)):
        return None
    stored = []
    with suppress(EtcdError, OSError):
        stored = _core.read_stored_members(str(setup.data_dir / "member/snap/db"))
    listed = {one.id for one in own.ids.members}
    stale = [
        f"{one['name']} ({one['id']}) at {', '.join(one['peer_urls'])}" for one in stored if one["id"] not in listed
    ]
    if not stale:
        return None
    return Finding(
        id="members-only-in-database",
        severity="warning",
        message="removed members would come back after an upgrade to etcd 3.6, and can cost the quorum",
        evidence=f"only the database lists {'; '.join(stale)}",
        steps=join("Before that upgrade, run etcd 3.5.26 or newer on all members, which removes them."),
    )


def read_version(setup: MemberSetup) -> tuple[int, ...] | Unknown:
    """Return the version in the tag of an image, or that which the program prints. A script is never run."""
    program = setup.program or ""
    if not program.startswith("/"):
        return parse_version(program.partition("@")[0].rpartition("/")[2].partition(":")[2])
    with suppress(OSError), Path(program).open("rb") as file:
        if file.read(4) == b"\x7fELF":
            return parse_version(system.read_version(program, setup.owner))
    return parse_version(None)


def read_log(setup: MemberSetup) -> str | None:
    """Return the gravest line that etcd has logged lately. If etcd runs, the end of an earlier run is no cause."""
    age = read_holder_age(setup.data_dir)
    return find_platform(setup).read_log(setup, time.time() - (_LOG_AGE if age is None else max(age - 1, 0)))


def check_machine(
    setup: MemberSetup, data: DataDirInspection | None, version: tuple[int, ...] | Unknown, line: str | None
) -> Iterator[Finding]:
    """Report the causes that can be repaired in place. `line` is from the log of etcd."""
    yield from filter(None, [_check_pause(setup), check_space(setup, 0) or _check_inodes(setup), _check_owner(setup)])
    for fault in peers.check_addresses(setup):
        yield Finding(
            id="address-not-here",
            severity="critical",
            message="etcd is set up for an address that this machine does not have",
            evidence=fault,
            steps=join(f"Give the machine its address back, or write the new one into all URLs in {setup.source}."),
        )
    if line and _V2_DATA.search(line) and not (isinstance(version, tuple) and version < (3, 6)):
        yield Finding(
            id="data-has-v2-keys",
            severity="critical",
            message="the data has keys of the v2 API, with which etcd 3.6 and later don't start",
            evidence=f"its log says: {line}",
            steps=join(
                "The data is not corrupt, and a recovery would drop these keys. Install etcd 3.5 again. Before the "
                "next upgrade, move the keys to the v3 API and delete them; 'etcdutl check v2store' shows if any are "
                "left."
            ),
        )
    if line and _V2_REQUEST in line and (not isinstance(version, tuple) or (3, 7) <= version < (3, 7, 4)):
        yield _describe_v2_request(line)
    stored = parse_version(data.storage_version if data is not None else None)
    # etcd 3.5 stores no version. The log still has the line after the newer program is back.
    needed = stored[:2] if isinstance(stored, tuple) else (3, 5)
    if line and _NEWER_DATA.search(line) and not (isinstance(version, tuple) and version[:2] >= needed):
        newer = f"etcd {needed[0]}.{needed[1]}" if isinstance(stored, tuple) else "the newer etcd"
        yield Finding(
            id="data-of-newer-etcd",
            severity="critical",
            message="the data was written by a newer etcd than the installed one",
            evidence=f"its log says: {line}",
            steps=join(f"Install {newer} again. A downgrade needs 'etcdctl downgrade' while the newer one runs."),
        )


def _describe_v2_request(line: str) -> Finding:
    """Up to 3.5, etcd announces its members and its version by v2 requests. 3.7 skips them only since 3.7.4."""
    return Finding(
        id="wal-of-older-etcd",
        severity="critical",
        message="etcd 3.7.0 to 3.7.3 can't replay a WAL that still has entries of etcd 3.5 or older",
        evidence=f"its log says: {line}",
        steps=join("No key is lost. Install etcd 3.7.4 or later, which skips these entries, and start it."),
    )


def check_space(setup: MemberSetup, database_size: int) -> Finding | None:
    """Report a full disk. With the size of the database, also one on which etcd could not defragment or receive it."""
    if setup.data_doubt:
        return None
    try:
        space = shutil.disk_usage(directory := nearest_dir(setup.data_dir))
    except OSError:
        return None
    needed = WAL_SPACE + database_size if database_size else WAL_SEGMENT
    if not space.total or space.free >= needed:
        return None
    evidence = f"{directory} has {format_size(space.free)} free, and etcd needs {format_size(needed)}"
    advice = f"Free some space, or enlarge the volume. Never delete a file in {setup.data_dir / 'member'}."
    if space.free < WAL_SEGMENT:
        message = "the disk of etcd on this machine is full"
        return Finding(id="disk-full", severity="critical", message=message, evidence=evidence, steps=join(advice))
    message = "the disk of etcd on this machine is nearly full"
    return Finding(id="disk-nearly-full", severity="warning", message=message, evidence=evidence, steps=join(advice))


def _check_inodes(setup: MemberSetup) -> Finding | None:
    """A disk without inodes has free bytes, so "no space left" would send the operator the wrong way."""
    try:
        disk = os.statvfs(directory := nearest_dir(setup.data_dir))
    except OSError:
        return None
    if not disk.f_files or disk.f_favail:
        return None
    return Finding(
        id="disk-full",
        severity="critical",
        message="the disk of etcd on this machine can't hold another file",
        evidence=f"the file system of {directory} has used all its {disk.f_files} inodes",
        steps=join(f"Delete other files there. Never delete a file in {setup.data_dir / 'member'}."),
    )


def _check_pause(setup: MemberSetup) -> Finding | None:
    pid = find_holder(setup.data_dir)
    if not (pid and is_paused(pid)):
        return None
    return Finding(
        id="process-paused",
        severity="critical",
        message="etcd on this machine is paused",
        evidence=f"the process {pid} was stopped by a signal",
        steps=join("Let it go on:", on_files(Command("kill", "-CONT", str(pid)))),
    )


def _check_owner(setup: MemberSetup) -> Finding | None:
    """Report a file that the user of etcd can't write. Root can write them all."""
    (user, group), member = setup.owner, setup.data_dir / "member"
    if user == 0:
        return None
    with suppress(OSError):
        # The directories come first, because etcd's user may be unable to look into them.
        for path in chain((setup.data_dir, member), *map(member.glob, ("*", "snap/db", "wal/*.wal"))):
            found = path.stat()
            bit = stat.S_IWGRP if found.st_gid == group else stat.S_IWOTH
            if found.st_uid != user and not found.st_mode & bit:
                chown = Command("chown", "-R", f"{user}:{group}", str(_resolve(setup.data_dir)))
                return Finding(
                    id="data-dir-wrong-owner",
                    severity="critical",
                    message="etcd can't write its data, which belongs to another user",
                    evidence=f"{path} belongs to user {found.st_uid}, and etcd runs as user {user}",
                    steps=join("Give the data to the user of etcd:", on_files(chown)),
                )
    return None


def _resolve(data_dir: Path) -> Path:
    """`chown -R` follows no link. A link of another user than root may lead anywhere, so it is not followed here."""
    is_trusted = all(path.lstat().st_uid == 0 for path in (data_dir, *data_dir.parents) if path.is_symlink())
    return data_dir.resolve() if is_trusted else data_dir
