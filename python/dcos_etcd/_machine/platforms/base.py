"""The interface of a platform: how its etcd is examined and controlled, and with which commands it is repaired.

A platform chooses no repair. It only words the step that the judge has chosen. The defaults assume nothing but etcd
and etcdctl, so a platform overrides only what it does differently.
"""

from __future__ import annotations

import os
from dataclasses import dataclass
from datetime import datetime, timezone
from pathlib import Path
from typing import TYPE_CHECKING, Literal, NamedTuple

from dcos_etcd import _core
from dcos_etcd._base.output.commands import BUMP_FLAGS, PROGRAM, Command, Need, etcdctl, is_plain
from dcos_etcd._machine.discovery.process import read_holder_age
from dcos_etcd.exceptions import RecoveryError

if TYPE_CHECKING:
    from collections.abc import Iterable, Sequence

    from dcos_etcd._machine.dcos.start_file import StartFile
    from dcos_etcd._machine.service import Service
    from dcos_etcd.models import Finding, MemberSetup, PeerSetup


Ssh = Literal["usual", "possible", "none"]

KEEP_RUNNING = "Do not restart etcd before this is repaired."
RENEW = "Renew it, and check the other members. etcd reads a new CA only at its start."
_START_ADDED = (
    "Then start etcd there with a new data directory and the settings that 'member add' printed, and run this "
    "diagnosis again. It prints the command that makes the new member a voting member."
)


@dataclass(frozen=True, kw_only=True, slots=True)
class Controls:
    """What the commands for one machine need.

    Attributes:
        start: The command that starts etcd. It is empty if the platform has none, like `stop`.
        login: The certificates for its etcd, by the names of their flags.
        log: The command that shows the log of etcd, or an empty text.
        descriptor: The file descriptor of a deleted database.
        obstacles: Why `recover` and `replace-member` would refuse this machine.
        may_have_peers: True if no data lists the members, and the settings need not: those of the first node of
            kubeadm or k3s never name another one, and a volume can be examined without any.
        kind: As in `MemberSetup`.
        initial_cluster: The names and peer URLs in the variables of a container.
        is_mounted: True if the data directory is a mount point, which can't be moved aside.
        wal_dir: As in `MemberSetup`.
        config_file: The configuration file of the program that manages etcd, if it is not the default one.
        join_source: Where this machine sets the URL with which that program joins the cluster, or an empty text.
    """

    start: str
    stop: str
    data_dir: Path
    login: tuple[tuple[str, str], ...] = ()
    log: str = ""
    descriptor: int | None = None
    obstacles: tuple[str, ...] = ()
    may_have_peers: bool = False
    kind: str = ""
    initial_cluster: str = ""
    is_mounted: bool = False
    wal_dir: Path | None = None
    config_file: str = ""
    join_source: str = ""


class ServiceState(NamedTuple):
    """The state of etcd as its manager has it. `name` is one of systemd's states, or `unknown`."""

    name: str
    text: str


class Condition(NamedTuple):
    """What the examination has found before the checks of a platform. `hosts` are those of all known members."""

    is_running: bool
    is_serving: bool
    hosts: tuple[str, ...]


class Newcomer(NamedTuple):
    """A member that is to get the data of the others.

    Attributes:
        label: How the text calls it.
        name: Its name, or an empty text if it is unknown, like `peer_url`.
        listed_name: The name under which the cluster lists it.
        listed_id: Its id in that list, or `None` if it was removed.
        endpoint: A member that stays, or `None` for the user's endpoints.
        may_have_data: False if an examination has found no data.
    """

    label: str
    name: str = ""
    peer_url: str = ""
    listed_name: str = ""
    listed_id: str | None = None
    endpoint: str | None = None
    may_have_data: bool = True


class Survivor(NamedTuple):
    """The member whose data all are to get. It is read at `endpoint`, or without one from its files."""

    label: str
    endpoint: str | None = None
    is_damaged: bool = False


class Platform:
    """One way to run etcd. In the texts that it returns, a line that begins with two spaces is a command."""

    is_examinable = True
    """False if the settings of its members can't be read, so that they are only queried."""

    is_found_by_variables = False
    """True if the environment of a command names the member, whatever answers at the default endpoint."""

    may_be_unused = False
    """True if the member can be the leftover of a package that was installed for its etcdctl."""

    is_driven = False
    """True if `recover` and `replace-member` can repair it."""

    ssh: Ssh = "possible"
    """Whether its machines reach each other. Unless this is usual, advice also has the steps by hand."""

    manager = ""
    """The program that adds and promotes the members by itself, if there is one."""

    default_dirs: tuple[str, ...] = ("/var/lib/etcd",)
    """Where its data usually is, at most one level further down."""

    is_hosted = False
    """True if the operator's machine stops and starts the members, which may have no address while they are stopped."""

    restarts_kubelet = False
    """True if a start of etcd through `service` also restarts the kubelet of the machine."""

    v2_warning = ""
    """What the platform itself loses with the keys of the v2 API, and how that comes back."""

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

    def read_state(self, setup: MemberSetup, root: Path) -> ServiceState:
        return ServiceState("unknown", "its manager is unknown")

    def read_age(self, setup: MemberSetup) -> float | None:
        """Return the seconds for which the process of etcd has run, if that is known."""
        return read_holder_age(setup.data_dir)

    def count_restarts(self, setup: MemberSetup) -> int:
        """Return how often the manager is known to have restarted etcd by itself."""
        return 0

    def read_log(self, setup: MemberSetup, since: float) -> str | None:
        """Return the gravest line that etcd has logged since a Unix time."""
        return None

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

    def check(self, setup: MemberSetup, condition: Condition) -> Iterable[Finding]:
        """Return the findings that only this platform has. A critical one keeps etcd from working."""
        return ()

    def read_controls(self, setup: MemberSetup, *, has_failed: bool = False) -> Controls:
        """Return what the commands for this machine need. `may_have_peers` is about the settings alone."""
        login = tuple(read_login(setup).items())
        return Controls(start="", stop="", kind=setup.kind, data_dir=setup.data_dir, wal_dir=setup.wal_dir, login=login)

    # Controlling it, for `recover` and `replace-member`

    def service(self, setup: MemberSetup) -> Service:
        raise RecoveryError(". ".join(setup.obstacles) or f"the etcd of {setup.source} can't be stopped and started")

    def find_obstacle(self) -> str | None:
        """Return why the manager can't start any etcd at the moment."""
        return None

    def read_start_files(self, setup: MemberSetup) -> tuple[StartFile, ...]:
        """Return the files that the next two methods change, so that an undo can put them back."""
        return ()

    def forbid_new_cluster(self, setup: MemberSetup) -> None:
        """Keep etcd from founding an empty cluster, in case it is started while its data is away."""

    def describe_cluster(self, setup: MemberSetup, initial_cluster: str, state: str = "new") -> None:
        """Store the members of the new data, if the start of etcd needs them."""

    # Wording a repair in place

    def renew_certificate(self, *, is_expired: bool) -> str:
        return f"{KEEP_RUNNING} {RENEW}" if is_expired else RENEW

    def reissue_peer_certificate(self) -> str:
        return "Issue one for this address. etcd reads it at its next connection."

    def revive_dependents(self, names: Sequence[str]) -> str:
        """Return what to do about services that have stopped with etcd, and are still down."""
        return "start them"

    def forget_machine(self, address: str) -> str:
        """Return what must be done outside of etcd for a machine that is gone, or an empty text."""
        return ""

    # Wording the steps that an operator takes by hand

    def assume_controls(self, known: Controls) -> Controls:
        """Return the controls of a machine that was not examined, as far as those of another one show them."""
        return Controls(start="", stop="", data_dir=Path("DIR"), kind=known.kind)

    def examine(self, who: str) -> str:
        """Return how other members are examined without SSH."""
        return f"Run this diagnosis on the machine of {who}."

    def reach(self) -> str:
        """Return how a member is queried that has answered only at its peer URL."""
        return "Check that its client URL can be reached from here."

    def ask_unlisted(self, own: Controls | None) -> str:
        """Return how members are found that neither the data nor the settings name.

        `own` are the controls of this machine, if it is the only one that was examined.
        """
        return "If the cluster has other members, run this diagnosis on them."

    def start(self, controls: Controls, where: str) -> str:
        if controls.start:
            return f"Start etcd {where}:\n  {controls.start}"
        return f"Start etcd {where}. If it does not start, its log says why."

    def stop(self, controls: Controls, who: str, reason: str) -> str:
        text = f"Stop etcd on {who}, because {reason}"
        return f"{text}:\n  {controls.stop}" if controls.stop else f"{text}."

    def readdress(self, controls: Controls, member: Newcomer, *, is_alone: bool, has_quorum: bool) -> str | None:
        """Return how a member gets a new address, or `None` if its settings and `member update` do that."""
        return None

    def add(self, controls: Controls) -> str:
        """Return how a further member is added, as the second half of a sentence."""
        return f"add it with its NAME and peer URL:\n  {relist(Newcomer(''))}\n{_START_ADDED}"

    def rejoin(self, controls: Controls, member: Newcomer) -> str:
        """Return how one member gets the data of the others. Its own data is kept."""
        return f"Stop its etcd, and add it again as a new member:\n  {relist(member)}\n{_START_ADDED}"

    def spread(self, controls: Controls, survivor: Survivor, cluster: str) -> str:
        """Return how all members get the data of one. `cluster` is as in `restore`."""
        if survivor.endpoint:
            file = f"{self.name_file('rescue')}.tar.gz"
            save = (
                f"Stop the clients, and take a backup. Do not stop or restart {survivor.label} before, because it "
                f"may not answer again:\n  {back_up(file, survivor.endpoint)}"
            )
        else:
            file = f"{self.name_file('rescue')}.db"
            export = Command(PROGRAM, "export", str(controls.data_dir), file, "--salvage")
            wal = f"Copy {controls.wal_dir} to {controls.data_dir / 'member/wal'}. " if controls.wal_dir else ""
            save = f"Do not start etcd on {survivor.label}. {wal}Save its data there:\n  {export}"
            save += "\nIf this exits with 1 but writes the file, read in its warning which keys are in doubt."
        return f"{save}\n{self.restore(controls, file, cluster)}"

    def restore(self, controls: Controls, file: str, cluster: str) -> str:
        """Return how all members get the data of a backup. `cluster` is their `--initial-cluster`, if it is known."""
        if not cluster:
            return f"For that, stop etcd, and restore the same {file} on every member."
        return (
            f"Stop etcd on all machines, and copy {file} to each. Restore it there with the NAME and data directory "
            f"DIR of the member:\n  {restore_member(file, 'DIR', cluster)}\nIf etcd does not run as the user who "
            "restores, add --owner with etcd's user. If a restore names a higher --bump-revision, repeat it with that "
            "value on all members. When all members are restored, start etcd on all of them."
        )

    def place_only_copy(self, name: str) -> tuple[str, str]:
        """Return a path that outlives etcd and this command, and what the operator must know about it."""
        return f"/root/{name}", ""

    def name_file(self, purpose: str) -> str:
        """Each diagnosis has new names, so that its steps never restore the backup of an earlier repair."""
        return f"{purpose}-{_core.now_stamp()}"


def relist(member: Newcomer) -> str:
    """Return the commands that list a member as a learner. Without a vote, it can't cost the quorum if it fails."""
    name = member.name if is_plain(member.name) else "NAME"
    url = member.peer_url if is_plain(member.peer_url) else "URL"
    add = etcdctl("member", "add", name, "--learner", f"--peer-urls={url}", endpoint=member.endpoint)
    if member.listed_id is None:
        return str(add)
    return f"{etcdctl('member', 'remove', member.listed_id, endpoint=member.endpoint)} && {add}"


def back_up(file: str, endpoint: str) -> Command:
    return Command(PROGRAM, "backup", file, "--endpoints", endpoint, Need.LOGIN)


def restore_member(file: str, data_dir: str, cluster: str) -> Command:
    """The command has no token. `restore` derives one from the data, so a member with another file can't join."""
    member = ("--data-dir", data_dir, "--replace", "--name", "NAME", "--initial-cluster", cluster)
    return Command(PROGRAM, "restore", file, *member, *BUMP_FLAGS)


def read_login(setup: MemberSetup) -> dict[str, str]:
    paths = {name: getattr(setup.tls, name, None) for name in ("cacert", "cert", "key")}
    return {name: os.fspath(path) for name, path in paths.items() if path}


def describe_expiry(path: str, end: int) -> str:
    return f"{path} is valid until {datetime.fromtimestamp(end, timezone.utc):%Y-%m-%dT%H:%M:%SZ}"
