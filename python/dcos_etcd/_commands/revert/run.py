"""Carries out the plan of the objects, and reads them back.

Each write follows a fresh reading, and names the version that it has read. So a repeated run does only the rest.
"""

import math
from collections.abc import Collection
from concurrent import futures  # `ThreadPoolExecutor` itself can't be imported in an atexit handler
from dataclasses import replace
from itertools import groupby

from dcos_etcd._base import clock
from dcos_etcd._base.output.formats import format_large_count
from dcos_etcd._calls.waiting import open_pool, pause
from dcos_etcd._commands.revert import links, volumes, ways
from dcos_etcd._commands.revert.cases import CLAIMS, DISKS, NAMESPACES, VOLUMES, Case
from dcos_etcd._commands.revert.dependents import expect_pods, find_leftovers, is_expected, observe
from dcos_etcd._commands.revert.fields import uid
from dcos_etcd._commands.revert.judge import lacks_finalizers, needs_volume
from dcos_etcd._commands.revert.kubectl import RefusedError
from dcos_etcd._commands.revert.rescue import plan_rescue
from dcos_etcd._commands.revert.ways import Failure
from dcos_etcd.exceptions import EtcdError, KubectlError
from dcos_etcd.kubernetes._field import Field
from dcos_etcd.kubernetes._manifests import rules
from dcos_etcd.kubernetes._resources import Object
from dcos_etcd.models import RevertStep
from dcos_etcd.models.revert import FAULTS, name_step
lazy from dcos_etcd._commands.revert.ledger import Ledger
lazy from dcos_etcd._commands.revert.scene import Scene

_THREADS = 8
_PAUSE = 0.5
# A write that may succeed later is tried so often, even if the time is up.
_MIN_TRIES = 3
# The controller of namespaces can be in the middle of a pass, and delete what has just come back.
_SETTLE_SECONDS = 5
_MAX_PASSES = 3
_WRITES = ("create", "update", "delete")


class Run:
    """One application of a plan."""

    def __init__(
        self, scene: Scene, planned: dict[Case, RevertStep], ledger: Ledger, pool: futures.ThreadPoolExecutor
    ) -> None:
        self._scene, self._api, self._planned, self._ledger, self._pool = scene, scene.api, planned, ledger, pool
        # An object of a namespace that is being deleted can be gone by now, although the plan has found it.
        self._cases = [case for case, step in planned.items() if step.action not in (*FAULTS, "keep", "skip")]
        self._can_rescue = any(step.action == "rescue" for step in planned.values())
        self._failures: dict[Case, Failure] = {}
        self._idle: dict[Case, str] = {}  # why a workload or a Service has no pods, or the wrong ones
        self._patience = scene.request.timeout
        self._rules_changed_at = -math.inf

    @classmethod
    def carry_out(cls, scene: Scene, planned: dict[Case, RevertStep], ledger: Ledger) -> None:
        """Write the objects, and enter them as they are afterwards."""
        with open_pool(_THREADS) as pool:
            run = cls(scene, planned, ledger, pool)
            try:
                before = scene.read_revision()
                run._repeat()
                after = scene.read_revision()
                ledger.revisions += [before, after] if before and after else []
            except KubectlError as error:
                for case in run._cases:
                    progress = "not read back" if case.key in ledger.written else "not tried"
                    ledger.refuse(case.step("blocked"), f"it was {progress}: {error.message}")
            except BaseException:
                pool.shutdown(cancel_futures=True)
                raise

    def _repeat(self) -> None:
        cases = self._cases
        for _ in range(_MAX_PASSES):
            waiting = self._stop_deletions(cases)
            # A namespace that does not go must not delay the others.
            slow = {case.home for case in waiting if case.home}
            self._write_in_order([case for case in cases if case.home not in slow])
            self._write_in_order([case for case in cases if case.home in slow])
            self._link(cases)
            self._wait_for_dependents()
            self._wait_for_leftovers()
            if not (cases := self._read_back()):
                break

    def _stop_deletions(self, cases: Collection[Case]) -> list[Case]:
        """Rescue what is still being deleted, or protect its disks. Return the objects whose deletion goes on."""
        dying: dict[Case, Object] = {}
        if not any(step.action in ("rescue", "wait") for step in self._planned.values()):
            return []
        for attempt in range(_MAX_PASSES + 1):
            found = self._scene.survey(case for case in cases if not case.new)
            dying = {case: live for case, step, live in found if step.action == "wait"}
            if not (self._can_rescue and attempt < _MAX_PASSES and self._rescue(dying)):
                break
        for step, volume in list(volumes.list_endangered(self._api, self._scene.book.store, cases, dying)):
            try:
                volumes.protect(self._api, volume)
                self._ledger.written[step.key] = step
                self._ledger.enter(replace(step, action="unchanged"))
            except RefusedError as error:
                self._ledger.warn(
                    "not-reverted", f"URGENT: the volume {volume.name} must get the policy Retain, but: {error}"
                )
                self._ledger.refuse(step, f"URGENT: give it the policy Retain by hand, because {error}")
        return list(dying)

    def _rescue(self, dying: dict[Case, Object]) -> bool:
        scene = self._scene
        # The stored value would replace the change. A volume or claim keeps its live value.
        changed = [one for one in dying if one.resource.name not in DISKS and scene.has_changed(one, dying[one])]
        self._ledger.warn(
            "key-conflict",
            *(
                f"{name_step(one.step('wait'))} was changed after the plan was made, so only a new plan can rescue it"
                for one in changed
            ),
        )
        dying = {case: live for case, live in dying.items() if case not in changed}
        rescue = plan_rescue(scene.span, scene.request, scene.book, scene.caller, dying)
        if (plan := rescue.plan) is None:
            self._ledger.warn("not-reverted", rescue.obstacle)
            return False
        try:
            missed = {one.key for one in plan.apply(progress=self._scene.caller.report).conflicts}
        except EtcdError as error:
            self._ledger.warn("not-reverted", f"the deletion can't be stopped: {error.message}")
            return False
        written = {one.key for one in plan} - missed
        rescued = [case for case in dying if case.key in written]
        self._scene.rescued.update(case for case in rescued if case.resource.name in DISKS)
        for case in rescued:
            self._note(case, case.step("rescue"))
        if any(case.resource.name in (NAMESPACES, rules.DEFINITIONS) for case in rescued):
            self._ledger.warn(
                "deletion-stopped",
                "a deletion was stopped while Kubernetes was emptying the namespace or CRD, and its controller may "
                "still delete objects. In a minute, run the same command again to check",
            )
            pause(_SETTLE_SECONDS)
        return True

    def _write_in_order(self, cases: list[Case]) -> None:
        def position(case: Case) -> tuple[bool, bool, int]:
            return not _is_rule(case), not case.old, rules.rank(case.resource) * (1 if case.old else -1)

        for _, stage in groupby(sorted(cases, key=position), position):
            pending, tries = self._drop_hopeless(list(stage)), 0
            while pending := self._write_all(pending):
                tries += 1
                if self._patience <= 0 and tries >= _MIN_TRIES:
                    break
                pause(_PAUSE)
                self._patience -= _PAUSE

    def _drop_hopeless(self, cases: list[Case]) -> list[Case]:
        """Return the objects that have what they need.

        Without its claims a StatefulSet makes empty ones, and without its Secrets an operator makes new passwords.
        """
        blocked = (one for one in (*self._planned.values(), *self._scene.book.settled) if one.action == "blocked")
        failed = {(one.resource, one.namespace or one.name) for one in blocked}
        failed |= {(one.resource.name, one.ref.namespace or one.ref.name) for one in self._failures}
        for case in (case for case in cases if not case.new):
            needs = {
                (NAMESPACES, case.ref.namespace): "its namespace",
                (rules.DEFINITIONS, case.resource.name): "its CRD",
            }
            if case.resource.name == "statefulsets.apps":
                needs[CLAIMS, case.home] = "a PVC of its namespace"
            if case.resource.definition is not None:
                needs[rules.DEFINITIONS, case.resource.name] = "its CRD"
                needs["secrets", case.home] = "a Secret of its namespace"
            if missing := [what for need, what in needs.items() if need in failed]:
                self._failures[case] = Failure(f"it waits for {missing[0]}, which is not restored")
        return [case for case in cases if case not in self._failures]

    def _write_all(self, cases: list[Case]) -> list[Case]:
        """Write what these objects need now. Return those that must be tried again."""
        again, writes = [], {}
        for case, step, live in self._scene.survey(cases):
            self._failures.pop(case, None)
            if step.action == "wait":
                self._failures[case] = Failure(self._explain_wait(case, step, live))
                again.append(case)
            elif step.action in _WRITES:
                writes[case] = self._pool.submit(self._write, case, step, live)
        return again + [case for case, write in writes.items() if write.result()]

    def _write(self, case: Case, step: RevertStep, live: Object) -> bool:
        """Return whether the write has failed for a reason that can pass."""
        # Until the API server has learned of a restored schema, it would drop the fields that come back.
        is_early = case.resource.definition is not None and clock.monotonic() < self._rules_changed_at + _SETTLE_SECONDS
        validation = "Strict" if is_early else "Warn"
        try:
            if step.action == "create":
                self._create(case, validation)
            elif step.action == "update":
                self._update(self._scene.narrow(case, live), live, validation)
            else:
                seen = {"uid": uid(live), "resourceVersion": live["metadata"]["resourceVersion"]}
                self._api.send("DELETE", case.ref, {"preconditions": seen, "propagationPolicy": "Background"})
        except RefusedError as error:
            self._failures[case] = ways.explain_refusal(self._scene, case, step, error)
            # The API server learns of a changed rule a moment later.
            return error.is_passing or is_early or clock.monotonic() < self._rules_changed_at + _SETTLE_SECONDS
        if _is_rule(case):
            self._rules_changed_at = clock.monotonic()
        self._note(case, step)
        return False

    def _update(self, case: Case, live: Object, validation: str) -> None:
        part = "finalize" if lacks_finalizers(case, case.read(case.old), live) else ""
        self._api.send("PUT", case.ref, case.undo(live), part=part, fieldValidation=validation)

    def _create(self, case: Case, validation: str) -> None:
        manifest, old = case.read(case.old), case.read(case.old)
        rules.clean(case.resource, manifest)
        if case.resource.name == CLAIMS:
            volumes.release(self._api, old)
        elif case.resource.name == VOLUMES:
            volumes.keep_claim(self._api, old, manifest)
        elif case.kept:
            _drop_addresses(manifest["spec"])
        self._api.send("POST", case.ref._replace(name=None), manifest, fieldValidation=validation)

    def _link(self, cases: list[Case]) -> None:
        """Give the objects that are back their owners and managers, and wait for the volumes of the claims."""
        found = self._scene.survey(case for case in cases if case.old and case not in self._failures)
        loose = {case: links.extract(live) for case, step, live in found if step.action == "link"}
        linker = links.Linker(self._scene, loose)

        def link(case: Case) -> None:
            try:
                if linker.link(case) and case.key not in self._ledger.written:
                    self._note(case, case.step("link"))
            except RefusedError as error:
                self._failures[case] = Failure(f"it can't be linked to its owners or its volume: {error}")

        list(self._pool.map(link, loose))
        self._ledger.warn("object-differs", *linker.list_warnings())
        self._wait_for_volumes(
            [one for one in loose if one not in self._failures and needs_volume(one, Field(one.read(one.old)))]
        )

    def _wait_for_volumes(self, claims: list[Case]) -> None:
        deadline = clock.monotonic() + self._scene.request.timeout
        while claims:
            found, claims = list(self._scene.survey(claims)), []
            for case, _, live in found:
                self._failures.pop(case, None)
                if Field(live)["status.phase"].text != "Bound":
                    try:
                        detail, may_come = volumes.explain_unbound(
                            self._api, case.read(case.old), is_other_cluster=self._scene.is_other_cluster
                        )
                    except RefusedError as error:
                        detail, may_come = f"it is not bound, and its volume can't be read: {error}", True
                    self._failures[case] = Failure(detail)
                    claims += [case] * (may_come and clock.monotonic() < deadline)
            pause(_PAUSE * bool(claims))

    def _wait_for_dependents(self) -> None:
        workloads = {pods: case for case in self._cases if case not in self._failures and (pods := expect_pods(case))}
        # A namespace that was deleted and is unchanged has been rescued by an earlier run.
        rescued = {
            case.home
            for case, step in self._planned.items()
            if case.resource.name == NAMESPACES and case.is_deleted and step.action in ("rescue", "unchanged")
        }
        cases = [*workloads, *filter(is_expected, self._scene.book.dependents)]
        deadline = clock.monotonic() + self._scene.request.timeout
        while cases:
            found, cases = list(observe(self._api, self._scene.request.kubectl, cases, rescued)), []
            for case, (state, detail, may_come) in found:
                if case in workloads:
                    self._idle[workloads[case]] = detail
                else:
                    skipped = case.step("skip", case.reason or "", code=case.code)
                    self._ledger.enter(case.step("blocked", detail) if detail else skipped, state)
                # After a failure, its controller may lack something.
                cases += [case] * (may_come and not self._failures and clock.monotonic() < deadline)
            pause(_PAUSE * bool(cases))

    def _wait_for_leftovers(self) -> None:
        cases = [case for case in self._cases if case not in self._failures and not self._idle.get(case)]
        deadline = clock.monotonic() + self._scene.request.timeout
        while cases:
            sights = dict(find_leftovers(self._api, self._scene.request.kubectl, cases))
            self._idle.update((case, sight.detail) for case, sight in sights.items())
            cases = [case for case, sight in sights.items() if sight.may_come and clock.monotonic() < deadline]
            if cases:
                pause(_PAUSE)

    def _read_back(self) -> list[Case]:
        """Enter all objects. Return those that a deletion in progress has hit again."""
        again, ledger = [], self._ledger
        for case, step, live in self._scene.survey(self._cases):
            is_written = case.key in ledger.written
            if case not in self._failures and (
                step.action in ("create", "wait")
                or (step.action == "update" and lacks_finalizers(case, case.read(case.old), live))
            ):
                again.append(case)
            if step.action == "wait":
                ledger.refuse(step, self._explain_wait(case, step, live))
            elif is_written and step.action in ("conflict", "update"):
                ledger.refuse(step, "it was written, but a controller has changed it again; stop that controller")
            elif step.action == "keep" and self._planned[case].action == "delete":
                ledger.refuse(step, step.detail)
            elif step.action == "skip" and case in self._scene.rescued:
                ledger.warn(
                    "object-differs", f"{name_step(step)} is rescued, but keeps its other changes: {step.detail}"
                )
                ledger.enter(replace(step, action="unchanged"))
            elif step.action == "skip" or (step.code == "heartbeat" and not is_written):
                ledger.enter(replace(step, action="skip"), "renewed")
            elif case in self._failures and step.action != "unchanged":
                ledger.refuse(step, *self._failures[case])
            elif self._idle.get(case) and step.action not in FAULTS:
                ledger.refuse(step, self._idle[case])
            else:
                # What can't be linked is a warning.
                ledger.enter(replace(step, action="unchanged") if step.action == "link" else step)
        return again

    def _explain_wait(self, case: Case, step: RevertStep, live: Object) -> str:
        way = ways.explain_wait(self._scene, case, Field(live), lacks_etcd=self._planned[case].code == "needs-etcd")
        return f"{step.detail}. {way}"

    def _note(self, case: Case, step: RevertStep) -> None:
        if not (step.action == "rescue" and case in self._scene.rescued):
            self._scene.seen.pop(case, None)
        is_sequel = step.action == "update" and case in self._scene.rescued
        self._ledger.written[case.key] = replace(step, action="rescue") if is_sequel else step
        count = format_large_count(len(self._ledger.written), "object")
        self._scene.caller.note = f"{count} written so far; {self._scene.next_step}"


def _is_rule(case: Case) -> bool:
    """Return whether a changed or created object can refuse the writes of others."""
    is_limit = case.resource.name in ("resourcequotas", "limitranges", rules.DEFINITIONS)
    return case.new is not None and (is_limit or case.resource.group == "admissionregistration.k8s.io")


def _drop_addresses(spec: Object) -> None:
    for name in ("healthCheckNodePort", *["clusterIP", "clusterIPs"] * (spec.get("clusterIP") != "None")):
        spec.pop(name, None)
    for port in spec.get("ports", ()):
        port.pop("nodePort", None)
