"""Says how to go on with an object that the API server has refused, or whose deletion does not end.

No fix deletes a PVC, a volume, a CRD, a custom resource or a namespace, because data could go with it. Nor does one
delete a Node, which would return with the addresses of another machine.
"""

from http import HTTPStatus
from typing import NamedTuple

from dcos_etcd._base.output.commands import Command
from dcos_etcd._base.output.formats import dump_json, list_some
from dcos_etcd._base.output.options import option, switch
from dcos_etcd._commands.revert.cases import DISKS, NAMESPACES, VOLUMES, Case, locate
from dcos_etcd._commands.revert.kubectl import Ref, RefusedError
from dcos_etcd.kubernetes._field import Field
from dcos_etcd.kubernetes._manifests.rules import DEFINITIONS
from dcos_etcd.models import RevertStep
from dcos_etcd.models.revert import Code
lazy from dcos_etcd._commands.revert.scene import Scene

_WEBHOOKS = ("validatingwebhookconfigurations", "mutatingwebhookconfigurations")


class Failure(NamedTuple):
    """Why an object is not back, as in a `RevertStep`."""

    detail: str
    code: Code = ""


def explain_refusal(scene: Scene, case: Case, step: RevertStep, error: RefusedError) -> Failure:
    start = f"the API server refuses it: {error}"
    try:
        way = _find_way(scene, case, step, error)
    except RefusedError:
        way = ""
    if way is None:
        keep = "Keep the object as it is: replacing it could destroy its data"
        return Failure(f"{start}. Kubernetes can't undo this change. {keep}", "final")
    return Failure(f"{start}. {way or 'Remove this cause'}")


def _find_way(scene: Scene, case: Case, step: RevertStep, error: RefusedError) -> str | None:
    """Return an empty text if no way is known, and `None` if there is none."""
    if error.silent_webhook:
        return _suspend_webhook(scene, error.silent_webhook)
    if error.lacks_right:
        return scene.advise_rights() or f"Pass a login with this right as {option('kubeconfig')}"
    if error.status != HTTPStatus.UNPROCESSABLE_ENTITY:
        return ""
    if case.resource.name == "services" and step.action == "create" and error.is_allocated:
        return f"{_find_holder(scene, case)}With {switch('new_addresses')}, it gets other addresses"
    return _replace(scene, case) if step.action == "update" else ""


def _replace(scene: Scene, case: Case) -> str | None:
    if case.resource.name == "nodes":
        return "Keep the Node, and set its labels and taints with kubectl"
    if case.resource.name in (*DISKS, NAMESPACES, DEFINITIONS) or case.resource.definition:
        return None
    orphan = ["--cascade=orphan"] * (case.resource.name == "statefulsets.apps")
    delete = Command("kubectl", "delete", *locate(case), *orphan, *scene.request.kubectl.flags)
    return f"If it can't be changed, replace it: {delete} && {case.widen()}"


def _suspend_webhook(scene: Scene, name: str) -> str:
    for plural in _WEBHOOKS:
        for one in scene.api.list(Ref("admissionregistration.k8s.io/v1", plural, None, None)):
            if name in Field(one)["webhooks"].texts("name"):
                patch = dump_json({"webhooks": [{"name": name, "failurePolicy": "Ignore"}]})
                command = Command(
                    "kubectl", "patch", plural, one["metadata"]["name"], "--patch", patch, *scene.request.kubectl.flags
                )
                return f"Suspend the webhook until its pods run, and then set Fail again: {command}"
    return ""


def _find_holder(scene: Scene, case: Case) -> str:
    def list_addresses(service: Field) -> set[object]:
        return {*service["spec.clusterIPs"].texts(), *(one["nodePort"].value for one in service["spec.ports"])} - {
            None,
            "None",
        }

    wanted, services = (
        list_addresses(Field(case.read(case.old))),
        map(Field, scene.api.list(Ref("v1", "services", None, None))),
    )
    holder = next((one["metadata"] for one in services if wanted & list_addresses(one)), None)
    return f"The Service {holder['namespace'].text}/{holder['name'].text} has it now. " if holder else ""


def explain_wait(scene: Scene, case: Case, live: Field, *, lacks_etcd: bool) -> str:
    """Say what holds an object that is being deleted. `lacks_etcd` is true if that has prevented its rescue."""
    if case.resource.name in DISKS:
        holder = _name_users(scene, case, live)
        if lacks_etcd:
            return f"It is held by {holder}. Only a run with access to etcd can stop this while it is in use"
        return f"It is held by {holder}. If it may go with its data, remove what holds it, and then repeat this revert"
    if case.resource.name in (NAMESPACES, DEFINITIONS):
        return f"Run this again {'with access to etcd, or ' * lacks_etcd}when the objects in it are gone"
    if case.resource.name == "nodes":
        return f"Run this again {'with access to etcd, or ' * lacks_etcd}when its finalizers have ended"
    patch = ("--type=merge", "--patch", dump_json({"metadata": {"finalizers": None}}))
    command = Command("kubectl", "patch", *locate(case), *patch, *scene.request.kubectl.flags)
    return f"If their controller is gone, this ends the deletion without their clean-up: {command}"


def _name_users(scene: Scene, case: Case, live: Field) -> str:
    """Name the claim of a volume, or the pods of a claim."""
    if case.resource.name == VOLUMES:
        claim, is_bound = live["spec.claimRef"], live["status.phase"].text == "Bound"
        return f"the PVC {claim['namespace'].text}/{claim['name'].text}" if is_bound else "its finalizers"
    try:
        pods = [
            f"the pod {pod['metadata.name'].text}"
            for pod in map(Field, scene.api.list(Ref("v1", "pods", case.ref.namespace, None)))
            if case.ref.name in pod["spec.volumes"].texts("persistentVolumeClaim.claimName")
        ]
    except RefusedError:
        return "the pods that use it"
    return list_some(pods) if pods else "its finalizers"
