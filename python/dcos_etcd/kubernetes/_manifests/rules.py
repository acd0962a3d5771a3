"""Decides for one object what its manifest contains, and when it is created."""

from dcos_etcd.kubernetes._field import Field
from dcos_etcd.kubernetes._resources import LAST_APPLIED, Object, Resource

DEFINITIONS = "customresourcedefinitions.apiextensions.k8s.io"

# What a pod reads, and what restricts it, exists before the pod.
_FIRST = (
    DEFINITIONS,
    "namespaces",
    "priorityclasses.scheduling.k8s.io",
    "serviceaccounts",
    "limitranges",
    "secrets",
    "configmaps",
    "persistentvolumes",
    "persistentvolumeclaims",
    "clusterroles.rbac.authorization.k8s.io",
    "roles.rbac.authorization.k8s.io",
    "rolebindings.rbac.authorization.k8s.io",
    "networkpolicies.networking.k8s.io",
    "services",
)

# An operator that finds its custom resource without the dependents would create others, with new passwords for example.
_CUSTOM = "custom resources"
# A new quota refuses objects until its controller has counted them, and a webhook until its pods run.
_LAST = (
    _CUSTOM,
    "resourcequotas",
    "mutatingwebhookconfigurations.admissionregistration.k8s.io",
    "validatingwebhookconfigurations.admissionregistration.k8s.io",
)

_JOB_LABELS = ("controller-uid", "job-name", "batch.kubernetes.io/controller-uid", "batch.kubernetes.io/job-name")
SERVER_METADATA = (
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
    """Return the position of a resource in the order of creation."""
    name = resource.name if resource.definition is None else _CUSTOM
    return _FIRST.index(name) if name in _FIRST else len(_FIRST) + (_LAST.index(name) + 1 if name in _LAST else 0)


def is_token(resource: Resource, stored: Field) -> bool:
    return resource.name == "secrets" and stored["type"].text == "kubernetes.io/service-account-token"


def clean(resource: Resource, content: Object) -> None:
    """Remove what the API server refuses, and what refers to the old objects."""
    whole = Field(content)
    # The scheduler leaves no trace there.
    is_pinned = any("f:nodeName" in (one["fieldsV1.f:spec"].value or ()) for one in whole["metadata.managedFields"])
    _remove(whole, "metadata", *SERVER_METADATA)
    if finalizers := whole["metadata.finalizers"].texts():
        content["metadata"]["finalizers"] = [one for one in finalizers if one not in _OLD_FINALIZERS]
    if not _stores_status(resource, whole):
        content.pop("status", None)

    if resource.name == "pods":
        _remove(whole, "spec", "ephemeralContainers", *["nodeName"] * (not is_pinned))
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


def drop_last_applied(content: Object) -> None:
    """`kubectl create` would put all fields into it, and the next apply would remove those that its file lacks."""
    _remove(Field(content), "metadata.annotations", LAST_APPLIED)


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
