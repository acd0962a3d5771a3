"""Compares the objects of a span with the live cluster, and makes their plan."""

from __future__ import annotations

import json
from contextlib import suppress
from dataclasses import field, replace
from functools import cached_property
from typing import TYPE_CHECKING

from dcos_etcd._base.model import model
from dcos_etcd._base.output.commands import PROGRAM, Command, Need, flag
from dcos_etcd._base.output.options import option, switch
from dcos_etcd._commands.revert import fields, volumes
from dcos_etcd._commands.revert.cases import DISKS, NAMESPACES, VOLUMES
from dcos_etcd._commands.revert.claims import ClaimGuard
from dcos_etcd._commands.revert.effects import hold_back
from dcos_etcd._commands.revert.fields import uid
from dcos_etcd._commands.revert.judge import HEARTBEAT, judge, judge_rescued
from dcos_etcd._commands.revert.kubectl import Ref, RefusedError
from dcos_etcd._commands.revert.request import run_core
from dcos_etcd._commands.revert.rescue import Rescue, plan_rescue
from dcos_etcd._commands.revert.served import choose_versions
from dcos_etcd._commands.revert.state import to_version
from dcos_etcd._commands.revert.terminating import judge_terminating, plan_terminating
from dcos_etcd.exceptions import InvalidArgumentError
from dcos_etcd.kubernetes._field import Field
from dcos_etcd.kubernetes._manifests import advice, rules
from dcos_etcd.models.revert import FAULTS, advise_repeating

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator

    from dcos_etcd import _core
    from dcos_etcd._calls.waiting import Caller
    from dcos_etcd._commands.revert.casebook import Casebook
    from dcos_etcd._commands.revert.cases import Case, Version
    from dcos_etcd._commands.revert.kubectl import Api
    from dcos_etcd._commands.revert.request import Request
    from dcos_etcd.kubernetes._resources import Object
    from dcos_etcd.models import RevertStep
    from dcos_etcd.models.revert import Code

_COMING = ("create", "rescue", "wait")
_URGENT = "URGENT: its disk can be deleted as soon as its pod ends"
_CHANGED = "it was changed after the plan was made; run this again for a new plan"
_OUTDATED = "no rescue is safe, because its spec has changed, and its value in etcd is encrypted or no protobuf"


@model(kw_only=False)
class Scene:
    """The data and the live cluster.

    Attributes:
        rescued: The volumes and claims whose deletion this run has ended. An update undoes their other changes.
        seen: The live versions that the plan has read, of the objects that are not written yet.
    """

    span: _core.Span
    request: Request
    book: Casebook
    api: Api
    caller: Caller
    rescued: set[Case] = field(default_factory=set)
    seen: dict[Case, Version] = field(default_factory=dict)
    _heartbeats: dict[bytes, bool] = field(default_factory=dict)
    _doomed: set[Ref] = field(default_factory=set)

    @cached_property
    def is_other_cluster(self) -> bool:
        """True unless the cluster is known to be that of the data."""
        return self.request.allow_other_cluster and bool(self.identify()[1])

    @cached_property
    def next_step(self) -> str:
        found = self.span.properties()
        return advise_repeating(found["first"], found["last"])

    def identify(self) -> tuple[str, list[str]]:
        """Return the UID of the live `kube-system`, and a warning if the data has another one and that is allowed."""
        stored = advice.read(self.book.store, NAMESPACES, None, "kube-system")["metadata.uid"].text
        rights = ""
        try:
            live = uid(self.api.get(Ref("v1", NAMESPACES, None, "kube-system")) or {})
            fault = f"kubectl reaches another cluster: its kube-system has the UID {live}, but in the backup {stored}"
        except RefusedError as error:
            live, fault = "", f"can't check that kubectl reaches the cluster of the backup: {error}"
            rights = self.advise_rights()
        if not stored:
            fault = "can't check that kubectl reaches the cluster of the backup, which has no readable kube-system"
        if stored and stored == live:
            return live, []
        if self.request.allow_other_cluster:
            return live, [fault]
        raise InvalidArgumentError(
            f"{fault}. Nothing was changed. Choose the cluster with {option('kubeconfig')} or {option('context')}, or "
            f"pass {switch('allow_other_cluster')} if you mean it{rights and '. '}{rights}"
        )

    def advise_rights(self) -> str:
        """Return the way back for deleted bindings, which can have had the rights of this login."""
        deleted = [
            one for one in self.book.cases if one.is_deleted and one.resource.group == "rbac.authorization.k8s.io"
        ]
        if not deleted:
            return ""
        found, folders = (
            self.span.properties(),
            sorted({one.key[: one.key.rindex(b"/") + 1].decode() for one in deleted}),
        )
        words = ["--deleted", f"{found['first']}-{found['last']}"]
        if self.request.state is not None:
            words = ["--missing", "--revision", str(found["last"])]
        words += (word for one in folders for word in flag("--prefix", one))
        command = f"{PROGRAM} put-back {self.request.source} {Command(*words, Need.ENV_FILES, Need.CLUSTER)}"
        return f"If your own rights were deleted, put them back through etcd first: {command}"

    def survey(self, cases: Iterable[Case]) -> Iterator[tuple[Case, RevertStep, Object]]:
        """Yield each object with its next step, and its live version, which is empty if there is none."""
        guard, imports = ClaimGuard(self.api, self._doomed), volumes.Imports(self.api, self.book.store)
        for case, needed, live in self._compare(cases):
            step = hold_back(case, needed, Field(live), imports, is_other_cluster=self.is_other_cluster)
            if step.action == "update" and case.resource.name in DISKS:
                step = volumes.check_binding(self.api, self.book.store, self.narrow(case, live), live) or step
            if step.action == "update" and self.has_changed(case, live):
                step = case.step("blocked", _CHANGED)
            yield case, guard.check(self.narrow(case, live) if live else case, step, Field(live)), live

    def has_changed(self, case: Case, live: Object) -> bool:
        """Return whether a write would overwrite a change that was made after the plan.

        Finalizers do not count, because a deletion in progress removes them.
        """
        if case not in self.seen or self.seen[case][1] == int(live["metadata"]["resourceVersion"]):
            return False
        seen = json.loads(self.seen[case][0])
        changes = self.narrow(case, live).find_changes(seen, live) if uid(seen) == uid(live) else []
        return any("finalizers" not in one.new_at[:2] for one in changes)

    def _compare(self, cases: Iterable[Case]) -> Iterator[tuple[Case, RevertStep, Object]]:
        by_ref, conflicts = {case.ref: case for case in cases}, {}
        for ref, live in self.api.read(by_ref):
            case = by_ref[ref]
            if case.was_terminating:
                step = judge_terminating(self, case, live)
            elif case in self.rescued:
                step = judge(case.after_rescue(), live, is_rescued=True)
            else:
                step = judge(case, live)
            if step.action == "conflict" and case.old and case.new and isinstance(live, dict):
                conflicts[case] = live
            else:
                yield case, step, live if isinstance(live, dict) else {}
        if unknown := [case.key for case in conflicts if case.key not in self._heartbeats]:
            found = set(run_core(self.span.find_heartbeats(unknown), self.caller))
            self._heartbeats.update((key, key in found) for key in unknown)
        for case, live in conflicts.items():
            step = judge(self.narrow(case, live), live)
            is_heartbeat = step.action == "unchanged"
            yield case, replace(step, detail=HEARTBEAT, code="heartbeat") if is_heartbeat else step, live

    def narrow(self, case: Case, live: Object) -> Case:
        """Keep what a rescue has kept, and the fields that a controller writes all the time, also since the span."""
        if case in self.rescued:
            return case.after_rescue()
        if not self._heartbeats.get(case.key):
            return case
        return replace(case, kept=tuple(map(fields.locate, case.find_changes(case.read(case.new), live))))

    def read_revision(self) -> int | None:
        """Return the revision of the cluster, or `None` if this login may list nothing that shows it."""
        for folder in dict.fromkeys(
            [Ref("v1", NAMESPACES, None, None), *(one.ref._replace(name=None) for one in self.book.cases[:10])]
        ):
            with suppress(RefusedError, ValueError):
                return int(Field(self.api.send("GET", folder, None, limit=1))["metadata.resourceVersion"].text)
        return None

    def find_dead(self, namespaces: Iterable[str | None]) -> set[str | None]:
        """Return the namespaces that accept no objects. One that the user may not read counts as alive."""
        found = self.api.read(Ref("v1", NAMESPACES, None, name) for name in set(namespaces) if name)
        return {
            ref.name
            for ref, live in found
            if live is None or (isinstance(live, dict) and Field(live)["metadata.deletionTimestamp"])
        }

    def plan(self) -> tuple[dict[Case, RevertStep], list[RevertStep], list[str]]:
        """Return the step of each object, the steps that protect volumes, and warnings."""
        served = dict(choose_versions(self.api, self.book.cases))
        steps, dying = {case: case.step("blocked", cause) for case, cause in served.items() if cause}, {}
        for case, step, live in self.survey(
            [*(case for case in served if case not in steps), *self._find_definitions()]
        ):
            steps[case] = step
            # An update that is judged by `new` has a version to compare with already.
            if live and not (case.new and step.action == "update"):
                self.seen[case] = to_version(live)
            if step.action == "wait":
                dying[case] = live
        rescue = plan_rescue(self.span, self.request, self.book, self.caller, dying)
        steps |= {case: self._plan_dying(case, steps[case], live, rescue) for case, live in dying.items()}
        self._check_namespaces(steps)
        volumes.warn_about_lost(self.api, self.book.store, steps, is_other_cluster=self.is_other_cluster)
        for case, step in steps.items():
            if case.ref in self._doomed and step.action == "keep":
                steps[case] = case.step("skip", "KUBERNETES CAN DELETE THESE, because their owner was named")
        waiting = [case for case in dying if case not in rescue.cases and not case.was_terminating]
        protected = [step for step, _ in volumes.list_endangered(self.api, self.book.store, steps, waiting)]
        return steps, protected, [*filter(None, [rescue.obstacle]), *self._check_templates(steps)]

    def _plan_dying(self, case: Case, step: RevertStep, live: Object, rescue: Rescue) -> RevertStep:
        is_disk = case.resource.name in DISKS
        detail = "; ".join([*[_URGENT] * is_disk, step.detail])
        if case.was_terminating:
            return plan_terminating(case, detail, rescue)
        if case in rescue.outdated:
            detail += f"; {_OUTDATED}"
            if case.resource.name == VOLUMES:
                return case.step("blocked", f"{detail}. Give it the policy Retain, and revert it when it is gone")
        if case not in rescue.cases:
            code: Code = "needs-etcd" if case in rescue.lacks_etcd else ""
            return case.step("wait", f"{detail}; it is recreated when the deletion ends", code=code)
        if not is_disk:
            return case.step("rescue", f"{detail}; its stored value is put back into etcd")
        after = judge_rescued(case.after_rescue(), live)
        after = hold_back(case, after, Field(live), volumes.Imports(self.api, self.book.store), is_other_cluster=False)
        update = ", and an update follows" * (after.action == "update")
        return case.step("rescue", f"{detail}; only its deletion is ended in etcd{update}", after.fields)

    def _check_templates(self, steps: dict[Case, RevertStep]) -> Iterator[str]:
        """Warn of claim templates whose owner is gone. They are immutable, so no later step can link them."""
        for case, step in steps.items():
            if case.resource.name != "statefulsets.apps" or step.action in FAULTS:
                continue
            templates = Field(case.read(case.new or case.old))["spec.volumeClaimTemplates"]
            owners = {
                ref: owner
                for template in templates
                for owner in template["metadata.ownerReferences"]
                if (ref := self.book.locate(owner, case.ref.namespace))
            }
            for ref, live in self.api.read(owners):
                if not isinstance(live, RefusedError) and uid(live or {}) != owners[ref]["uid"].text:
                    yield (
                        f"KUBERNETES WILL DELETE EACH NEW PVC of the StatefulSet {case.home}/{case.ref.name}, because "
                        f"its volumeClaimTemplates have the old UID of their owner, the {owners[ref]['kind'].text} "
                        f"{ref.name}. Before you scale it up, delete it with 'kubectl delete --cascade=orphan', and "
                        "create it with the new UID, or let its operator do that"
                    )

    def _find_definitions(self) -> list[Case]:
        """Return the CRDs that deleted objects need, if the span does not have them and they are missing."""
        known = {one.ref.name for one in self.book.cases if one.resource.name == rules.DEFINITIONS}
        needed = {one.resource.name for one in self.book.cases if one.resource.definition and one.old and not one.new}
        found = filter(None, map(self.book.find_definition, sorted(needed - known)))
        return [case for case, step, _ in self.survey(found) if step.action in ("create", "wait")]

    def _check_namespaces(self, steps: dict[Case, RevertStep]) -> None:
        coming = {one.home for one, step in steps.items() if one.resource.name == NAMESPACES and step.action in _COMING}
        created = [case for case, step in steps.items() if step.action == "create" and case.ref.namespace not in coming]
        dead = self.find_dead(case.ref.namespace for case in created)
        for case in created:
            if case.ref.namespace in dead:
                detail = "its namespace is missing or being deleted; choose revisions that include that deletion"
                steps[case] = replace(steps[case], action="blocked", detail=detail)
