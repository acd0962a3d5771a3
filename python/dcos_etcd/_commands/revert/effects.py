"""Holds back the writes that have an effect outside of the API, unless their object is named.

A backup does not show how an object has ended. Since then, a Job can have finished, a pod can have got another role,
and a disk can have been deleted or given to another claim.
"""

from dataclasses import replace

from dcos_etcd._base.output.options import option
from dcos_etcd._commands.revert.cases import VOLUMES, Case
from dcos_etcd.kubernetes._field import Field
from dcos_etcd.models import RevertStep
lazy from dcos_etcd._commands.revert.volumes import Imports

_POLICY = "spec.persistentVolumeReclaimPolicy"


def hold_back(case: Case, step: RevertStep, live: Field, imports: Imports, *, is_other_cluster: bool) -> RevertStep:
    """Return `step`, or the step that leaves its object alone."""
    if case.resource.name == VOLUMES and step.action == "create":
        return _judge_deleted_volume(case, step, imports, is_other_cluster=is_other_cluster)
    is_different = step.action in ("create", "wait", "update", "delete") or step.code == "created"
    if case.request.state is None or case.is_named or not is_different:
        return step
    if not (effect := _find_effect(case, step, live)):
        return step
    name = option("object", "/".join((case.resource.name, *["NAMESPACE"] * case.resource.namespaced, "NAME")))
    if step.action == "keep":
        return replace(step, detail=f"{step.detail} only if you name it with {name}")
    return case.step("skip", f"{effect}. To undo one anyway, name it with {name}")


def _find_effect(case: Case, step: RevertStep, live: Field) -> str | None:
    old, resource = Field(case.read(case.old)), case.resource.name
    owners = [kind for version in (old, live) for kind in version["metadata.ownerReferences"].texts("kind")]
    if resource == VOLUMES:
        return None if step.action == "wait" else "a change to a volume can take its disk from a PVC"
    if resource == "pods" and owners:
        return "a controller owns these pods"
    if resource == "jobs.batch" or (resource == "pods" and (old or live)["spec.restartPolicy"].text != "Always"):
        return "work could run again, or be stopped"
    is_follower = (
        case.old is None and case.new and case.request.decoder.decode(case.key, *case.new).find_maker(case.key)
    )
    if step.action != "update" and (resource == "nodes" or "Node" in owners or is_follower):
        return "such objects follow the machines and addresses that exist now"
    return None


def _judge_deleted_volume(case: Case, step: RevertStep, imports: Imports, *, is_other_cluster: bool) -> RevertStep:
    policy = Field(case.read(case.old))[_POLICY].text
    if is_other_cluster:
        doubt, condition = "its disk belongs to the other cluster", "that cluster no longer uses the disk"
    elif rival := imports.describe(Field(case.read(case.old))):
        doubt, condition = rival, "two volumes may share the disk"
    elif policy != "Retain" and case.request.state is not None:
        doubt, condition = f"it had the policy {policy}, so ITS DATA IS PROBABLY GONE", "the disk still exists"
    else:
        return step
    if case.is_named:
        return replace(step, detail=doubt)
    return case.step("blocked", f"{doubt}. Only if {condition}, run: {case.widen()}")
