"""The interface of a platform: how its etcd is examined and controlled.

A new platform defines the abstract members. The other methods add evidence, or steps of a recovery, that only some
platforms have.
"""

import os
from abc import ABC, abstractmethod
from collections.abc import Iterable
from datetime import UTC, datetime
from pathlib import Path
from typing import Literal, NamedTuple

from dcos_etcd._machine.discovery.process import read_holder_age
from dcos_etcd._machine.platforms.controls import Controls
from dcos_etcd._machine.platforms.wording import (
    Wording,
)
from dcos_etcd.exceptions import RecoveryError
lazy from dcos_etcd._machine.dcos.start_file import StartFile
lazy from dcos_etcd._machine.service import Service
lazy from dcos_etcd.models import Finding, MemberSetup, PeerSetup

Ssh = Literal["usual", "possible", "none"]


class ServiceState(NamedTuple):
    """The state of etcd as its manager has it. `name` is one of systemd's states, or `unknown`."""

    name: str
    text: str


class Condition(NamedTuple):
    """What the examination has found before the checks of a platform. `hosts` are those of all known members."""

    is_running: bool
    is_serving: bool
    hosts: tuple[str, ...]


class Platform(ABC):
    """One way to run etcd."""

    is_examinable = True
    """False if the settings of its members can't be read, so that they are only queried."""

    is_found_by_variables = False
    """True if the environment of a command names the member, whatever answers at the default endpoint."""

    may_be_unused = False
    """True if the member can be the leftover of a package that was installed for its etcdctl."""

    manager = ""
    """The program that adds and promotes the members by itself, if there is one."""

    default_dirs: tuple[str, ...] = ("/var/lib/etcd",)
    """Where its data usually is, at most one level further down."""

    keeps_address = True
    """False if a stopped member has no address, so that a timeout says nothing about the network."""

    brief_starts = 0
    """How often a start script can run etcd for a moment before the real start."""

    restarts_kubelet = False
    """True if a start of etcd through `service` also restarts the kubelet of the machine."""

    @property
    @abstractmethod
    def is_driven(self) -> bool:
        """True if `recover` and `replace-member` can repair it."""

    @property
    @abstractmethod
    def ssh(self) -> Ssh:
        """Whether its machines reach each other. Unless this is usual, advice also has the steps by hand."""

    @property
    @abstractmethod
    def wording(self) -> Wording:
        """The words and commands of its advice."""

    @abstractmethod
    def read_state(self, setup: MemberSetup, root: Path) -> ServiceState: ...

    @abstractmethod
    def read_log(self, setup: MemberSetup, since: float) -> str | None:
        """Return the gravest line that etcd has logged since a Unix time."""

    @abstractmethod
    def read_controls(self, setup: MemberSetup, *, has_failed: bool = False) -> Controls:
        """Return what the commands for this machine need. `may_have_peers` is about the settings alone."""

    @abstractmethod
    def service(self, setup: MemberSetup) -> Service:
        """Return what stops and starts etcd."""

    # Examining the member of this machine

    def connect(self, setup: MemberSetup) -> MemberSetup:
        """Return the member with the client URL and the certificates with which this process reaches it now."""
        return setup

    def explain_silence(self, reached: MemberSetup) -> str | None:
        """Return why `connect` has given the member a URL at which nothing answers, if it has."""
        return None

    def shares_network(self) -> bool:
        """Return whether this process connects from the member's address, which peers check against its certificate."""
        return True

    def uses_data_dir(self, setup: MemberSetup) -> bool:
        """Return whether an etcd that answers at the member's URL can be the one with its data directory."""
        service = self.service(setup)
        return bool(service.list_users()) or service.is_started()

    def read_age(self, setup: MemberSetup) -> float | None:
        """Return the seconds for which the process of etcd has run, if that is known."""
        return read_holder_age(setup.data_dir)

    def count_restarts(self, setup: MemberSetup) -> int:
        """Return how often the manager is known to have restarted etcd by itself."""
        return 0

    def list_logged_dirs(self, setup: MemberSetup) -> list[Path]:
        """Return the data and WAL directories that etcd has logged, the last one first."""
        return []

    def wait_for_manager(self, setup: MemberSetup) -> bool:
        """Wait while the manager is about to start or end etcd. Return whether this was needed."""
        return False

    def peer_access(self, setup: MemberSetup) -> PeerSetup | None:
        """Return the settings with which the peer URLs of the other members are asked."""
        return setup.peer

    def find_unlisted_peers(self, setup: MemberSetup) -> list[str]:
        """Return the peer URLs of possible members that the settings do not name."""
        return []

    def find_empty_start(self, setup: MemberSetup, member_id: str, since: float, *, is_new_single: bool) -> str | None:
        """Return the evidence that this member has lately started without the data that it had before.

        `is_new_single` is true if its data lists no other member, and was not restored.
        """
        return None

    def has_old_peers(self, setup: MemberSetup, since: float) -> bool:
        """Return whether members of another cluster have called this one as their peer since a Unix time."""
        return False

    def check(self, setup: MemberSetup, condition: Condition) -> Iterable[Finding]:
        """Return the findings that only this platform has. A critical one keeps etcd from working."""
        return ()

    # Controlling it, for `recover` and `replace-member`

    def find_obstacle(self) -> str | None:
        """Return why the manager can't start any etcd at the moment."""
        return None

    def read_start_files(self, setup: MemberSetup) -> tuple[StartFile, ...]:
        """Return the files that the next two methods change, so that an undo can put them back."""
        return ()

    def forbid_new_cluster(self, setup: MemberSetup) -> None:  # noqa: B027 - optional
        """Keep etcd from founding an empty cluster, in case it is started while its data is away."""

    def describe_cluster(self, setup: MemberSetup, initial_cluster: str, state: str = "new") -> None:  # noqa: B027
        """Store the members of the new data, if the start of etcd needs them."""


class Unmanaged(Platform):
    """A platform whose manager can't be asked, so that etcd is only stopped and started by hand."""

    is_driven = False

    def read_log(self, setup: MemberSetup, since: float) -> str | None:
        return None

    def service(self, setup: MemberSetup) -> Service:
        raise RecoveryError(". ".join(setup.obstacles) or f"the etcd of {setup.source} can't be stopped and started")


def build_controls(setup: MemberSetup, *, start: str = "", stop: str = "", log: str = "") -> Controls:
    login = tuple(read_login(setup).items())
    return Controls(
        start=start, stop=stop, log=log, kind=setup.kind, data_dir=setup.data_dir, wal_dir=setup.wal_dir, login=login
    )


def read_login(setup: MemberSetup) -> dict[str, str]:
    paths = {name: getattr(setup.tls, name, None) for name in ("cacert", "cert", "key")}
    return {name: os.fspath(path) for name, path in paths.items() if path}


def describe_expiry(path: str, end: int) -> str:
    return f"{path} is valid until {datetime.fromtimestamp(end, UTC):%Y-%m-%dT%H:%M:%SZ}"
