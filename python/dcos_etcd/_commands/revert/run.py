"""Carries out the plan of the objects, and reads them back.

Each write follows a fresh reading, and names the version that it has read. So a repeated run does only the rest.
"""

from __future__ import annotations

import time
from concurrent import futures  # `ThreadPoolExecutor` itself can't be imported in an atexit handler
from dataclasses import replace
from http import HTTPStatus
from itertools import groupby
from typing import TYPE_CHECKING

from dcos_etcd._base.output.commands import Command
from dcos_etcd._base.output.formats import dump_json, format_large_count
from dcos_etcd._base.output.options import option
from dcos_etcd._commands.revert import fields, links, volumes
from dcos_etcd._commands.revert.cases import CLAIMS, NAMESPACES, VOLUMES
from dcos_etcd._commands.revert.fields import uid
from dcos_etcd._commands.revert.judge import needs_volume
from dcos_etcd._commands.revert.kubectl import RefusedError
from dcos_etcd.exceptions import EtcdError, KubectlError
from dcos_etcd.kubernetes._field import Field
from dcos_etcd.kubernetes._manifests import rules
from dcos_etcd.models.revert import FAULTS

if TYPE_CHECKING:
    from collections.abc import Collection

    from dcos_etcd._commands.revert.cases import Case
    from dcos_etcd._commands.revert.scene import Scene
    from dcos_etcd.kubernetes._resources import Object
    from dcos_etcd.models import RevertStep

_THREADS = 8
_PAUSE = 0.5
# A write that may succeed later is tried so often, even if the time is up.
_MIN_TRIES = 3
# The controller of namespaces can be in the middle of a pass, and delete what has just come back.
_SETTLE_SECONDS = 5
_MAX_PASSES = 3
_WRITES = ("create", "update", "delete")


class Run:
    """One application of a plan.

    Attributes:
        warnings: What is different from before, although it is not left.
    """

    def __init__(self, scene: Scene, planned: dict[Case, RevertStep], pool: futures.ThreadPoolExecutor) -> None:
        self._scene, self._api, self._planned, self._pool = scene, scene.api, planned, pool
        # An object of a namespace that is being deleted can be gone by now, although the plan has found it.
        self._cases = [case for case, step in planned.items() if step.action not in (*FAULTS, "keep", "skip")]
        self._can_rescue = any(step.action == "rescue" for step in planned.values())
        self._written: dict[Case, RevertStep] = {}
        self._protected: list[RevertStep] = []
        self._failures: dict[Case, str] = {}
        self._patience = scene.request.timeout
        self.warnings: list[str] = []

    @classmethod
    def carry_out(
        cls, scene: Scene, planned: dict[Case, RevertStep]
    ) -> tuple[list[RevertStep], list[RevertStep], list[str]]:
        """Return the steps that are done, those that are left, and warnings."""
        with futures.ThreadPoolExecutor(_THREADS) as pool:
            run = cls(scene, planned, pool)
            try:
                left = run._repeat()
            except KubectlError as error:
                left = {
                    case: case.step(
                        "blocked", f"it was {'not read back' if case in run._written else 'not tried'}: {error.message}"
                    )
                    for case in run._cases
                }
            except BaseException:
                pool.shutdown(cancel_futures=True)
                raise
        done = [*run._protected, *(step for case, step in run._written.items() if case not in left)]
        return done, [*left.values(), *(step for step in planned.values() if step.action in FAULTS)], run.warnings

    def _repeat(self) -> dict[Case, RevertStep]:
        cases = self._cases
        left: dict[Case, RevertStep] = {}
        for _ in range(_MAX_PASSES):
            waiting = self._stop_deletions(cases)
            # A namespace that does not go must not delay the others.
            slow = {case.home for case in waiting if case.home}
            self._write_in_order([case for case in cases if case.home not in slow])
            self._write_in_order([case for case in cases if case.home in slow])
            self._link(cases)
            left = self._read_back()
            cases = [
                case for case, step in left.items() if step.action in ("create", "wait") and case not in self._failures
            ]
            if not cases:
                break
        return {case: self._explain(case, step) for case, step in left.items()}

    def _stop_deletions(self, cases: Collection[Case]) -> list[Case]:
        """Rescue what is still being deleted, or protect its disks. Return the objects whose deletion goes on."""
        dying: dict[Case, int] = {}
        if not any(step.action in ("rescue", "wait") for step in self._planned.values()):
            return []
        for attempt in range(_MAX_PASSES + 1):
            found = self._scene.survey(case for case in cases if not case.new)
            dying = {
                case: int(live["metadata"]["resourceVersion"]) for case, step, live in found if step.action == "wait"
            }
            if not (self._can_rescue and attempt < _MAX_PASSES and self._rescue(dying)):
                break
        for step, volume in list(volumes.list_endangered(self._api, self._scene.book.store, cases, dying)):
            try:
                volumes.protect(self._api, volume)
                self._protected.append(step)
            except RefusedError as error:  # noqa: PERF203
                self.warnings.append(f"URGENT: the volume {volume.name} must get the policy Retain, but: {error}")
        return list(dying)

    def _rescue(self, dying: dict[Case, int]) -> bool:
        plan, keys, obstacle = self._scene.plan_rescue(dying)
        if plan is None:
            self.warnings += filter(None, [obstacle])
            return False
        try:
            missed = {one.key for one in plan.apply(progress=self._scene.caller.report).conflicts}
        except EtcdError as error:
            self.warnings.append(f"the deletion can't be stopped: {error.message}")
            return False
        rescued = [case for case in dying if case.key in keys & {one.key for one in plan} - missed]
        for case in rescued:
            self._note(case, case.step("rescue"))
        if any(case.resource.name in (NAMESPACES, rules.DEFINITIONS) for case in rescued):
            self._sleep(_SETTLE_SECONDS)
        return True

    def _write_in_order(self, cases: list[Case]) -> None:
        def position(case: Case) -> tuple[bool, int]:
            return not case.old, rules.rank(case.resource) * (1 if case.old else -1)

        for _, stage in groupby(sorted(cases, key=position), position):
            pending, tries = self._drop_hopeless(list(stage)), 0
            while pending := self._write_all(pending):
                tries += 1
                if self._patience <= 0 and tries >= _MIN_TRIES:
                    break
                self._sleep(_PAUSE)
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
                needs[CLAIMS, case.home] = "a claim of its namespace"
            if case.resource.definition is not None:
                needs[rules.DEFINITIONS, case.resource.name] = "its CRD"
                needs["secrets", case.home] = "a Secret of its namespace"
            if missing := [what for need, what in needs.items() if need in failed]:
                self._failures[case] = f"it waits for {missing[0]}, which is not back"
        return [case for case in cases if case not in self._failures]

    def _write_all(self, cases: list[Case]) -> list[Case]:
        """Write what these objects need now. Return those that must be tried again."""
        again, writes = [], {}
        for case, step, live in self._scene.survey(cases):
            self._failures.pop(case, None)
            if step.action == "wait":
                self._failures[case] = self._explain_wait(case, step)
                again.append(case)
            elif step.action in _WRITES:
                writes[case] = self._pool.submit(self._write, case, step, live)
        return again + [case for case, write in writes.items() if write.result()]

    def _write(self, case: Case, step: RevertStep, live: Object) -> bool:
        """Return whether the write has failed for a reason that can pass."""
        try:
            if step.action == "create":
                self._create(case)
            elif step.action == "update":
                new = case.read(case.new) or live
                self._api.send("PUT", case.ref, fields.take_back(case.resource, case.read(case.old), new, live))
            else:
                seen = {"uid": uid(live), "resourceVersion": live["metadata"]["resourceVersion"]}
                self._api.send("DELETE", case.ref, {"preconditions": seen, "propagationPolicy": "Background"})
        except RefusedError as error:
            self._failures[case] = f"the API server refuses it: {error}"
            if step.action == "update" and error.status == HTTPStatus.UNPROCESSABLE_ENTITY:
                self._failures[case] += f". If it can't be changed, delete it, and give {option('revisions')} no end"
            return error.is_passing
        self._note(case, step)
        return False

    def _create(self, case: Case) -> None:
        manifest, old = case.read(case.old), case.read(case.old)
        rules.clean(case.resource, manifest)
        if case.resource.name == CLAIMS:
            volumes.release(self._api, old)
        elif case.resource.name == VOLUMES:
            volumes.keep_claim(self._api, old, manifest)
        self._api.send("POST", case.ref._replace(name=None), manifest)

    def _link(self, cases: list[Case]) -> None:
        """Give the objects that are back their owners and managers, and wait for the volumes of the claims."""
        found = self._scene.survey(case for case in cases if case.old and case not in self._failures)
        loose = {case: links.extract(live) for case, step, live in found if step.action == "link"}
        linker = links.Linker(self._scene, loose)

        def link(case: Case) -> None:
            try:
                if linker.link(case) and case not in self._written:
                    self._note(case, case.step("link"))
            except RefusedError as error:
                self._failures[case] = f"it can't be linked to its owners or its volume: {error}"

        list(self._pool.map(link, loose))
        self.warnings += linker.list_warnings()
        self._wait_for_volumes(
            [one for one in loose if one not in self._failures and needs_volume(one, Field(one.read(one.old)))]
        )

    def _wait_for_volumes(self, claims: list[Case]) -> None:
        deadline = time.monotonic() + self._scene.request.timeout
        while claims:
            found, claims = list(self._scene.survey(claims)), []
            for case, _, live in found:
                self._failures.pop(case, None)
                if Field(live)["status.phase"].text != "Bound":
                    try:
                        self._failures[case], may_come = volumes.explain_unbound(self._api, case.read(case.old))
                    except RefusedError as error:
                        self._failures[case], may_come = f"it is not bound, and its volume can't be read: {error}", True
                    claims += [case] * (may_come and time.monotonic() < deadline)
            self._sleep(_PAUSE * bool(claims))

    def _read_back(self) -> dict[Case, RevertStep]:
        """Return the objects that are not as they were."""
        return {
            case: step
            for case, step, _ in self._scene.survey(self._cases)
            if step.action not in ("unchanged", "skip", "link") or (step.action == "link" and case in self._failures)
        }

    def _explain(self, case: Case, step: RevertStep) -> RevertStep:
        if case in self._written and step.action in ("conflict", "update"):
            return replace(step, action="blocked", detail="it was written, but differs: another program has changed it")
        if step.action == "wait":
            return case.step("blocked", self._explain_wait(case, step))
        if step.action in FAULTS and case not in self._failures:
            return step
        return replace(step, action="blocked", detail=self._failures.get(case, "it was changed while it was written"))

    def _explain_wait(self, case: Case, step: RevertStep) -> str:
        if case.resource.name in (CLAIMS, VOLUMES):
            return f"{step.detail}. Only a run with access to etcd can stop this while it is in use"
        if case.resource.name in (NAMESPACES, rules.DEFINITIONS):
            return f"{step.detail}. Run this again with access to etcd, or when the objects in it are gone"
        place = [f"--namespace={case.ref.namespace}"] * bool(case.ref.namespace)
        patch = ("--type=merge", "--patch", dump_json({"metadata": {"finalizers": None}}))
        target = f"{case.resource.name}/{case.ref.name}"
        command = Command("kubectl", "patch", target, *place, *patch, *self._scene.request.kubectl.flags)
        return f"{step.detail}. If their controller is gone, this ends the deletion without their clean-up: {command}"

    def _note(self, case: Case, step: RevertStep) -> None:
        self._written[case] = step
        count = format_large_count(len(self._written), "object")
        self._scene.caller.note = f"{count} written so far; {self._scene.way_on}"

    def _sleep(self, seconds: float) -> None:
        deadline = time.monotonic() + seconds
        while (rest := deadline - time.monotonic()) > 0:
            self._scene.caller.check()
            time.sleep(min(rest, 0.1))
