"""Finds the members that systemd starts, including that of DC/OS."""

import os
from collections.abc import Iterator
from dataclasses import replace

from dcos_etcd._machine import system
from dcos_etcd._machine.dcos import local_master
from dcos_etcd._machine.discovery import process, units
from dcos_etcd._machine.discovery.machine import Machine
from dcos_etcd._machine.discovery.member import BY_HAND, are_exclusive, describe
from dcos_etcd._machine.discovery.settings import DEFAULTS, PEER_URLS, Settings, read_settings
from dcos_etcd._machine.discovery.wrappers import find_etcd
from dcos_etcd._machine.system import RUNNING, STOPPED
from dcos_etcd.exceptions import DcosError, DiscoveryError
from dcos_etcd.models import MemberSetup, PeerSetup

DCOS_UNIT = f"{local_master.UNIT}.service"
_MAIN_UNIT = "etcd.service"


def find_units(machine: Machine, *, only_running: bool) -> list[MemberSetup]:
    """Return the members of the units with `etcd` in their names, `etcd.service` first.

    Units such as `etcd-backup.service` are left out. So are masked ones and unused ones, if there are others.
    """
    found = {unit.name: unit for name in units.list_units(machine) if (unit := units.read_unit(machine, name))}
    used: list[MemberSetup] = []
    unused: list[MemberSetup] = []
    masked: list[MemberSetup] = []
    for unit in sorted(found.values(), key=lambda unit: unit.name != _MAIN_UNIT):
        is_named = unit.name == _MAIN_UNIT or unit.name.startswith("etcd@")
        is_running = unit.state in RUNNING
        if (is_running or not only_running) and (member := _read_member(machine, unit, is_named=is_named)):
            (used if is_running or _is_enabled(unit) else masked if unit.is_masked else unused).append(member)
    members = used or unused or masked
    members = [*(member for member in (*unused, *masked) if _is_still_meant(member, members)), *members]
    member_units = [found[member.unit] for member in members if member.unit]
    return [
        replace(member, successor=_find_successor(unit, member_units))
        for member, unit in zip(members, member_units, strict=True)
    ]


def _is_enabled(unit: units.Unit) -> bool:
    return unit.values.get("UnitFileState", "").startswith("enabled")


def _find_successor(unit: units.Unit, others: list[units.Unit]) -> str | None:
    """Return the unit that may have replaced a disabled one. Only the operator can tell that from maintenance."""
    if not (unit.is_masked or unit.values.get("UnitFileState") == "disabled"):
        return None
    return next((other.name for other in others if other.state in RUNNING and _is_enabled(other)), None)


def _is_still_meant(member: MemberSetup, others: list[MemberSetup]) -> bool:
    """Return whether a disabled or masked unit is the main one, and neither a package's default nor superseded."""
    is_set_up = member.peer_urls != (DEFAULTS[PEER_URLS],)
    return member.unit == _MAIN_UNIT and is_set_up and not any(are_exclusive(member, other) for other in others)


def read_named(machine: Machine, name: str) -> MemberSetup:
    """Return the member of the unit that the user has named."""
    unit = units.read_unit(machine, name)
    if unit is None:
        raise DiscoveryError(f"there is no unit {name}; 'systemctl list-unit-files' lists the names for --unit")
    member = _read_member(machine, unit, is_named=True)
    if member is None:
        raise DiscoveryError(f"{name} starts a proxy of etcd, not a member; give the unit of a member with --unit")
    return member


def read_dcos(machine: Machine) -> MemberSetup:
    """Return the member of a DC/OS master, whose start script is known."""
    try:
        master = local_master.read_local_master(machine.root)
        owner = local_master.etcd_owner(master)
    except DcosError as error:
        raise DiscoveryError(error.message) from None
    setup = describe_master(master, owner)
    unit = units.read_unit(machine, DCOS_UNIT)
    masked = [_masked(unit)] if unit and unit.is_masked else []
    return replace(setup, obstacles=(*masked, *process.compare(setup, None)))


def describe_master(master: local_master.LocalMaster, owner: tuple[int, int]) -> MemberSetup:
    tls = master.tls
    return MemberSetup(
        kind="dcos",
        source="the settings of this DC/OS master",
        name=local_master.member_name(master.address),
        data_dir=master.data_dir,
        peer_urls=(local_master.peer_url(master.address),),
        client_url=master.client_url(master.address),
        tls=tls and replace(tls, cacert=str(tls.cacert), cert=str(tls.cert), key=str(tls.key)),
        owner=owner,
        unit=DCOS_UNIT,
        peer=PeerSetup(
            listen_urls=(local_master.peer_url(master.address),),
            certificates=(str(tls.cacert), str(tls.cert)) if tls else (),
        ),
        program=str(master.root / "opt/mesosphere/bin/etcd"),
    )


def _read_member(machine: Machine, unit: units.Unit, *, is_named: bool) -> MemberSetup | None:
    """Return the member of a unit. An unknown program counts as one only if the unit `is_named` as that of etcd."""
    try:
        start, obstacles = units.to_launch(machine, unit)
        launch = find_etcd(machine, start)
    except DiscoveryError:
        if is_named:
            raise
        return None
    if launch is None and not is_named:
        return None
    running = process.read_process(unit.pid) if launch is None and unit.pid else None
    settings = running or read_settings(machine, launch or replace(start, words=("etcd",)))
    if settings.stray in ("grpc-proxy", "gateway") or settings["proxy"] in ("on", "readonly"):
        return None
    setup = describe(machine, settings, "systemd", unit.name)
    obstacles += _check_state(machine, unit, setup)
    if launch is not None:
        setup = replace(setup, drift="".join(process.compare(setup, settings, unit.pid)))
        obstacles += filter(None, [*setup.obstacles, setup.drift])
        obstacles += _check_access(machine, unit, settings, setup)
    elif unit.commands or not unit.is_masked:
        command = " and ".join(words[0] for words in unit.commands) or "no program"
        unread = f"{unit.name} starts {command}, so the settings of etcd can't be read without running it"
        obstacles.append(f"{unread}; let ExecStart= start etcd itself, or {BY_HAND}")
        # The script may ignore the variables of its unit. Only data in the place that they name confirms them.
        is_confirmed = "data-dir" in settings.values and machine.owner(setup.data_dir / "member")
        setup = setup if running or is_confirmed else replace(setup, data_doubt=unread)
    stale = f"the files of {unit.name} have changes that systemd does not use before 'systemctl daemon-reload'"
    warnings = setup.warnings + (stale,) * unit.is_stale
    unit_files = (path for name in ("FragmentPath", "DropInPaths") for path in unit.values.get(name, "").split())
    files = (*setup.files, *map(machine.path, unit_files))
    return replace(setup, unit=unit.name, obstacles=tuple(obstacles), warnings=warnings, files=files)


def _check_state(machine: Machine, unit: units.Unit, setup: MemberSetup) -> Iterator[str]:
    if unit.is_masked:
        yield _masked(unit)
    if machine.is_local and unit.state is None:
        yield (
            f"systemd does not answer, so {unit.name} can't be stopped and started; run the command on the host "
            f"instead of in a container, or {BY_HAND}"
        )
    if unit.state in STOPPED and (pid := process.find_holder(setup.data_dir)) and process.read_process(pid):
        yield f"etcd (pid {pid}) uses {setup.data_dir}, but {unit.name} is {unit.state}; stop this process"


def _check_access(machine: Machine, unit: units.Unit, settings: Settings, setup: MemberSetup) -> Iterator[str]:
    """Yield the files that the user of the unit can't use, unless something may change this at the start."""
    launch, values = settings.launch, unit.values
    user = system.find_user(machine.root, launch.user) if machine.is_local and os.geteuid() == 0 else None
    is_changing = launch.is_dynamic_user or values.get("ExecStartPre") or values.get("AmbientCapabilities")
    if user is None or user[0] == 0 or launch.in_container or is_changing:
        return
    named = (system.find_group(machine.root, name) for name in values.get("SupplementaryGroups", "").split())
    group = system.find_group(machine.root, launch.group) if launch.group else None
    groups = os.getgrouplist(launch.user, user[1] if group is None else group)
    groups += [one for one in named if one is not None]
    names = (f"{side}{kind}-file" for side in ("", "peer-") for kind in ("cert", "key", "trusted-ca"))
    wanted = {settings[name]: "-r" for name in names if settings[name]}
    # A directory of root, such as a new mount point, gets its owner with the new data.
    if not values.get("StateDirectory") and (machine.owner(setup.data_dir) or (0, 0))[0] != 0:
        wanted[settings["data-dir"]] = "-w"
    for name, test in wanted.items():
        path = launch.absolute(name)
        is_direct = launch.host_path(path) == path and machine.exists(path)
        if is_direct and not system.can_access(machine.path(path), test, user[0], groups):
            verb = "read" if test == "-r" else "write to"
            yield f"{setup.source} runs etcd as {launch.user}, who can't {verb} {path}; correct its owner or mode"


def _masked(unit: units.Unit) -> str:
    return f"{unit.name} is masked, so etcd can't be started; run 'systemctl unmask {unit.name}'"
