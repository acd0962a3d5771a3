"""What is known about the cluster of a member that does not answer, and which recovery fits it."""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import TYPE_CHECKING

from dcos_etcd._base.output.commands import PROGRAM, Command, Need
from dcos_etcd._commands.recover import membership

if TYPE_CHECKING:
    from collections.abc import Mapping

    from dcos_etcd._commands.diagnose import Repair
    from dcos_etcd.models import DataDirInspection, Diagnosis, Finding, Member, MemberSetup

PLAN_NOTE = "This needs SSH to all members, and only prints its plan until you add --yes"


@dataclass(frozen=True, slots=True)
class Situation:
    """The member of this machine, and the answers of the others.

    Attributes:
        own: This member, as its data lists it.
        is_alone: True if neither its data nor its settings name another member.
    """

    setup: MemberSetup
    data: DataDirInspection | None
    own: Member | None
    diagnosis: Diagnosis
    repairs: Mapping[Finding, Repair]
    is_alone: bool = field(kw_only=True)

    @property
    def may_be_empty(self) -> bool:
        """True if the others may have formed a cluster without data, while this member has it."""
        is_rescue = any(one.id == "member-unstarted" and self.repairs[one].action == "rescue" for one in self.repairs)
        return is_rescue and (self.data is None or (self.setup.data_dir / "member").exists())

    @property
    def endpoints(self) -> str:
        """The endpoints that have answered a read with a quorum."""
        return ",".join(
            one.endpoint for one in self.diagnosis.endpoints if one.linearizable and one.linearizable.healthy
        )

    @property
    def has_quorum(self) -> bool:
        """True if the others serve the data of the cluster."""
        return bool(self.endpoints) and not self.may_be_empty

    @property
    def listed(self) -> Member | None:
        """This member, as the others list it."""
        return next((one for one in self.diagnosis.members if self.data and one.id == self.data.member_id), None)

    def explain_outsider(self) -> str | None:
        """Return the evidence that the cluster of the others does not have this member."""
        data, header = self.data, self.diagnosis.header
        if not self.has_quorum or data is None or data.member_id is None or header is None:
            return None
        if data.cluster_id != header.cluster_id:
            return f"its data is of the cluster {data.cluster_id}, and the others are in {header.cluster_id}"
        return None if self.listed else f"the other members do not list its id {data.member_id}"

    def advise_recovery(self, *, can_salvage: bool) -> str:
        """Return the steps for a member without usable data, whose cluster has no quorum."""
        salvage = (
            f"save what is left here. The plan says whether this is exact. {self._recover(self._host, '--salvage')}"
        )
        if self.is_alone:
            backup = "A backup can make it exact: add --salvage-base BACKUP."
            return f"No other member has the data, so {salvage}\n{backup}"
        survivor = next((self.repairs[one].member_id for one in self.repairs if one.id == "quorum-lost"), None)
        host = next((membership.host_of(one) for one in self.diagnosis.members if one.id == survivor), None)
        first = "Run this diagnosis on the other members, and start those that have their data."
        if host is not None:
            return f"{first} Only if they get no quorum, use the newest data that answers. {self._recover(host)}"
        if can_salvage:
            return f"{first} Only if none has whole data, {salvage}"
        return f"{first} If none has any, {self.advise_backup()}"

    def advise_own_data(self) -> str:
        return f"give all members the data of this one. {self._recover(self._host)}"

    def advise_new_addresses(self) -> str:
        return (
            "Without a quorum, the list can't be changed. Make a new cluster from the data of this member, and name "
            f"all machines by their new addresses. {self._recover(self._host, '--hosts', 'HOST,HOST,HOST')}"
        )

    def advise_backup(self) -> str:
        return f"restore a backup. {PLAN_NOTE}:\n  {Command(PROGRAM, 'recover', 'BACKUP', Need.MEMBERS)}"

    @property
    def _host(self) -> str:
        return next(iter(membership.url_hosts(self.setup.peer_urls)), "HOST")

    def _recover(self, host: str, *flags: str) -> str:
        note = "This only prints its plan until you add --yes" if self.is_alone else PLAN_NOTE
        return f"{note}:\n  {Command(PROGRAM, 'recover', '--from-member', host, *flags, Need.MEMBERS)}"
