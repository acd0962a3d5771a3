"""Writes each step of the judge as advice, with commands for the machine that it names."""

from __future__ import annotations

from dataclasses import replace
from typing import TYPE_CHECKING, NamedTuple

from dcos_etcd import _core
from dcos_etcd._base.output.commands import PROGRAM, USER_FLAGS, Command, Need, etcdctl, using
from dcos_etcd._cluster.advice.causes import describe_causes, describe_checks, describe_newer_files
from dcos_etcd._cluster.advice.gathering import NEVER_START, advise_gathering
from dcos_etcd._cluster.advice.means import ByHand, Means, WithAgents
from dcos_etcd._cluster.advice.situation import AGAIN, Situation, describe_copies, explain, label
from dcos_etcd._cluster.findings import traits_of
from dcos_etcd._cluster.judge import copies
from dcos_etcd._cluster.judge.copies import Gap

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence

    from dcos_etcd._cluster.judge.evidence import Evidence
    from dcos_etcd._cluster.judge.verdict import Action, Step, Verdict
    from dcos_etcd._machine.platforms.base import Controls


class Advice(NamedTuple):
    """`place` is the machine for the commands, or `None` if any will do."""

    text: str
    place: Evidence | None = None


class Adviser(Situation):
    """Has one method for each action."""

    def advise(self, step: Step) -> Advice:
        text, place = self._word(step)
        if self.platform.is_hosted and step.action in ("start", "stop"):
            place = None
        elif step.action == "gather" and not self.platform.is_hosted:
            place = next((member for member in step.unknown if member.is_hidden), None)
        is_own = step.problem.member in self.controls and step.action not in ("repair", "remove")
        warning = traits_of(step.problem.id).caution if is_own else ""
        if doubt := self._doubt_members(step):
            own = self.controls_of(self.here) if self.is_local else None
            text = f"{doubt} {self.platform.ask_unlisted(own)}\nOnly if not: {text}"
        return Advice(f"{warning} {text}".lstrip(), place)

    def advise_empty_start(self, member: Evidence) -> str:
        """Return the advice for a cluster that works again, and in which the judge has found no copy from before."""
        has_peers = self.controls_of(member).may_have_peers
        first = "If the cluster has other members, run this diagnosis on them first. " if has_peers else ""
        return (
            f"{first}Unless other members had the keys, all writes from before are lost. Only if keys are missing, "
            "stop the clients. If the data-dir setting has changed or a volume is not mounted, correct that. Otherwise "
            f"restore a BACKUP. {self._choose_means().restore('BACKUP')}"
        )

    def _word(self, step: Step) -> Advice:
        for_cluster: dict[Action, Callable[[Step], str]] = {
            "gather": self._gather,
            "restore": self._restore,
            "choose": self._choose,
            "add": self._add,
            "bring-back": self._bring_back,
        }
        for_member: dict[Action, Callable[[Step, Evidence], Advice]] = {
            "log-in": self._log_in,
            "wait": self._wait,
            "investigate": self._investigate,
            "repair": self._repair,
            "relocate": self._relocate,
            "reconnect": self._reconnect,
            "upgrade": self._upgrade,
            "stop": self._stop,
            "start": self._start,
            "update": self._update,
            "promote": self._promote,
            "remove": self._remove,
            "replace": self._replace,
            "back-up": self._back_up,
            "recover": self._recover,
            "salvage": self._recover,
        }
        if step.member is None:
            return Advice(for_cluster[step.action](step))
        return for_member[step.action](step, step.member)

    def _doubt_members(self, step: Step) -> str:
        """Return why a node with the data may be missing among the known ones, before a step that spreads data."""
        lost = [member for member, controls in self.controls.items() if controls.may_have_peers]
        is_alone = len(self.verdict.members) == 1 and step.action in ("salvage", "recover")
        if lost and (is_alone or step.action == "restore"):
            return f"No data lists the members, and the settings name only {label(self.verdict.members)}."
        cluster = self.verdict.cluster
        is_single = cluster is not None and len(cluster.members) == 1
        if is_single and step.action == "replace" and step.member in lost:
            return f"{label(self.verdict.serving)} serves alone, and may have started without its data."
        return ""

    # Steps that get evidence

    def _gather(self, step: Step) -> str:
        def word_steps(case: Verdict) -> str:
            adviser = replace(self, verdict=case)
            *first, last = (adviser._word(step).text for step in case.steps)
            return "\n".join([*(text.removesuffix(f"\n{AGAIN}") for text in first), last])

        return advise_gathering(self, step, word_steps)

    def _log_in(self, _step: Step, _member: Evidence) -> Advice:
        return Advice(describe_newer_files(self).rstrip())  # the finding has the other cures

    def _wait(self, _: Step, member: Evidence) -> Advice:
        return Advice(f"etcd on {label([member])} is starting or joining. Wait half a minute. {AGAIN}")

    def _investigate(self, step: Step, member: Evidence) -> Advice:
        if step.problem.id == "data-of-other-member":
            text = "No other machine has this id, so keep the data. Stop etcd, and give each member its own disk back"
            return Advice(f"{text}, or its own name and URLs. {AGAIN}", member)
        text = f"{describe_causes(self, member)}{describe_checks(member)}. Do not replace or restore the data."
        if member.answer == "hangs":
            text += f" etcd runs, but was not reached. {self.platform.reach()}"
        text += " Check what has changed in its settings, its certificates or its version, and read its log"
        log = self.controls_of(member).log
        return Advice(f"{text}{f' ({log})' if log else ''}. {AGAIN}", member)

    # Steps on one machine

    def _repair(self, step: Step, member: Evidence) -> Advice:
        if step.fault and step.fault.id == "address-not-here" and (steps := self._readdress(member)):
            return Advice(steps, member)
        text, start = step.fault.advice if step.fault else "", self.controls_of(member).start
        if not (step.starts and start):
            return Advice(f"{text}\n{AGAIN}", member)
        if text.endswith(f"  {start}"):
            return Advice(text, member)
        return Advice(f"{text} && {start}" if "\n  " in text else f"{text} Then start etcd:\n  {start}", member)

    def _relocate(self, step: Step, member: Evidence) -> Advice:
        data = member.elsewhere[0]
        stop = "Stop etcd, and keep its new directory, which has any writes since. " if member.may_vote else ""
        text = (
            f"A changed setting or mount can cause this, so do not restore a backup yet. {stop}Set {data.setting} "
            f"to {data.path}, or move that data to the path in the settings. {AGAIN}"
        )
        if step.fallback is None:
            text += f" If you have given up that data on purpose, rename {data.path} instead."
        return Advice(text + self._word_fallback(step, "that data is an old copy, or you have set it aside"), member)

    def _reconnect(self, _: Step, member: Evidence) -> Advice:
        first = f"{describe_newer_files(self)}Its data needs no repair."
        if self.verdict.assumed:
            first = "Do not remove or add a member now."
            if self.verdict.serving:
                first += " It may be healthy, behind a firewall that closes its client port to this machine."
            else:
                first += f" {NEVER_START} Start etcd on all members that have their data."
        return Advice(
            f"{first} Check the network, the firewall and the peer certificates of {label([member])} and of the "
            f"others, until all can reach each other's peer URLs. {AGAIN}"
        )

    def _upgrade(self, _: Step, member: Evidence) -> Advice:
        return Advice(f"It could not join. Install the etcd version of the other members on {label([member])}.")

    def _stop(self, step: Step, member: Evidence) -> Advice:
        if step.problem.id == "unexpected-member":
            return Advice(
                "Otherwise stop its etcd, and run this diagnosis again. It then prints the command that removes it."
            )
        if step.problem.id == "member-cloned" and not member.may_vote:
            return Advice("Keep it stopped. The cluster does not need this copy.", member)
        reason = "the data of the cluster must not change now"
        if step.problem.member is member and len(self.verdict.members) > 1:
            reason = "it must not take part in an election"
        return Advice(f"{self.platform.stop(self.controls_of(member), label([member]), reason)}\n{AGAIN}", member)

    def _start(self, step: Step, member: Evidence) -> Advice:
        controls, note = self._guard_start(step, member)
        # Without a manager that can be asked, a crash looks like a regular stop.
        is_state_unknown = member in self.controls and not controls.start
        has_failed = member.process != "stopped"
        if member.differs_at_start:
            note += "It has ended because another member had other keys. "
        elif has_failed:
            note += (
                f"{describe_checks(member)}, so do not replace or restore it. {describe_causes(self, member)}Correct "
                f"what its log names{f' ({controls.log} shows more)' if controls.log else ''}. "
            )
        elif is_state_unknown:
            note = f"No corruption was found in its data. {note}"
        if member in self.controls and controls.start:
            text = f"{note}Start it:\n  {controls.start}"
        else:
            where = "there again" if member.name else "there with --initial-cluster-state existing"
            text = note + self.platform.start(controls, "again" if member is self.here else where)
        is_last = bool(self.verdict.serving) or len(self.verdict.members) == 1
        return Advice(text if is_last else f"{text}\n{AGAIN}", member)

    def _guard_start(self, step: Step, member: Evidence) -> tuple[Controls, str]:
        """Return the controls for a start, and the words about the writes that it can lose."""
        controls = self.controls_of(member)
        if step.loss is None or not member.name:
            return controls, ""
        reason = explain(step.loss)
        if not self.verdict.serving:
            return controls, f"If these members were set back to an older copy, the last writes are lost: {reason}. "
        if member not in self.controls:
            return controls, "Keep a copy of it, in case it has writes that the others lack. "
        note = f"The others may overwrite writes that only this member has: {reason}. "
        if not controls.start or self.platform.is_hosted:
            return controls, f"{note}So first copy its data directory. "
        kept = str(controls.data_dir / f"before-start-{_core.now_stamp()}")
        copy = Command("cp", "-a", *map(str, filter(None, (controls.data_dir / "member", controls.wal_dir))), kept)
        start = f"{Command('mkdir', '-m', '700', kept)} && {copy} && {controls.start}"
        return replace(controls, start=start), f"{note}So keep a copy. "

    # Steps that change the list of members

    def _update(self, step: Step, member: Evidence) -> Advice:
        if steps := self._readdress(member):
            return Advice(steps, member)
        command, place = self._change_list(member, "update", f"--peer-urls={','.join(member.peer_urls)}")
        if step.starts and place is member and (start := self.controls_of(member).start):
            command += f" && {start}"
        return Advice(f"Correct the list. The member keeps its data:\n  {command}", place)

    def _bring_back(self, step: Step) -> str:
        text = "The data needs no repair, but etcd can't change its member list without a quorum."
        for member in step.unknown:
            if member.is_moved and (problem := self.verdict.problem_of(member)):
                text += f" Give {label([member])} its listed address back: {problem.evidence}."
            else:
                text += f" Start the new member at {', '.join(member.peer_urls)}, which has never run."
        return f"{text} {AGAIN}{self._word_fallback(step, 'the listed addresses are wrong, or gone for good')}"

    def _promote(self, _: Step, member: Evidence) -> Advice:
        if manager := self.platform.manager:
            return Advice(f"{manager} promotes {label([member])} when it has caught up. Wait five minutes. {AGAIN}")
        command, place = self._change_list(member, "promote")
        return Advice(f"Give it a vote. etcd rejects this until it has caught up:\n  {command}", place)

    def _remove(self, step: Step, member: Evidence) -> Advice:
        command, place = self._change_list(member, "remove")
        reason = (
            f"etcd can't add a member while {label([member])} is listed and broken. Remove it; its data stays on its "
            "disk, and it can be added again afterwards"
        )
        if step.problem.id == "unexpected-member":
            reason = "Otherwise remove it"
        elif step.problem.id == "member-unstarted":
            reason = f"{label([member])} has no data, and does not answer. Unless it is about to start, remove it"
        return Advice(f"{reason}:\n  {command}\n{AGAIN}", place)

    def _add(self, _: Step) -> str:
        return f"If a member is really missing, {self.platform.add(self.controls_of(None))}"

    # Steps that give members other data

    def _replace(self, step: Step, member: Evidence) -> Advice:
        text = f"Give {'this member' if member is self.here else member.name} the data of the others."
        if member.is_gone:
            place = "in a new container" if self.platform.is_hosted else "on a new machine"
            text = f"Set up etcd {place} NEW_HOST, and give it the place of {member.name}."
        text += f" {self._carry_out(lambda means: means.replace(member, step.loss))}"
        if step.rival is not None:
            text = self._offer_both(step.rival, self.verdict.serving, text)
        if isinstance(step.loss, Gap):
            text = f"The cluster lacks writes of {member.name}: {step.loss.evidence}. {text}"
        return Advice(text, self._place_by_hand(member))

    def _offer_both(self, rival: Evidence, kept: Sequence[Evidence], steps: str) -> str:
        """Let the operator choose between the copy with the higher revision, and the `steps` that drop it."""
        if any(copies.began_empty(rival, member) for member in kept):
            # `recover --from-member` refuses such a member.
            other_way = f"{rival.name} has started empty. For its new keys, take a backup there, and recover from that."
        else:
            spread = self._carry_out(lambda means: means.spread(rival, None))
            other_way = f"Only if the keys of {rival.name} are the correct ones: Give them to all members. {spread}"
        return (
            f"Only you can say which copy is right: {describe_copies([rival, *kept])}. 'dcos-etcdctl diff A B' "
            f"compares two client URLs or data directories.\n{other_way}\n"
            f"Only if the keys of {', '.join(member.name for member in kept)} are the correct ones: {steps}"
        )

    def _back_up(self, _: Step, member: Evidence) -> Advice:
        controls = self.controls_of(member)
        file, note = self.platform.place_only_copy(f"etcd-rescue-{_core.now_stamp()}.tar.zst")
        with using(USER_FLAGS.get()._replace(endpoints=member.endpoint, login=_login(controls))):
            save = str(Command(PROGRAM, "backup", file, Need.MEMBERS if self.platform.is_hosted else Need.CLUSTER))
        if isinstance(member.version, tuple) and member.version < (3, 5) and controls.descriptor is not None:
            # This release opens the database by its name to send it.
            database = controls.data_dir / "member/snap/db"
            link = Command("ln", "-s", f"/proc/self/fd/{controls.descriptor}", str(database))
            save = (
                f"{Command('mkdir', '-p', str(database.parent))} && {link} && {save} && {Command('rm', str(database))}"
            )
        steps = self._carry_out(lambda means: means.restore(file))
        text = f"Only its process has the keys. Stop the clients, and save the keys:\n  {save}"
        return Advice(f"{text}\n{note}Then restore the keys. {steps}", member)

    def _recover(self, step: Step, survivor: Evidence) -> Advice:
        text = f"{survivor.name} has the best copy of the data. Give it to all members."
        if step.rival is not None:
            text = "Give them to all members."
        elif step.action == "salvage":
            text = f"{survivor.name} has the best copy of the data, but it is corrupt. Save what is left."
        if isinstance(step.loss, Gap):
            text += f" It lacks writes of another timeline: {step.loss.evidence}."
        elif self.verdict.assumed:
            text += " It lacks the last writes if it lagged behind."
        elif step.loss is not None:
            text += f" It may lack the last writes: {step.loss.reason}."
        text += f" {self._carry_out(lambda means: means.spread(survivor, step.loss))}"
        if step.rival is not None:
            text = self._offer_both(step.rival, [survivor], text)
        if empty := label(member for member in self.verdict.members if copies.began_empty(member, survivor)):
            text = f"First check that the data volume is mounted on {empty}, where etcd has started empty. {text}"
        return Advice(text, self._place_by_hand(survivor))

    def _restore(self, _: Step) -> str:
        text = (
            "No member has data in its data directory, or near it. Has the data-dir setting changed, or is a volume "
            "not mounted? Then correct that instead. A cluster that has never run is started by hand.\n"
            "Otherwise restore a BACKUP"
        )
        if self.verdict.assumed:
            text = "Unless the data-dir setting has changed or a volume is not mounted, restore a BACKUP"
        if unsearched := [member for member in self.verdict.members if member.unsearched]:
            places = ", ".join(dict.fromkeys(place for member in unsearched for place in member.unsearched))
            text = (
                f"The data may still exist: the search on {label(unsearched)} could not read {places}. As root, look "
                "there for a folder 'member'. If you find one, or a volume is not mounted, correct the data-dir "
                "setting or the mount instead.\nOtherwise restore a BACKUP"
            )
        steps = self._carry_out(lambda means: means.restore("BACKUP"))
        return f"{text}; the writes after it are lost. {steps}"

    def _choose(self, _: Step) -> str:
        steps = self._carry_out(lambda means: means.choose())
        found = describe_copies(member for member in self.verdict.members if member.has_keys)
        return (
            "No majority has the same keys, and no copy shows corruption. So the correct data is unknown: "
            f"{found}. {steps}"
        )

    # Parts of commands

    def _word_fallback(self, step: Step, condition: str) -> str:
        return f"\nOnly if {condition}: {self._word(step.fallback).text}" if step.fallback else ""

    def _choose_means(self) -> Means:
        return WithAgents(self) if self.platform.is_driven and not self.verdict.assumed else ByHand(self)

    def _carry_out(self, word: Callable[[Means], str]) -> str:
        means = self._choose_means()
        may_lack_ssh = self.is_local and self.platform.ssh != "usual"
        if isinstance(means, WithAgents) and may_lack_ssh:
            return f"{word(means)}\nWithout SSH: {word(ByHand(self))}"
        return word(means)

    def _place_by_hand(self, member: Evidence) -> Evidence | None:
        return member if member in self.controls and not self.platform.is_driven else None

    def _readdress(self, member: Evidence) -> str | None:
        controls, newcomer = self.controls_of(member), ByHand(self).describe(member)
        is_alone, has_quorum = len(self.verdict.members) == 1, bool(self.verdict.serving)
        return self.platform.readdress(controls, newcomer, is_alone=is_alone, has_quorum=has_quorum)

    def _change_list(self, member: Evidence, verb: str, *flags: str) -> tuple[str, Evidence | None]:
        """Return a command of `etcdctl member`, and the machine whose certificates it has."""
        # A member that is asked to remove itself may stop before it answers.
        staying = [other for other in self.verdict.serving if not (verb == "remove" and other is member)]
        place = self.here
        if not self.is_local:
            examined = [other for other in staying if other in self.controls]
            place = self.here if self.here in examined else next(iter(examined), self.here)
            staying = [other for other in staying if other is place]
        user, listed = USER_FLAGS.get(), self.find_listed(member)
        login = _login(self.controls[place]) if place is not None else user.login
        with using(user._replace(endpoints=",".join(other.endpoint for other in staying), login=login)):
            return str(etcdctl("member", verb, listed.id if listed else "ID", *flags)), place


def _login(controls: Controls) -> dict[str, str | bool]:
    user = USER_FLAGS.get().login.get("user")
    return {**dict(controls.login), **({"user": user} if user else {})}
