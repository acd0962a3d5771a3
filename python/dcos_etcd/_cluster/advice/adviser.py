"""Writes each step of the judge as advice, with commands for the machine that it names."""

from collections.abc import Callable, Sequence
from dataclasses import replace

from dcos_etcd import _core
from dcos_etcd._base.output.commands import USER_FLAGS, Command, Need, etcdctl, using
from dcos_etcd._cluster.advice.causes import describe_causes, describe_checks, describe_newer_files
from dcos_etcd._cluster.advice.gathering import NEVER_START, WITHOUT_SSH, advise_gathering
from dcos_etcd._cluster.advice.intent import ask_about_strangers, ask_about_units
from dcos_etcd._cluster.advice.means import ByHand, Means, WithAgents
from dcos_etcd._cluster.advice.situation import AGAIN, Situation, describe_copies, explain, label
from dcos_etcd._cluster.findings import traits_of
from dcos_etcd._cluster.judge import copies
from dcos_etcd._cluster.judge.copies import Gap
from dcos_etcd._cluster.judge.evidence import Evidence, Ids
from dcos_etcd._machine.platforms.controls import Controls
from dcos_etcd._machine.platforms.wording import back_up
from dcos_etcd.models.advice import (
    Advice,
    AdviceStep,
    Part,
    condition,
    join,
    on_etcd,
    on_files,
)
lazy from dcos_etcd._cluster.judge.verdict import Action, Step, Verdict


class Placed:
    """Advice, and the member for its commands. Without a `place`, any machine will do."""

    def __init__(self, *parts: Part, place: Evidence | None = None) -> None:
        self.steps, self.place = join(*parts), place


class Adviser(Situation):
    """Has one method for each action."""

    def advise(self, step: Step) -> Placed:
        with using(self.flags):
            worded = self._word(step)
        steps, place = worded.steps, worded.place
        if step.action == "gather":
            place = next((member for member in step.unknown if member.is_hidden), None)
        if doubt := self._doubt_members(step):
            own = self.controls_of(self.here) if self.is_local else None
            steps = join(doubt, self.wording.ask_unlisted(own), condition("Only if not"), steps)
        steps = join(ask_about_units(self, step), ask_about_strangers(self, step), steps)
        is_own = step.problem.member in self.controls and step.action not in ("repair", "remove")
        return Placed(traits_of(step.problem.id).caution if is_own else None, steps, place=place)

    def advise_empty_start(self, member: Evidence) -> Advice:
        """Return the advice for a cluster that works again, and in which the judge has found no copy from before."""
        if member.has_old_peers:
            return join("Its old peers still run, and may have all keys. Compare them before you restore anything.")
        has_peers = self.controls_of(member).may_have_peers
        with using(self.flags):
            restore = self._choose_means().restore("BACKUP")
        return join(
            "If the cluster has other members, run this diagnosis on them first." if has_peers else None,
            "Unless other members had the keys, the writes from before are not in the data that etcd now uses.",
            condition("Only if keys are missing"),
            "Stop the clients. If the data-dir setting has changed or a volume is not mounted, correct that. Otherwise "
            "restore a BACKUP.",
            restore,
        )

    def _word(self, step: Step) -> Placed:
        for_cluster: dict[Action, Callable[[Step], Advice]] = {
            "gather": self._gather,
            "restore": self._restore,
            "choose": self._choose,
            "add": self._add,
            "bring-back": self._bring_back,
        }
        for_member: dict[Action, Callable[[Step, Evidence], Placed]] = {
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
            return Placed(for_cluster[step.action](step))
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

    def _gather(self, step: Step) -> Advice:
        def word_steps(case: Verdict) -> Advice:
            adviser = replace(self, verdict=case)
            *first, last = (adviser._word(step).steps for step in case.steps)
            return join([part for part in join(first) if part is not AGAIN], last)

        return advise_gathering(self, step, word_steps)

    def _log_in(self, _step: Step, _member: Evidence) -> Placed:
        return Placed(describe_newer_files(self))  # the finding has the other cures

    def _wait(self, _: Step, member: Evidence) -> Placed:
        return Placed(f"etcd on {label([member])} is starting or joining. Wait half a minute.", AGAIN)

    def _investigate(self, step: Step, member: Evidence) -> Placed:
        if step.problem.id == "data-of-other-member":
            text = "No other machine has this id, so keep the data. Stop etcd, and give each member its own disk back"
            return Placed(f"{text}, or its own name and URLs.", AGAIN, place=member)
        text = f"{describe_causes(self, member)}{describe_checks(member)}. Do not replace or restore the data."
        if member.answer == "hangs":
            text += f" etcd runs, but was not reached. {self.wording.reach()}"
        if step.problem.id == "no-leader" and not member.refusals:
            text += " Check the network and the firewall: the other members must be able to connect to its peer URL."
        text += " Check what has changed in its settings, its certificates or its version, and read its log"
        log = self.controls_of(member).log
        return Placed(f"{text}{f' ({log})' if log else ''}.", AGAIN, place=member)

    # Steps on one machine

    def _repair(self, step: Step, member: Evidence) -> Placed:
        if step.fault and step.fault.id == "address-not-here" and (steps := self._readdress(member)):
            return Placed(steps, place=member)
        steps, command = step.fault.steps if step.fault else (), self.controls_of(member).start
        if not (step.starts and command):
            return Placed(steps, AGAIN, place=member)
        start = self.wording.control(command)
        if start in steps:
            return Placed(steps, place=member)
        ends_with_command = bool(steps) and steps[-1].kind == "command"
        return Placed(steps, None if ends_with_command else "Then start etcd:", start, place=member)

    def _relocate(self, step: Step, member: Evidence) -> Placed:
        data = member.elsewhere[0]
        otherwise = self._word_fallback(step, "that data is an old copy, or you have set it aside")
        return Placed(
            "A changed setting or mount can cause this, so do not restore a backup yet.",
            "Stop etcd, and keep its new directory, which has any writes since." if member.may_vote else None,
            f"Set {data.setting} to {data.path}, or move that data to the path in the settings.",
            AGAIN,
            otherwise or f"If you have given up that data on purpose, rename {data.path} instead.",
            place=member,
        )

    def _reconnect(self, _: Step, member: Evidence) -> Placed:
        if isinstance(member.ids, Ids) and len(member.ids.members) == len(self.verdict.members) == 1:
            return Placed("Its data needs no repair. Restart etcd if it still does not serve on a working disk.", AGAIN)
        first = f"{describe_newer_files(self)}Its data needs no repair."
        if self.verdict.assumed:
            first = "Do not remove or add a member now."
            if self.verdict.serving:
                first += " It may be healthy, behind a firewall that closes its client port to this machine."
            else:
                first += f" {NEVER_START} Start etcd on all members that have their data."
        return Placed(
            f"{first} Check the network, the firewall and the peer certificates of {label([member])} and of the "
            "others, until all can reach each other's peer URLs.",
            AGAIN,
        )

    def _upgrade(self, _: Step, member: Evidence) -> Placed:
        return Placed(f"It could not join. Install the etcd version of the other members on {label([member])}.")

    def _stop(self, step: Step, member: Evidence) -> Placed:
        if step.problem.id == "unexpected-member":
            return Placed(
                "Otherwise stop its etcd, and run this diagnosis again. It then prints the command that removes it."
            )
        if step.problem.id == "member-cloned" and not member.may_vote:
            return Placed("Keep it stopped. The cluster does not need this copy.", place=member)
        reason = "the data of the cluster must not change now"
        if step.problem.member is member and len(self.verdict.members) > 1:
            reason = "it must not take part in an election"
        return Placed(self.wording.stop(self.controls_of(member), label([member]), reason), AGAIN, place=member)

    def _start(self, step: Step, member: Evidence) -> Placed:
        controls = self.controls_of(member)
        note, copy = self._guard_start(step, member)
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
            start = join("Start it:", copy, self.wording.control(controls.start))
        else:
            where = "there again" if member.name else "there with --initial-cluster-state existing"
            start = self.wording.start(controls, "again" if member is self.here else where)
        is_last = bool(self.verdict.serving) or len(self.verdict.members) == 1
        otherwise = self._word_fallback(step, "it can't start, or was added by mistake")
        return Placed(note, start, None if is_last else AGAIN, otherwise, place=member)

    def _guard_start(self, step: Step, member: Evidence) -> tuple[str, AdviceStep | None]:
        """Return the words about the writes that a start can lose, and the command that saves them."""
        controls = self.controls_of(member)
        if step.loss is None or not member.name:
            return "", None
        reason = explain(step.loss)
        if not self.verdict.serving:
            return f"If these members were set back to an older copy, the last writes are lost: {reason}. ", None
        if member not in self.controls:
            return "Keep a copy of it, in case it has writes that the others lack. ", None
        note = f"The others may overwrite writes that only this member has: {reason}. "
        if not controls.start:
            return f"{note}So first copy its data directory. ", None
        kept = str(controls.data_dir / f"before-start-{_core.now_stamp()}")
        copy = Command("cp", "-a", *map(str, filter(None, (controls.data_dir / "member", controls.wal_dir))), kept)
        return f"{note}So keep a copy. ", on_files(Command("mkdir", "-m", "700", kept), copy)

    # Steps that change the list of members

    def _update(self, step: Step, member: Evidence) -> Placed:
        if steps := self._readdress(member):
            return Placed(steps, place=member)
        command, place = self._change_list(member, "update", f"--peer-urls={','.join(member.peer_urls)}")
        steps = join("Correct the list. The member keeps its data:", command)
        if step.starts and place is member and (start := self.controls_of(member).start):
            steps += (self.wording.control(start),)
        return Placed(steps, place=place)

    def _bring_back(self, step: Step) -> Advice:
        text = "The data needs no repair, but etcd can't change its member list without a quorum."
        for member in step.unknown:
            if member.is_moved and (problem := self.verdict.problem_of(member)):
                text += f" Give {label([member])} its listed address back: {problem.evidence}."
            else:
                text += f" Start the new member at {', '.join(member.peer_urls)}, which has never run."
        return join(text, AGAIN, self._word_fallback(step, "the listed addresses are wrong, or gone for good"))

    def _promote(self, _: Step, member: Evidence) -> Placed:
        if manager := self.platform.manager:
            return Placed(f"{manager} promotes {label([member])} when it has caught up. Wait five minutes.", AGAIN)
        command, place = self._change_list(member, "promote")
        return Placed("Give it a vote. etcd rejects this until it has caught up:", command, place=place)

    def _remove(self, step: Step, member: Evidence) -> Placed:
        command, place = self._change_list(member, "remove")
        reason = (
            f"etcd can't add a member while {label([member])} is listed and broken. Remove it; its data stays on its "
            "disk, and it can be added again afterwards"
        )
        if step.problem.id == "unexpected-member":
            reason = "Otherwise remove it"
        elif step.problem.id == "member-unstarted":
            reason = f"{label([member])} has no data, and does not answer. Unless it is about to start, remove it"
        return Placed(f"{reason}:", command, AGAIN, place=place)

    def _add(self, _: Step) -> Advice:
        return join(condition("If a member is really missing"), self.wording.add(self.controls_of(None)))

    # Steps that give members other data

    def _replace(self, step: Step, member: Evidence) -> Placed:
        text = f"Give {'this member' if member is self.here else member.name} the data of the others."
        if member.is_gone:
            text = self.wording.prepare_successor(self.controls_of(member), member.name).text
        steps = join(text, self._carry_out(lambda means: means.replace(member, step.loss)))
        if step.rival is not None:
            steps = self._offer_both(step.rival, self.verdict.serving, steps)
        if isinstance(step.loss, Gap):
            steps = join(f"The cluster lacks writes of {member.name}: {step.loss.evidence}.", steps)
        place, listed = self._place_by_hand(member), self.find_listed(member)
        if listed and listed.is_learner and not member.is_running:
            removal, remover = self._change_list(member, "remove")
            where = f" on {remover.host}" if remover and remover is not (place or self.here) else ""
            steps = join(
                steps,
                condition("Only if this learner is not needed, or can't join now"),
                f"While it is listed, etcd accepts no other learner. Remove it{where}, and add nothing:",
                removal,
            )
        return Placed(steps, place=place)

    def _offer_both(self, rival: Evidence, kept: Sequence[Evidence], steps: Advice) -> Advice:
        """Let the operator choose between the `rival` copy, and the `steps` that drop it."""
        if any(copies.began_empty(rival, member) for member in kept):
            # `recover --from-member` refuses such a member.
            other_way = join(
                f"{rival.name} has started empty. For its new keys, take a backup there, and recover from that."
            )
        else:
            other_way = join(
                condition(f"Only if the keys of {rival.name} are the correct ones"),
                "Give them to all members.",
                self._carry_out(lambda means: means.spread(rival, None)),
            )
        return join(
            f"Only you can say which copy is right: {describe_copies([rival, *kept])}.",
            "'dcos-etcdctl diff A B' compares two client URLs or data directories.",
            other_way,
            condition(f"Only if the keys of {', '.join(member.name for member in kept)} are the correct ones"),
            steps,
        )

    def _back_up(self, _: Step, member: Evidence) -> Placed:
        controls = self.controls_of(member)
        file, note = self.wording.place_only_copy(f"etcd-rescue-{_core.now_stamp()}.tar.zst")
        with using(USER_FLAGS.get()._replace(endpoints=member.endpoint, login=_login(controls))):
            save = join(back_up(file, Need.CLUSTER))
        if isinstance(member.version, tuple) and member.version < (3, 5) and controls.descriptor is not None:
            # This release opens the database by its name to send it.
            database = controls.data_dir / "member/snap/db"
            link = Command("ln", "-s", f"/proc/self/fd/{controls.descriptor}", str(database))
            save = join(
                on_files(Command("mkdir", "-p", str(database.parent)), link),
                save,
                on_files(Command("rm", str(database))),
            )
        restore = self._carry_out(lambda means: means.restore(file))
        if member is not self.here and self.platform.ssh != "none":
            # The operator logs in to that machine, whose release may lack `--ask`.
            restore = join(replace(step, can_ask=False) for step in restore)
        text = "Only its process has the keys. Stop the clients, and save the keys:"
        return Placed(text, save, note, "Then restore the keys.", restore, place=member)

    def _recover(self, step: Step, survivor: Evidence) -> Placed:
        text = f"{survivor.name} has the best copy of the data. Give it to all members."
        if step.rival is not None:
            text = "Give them to all members."
        elif step.action == "salvage" and (logless := copies.find_logless(self.verdict.serving)):
            sign = f"On {logless.name}, {logless.lost_log}" if logless.lost_log else "A new member has got other keys"
            text = (
                f"{sign}. So the log of this cluster does not lead to its keys, and a replaced member would lack the "
                f"older ones. Give the database of {survivor.name} to all members instead."
            )
        elif step.action == "salvage":
            text = f"{survivor.name} has the best copy of the data, but it is corrupt. Save what is left."
        if isinstance(step.loss, Gap):
            text += f" It lacks writes of another timeline: {step.loss.evidence}."
        elif self.verdict.assumed:
            text += " It lacks the last writes if it lagged behind."
        elif step.loss is not None:
            text += f" It may lack the last writes: {step.loss.reason}."
        steps = join(text, self._carry_out(lambda means: means.spread(survivor, step.loss)))
        if step.rival is not None:
            steps = self._offer_both(step.rival, [survivor], steps)
        if empty := label(member for member in self.verdict.members if copies.began_empty(member, survivor)):
            steps = join(
                f"First check that the data volume is mounted on {empty}, where etcd has started empty.", steps
            )
        otherwise = self._word_fallback(step, "the machine of the new member was at fault")
        return Placed(steps, otherwise, place=self._place_by_hand(survivor))

    def _restore(self, _: Step) -> Advice:
        checks = join(
            "No member has data in its data directory, or near it. Has the data-dir setting changed, or is a volume "
            "not mounted? Then correct that instead. A cluster that has never run is started by hand.",
            condition("Otherwise"),
        )
        if self.verdict.assumed:
            checks = join("First make sure that the data-dir setting is unchanged, and that each volume is mounted.")
        if unsearched := [member for member in self.verdict.members if member.unsearched]:
            places = ", ".join(dict.fromkeys(place for member in unsearched for place in member.unsearched))
            checks = join(
                f"The data may still exist: the search on {label(unsearched)} could not read {places}. As root, look "
                "there for a folder 'member'. If you find one, or a volume is not mounted, correct the data-dir "
                "setting or the mount instead.",
                condition("Otherwise"),
            )
        if failed := label(member for member in self.verdict.members if member.has_logged):
            checks = join(
                f"etcd on {failed} has logged an error. If this cluster is new, correct its cause, and start etcd.",
                checks,
            )
        steps = self._carry_out(lambda means: means.restore("BACKUP"))
        return join(checks, "Restore a BACKUP; the writes after it are lost.", steps)

    def _choose(self, _: Step) -> Advice:
        steps = self._carry_out(lambda means: means.choose())
        found = describe_copies(member for member in self.verdict.members if member.has_keys)
        return join(
            "No majority has the same keys, and no copy shows corruption.",
            f"So the correct data is unknown: {found}.",
            steps,
        )

    # Parts of commands

    def _word_fallback(self, step: Step, case: str) -> Advice:
        return join(condition(f"Only if {case}"), self._word(step.fallback).steps) if step.fallback else ()

    def _choose_means(self) -> Means:
        return WithAgents(self) if self.platform.is_driven and not self.verdict.assumed else ByHand(self)

    def _carry_out(self, word: Callable[[Means], Advice]) -> Advice:
        means = self._choose_means()
        may_lack_ssh = self.is_local and self.platform.ssh != "usual"
        if isinstance(means, WithAgents) and may_lack_ssh:
            return join(word(means), WITHOUT_SSH, word(ByHand(self)))
        return word(means)

    def _place_by_hand(self, member: Evidence) -> Evidence | None:
        return member if member in self.controls and not self.platform.is_driven else None

    def _readdress(self, member: Evidence) -> Advice:
        controls, newcomer = self.controls_of(member), ByHand(self).describe(member)
        is_alone, has_quorum = len(self.verdict.members) == 1, bool(self.verdict.serving)
        return self.wording.readdress(controls, newcomer, is_alone=is_alone, has_quorum=has_quorum)

    def _change_list(self, member: Evidence, verb: str, *flags: str) -> tuple[AdviceStep, Evidence | None]:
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
            return on_etcd(etcdctl("member", verb, listed.id if listed else "ID", *flags)), place


def _login(controls: Controls) -> dict[str, str | bool]:
    user = USER_FLAGS.get().login.get("user")
    return {**dict(controls.login), **({"user": user} if user else {})}
