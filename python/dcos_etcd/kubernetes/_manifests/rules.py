"""Decides for one object whether it gets a manifest, what this contains, and when it is created."""

from __future__ import annotations

from typing import TYPE_CHECKING

from dcos_etcd import _core
from dcos_etcd.kubernetes._field import Field

if TYPE_CHECKING:
    from dcos_etcd.kubernetes._resources import Object, Resource

DEFINITIONS = "customresourcedefinitions.apiextensions.k8s.io"

# What a pod reads, and what restricts it, exists before the pod.
_FIRST = (
    DEFINITIONS,
    "namespaces",
    "serviceaccounts",
    "limitranges",
    "secrets",
    "configmaps",
    "persistentvolumes",
    "persistentvolumeclaims",
    "roles.rbac.authorization.k8s.io",
    "rolebindings.rbac.authorization.k8s.io",
    "networkpolicies.networking.k8s.io",
    "services",
)

_SLICE_CONTROLLERS = ("endpointslice-controller.k8s.io", "endpointslicemirroring-controller.k8s.io")
_JOB_ENDS = ("Complete", "Failed", "SuccessCriteriaMet", "FailureTarget")
_JOB_LABELS = ("controller-uid", "job-name", "batch.kubernetes.io/controller-uid", "batch.kubernetes.io/job-name")
_SERVER_METADATA = (
    "creationTimestamp",
    "deletionGracePeriodSeconds",
    "deletionTimestamp",
    "generation",
    "managedFields",
    "ownerReferences",
    "resourceVersion",
    "selfLink",
    "uid",
)
# These finalizers belong to a deletion that had begun, or to an owner.
_OLD_FINALIZERS = (
    "foregroundDeletion",
    "orphan",
    "customresourcecleanup.apiextensions.k8s.io",
    "batch.kubernetes.io/job-tracking",
)


def rank(resource: Resource) -> int:
    """Return the position of a resource in the order of creation.

    An operator that finds its custom resource without the dependents would create others, with new passwords for
    example. A new quota refuses objects until its controller has counted them. So both come late.
    """
    if resource.name in _FIRST:
        return _FIRST.index(resource.name)
    return len(_FIRST) + (2 if resource.name == "resourcequotas" else resource.definition is not None)


def find_reason(resource: Resource, stored: Field) -> str | None:
    """Return why an object is left out, or `None`."""
    for owner in stored["metadata.ownerReferences"]:
        version, kind = owner["apiVersion"].text, owner["kind"].text
        is_custom = resource.definition is not None
        if _core.is_recreated(resource.name, (version, kind, bool(owner["controller"])), is_custom=is_custom):
            return f"managed by a {kind}"
    if (resource.name, stored["metadata.name"].text) in (
        ("serviceaccounts", "default"),
        ("configmaps", "kube-root-ca.crt"),
    ):
        return "created with every namespace"
    manager = stored["metadata.labels"].mapping.get("endpointslice.kubernetes.io/managed-by")
    if resource.name == "endpointslices.discovery.k8s.io" and manager in _SLICE_CONTROLLERS:
        return "managed by a Service"
    if (resource.name == "jobs.batch" and any(map(stored.has_condition, _JOB_ENDS))) or (
        resource.name == "pods" and stored["status.phase"].text in ("Succeeded", "Failed")
    ):
        return "finished, and would run again"
    return None


def is_token(resource: Resource, stored: Field) -> bool:
    return resource.name == "secrets" and stored["type"].text == "kubernetes.io/service-account-token"


def clean(resource: Resource, content: Object) -> None:
    """Remove what the API server refuses, and what refers to the old objects."""
    whole = Field(content)
    _remove(whole, "metadata", *_SERVER_METADATA)
    if finalizers := whole["metadata.finalizers"].texts():
        content["metadata"]["finalizers"] = [one for one in finalizers if one not in _OLD_FINALIZERS]
    if not _stores_status(resource, whole):
        content.pop("status", None)

    if resource.name == "pods":
        _remove(whole, "spec", "nodeName", "ephemeralContainers")
    elif resource.name == "jobs.batch" and not whole["spec.manualSelector"]:
        _remove(whole, "spec", "selector")
        _remove(whole, "metadata.labels", *_JOB_LABELS)
        _remove(whole, "spec.template.metadata.labels", *_JOB_LABELS)
    elif resource.name == "persistentvolumeclaims":
        _remove(
            whole, "metadata.annotations", "pv.kubernetes.io/bind-completed", "pv.kubernetes.io/bound-by-controller"
        )
    elif resource.name == "persistentvolumes":
        _remove(whole, "spec.claimRef", "uid", "resourceVersion")
    elif is_token(resource, whole):
        _remove(whole, "data", "token", "ca.crt", "namespace")
        _remove(whole, "metadata.annotations", "kubernetes.io/service-account.uid")


def _stores_status(resource: Resource, whole: Field) -> bool:
    """Return whether `status` is ordinary data, as in a custom resource without this subresource."""
    version = Field(resource.definition)["spec.versions"].find("name", whole["apiVersion"].text.rpartition("/")[2])
    return version.is_set and not version["subresources.status"].is_set


def _remove(whole: Field, path: str, *names: str) -> None:
    """Remove keys from the map at `path`, and the map itself if it becomes empty."""
    found = whole[path].value
    if not isinstance(found, dict):
        return
    for name in names:
        found.pop(name, None)
    if not found:
        parent, _, last = path.rpartition(".")
        del (whole[parent] if parent else whole).value[last]
