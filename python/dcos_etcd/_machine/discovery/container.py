"""Finds a member that neither systemd nor the kubelet of this machine starts: that of a container, or of a volume."""

import os
from collections.abc import Collection
from contextlib import suppress
from dataclasses import replace
from pathlib import Path

from dcos_etcd import _core
from dcos_etcd._base.paths import exists
from dcos_etcd._machine import data_dir
from dcos_etcd._machine.discovery import managers
from dcos_etcd._machine.discovery.launch import Launch
from dcos_etcd._machine.discovery.machine import Machine
from dcos_etcd._machine.discovery.member import describe
from dcos_etcd._machine.discovery.process import find_holder, read_process
from dcos_etcd._machine.discovery.settings import PEER_URLS, Settings, read_settings
from dcos_etcd._machine.processes import list_processes
from dcos_etcd.exceptions import EtcdError, InvalidArgumentError
from dcos_etcd.models import MemberSetup

FROM_VARIABLES = "the ETCD_* variables"
"""The start of the `source` of a member for which no process was found."""

_SIGNS = ("ETCD_NAME", "ETCD_DATA_DIR", "ETCD_CONFIG_FILE")
"""The variables of which one shows that the others are those of a member."""


def find_contained(directory: Path | None = None) -> MemberSetup | None:
    """Return the member of the first process, or else that of the variables. `directory` replaces its data directory.

    Raises:
        InvalidArgumentError: `directory` is not the data directory, but a folder next to it or in it.
    """
    host = Machine(Path("/"))
    launch = Launch(words=("etcd",), variables=dict(os.environ), directory=_working_dir(), host_network=False)
    has_variables = any(map(os.environ.get, _SIGNS))
    settings, source = read_settings(host, launch), FROM_VARIABLES if has_variables else f"{directory}"
    if directory is not None:
        _check_directory(directory)
        settings = replace(settings, values=settings.values | {"data-dir": str(directory.absolute())})
    holder = find_holder(Path(launch.absolute(settings["data-dir"]))) if directory or has_variables else None
    pid = holder or (0 if directory else 1)
    if pid and _shares_network(pid) and (running := read_process(pid)):
        return describe(Machine(_find_root(pid)), running, "container", f"the process {pid}")
    if directory is None and not has_variables:
        return None
    return describe(host, add_stored(settings), "container", source)


def _working_dir() -> str:
    try:
        return str(Path.cwd())
    except FileNotFoundError:  # it is deleted, for example because a restore has replaced it
        return "/proc/self/cwd"


def find_data_dir(peer_urls: Collection[str]) -> Path | None:
    """Return the data directory of the etcd with these peer URLs, if it runs here and this user can see it."""
    for process in list_processes("etcd"):
        if (settings := read_process(process.pid)) and not set(settings.urls(PEER_URLS)).isdisjoint(peer_urls):
            return Machine(_find_root(process.pid)).path(settings.launch.absolute(settings["data-dir"]))
    with suppress(EtcdError):
        managed = managers.find_managed(Machine(Path("/")))
        return next((one.data_dir for one in managed if not set(one.peer_urls).isdisjoint(peer_urls)), None)
    return None


def _check_directory(directory: Path) -> None:
    """A wrong path would look like a member that has lost its data."""
    path = directory.absolute()
    if not exists(path / "member"):
        # Data beside it can be that of another member, which the examination finds out.
        nearby = map(Path, _core.find_nearby(str(path)))
        if meant := next((place for place in nearby if place in path.parents or path in place.parents), None):
            raise InvalidArgumentError(f"{directory} is not the data directory; the data is in {meant}")
    is_on_volume = path.parent != Path("/") and path.parent.is_mount()
    if directory.is_file() or not (exists(directory) or is_on_volume):
        raise InvalidArgumentError(f"{directory} is no directory; mount the volume, and give its data directory")


def _shares_network(pid: int) -> bool:
    with suppress(OSError):
        return Path(f"/proc/{pid}/ns/net").samefile("/proc/self/ns/net")
    return False


def _find_root(pid: int) -> Path:
    """A container that `kubectl debug` adds shares the processes, but not the files."""
    root = Path(f"/proc/{pid}/root")
    with suppress(OSError):
        return Path("/") if root.samefile("/") else root
    return root


def add_stored(settings: Settings) -> Settings:
    """Take the name and the URLs that no variable gives from the data."""
    inner = settings.launch.absolute(settings["data-dir"])
    directory = Path(settings.launch.host_path(inner) or inner)
    with suppress(EtcdError, OSError):
        data = data_dir.read_data(directory)
        own = next((one for one in data.members_at_start if one.id == data.member_id), None)
        clients = data_dir.read_client_urls(data)
        values = {"name": data.name or "", PEER_URLS: ",".join(own.peer_urls if own else ())}
        return replace(settings, values=values | {"advertise-client-urls": ",".join(clients)} | settings.values)
    return settings
