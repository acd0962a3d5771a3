"""What the wording of a step depends on: the verdict, the platform, and the machines that were examined."""

from __future__ import annotations

from typing import TYPE_CHECKING

from dcos_etcd._base.model import model
from dcos_etcd._base.output.commands import PROGRAM, USER_FLAGS, Command, Need, UserFlags, hosts_flag
from dcos_etcd._base.output.formats import format_count
from dcos_etcd._cluster.judge.copies import Gap
from dcos_etcd._cluster.judge.evidence import Ids
from dcos_etcd._machine.platforms.registry import find_platform
from dcos_etcd._machine.platforms.unknown import NO_CONTROLS
from dcos_etcd._machine.platforms.wording import Wording
from dcos_etcd.models.advice import (
    AdviceStep,
)

if TYPE_CHECKING:
    from collections.abc import Iterable, Mapping

    from dcos_etcd._cluster.judge.evidence import Evidence, Unknown
    from dcos_etcd._cluster.judge.verdict import Verdict
    from dcos_etcd._machine.platforms.base import Platform
    from dcos_etcd._machine.platforms.controls import Controls
    from dcos_etcd.models import Member

AGAIN = AdviceStep(kind="sentence", text="Then run this diagnosis again.")


@model
class Situation:
    """One diagnosis.

    Attributes:
        controls: Those of the machines that were examined. A diagnosis through endpoints has none.
        here: The member of the machine that runs the diagnosis.
        is_local: True if no agent on another machine was asked.
        hosts: Those that the user has given to the diagnosis of all members.
        hint: The controls that show the platform if no machine was examined.
    """

    verdict: Verdict
    controls: Mapping[Evidence, Controls]
    here: Evidence | None
    is_local: bool
    hosts: tuple[str, ...] = ()
    hint: Controls = NO_CONTROLS

    @property
    def platform(self) -> Platform:
        return find_platform(self._sample)

    @property
    def wording(self) -> Wording:
        return self.platform.wording

    @property
    def _sample(self) -> Controls:
        return next(iter(self.controls.values()), self.hint)

    @property
    def unit(self) -> str | None:
        """The unit that advised commands must name, because a machine also has a member of another cluster."""
        known = self.controls.values() or [self.hint]
        units = {controls.unit for controls in known}
        is_needed = any(controls.ambiguity for controls in known)
        return units.pop() if is_needed and len(units) == 1 else None

    @property
    def flags(self) -> UserFlags:
        """The user's flags, with the unit and the login that the advised commands need."""
        flags = add_unit(self.unit)
        needs_user = any("user" in dict(controls.login) for controls in self.controls.values())
        return flags.with_user("root") if needs_user else flags

    def controls_of(self, member: Evidence | None) -> Controls:
        if member is not None and member in self.controls:
            return self.controls[member]
        return self.wording.assume_controls(self._sample)

    def list_obstacles(self, members: Iterable[Evidence]) -> list[str]:
        """Return each reason once why `recover` and `replace-member` would refuse one of these members."""
        names: dict[str, list[str]] = {}
        needs_choice = self.unit is None and bool(self.verdict.steps)
        for member in members:
            controls = self.controls.get(member, NO_CONTROLS)
            for obstacle in controls.obstacles:
                if needs_choice or obstacle != controls.ambiguity:
                    names.setdefault(obstacle, []).append(member.name)
        return [f"on {', '.join(affected)}, {obstacle}" for obstacle, affected in names.items()]

    def diagnose_all(self, without: Iterable[Evidence] = ()) -> Command:
        """Return the diagnosis of all members. It sees by itself that an entry without a name is a mistake."""
        absent = [member for member in without if not self.is_mistake(member)]
        names = [member.host if member in self.controls else member.name or member.host for member in absent]
        skipped = {*names, *(member.host for member in absent)}
        hosts = [host for host in self.hosts if skipped.isdisjoint((host, host.rpartition("@")[2]))]
        flags = [*(("--without", ",".join(names)) if names else ()), *(hosts_flag(hosts) if hosts else ())]
        return Command(PROGRAM, "diagnostic", "--all-members", *flags, Need.MEMBERS)

    def is_mistake(self, member: Evidence) -> bool:
        """Return whether a member has never started, and was added with the address of another member's machine."""
        return not member.name and any(
            other is not member and other.host.rpartition("@")[2] == member.host for other in self.controls
        )

    def name_absent(self, member: Evidence) -> str:
        """Return the name for `recover --without`. The host of a mistaken entry would leave its machine out too."""
        lists = (other.ids for other in self.controls if isinstance(other.ids, Ids) and self.is_mistake(member))
        listed = next(filter(None, map(member.find_at, lists)), None)
        return listed.id if listed else member.name or member.host

    def find_listed(self, member: Evidence) -> Member | None:
        """Return the entry of a member in the list of the cluster that serves."""
        cluster = self.verdict.cluster
        return (member.find_in(cluster) or member.find_at(cluster)) if cluster else None


def add_unit(unit: str | None) -> UserFlags:
    """Return the user's flags, with `--unit` for the commands that reach the members."""
    flags = USER_FLAGS.get()
    return flags._replace(members=(*flags.members, "--unit", unit)) if unit and "--unit" not in flags.members else flags


def label(members: Iterable[Evidence | None]) -> str:
    labels = []
    for member in filter(None, members):
        has_both = member.name and member.host and member.name != member.host
        labels.append(f"{member.name} ({member.host})" if has_both else member.name or member.host)
    return ", ".join(labels)


def describe_copies(members: Iterable[Evidence]) -> str:
    texts = []
    for member in members:
        revision = f"revision {member.revision}" if isinstance(member.revision, int) else "an unknown revision"
        keys = f" and {format_count(member.key_count, 'key')}" if isinstance(member.key_count, int) else ""
        texts.append(f"{member.name} has {revision}{keys}")
    return "; ".join(texts)


def explain(loss: Gap | Unknown) -> str:
    return loss.evidence if isinstance(loss, Gap) else loss.reason
