"""Compares the configured member with the etcd that runs."""

import os
from collections.abc import Iterator
from pathlib import Path

from dcos_etcd import _core
from dcos_etcd._base.quoting import parse_assignments
from dcos_etcd._machine.discovery.launch import UNKNOWN, Launch
from dcos_etcd._machine.discovery.machine import Machine
from dcos_etcd._machine.discovery.settings import PEER_URLS, Settings, read_settings
from dcos_etcd._machine.discovery.wrappers import is_etcd
from dcos_etcd.exceptions import DiscoveryError
lazy from dcos_etcd._machine.data_dir import read_age
lazy from dcos_etcd.models import MemberSetup


def find_holder(data_dir: Path) -> int | None:
    """Return the process that has locked a data directory, if this user can see one."""
    try:
        return _core.find_lock_pid(str(data_dir))
    except OSError, ValueError:
        return None


def read_holder_age(data_dir: Path) -> float | None:
    """Return the seconds for which the process of `find_holder` has run."""
    pid = find_holder(data_dir)
    return read_age(pid) if pid else None


def read_process(pid: int) -> Settings | None:
    """Return the settings of a running etcd. `None` if the process is no etcd, has ended, or is closed to this user."""
    base = Path(f"/proc/{pid}")
    try:
        words, variables = (os.fsdecode((base / name).read_bytes()).split("\0")[:-1] for name in ("cmdline", "environ"))
        if not words or not is_etcd(words[0]):
            return None
        launch = Launch(
            words=tuple(words), variables=parse_assignments(variables), directory=str((base / "cwd").readlink())
        )
        return read_settings(Machine(base / "root"), launch)
    except OSError, DiscoveryError:
        return None


def compare(setup: MemberSetup, settings: Settings | None, main_pid: int = 0) -> Iterator[str]:
    """Yield an obstacle if etcd runs with other settings than those of its next start.

    The main process of a unit shows a changed data directory, in which nobody holds a lock.
    """
    holder = find_holder(setup.data_dir)
    pid = holder or main_pid
    running = read_process(pid) if pid else None
    if running is None:
        return
    pairs = {"name": (running["name"], setup.name), PEER_URLS: (_join(running.urls(PEER_URLS)), _join(setup.peer_urls))}
    if settings:
        name = "listen-client-urls"
        pairs[name] = _join(running.urls(name)), _join(settings.urls(name))
        pairs["wal-dir"] = running["wal-dir"], settings["wal-dir"]
        if not holder and UNKNOWN not in settings.launch.absolute(settings["data-dir"]):
            pairs["data-dir"] = _data_dir(running), _data_dir(settings)
    # A value that a script computes is shown as "...", and may be any.
    pairs = {name: (now, then) for name, (now, then) in pairs.items() if UNKNOWN not in then and "..." not in then}
    differences = [f"{name} {now!r} instead of {then!r}" for name, (now, then) in pairs.items() if now != then]
    if differences:
        yield (
            f"etcd (pid {pid}) runs with other settings than those of {setup.source}: {', '.join(differences)}; "
            "correct the settings, or stop etcd if they are right"
        )


def _join(urls: tuple[str, ...]) -> str:
    return ",".join(sorted(urls))


def _data_dir(settings: Settings) -> str:
    return os.path.realpath(settings.launch.absolute(settings["data-dir"]))
