"""The words and commands for the steps that the judge has chosen. A wording chooses no repair itself."""

from collections.abc import Sequence
from pathlib import Path
from typing import NamedTuple

from dcos_etcd import _core
from dcos_etcd._base.output.commands import PROGRAM, Command, Need, etcdctl, is_plain
from dcos_etcd._machine.platforms.controls import Controls
from dcos_etcd.models.advice import (
    Advice,
    AdviceStep,
    join,
    on_etcd,
    on_files,
)

KEEP_RUNNING = "Do not restart etcd before this is repaired."
_START_ADDED = (
    "Then start etcd there with a new data directory and the settings that 'member add' printed, and run this "
    "diagnosis again. It prints the command that makes the new member a voting member."
)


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


class Successor(NamedTuple):
    """What the operator does first, and the flags with which `replace-member` then finds the new member."""

    text: str
    flags: tuple[str, ...] = ("--host", "NEW_HOST")


class Wording:
    """The steps on machines that have nothing but etcd and etcdctl. A platform overrides what it does differently."""

    name_base = "add --salvage-base with its path on that machine"
    """How a salvage on a member gets a backup."""

    hidden_data = "To check it, run the diagnosis there with only --data-dir. Choose one of several units with --unit."
    """What to do about data that an examination can't see."""

    v2_warning = ""
    """What the platform itself loses with the keys of the v2 API, and how that comes back."""

    def control(self, command: str) -> AdviceStep:
        """Return the step for `Controls.start` or `Controls.stop`."""
        return on_files(command)

    def prepare_successor(self, controls: Controls, name: str) -> Successor:
        """Return where the member that replaces a lost one is set up."""
        return Successor(f"Set up etcd on a new machine NEW_HOST, and give it the place of {name}.")

    # Repairs in place

    def renew_certificate(self, *, is_expired: bool) -> Advice:
        renew = "Renew it, and check the other members. etcd reads a new CA only at its start."
        return join(KEEP_RUNNING if is_expired else None, renew)

    def reissue_peer_certificate(self) -> str:
        return "Issue one for this address. etcd reads it at its next connection."

    def revive_dependents(self, names: Sequence[str]) -> str:
        """Return what to do about services that have stopped with etcd, and are still down."""
        return "start them"

    def forget_machine(self, *machines: str) -> str:
        """Return what must be done outside of etcd for lost machines, given by address or member name, if anything."""
        return ""

    # Steps that an operator takes by hand

    def assume_controls(self, known: Controls) -> Controls:
        """Return the controls of a machine that was not examined, as far as those of another one show them."""
        return Controls(start="", stop="", data_dir=Path("DIR"), kind=known.kind)

    def examine(self, who: str) -> str:
        """Return how other members are examined without SSH."""
        return f"Run this diagnosis on the machine of {who}."

    def reach(self) -> str:
        """Return how a member is queried that has answered only at its peer URL."""
        return "Check that its client URL can be reached from here."

    def ask_unlisted(self, own: Controls | None) -> Advice:
        """Return how members are found that neither the data nor the settings name.

        `own` are the controls of this machine, if it is the only one that was examined.
        """
        return join("If the cluster has other members, run this diagnosis on them.")

    def start(self, controls: Controls, where: str) -> Advice:
        if controls.start:
            return join(f"Start etcd {where}:", self.control(controls.start))
        return join(f"Start etcd {where}. If it does not start, its log says why.")

    def stop(self, controls: Controls, who: str, reason: str) -> Advice:
        text = f"Stop etcd on {who}, because {reason}"
        return join(f"{text}:", self.control(controls.stop)) if controls.stop else join(f"{text}.")

    def readdress(self, controls: Controls, member: Newcomer, *, is_alone: bool, has_quorum: bool) -> Advice:
        """Return how a member gets a new address, or nothing if its settings and `member update` do that."""
        return ()

    def add(self, controls: Controls) -> Advice:
        """Return how a further member is added."""
        return join("Add it with its NAME and peer URL:", relist(Newcomer("")), _START_ADDED)

    def rejoin(self, controls: Controls, member: Newcomer) -> Advice:
        """Return how one member gets the data of the others. Its own data is kept."""
        return join("Stop its etcd, and add it again as a new member:", relist(member), _START_ADDED)

    def spread(self, controls: Controls, survivor: Survivor, cluster: str) -> Advice:
        """Return how all members get the data of one. `cluster` is as in `restore`."""
        if survivor.endpoint:
            file = f"{self.name_file('rescue')}.tar.gz"
            save = join(
                f"Stop the clients, and take a backup. Do not stop or restart {survivor.label} before, because it "
                "may not answer again:",
                back_up(file, "--endpoints", survivor.endpoint, Need.LOGIN),
            )
        else:
            file = f"{self.name_file('rescue')}.db"
            save = join(
                f"Do not start etcd on {survivor.label}.",
                f"Copy {controls.wal_dir} to {controls.data_dir / 'member/wal'}." if controls.wal_dir else None,
                "Save its data there:",
                on_files(Command(PROGRAM, "export", str(controls.data_dir), file, "--salvage")),
                "If this exits with 1 but writes the file, read in its warning which keys are in doubt.",
            )
        return join(save, self.restore(controls, file, cluster))

    def restore(self, controls: Controls, file: str, cluster: str) -> Advice:
        """Return how all members get the data of a backup. `cluster` is their `--initial-cluster`, if it is known."""
        if not cluster:
            return join(f"For that, stop etcd, and restore the same {file} on every member.")
        return join(
            f"Stop etcd on all machines, and copy {file} to each. Restore it there with the NAME and data directory "
            "DIR of the member:",
            restore_member(file, "DIR", cluster),
            "Add --wal-dir with the member's wal-dir." if controls.wal_dir else None,
            "If etcd does not run as the user who restores, add --owner with etcd's user. When all members are "
            "restored, start etcd on all of them.",
        )

    def place_only_copy(self, name: str) -> tuple[str, str]:
        """Return a path that outlives etcd and this command, and what the operator must know about it."""
        return f"/root/{name}", ""

    def name_file(self, purpose: str) -> str:
        """Each diagnosis has new names, so that its steps never restore the backup of an earlier repair."""
        return f"{purpose}-{_core.now_stamp()}"


def relist(member: Newcomer) -> Advice:
    """Return the commands that list a member as a learner. Without a vote, it can't cost the quorum if it fails."""
    name = member.name if is_plain(member.name) else "NAME"
    url = member.peer_url if is_plain(member.peer_url) else "URL"
    add = etcdctl("member", "add", name, "--learner", f"--peer-urls={url}", endpoint=member.endpoint)
    if member.listed_id is None:
        return join(on_etcd(add))
    return join(on_etcd(etcdctl("member", "remove", member.listed_id, endpoint=member.endpoint)), on_etcd(add))


def back_up(file: str, *access: str | Need) -> AdviceStep:
    """Save the keys of a member that may be in any state. A restore of the file still stops if they are doubtful."""
    return on_etcd(Command(PROGRAM, "backup", file, *access, "--accept", "no-quorum,data-doubtful"))


def restore_member(file: str, data_dir: str, cluster: str) -> AdviceStep:
    member = ("--data-dir", data_dir, "--replace", "--name", "NAME", "--initial-cluster", cluster)
    return on_files(Command(PROGRAM, "restore", file, *member))
