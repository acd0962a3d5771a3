"""Judges a volume or claim whose deletion had begun before the backup.

That deletion can be meant. So it is stopped only if the object is named, and the object is never created or updated.
"""

from collections.abc import Iterable
from typing import Protocol

from dcos_etcd._base.output.commands import Command
from dcos_etcd._base.output.formats import dump_json
from dcos_etcd._commands.revert.cases import NAMESPACES, Case, locate
from dcos_etcd._commands.revert.fields import uid
from dcos_etcd._commands.revert.judge import is_doomed_by
from dcos_etcd._commands.revert.kubectl import Api, Ref, RefusedError
from dcos_etcd.kubernetes._field import Field
from dcos_etcd.kubernetes._resources import Object
from dcos_etcd.models import RevertStep
lazy from dcos_etcd._commands.revert.casebook import Casebook
lazy from dcos_etcd._commands.revert.request import Request
lazy from dcos_etcd._commands.revert.rescue import Rescue

_BEGUN = "it was already being deleted in the backup"


class Scene(Protocol):
    """What the judgement needs to know about the revert."""

    @property
    def request(self) -> Request: ...

    @property
    def api(self) -> Api: ...

    @property
    def book(self) -> Casebook: ...

    def find_dead(self, namespaces: Iterable[str | None]) -> set[str | None]: ...


def judge_terminating(scene: Scene, case: Case, live: Object | RefusedError | None) -> RevertStep:
    """Return the next step. It is `wait` only if the object is to be rescued."""
    if isinstance(live, RefusedError):
        return case.step("blocked", f"{_BEGUN}, and can't be read: {live}")
    if live is None or uid(live) != uid(case.read(case.old)):
        detail = f"{_BEGUN}, and is gone now; only an older backup can bring it back"
        return case.step("blocked", detail, code="final") if case.is_named else case.step("skip", detail)
    if not Field(live)["metadata.deletionTimestamp"]:
        return case.step("unchanged")
    if not case.is_named:
        way = f"If that deletion is a mistake, stop it now: {case.widen()}"
        return case.step("blocked", f"URGENT: {_BEGUN}, and its disk can go with it. {way}")
    if cause := _find_cause(scene, case, Field(live)):
        return case.step("blocked", f"URGENT: {_BEGUN}, and would be deleted again, because {cause}")
    return case.step("wait", _BEGUN)


def plan_terminating(case: Case, detail: str, rescue: Rescue) -> RevertStep:
    """Return the step of the plan for an object that is to be rescued."""
    if case in rescue.cases:
        return case.step("rescue", f"{detail}; only its deletion is ended in etcd")
    if case in rescue.lacks_etcd:
        return case.step("blocked", f"{detail}; only a run with access to etcd can stop that", code="needs-etcd")
    cause = "it can't be rescued"
    if case in rescue.outdated:
        cause = "its value in etcd is encrypted or no protobuf, so a rescue needs an older backup"
    return case.step("blocked", f"{detail}; {cause}. To keep the disk, give the volume the policy Retain")


def _find_cause(scene: Scene, case: Case, live: Field) -> str | None:
    """Return why Kubernetes would repeat the deletion after a rescue, with the next step."""
    if scene.find_dead([case.ref.namespace]):
        namespace = f"{NAMESPACES}/{case.ref.namespace}"
        return f"{namespace} is being deleted. Give its volume the policy Retain, and revert to an older backup"
    for owner in live["metadata.ownerReferences"]:
        ref = scene.book.locate(owner, case.ref.namespace)
        if is_doomed_by(case, owner) or ref is None or _is_leaving(scene, ref, owner):
            patch = ("--type=merge", "--patch", dump_json({"metadata": {"ownerReferences": None}}))
            command = Command("kubectl", "patch", *locate(case), *patch, *scene.request.kubectl.flags)
            name = f"{owner['kind'].text} {owner['name'].text}"
            return f"it goes with its owner, the {name}. To keep it, run: {command} && {case.widen()}"
    return None


def _is_leaving(scene: Scene, ref: Ref, owner: Field) -> bool:
    """An owner that can't be read counts as gone."""
    found = Field(dict(scene.api.read([ref]))[ref])["metadata"]
    return found["uid"].text != owner["uid"].text or bool(found["deletionTimestamp"])
