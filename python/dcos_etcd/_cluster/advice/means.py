"""The two ways to give members other data: with `recover` and `replace-member`, or by hand."""

from collections.abc import Iterable
from typing import Protocol

from dcos_etcd._base.output.commands import PROGRAM, Command, Need, hosts_flag, is_plain
from dcos_etcd._cluster.advice.situation import Situation, label
from dcos_etcd._cluster.judge.copies import Gap
from dcos_etcd._cluster.judge.evidence import Evidence, Unknown
from dcos_etcd._machine.discovery.settings import DEFAULTS, PEER_URLS
from dcos_etcd._machine.platforms.wording import Newcomer, Survivor, back_up
from dcos_etcd.models.advice import (
    Advice,
    condition,
    in_shell,
    join,
    with_plan,
)

_PLAN = "changes nothing until you confirm its plan"
_KEPT = "The missing writes stay in the old data, and the report says how to put their keys back."


class Means(Protocol):
    """Each method returns the commands for a step, with the words that lead to them."""

    def replace(self, member: Evidence, loss: Gap | Unknown | None) -> Advice:
        """Give one member the data of the others."""

    def spread(self, survivor: Evidence, loss: Gap | Unknown | None) -> Advice:
        """Give all members the data of one."""

    def restore(self, file: str) -> Advice:
        """Give all members the data of a backup."""

    def choose(self) -> Advice:
        """Let the operator compare the members that serve, and give all the data of one."""


class WithAgents:
    """The commands that examine all members again, and refuse a step that has become unsafe."""

    def __init__(self, situation: Situation) -> None:
        self._situation, self._verdict = situation, situation.verdict

    def replace(self, member: Evidence, loss: Gap | Unknown | None) -> Advice:
        text, flags = self._obstacles([member]), []
        if isinstance(loss, Gap):
            text += f"{_KEPT} "
            if not loss.is_given_up:
                text += f'To give its data to all members instead, see "{self._recovery(member)}". '
                flags.append("--drop-writes")
        if not self._situation.is_local:
            others = hosts_flag(other.host for other in self._list_serving(member))
            successor = self._situation.wording.prepare_successor(self._situation.controls_of(member), member.name)
            flags += [*(successor.flags if member.is_gone else ("--host", member.host)), *others]
        command = Command(PROGRAM, "replace-member", member.name, *flags, Need.MEMBERS)
        return join(text, f"{self._describe_plan()}:", with_plan(command))

    def spread(self, survivor: Evidence, loss: Gap | Unknown | None) -> Advice:
        text = f"{_KEPT} " if isinstance(loss, Gap) else ""
        if survivor.is_damaged:
            way = self._situation.wording.name_base
            text += f"The plan says whether the result is exact. A backup can help: {way}. "
        return join(text, f"{self._introduce()}:", with_plan(self._recovery(survivor)))

    def restore(self, file: str) -> Advice:
        return join(f"{self._introduce()}:", with_plan(Command(PROGRAM, "recover", file, *self._hosts(), Need.MEMBERS)))

    def choose(self) -> Advice:
        steps = join(f"Stop the clients, and find the right member with 'dcos-etcdctl diff'. {self._introduce()}.")
        members = self._verdict.members
        serving = [member for member in members if member.answer == "serves"]
        for member in serving or [member for member in members if member.has_keys]:
            steps += (condition(f"Only if {member.name} has the correct keys"), with_plan(self._recovery(member)))
        return steps

    def _list_serving(self, member: Evidence) -> list[Evidence]:
        """Return the others that serve when this member is replaced. Those of the steps before count for the quorum."""
        replaced = [step.member for step in self._verdict.steps if step.action == "replace" and step.member]
        earlier = replaced[: replaced.index(member)] if member in replaced else []
        returned = [other for other in earlier if not other.is_gone]
        return [other for other in dict.fromkeys((*self._verdict.serving, *returned)) if other is not member]

    def _introduce(self) -> str:
        return self._obstacles(self._verdict.members) + self._describe_plan()

    def _describe_plan(self) -> str:
        needs_ssh = len(self._verdict.members) > 1 and self._situation.platform.ssh != "none"
        return f"This needs SSH to all members, and {_PLAN}" if needs_ssh else f"This {_PLAN}"

    def _obstacles(self, members: Iterable[Evidence]) -> str:
        return "".join(f"First: {text}. " for text in self._situation.list_obstacles(members))

    def _hosts(self) -> list[str]:
        examined = self._situation.controls
        flags = hosts_flag(member.host for member in examined)
        absent = [member for member in self._verdict.members if member not in examined]
        if self._situation.is_local:
            # `recover` finds the others. A member without a name has never started, and its machine may not exist.
            flags, absent = [], [member for member in absent if not member.name]
        if absent:
            flags += ["--without", ",".join(map(self._situation.name_absent, absent))]
        return flags

    def _recovery(self, source: Evidence) -> Command:
        # Without it, the recovery refuses a database that does not fit its log.
        salvage = ["--salvage"] if source.is_damaged or source.lost_log or source.has_failed_proof else []
        return Command(PROGRAM, "recover", "--from-member", source.host, *salvage, *self._hosts(), Need.MEMBERS)


class ByHand:
    """The commands of the platform. Nothing checks them again when they are run, so each keeps the old data."""

    def __init__(self, situation: Situation) -> None:
        self._situation, self._verdict, self._wording = situation, situation.verdict, situation.wording

    def replace(self, member: Evidence, loss: Gap | Unknown | None) -> Advice:
        text = ""
        if isinstance(loss, Unknown):
            text = "Its last writes could not be compared with theirs, so keep its old data. "
        elif not member.is_blank:
            text = "Keep its old data until you are sure that it has no keys that you need. "
        steps = join(text, self._wording.rejoin(self._situation.controls_of(member), self.describe(member)))
        if isinstance(loss, Gap):
            put_back = Command(PROGRAM, "put-back", "OLD_DATA_DIR", "--prefix", "", "--missing", Need.CLUSTER)
            steps += join(f'Afterwards, "{put_back} --dry-run" lists the keys that only its old data has.')
        return steps

    def spread(self, survivor: Evidence, loss: Gap | Unknown | None) -> Advice:  # noqa: ARG002 - the step names it
        # A backup would copy a corruption that an examination has found. Only a salvage of the files removes it.
        needs_files = survivor.is_damaged and survivor in self._situation.controls
        endpoint = survivor.endpoint if survivor.answers_clients and not needs_files else None
        source = Survivor(label([survivor]), endpoint, survivor.is_damaged)
        return self._wording.spread(self._situation.controls_of(survivor), source, self._initial_cluster())

    def restore(self, file: str) -> Advice:
        return self._wording.restore(self._situation.controls_of(None), file, self._initial_cluster())

    def choose(self) -> Advice:
        name = self._wording.name_file("repair")
        endpoints = [member.endpoint for member in self._verdict.members if member.answers_clients]
        return join(
            "Stop all clients that write to etcd, and save the keys of each server:",
            [
                back_up(f"{name}-{number}.tar.gz", "--endpoints", url, Need.LOGIN)
                for number, url in enumerate(endpoints, 1)
            ],
            "Compare the files two by two to find the one with the correct keys:",
            in_shell(Command(PROGRAM, "diff", f"{name}-1.tar.gz", f"{name}-2.tar.gz")),
            f"Rename this file to {name}.tar.gz.",
            "Give each server its own name and peer URL in its settings." if self._have_same_url() else None,
            self.restore(f"{name}.tar.gz"),
        )

    def describe(self, member: Evidence) -> Newcomer:
        """Return a member for the commands of a platform. Where it has etcd's defaults, the cluster's list counts."""
        situation, listed = self._situation, self._situation.find_listed(member)
        urls = member.peer_urls
        if self._has_default_url(member):
            urls = listed.peer_urls if listed else ()
        # A member that is asked to remove itself may stop before it answers. The user's endpoints may be only its own.
        staying = next((other.endpoint for other in self._verdict.serving if other is not member), None)
        return Newcomer(
            label=label([member]),
            name=listed.name if listed and member.name == DEFAULTS["name"] else member.name,
            peer_url=next(filter(is_plain, urls), "URL" if urls else ""),
            listed_name=listed.name if listed else "",
            listed_id=listed.id if listed else None,
            endpoint=staying if situation.controls or member.answers_clients else None,
            may_have_data=not (member in situation.controls and member.database == "none"),
        )

    def _has_default_url(self, member: Evidence) -> bool:
        """Return whether neither a setting nor the data of an examined member has given its peer URL."""
        return member in self._situation.controls and DEFAULTS[PEER_URLS] in member.peer_urls

    def _have_same_url(self) -> bool:
        urls = [url for member in self._verdict.members for url in member.peer_urls]
        return len(set(urls)) < len(urls)

    def _initial_cluster(self) -> str:
        # A member without a name has never started.
        members = [member for member in self._verdict.members if member.name]
        if self._have_same_url():
            return ",".join(f"NAME{number}=URL{number}" for number in range(1, len(members) + 1))
        pairs = []
        for member in members:
            if not member.peer_urls or self._has_default_url(member):
                return ""
            name = member.name if is_plain(member.name) else "NAME"
            pairs += [f"{name}={url if is_plain(url) else 'URL'}" for url in member.peer_urls]
        return ",".join(sorted(pairs))
