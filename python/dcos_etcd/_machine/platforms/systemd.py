"""An etcd that a unit of systemd starts."""

from collections.abc import Callable, Collection, Iterable, Iterator, Sequence
from contextlib import suppress
from pathlib import Path

from dcos_etcd import _core
from dcos_etcd._base.output.commands import Command
from dcos_etcd._machine import server_log
from dcos_etcd._machine.platforms.base import Condition, Platform, ServiceState, Ssh, build_controls
from dcos_etcd._machine.platforms.controls import Controls
from dcos_etcd._machine.platforms.wording import Wording
from dcos_etcd._machine.service import MAX_RESTARTS, Service
from dcos_etcd._machine.system import RUNNING, read_birth, read_creation, show_unit, systemctl, unit_state
from dcos_etcd.exceptions import DiscoveryError
from dcos_etcd.models import Finding
from dcos_etcd.models.advice import (
    join,
    on_files,
)
lazy from dcos_etcd.models import MemberSetup

_STOPS_WITH = ("RequiredBy", "RequisiteOf", "BoundBy", "ConsistsOf", "PropagatesStopTo")
"""The properties that name the units which systemd stops with a unit."""

_FINISHED_JOB = {"oneshot", "no", "success"}
"""The properties of a service that is down because it has done its work."""


class SystemdWording(Wording):
    """The steps with `systemctl`."""

    def revive_dependents(self, names: Sequence[str]) -> str:
        return f'see "{Command("systemctl", "status", *names)}"'


class Systemd(Platform):
    """The member of a unit."""

    may_be_unused = True
    is_driven = True
    ssh: Ssh = "usual"
    wording = SystemdWording()

    def unit(self, setup: MemberSetup) -> str:
        return setup.unit or ""

    def read_state(self, setup: MemberSetup, root: Path) -> ServiceState:
        unit = self.unit(setup)
        state = unit_state(root, unit) or "unknown"
        masked = " and masked" if _is_masked(root, unit) else ""
        return ServiceState(state, f"the unit {unit} is {state}{masked}")

    def check(self, setup: MemberSetup, condition: Condition) -> Iterator[Finding]:
        """A unit is masked on purpose, so unmasking it is a step of its own, and no part of the start command."""
        unit = self.unit(setup)
        if not _is_masked(Path("/"), unit):
            return
        flags = ["--runtime"] if _show(unit, "UnitFileState") == ["masked-runtime"] else []
        yield Finding(
            id="unit-masked",
            severity="warning" if condition.is_running else "critical",
            message=f"etcd cannot {'restart' if condition.is_running else 'start'}, because its unit is masked",
            evidence=f"systemctl shows LoadState=masked for {unit}",
            steps=join(
                "A mask is set on purpose, for example during maintenance or to retire a member. Find out why. If "
                "this member should run, remove the mask:",
                on_files(Command("systemctl", "unmask", *flags, unit)),
            ),
        )

    def has_old_peers(self, setup: MemberSetup, since: float) -> bool:
        return server_log.has_rejected_peers(self.unit(setup), since)

    def count_restarts(self, setup: MemberSetup) -> int:
        return _read_restarts(self.unit(setup)) or 0

    def read_log(self, setup: MemberSetup, since: float) -> str | None:
        return server_log.find_unit_cause(self.unit(setup), since)

    def list_logged_dirs(self, setup: MemberSetup) -> list[Path]:
        return server_log.list_unit_directories(self.unit(setup))

    def find_empty_start(self, setup: MemberSetup, member_id: str, since: float, *, is_new_single: bool) -> str | None:
        created = None
        if setup.wal_dir is None:  # a separate WAL can be lost without a change to `member`
            with suppress(OSError):
                created = read_creation(setup.data_dir / "member")
        unit = self.unit(setup)
        if not server_log.has_begun_anew(unit, member_id, since, created):
            return None
        # etcd changes the folder at each start, so only the time of its birth can show that it was copied back.
        born = read_birth(setup.data_dir / "member") if created else None
        if born and not server_log.has_created(unit, member_id, born):
            return None
        return f"the log of {unit} shows that the member {member_id} was created again"

    def read_controls(self, setup: MemberSetup, *, has_failed: bool = False) -> Controls:
        unit = self.unit(setup)
        start = self.start_command(unit)
        if has_failed:  # after too many starts in a row, systemd ignores the next ones
            start = f"{Command('systemctl', 'reset-failed', unit)} && {start}"
        log = str(Command("journalctl", "-u", unit))
        return build_controls(setup, start=start, stop=self.stop_command(unit), log=log)

    def start_command(self, unit: str) -> str:
        # Without a quorum, etcd never gets ready, so a start that waits would hang on the first member.
        return str(Command("systemctl", "start", "--no-block", unit))

    def stop_command(self, unit: str) -> str:
        return str(Command("systemctl", "stop", unit))

    def service(self, setup: MemberSetup) -> Service:
        return Unit(self.unit(setup), setup.data_dir, setup.wal_dir)


class Unit:
    """A unit of systemd. systemd stops the units that require it, but does not start them again."""

    def __init__(self, name: str, data_dir: Path, wal_dir: Path | None = None) -> None:
        self._name, self._data_dir, self._wal_dir = name, data_dir, wal_dir
        self._first_restarts: int | None = None
        self._main_pids: set[str] = set()

    def obstacles(self) -> list[str]:
        try:
            _state(self._name)
        except DiscoveryError as error:
            return [f"etcd can't be stopped and started: {error.message}"]
        # The start would mount the volume over the new data.
        directories = filter(None, (self._wal_dir, self._data_dir))
        paths = {
            path: directory for directory in directories for path in (directory.resolve(), *directory.resolve().parents)
        }
        return [
            f"the volume for {paths[where]} is not mounted; run {Command('systemctl', 'start', name)}"
            for name in dict.fromkeys(_show(self._name, "Requires", "Wants", "BindsTo"))
            if name.endswith(".mount") and (where := Path(" ".join(_show(name, "Where")))) in paths and not _is_up(name)
        ]

    def is_started(self) -> bool:
        return _state(self._name) in RUNNING or _has_job(self._name)

    def list_users(self) -> list[str]:
        return _core.find_users(str(self._data_dir))

    def has_failed(self) -> bool:
        restarts = self._count_restarts()
        self._first_restarts = min(restarts, restarts if self._first_restarts is None else self._first_restarts)
        return restarts - self._first_restarts >= MAX_RESTARTS or _state(self._name) == "failed"

    def _count_restarts(self) -> int:
        if (count := _read_restarts(self._name)) is not None:
            return count
        # systemd 219 has no counter. The first two processes can be the one that was stopped, and the regular start.
        self._main_pids.update(_show(self._name, "ExecMainPID"))
        return max(len(self._main_pids) - 2, 0)

    def dependents(self) -> tuple[str, ...]:
        return tuple(self._walk(_is_up))

    def parked(self) -> tuple[str, ...]:
        return ()

    def stopped_dependents(self, expected: Collection[str]) -> tuple[str, ...]:
        enabled = self._walk(lambda name: name in expected or _is_up(name) or "enabled" in _show(name, "UnitFileState"))
        down = (name for name in dict.fromkeys((*expected, *enabled)) if not _is_up(name))
        return tuple(name for name in down if set(_show(name, "Type", "RemainAfterExit", "Result")) != _FINISHED_JOB)

    def stop_dependents(self, names: Collection[str]) -> None:
        _request("stop", names)

    def are_stopping(self, names: Collection[str]) -> bool:
        # The start of a unit that waits for etcd is a job too, but the request to stop has replaced it.
        return any(_has_job(name) for name in names)

    def _walk(self, is_wanted: Callable[[str], bool]) -> list[str]:
        found = [self._name]
        for unit in found:  # the list grows
            found += [
                name for name in dict.fromkeys(_show(unit, *_STOPS_WITH)) if name not in found and is_wanted(name)
            ]
        return found[1:]

    def stop(self) -> None:
        systemctl(Path("/"), "stop", "--no-block", self._name)

    def start(self) -> None:
        # A unit that has reached its limit of restarts refuses to start. The command fails for a unit that is unloaded.
        with suppress(DiscoveryError):
            systemctl(Path("/"), "reset-failed", self._name)
        systemctl(Path("/"), "start", "--no-block", self._name)

    def start_dependents(self, names: Iterable[str]) -> None:
        _request("start", names)


def _request(verb: str, units: Iterable[str]) -> None:
    """Start or stop units. One that is transient, removed or refuses this must not keep the others from it."""
    for unit in units:
        with suppress(DiscoveryError):
            systemctl(Path("/"), verb, "--no-block", "--", unit)


def _read_restarts(unit: str) -> int | None:
    count = "".join(_show(unit, "NRestarts"))
    return int(count) if count.isdecimal() else None


def _is_up(unit: str) -> bool:
    return unit_state(Path("/"), unit) in RUNNING or _has_job(unit)


def _show(unit: str, *properties: str) -> list[str]:
    return show_unit(Path("/"), unit, *properties)


def _is_masked(root: Path, unit: str) -> bool:
    return show_unit(root, unit, "LoadState") == ["masked"]


def _has_job(unit: str) -> bool:
    """Return whether a start is queued, as for a unit that waits for etcd. Old releases of systemd print `Job=0`."""
    return _show(unit, "Job") not in ([], ["0"])


def _state(unit: str) -> str:
    if (state := unit_state(Path("/"), unit)) is None:
        raise DiscoveryError(f"systemctl does not show the state of {unit}")
    return state
