"""Reads the objects of a cluster in a form in which an object equals the one that was created again in its place."""

from __future__ import annotations

import json
import re
import ssl
from collections.abc import Collection, Iterator
from contextlib import closing
from typing import Any

import yaml

from support.etcd.gateway import open_connection
from support.kubernetes.control_plane import ControlPlane
from support.kubernetes.control_plane.api import Object
from support.waiting import repeat_until

State = dict[str, Object]
"""Objects by names such as `Deployment shop/web` and `Namespace shop`."""

UID = re.compile(r"[0-9a-f]{8}(?:-[0-9a-f]{4}){3}-[0-9a-f]{12}")

NEW_METADATA = ("uid", "resourceVersion", "creationTimestamp", "generation", "managedFields")
NEW_ANNOTATIONS = (
    "deployment.kubernetes.io/revision",
    "deprecated.daemonset.template.generation",
    "pv.kubernetes.io/bound-by-controller",
)
KEPT_STATUS = ("phase", "readyReplicas", "numberReady")
"""These show that claims are bound, and that the pods of a workload run."""


NOT_LISTED = {"events", "componentstatuses"}
"""For the second, the API server would connect to ports of other programs."""

DISCOVERY = "application/json;g=apidiscovery.k8s.io;v=v2;as=APIGroupDiscoveryList"


def list_objects(plane: ControlPlane) -> Iterator[Object]:
    """Yields all objects. With its one connection, this is many times faster than `plane.dump`."""
    config = yaml.safe_load(plane.kubeconfig.read_text())
    cluster, token = config["clusters"][0]["cluster"], config["users"][0]["user"]["token"]
    context = ssl.create_default_context(cafile=cluster["certificate-authority"])
    with closing(open_connection(cluster["server"], context)) as connection:

        def get(path: str, accept: str) -> tuple[int, bytes]:
            connection.request("GET", path, headers={"Authorization": f"Bearer {token}", "Accept": accept})
            response = connection.getresponse()
            return response.status, response.read()

        def get_items(path: str, accept: str = "application/json") -> list[Object]:
            # The cache of a new definition refuses lists at first, and discovery can still have a deleted one.
            status, body = repeat_until(lambda: get(path, accept), lambda answer: answer[0] in {200, 404})
            return json.loads(body)["items"] if status == 200 else []

        for root in ("/api", "/apis"):
            for group in get_items(root, DISCOVERY):
                preferred = group["versions"][0]
                version = f"{group['metadata'].get('name', '')}/{preferred['version']}".lstrip("/")
                for resource in preferred.get("resources", []):
                    if "list" in resource["verbs"] and resource["resource"] not in NOT_LISTED:
                        kind = {"apiVersion": version, "kind": resource["responseKind"]["kind"]}
                        yield from (one | kind for one in get_items(f"{root}/{version}/{resource['resource']}"))


def format_name(one: Object) -> str:
    metadata = one["metadata"]
    return f"{one['kind']} {'/'.join(filter(None, [metadata.get('namespace'), metadata['name']]))}"


def is_derived(one: Object) -> bool:
    """Returns whether a controller writes an object from others, with random names or with the addresses of pods."""
    metadata, labels = one["metadata"], one["metadata"].get("labels", {})
    return (
        (one["kind"] in {"Pod", "ReplicaSet", "ControllerRevision"} and "ownerReferences" in metadata)
        or labels.get("endpointslice.kubernetes.io/managed-by", "").endswith("-controller.k8s.io")
        or labels.get("endpoints.kubernetes.io/managed-by") == "endpoint-controller"
    )


def normalize(one: Object, names: dict[str, str]) -> Object:
    """Leaves out what a new object gets from the server. The UID of a live object becomes its name."""
    one = one | {"metadata": {name: value for name, value in one["metadata"].items() if name not in NEW_METADATA}}
    one = json.loads(UID.sub(lambda uid: names.get(uid[0], uid[0]), json.dumps(one)))
    metadata = one["metadata"]
    annotations = metadata.get("annotations", {})
    metadata["annotations"] = {name: text for name, text in annotations.items() if name not in NEW_ANNOTATIONS}
    one["status"] = {name: value for name, value in one.get("status", {}).items() if name in KEPT_STATUS}
    if one["kind"] == "PersistentVolume":
        one["spec"].get("claimRef", {}).pop("resourceVersion", None)
    if one.get("type") == "kubernetes.io/service-account-token":
        one["data"] = sorted(one.get("data", {}))
    return one


def read_state(plane: ControlPlane) -> State:
    objects = list(list_objects(plane))
    names = {one["metadata"]["uid"]: f"the UID of {format_name(one)}" for one in objects}
    return {format_name(one): normalize(one, names) for one in objects if not is_derived(one)}


def read_quiet_state(plane: ControlPlane) -> tuple[int, State]:
    """Returns a revision and its state, once nothing is written while the state is read."""
    revision, state, _ = repeat_until(
        lambda: (plane.read_revision(), read_state(plane), plane.read_revision()), lambda read: read[0] == read[2]
    )
    return revision, state


def compare(old: Any, new: Any, path: str) -> list[str]:
    """Returns a line for each field that differs."""
    if isinstance(old, dict) and isinstance(new, dict):
        return [line for key in sorted(old | new) for line in compare(old.get(key), new.get(key), f"{path}.{key}")]
    return [] if old == new else [f"{path}: {old!r} -> {new!r}"]


def list_differences(old: State, new: State, except_for: Collection[str] = ()) -> list[str]:
    lines = []
    for name in sorted((old | new).keys() - set(except_for)):
        if name in old and name in new:
            lines += compare(old[name], new[name], f"{name} ")
        else:
            lines.append(f"{name} is {'missing' if name in old else 'new'}")
    return lines
