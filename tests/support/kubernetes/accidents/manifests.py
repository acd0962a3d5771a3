"""Builds the objects that the accidents hit."""

from __future__ import annotations

import json
from pathlib import Path
from typing import Any

from support.kubernetes.control_plane import ControlPlane
from support.kubernetes.control_plane.api import Object
from support.waiting import wait_until

CHART = Path(__file__).with_name("chart")

FINALIZER = "shop.example/cleanup"
"""No controller removes this finalizer, as if its operator had been deleted too."""


def manifest(api_version: str, kind: str, path: str, metadata: Object | None = None, **fields: Any) -> Object:
    """Returns an object. `path` is `NAMESPACE/NAME`, or only a name."""
    namespace, _, name = path.rpartition("/")
    identity = {"name": name} | ({"namespace": namespace} if namespace else {})
    return {"apiVersion": api_version, "kind": kind, "metadata": identity | (metadata or {}), **fields}


def namespace(name: str) -> Object:
    return manifest("v1", "Namespace", name, {"labels": {"team": "sales"}})


def config_map(path: str, theme: str = "light", **metadata: Any) -> Object:
    return manifest("v1", "ConfigMap", path, metadata, data={"theme": theme})


def secret(path: str, password: str = "first-password", **metadata: Any) -> Object:  # noqa: S107 - test data
    return manifest("v1", "Secret", path, metadata, stringData={"password": password})


def service(path: str, **spec: Any) -> Object:
    return manifest("v1", "Service", path, spec={"ports": [{"port": 80}], **spec})


def workload(kind: str, path: str, *, tag: str = "1.0", claim: str | None = None, **spec: Any) -> Object:
    """Returns a Deployment, a StatefulSet or a DaemonSet. It has `replicas` only if they are given."""
    labels = {"app": path.rpartition("/")[2]}
    pod = {"terminationGracePeriodSeconds": 0, "containers": [{"name": "app", "image": f"registry.example/app:{tag}"}]}
    if claim:
        pod["volumes"] = [{"name": "data", "persistentVolumeClaim": {"claimName": claim}}]
    template = {"metadata": {"labels": labels}, "spec": pod}
    return manifest("apps/v1", kind, path, spec={"selector": {"matchLabels": labels}, "template": template, **spec})


def claim_spec(storage_class: str) -> Object:
    size = {"requests": {"storage": "1Gi"}}
    return {"storageClassName": storage_class, "accessModes": ["ReadWriteOnce"], "resources": size}


def claim(path: str, storage_class: str) -> Object:
    return manifest("v1", "PersistentVolumeClaim", path, spec=claim_spec(storage_class))


def volume(name: str, storage_class: str, policy: str = "Retain") -> Object:
    spec = {
        "storageClassName": storage_class,
        "accessModes": ["ReadWriteOnce"],
        "capacity": {"storage": "1Gi"},
        "persistentVolumeReclaimPolicy": policy,
        "csi": {"driver": "csi.shop.example", "volumeHandle": name},
    }
    return manifest("v1", "PersistentVolume", name, spec=spec)


def definition(group: str, kind: str, scope: str = "Namespaced") -> Object:
    schema = {"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": True}}
    version = {"name": "v1", "served": True, "storage": True, "subresources": {"status": {}}, "schema": schema}
    plural = f"{kind.lower()}s"
    spec = {"group": group, "scope": scope, "names": {"kind": kind, "plural": plural}, "versions": [version]}
    return manifest("apiextensions.k8s.io/v1", "CustomResourceDefinition", f"{plural}.{group}", spec=spec)


def access(account: str, *rules: Object) -> list[Object]:
    """Returns a service account, and a ClusterRole with the name of its namespace that is bound to it."""
    space, _, name = account.partition("/")
    group = "rbac.authorization.k8s.io"
    role = {"apiGroup": group, "kind": "ClusterRole", "name": space}
    subject = {"kind": "ServiceAccount", "namespace": space, "name": name}
    return [
        manifest("v1", "ServiceAccount", account),
        manifest(f"{group}/v1", "ClusterRole", space, rules=list(rules)),
        manifest(f"{group}/v1", "ClusterRoleBinding", space, roleRef=role, subjects=[subject]),
    ]


def rule(resource: str, *verbs: str) -> Object:
    return {"apiGroups": [""], "resources": [resource], "verbs": list(verbs)}


def webhook(space: str, resource: str, client: Object) -> Object:
    """Returns a webhook that must allow the creation of each such object in a namespace."""
    hook = {
        "name": f"{space}.shop.example",
        "admissionReviewVersions": ["v1"],
        "sideEffects": "None",
        "timeoutSeconds": 30,
        "clientConfig": client,
        "namespaceSelector": {"matchLabels": {"kubernetes.io/metadata.name": space}},
        "rules": [{"apiGroups": ["*"], "apiVersions": ["*"], "resources": [resource], "operations": ["CREATE"]}],
    }
    return manifest("admissionregistration.k8s.io/v1", "ValidatingWebhookConfiguration", space, webhooks=[hook])


def format_file(*objects: Object) -> str:
    return json.dumps({"apiVersion": "v1", "kind": "List", "items": objects})


def apply(plane: ControlPlane, *objects: Object, flags: tuple[str, ...] = ()) -> None:
    """Runs `kubectl apply`, and waits until definitions are served, claims are bound and pods run."""
    plane.kubectl("apply", "--filename=-", *flags, stdin=format_file(*objects))
    for one in objects:
        wait_until(lambda one=one: is_ready(plane, one))


def is_ready(plane: ControlPlane, applied: Object) -> bool:
    kind, name, space = applied["kind"], applied["metadata"]["name"], applied["metadata"].get("namespace")
    if kind == "Namespace":
        made = ("serviceaccounts/default", "configmaps/kube-root-ca.crt")
        return all(plane.api.has(f"/api/v1/namespaces/{name}/{path}") for path in made)
    if kind == "CustomResourceDefinition":
        group, plural = applied["spec"]["group"], applied["spec"]["names"]["plural"]
        is_served = plane.api.has(f"/apis/{group}/v1/{plural}") and plane.api.has(f"/apis/{group}/v1")
        return is_served and plural in {one["name"] for one in plane.api.get(f"/apis/{group}/v1")["resources"]}
    if kind == "PersistentVolume":
        return plane.api.get(f"/api/v1/persistentvolumes/{name}")["status"]["phase"] != "Pending"
    if kind == "PersistentVolumeClaim":
        return plane.api.get(f"/api/v1/namespaces/{space}/persistentvolumeclaims/{name}")["status"]["phase"] == "Bound"
    if kind in {"Deployment", "StatefulSet"}:
        live = plane.api.get(f"/apis/apps/v1/namespaces/{space}/{kind.lower()}s/{name}")
        counts = {live["status"].get(count, 0) for count in ("replicas", "updatedReplicas", "readyReplicas")}
        is_current = live["status"].get("observedGeneration") == live["metadata"]["generation"]
        return is_current and counts == {live["spec"]["replicas"]}
    return True
