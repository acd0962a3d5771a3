"""Describes a member by its settings, and names what is in the way of a recovery."""

import re
from collections.abc import Iterator
from pathlib import Path

from dcos_etcd._machine import system
from dcos_etcd._machine.discovery.launch import UNKNOWN, Launch
from dcos_etcd._machine.discovery.machine import Machine
from dcos_etcd._machine.discovery.settings import DEFAULTS, PEER_URLS, Settings
from dcos_etcd.models import MemberSetup
from dcos_etcd.models.setup import Kind
lazy from dcos_etcd._machine.discovery.access import choose_access, describe_peer

BY_HAND = "restore by hand with 'dcos-etcdctl restore'"

_NEEDED = ("name", "data-dir", "wal-dir", PEER_URLS, "listen-client-urls", "force-new-cluster")


def describe(machine: Machine, settings: Settings, kind: Kind, starter: str) -> MemberSetup:
    """Return the member with these settings. `starter` is its unit or manifest."""
    launch = settings.launch
    files = [settings.file] if settings.file else launch.files
    source = f"{starter} ({', '.join(str(machine.path(file)) for file in files)})" if files else starter
    inner = launch.absolute(settings["data-dir"])
    data_dir = machine.path(_printable(launch.host_path(inner) or inner))
    url, tls, unusable = choose_access(machine, settings, data_dir)
    owner = _choose_owner(machine, launch, data_dir)
    wal_dir = settings["wal-dir"] and launch.host_path(settings["wal-dir"])
    reasons = [*_find_obstacles(settings), unusable]
    if owner is None:
        reasons.append(f"runs as the user {launch.user}, which does not exist; create this user")
    return MemberSetup(
        kind=kind,
        source=source,
        name=_printable(settings["name"]),
        data_dir=data_dir,
        peer_urls=tuple(map(_printable, settings.urls(PEER_URLS))),
        client_url=_printable(url),
        tls=tls,
        owner=owner or (0, 0),
        obstacles=tuple(_printable(f"the etcd of {source} {reason}") for reason in reasons if reason),
        warnings=tuple(f"the etcd of {source} {reason}" for reason in _find_warnings(settings)),
        enables_v2=settings.is_on("enable-v2"),
        peer=describe_peer(machine, settings),
        wal_dir=machine.path(_printable(wal_dir)) if wal_dir else None,
        program=_printable(launch.image if launch.in_container else launch.words[0]) or None,
        quota=int(quota) if re.fullmatch(r"-?[0-9]{1,18}", quota := settings["quota-backend-bytes"]) else None,
        data_doubt=_doubt_data(launch, inner, source),
        files=tuple(map(machine.path, files)),
    )


def are_exclusive(first: MemberSetup, second: MemberSetup) -> bool:
    """Return whether two set-ups need the same data directory or client port, so that only one of them can run."""
    urls = (first.client_url, second.client_url)
    is_same_port = len({url.rpartition(":")[2] for url in urls}) == 1
    hosts = set(system.url_hosts(urls))
    # A member that is reached at loopback can listen on the other addresses too.
    is_same_host = len(hosts) == 1 or any(map(system.is_local, hosts))
    return first.data_dir == second.data_dir or (is_same_port and is_same_host)


def _doubt_data(launch: Launch, data_dir: str, source: str) -> str:
    if UNKNOWN in data_dir:
        return f"the etcd of {source} gets its data-dir only when it starts"
    if launch.host_path(data_dir) is None:
        return f"the etcd of {source} keeps {data_dir} in its container, outside of any volume"
    return ""


def _printable(text: str) -> str:
    return text.replace(UNKNOWN, "...")


def _choose_owner(machine: Machine, launch: Launch, data_dir: Path) -> tuple[int, int] | None:
    """Return the owner of the present data, unless etcd runs as another user and could not use such files."""
    present = machine.owner(data_dir)
    if launch.is_dynamic_user:
        # systemd maps the owner of the state directory to the user, or changes the owner of all files in it.
        return present or next(filter(None, map(machine.owner, data_dir.parents)), (0, 0))
    if launch.user in ("", "root", "0"):
        return present or (0, 0)
    # The names of a container's users are in its image.
    user = None if launch.in_container else system.find_user(machine.root, launch.user)
    if user is None and launch.user.isdecimal():
        user = int(launch.user), 0
    if user is None or (present and present[0] == user[0]):
        return present
    group = system.find_group(machine.root, launch.group) if launch.group else None
    return user[0], user[1] if group is None else group


def _find_obstacles(settings: Settings) -> Iterator[str]:
    launch = settings.launch
    data_dir = launch.absolute(settings["data-dir"])
    unknown = [name for name in _NEEDED if UNKNOWN in (data_dir if name == "data-dir" else settings[name])]
    if unknown or UNKNOWN in (settings.stray or ""):
        what = " and ".join(unknown) or "flags"
        yield f"gets its {what} only when it starts; write fixed values there, or {BY_HAND}"
    elif settings.stray is not None:
        yield f"has the argument {settings.stray!r}, which is no flag, so it can't start; correct its command line"
    own_wal_dir = f"{data_dir}/member/wal"
    wal_dir = launch.absolute(settings["wal-dir"] or own_wal_dir)
    if inner := next((path for path in (data_dir, wal_dir) if launch.host_path(path) is None), None):
        yield f"keeps {inner} in its container, not in a directory of the host; mount one there, or {BY_HAND}"
    if settings.is_on("force-new-cluster"):
        yield "has force-new-cluster, so it would drop all other members at each start; remove this setting"
    if wal_dir != own_wal_dir and f"{wal_dir}/".startswith(f"{data_dir}/member/"):
        yield f"has its wal-dir {wal_dir} inside of 'member'; move the WAL to {own_wal_dir}, and remove the setting"
    if settings[PEER_URLS] == DEFAULTS[PEER_URLS] and "//0.0.0.0:" in settings["listen-peer-urls"]:
        yield f"chooses its peer URL only when it starts; set {PEER_URLS}"


def _find_warnings(settings: Settings) -> Iterator[str]:
    if settings.shadowed:
        yield (
            f"has a flag and a variable for the same setting ({', '.join(settings.shadowed)}); etcd 3.4 and later "
            "don't start like this, so remove one of the two"
        )
