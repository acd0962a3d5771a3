"""The work in one namespace between a nightly backup and the return to it."""

from __future__ import annotations

from typing import Any

import dcos_etcd
from support.kubernetes.accidents import manifests as make
from support.kubernetes.control_plane import ControlPlane
from support.kubernetes.control_plane.api import Object
from support.waiting import wait_until

VOLUMES = "/api/v1/persistentvolumes"


def locate(found: Object) -> str:
    """Returns the path of an object in the API."""
    version, metadata = found["apiVersion"], found["metadata"]
    place = f"namespaces/{metadata['namespace']}/" if "namespace" in metadata else ""
    return f"/{'apis' if '/' in version else 'api'}/{version}/{place}{found['kind'].lower()}s/{metadata['name']}"


class Day:
    """A new namespace with the ConfigMap `app`. Each method waits until the controllers have done their part."""

    def __init__(self, plane: ControlPlane, space: str) -> None:
        self.plane, self.api, self.space = plane, plane.api, space
        self.backup = plane.directory / f"{space}.db"
        self.create(make.namespace(space))
        self.settings = self.add_map("app")

    def begin(self) -> None:
        """Takes the backup, and makes a mistake in the ConfigMap."""
        self.plane.backup(self.backup)
        self.patch(self.settings, data={"theme": "bad"})

    def plan(self, **options: Any) -> dcos_etcd.RevertPlan:
        """Plans the return of the namespace, unless `options` choose something else."""
        plane = self.plane
        choice = {} if options.keys() & {"object", "prefix", "exact_key"} else {"namespace": self.space}
        access = {"kubeconfig": plane.kubeconfig, "encryption_config": plane.encryption_config, **plane.etcd.access}
        return dcos_etcd.plan_revert(self.backup, **choice | access | options)

    def create(self, manifest: Object, owner: Object | None = None) -> Object:
        if owner:
            identity = {name: owner["metadata"][name] for name in ("name", "uid")}
            reference = {"apiVersion": owner["apiVersion"], "kind": owner["kind"], "controller": True, **identity}
            manifest["metadata"]["ownerReferences"] = [reference]
        self.api.send("POST", locate(manifest).rpartition("/")[0], manifest)
        wait_until(lambda: make.is_ready(self.plane, manifest))
        return self.read(manifest)

    def read(self, found: Object) -> Object:
        return self.api.get(locate(found))

    def has(self, found: Object) -> bool:
        return self.api.has(locate(found))

    def patch(self, found: Object, **fields: Any) -> None:
        self.api.send("PATCH", locate(found), fields)
        wait_until(lambda: make.is_ready(self.plane, found))

    def delete(self, found: Object) -> None:
        self.api.send("DELETE", locate(found), {"propagationPolicy": "Background"})
        wait_until(lambda: not self.has(found))

    def add_map(self, name: str, owner: Object | None = None) -> Object:
        return self.create(make.config_map(f"{self.space}/{name}"), owner)

    def add_volume(self, name: str, policy: str = "Delete") -> Object:
        volume = make.volume(f"{self.space}-{name}", self.space, policy)
        volume["metadata"]["annotations"] = {"pv.kubernetes.io/provisioned-by": "csi.shop.example"}
        return self.create(volume)

    def add_claim(self, name: str, volume: Object | None = None, owner: Object | None = None) -> Object:
        claim = make.claim(f"{self.space}/{name}", self.space)
        claim["spec"]["volumeName"] = (volume or self.add_volume(name))["metadata"]["name"]
        return self.create(claim, owner)

    def find_volume(self, claim: Object) -> Object:
        return self.api.get(f"{VOLUMES}/{claim['spec']['volumeName']}")

    def rename_claim(self, claim: Object, name: str) -> Object:
        volume = self.find_volume(claim)
        self.patch(volume, spec={"persistentVolumeReclaimPolicy": "Retain"})
        self.delete(claim)
        self.patch(volume, spec={"claimRef": {"name": name, "uid": None, "resourceVersion": None}})
        renamed = self.add_claim(name, volume)
        self.patch(volume, spec={"persistentVolumeReclaimPolicy": volume["spec"]["persistentVolumeReclaimPolicy"]})
        return renamed

    def delete_storage(self, claim: Object) -> None:
        self.delete(claim)
        self.delete(self.find_volume(claim))

    def add_set(self, name: str, when_scaled: str = "Delete") -> Object:
        """Creates a StatefulSet without pods."""
        spec = {
            "volumeClaimTemplates": [{"metadata": {"name": "data"}, "spec": make.claim_spec(self.space)}],
            "persistentVolumeClaimRetentionPolicy": {"whenScaled": when_scaled},
        }
        return self.create(make.workload("StatefulSet", f"{self.space}/{name}", replicas=0, **spec))

    def scale_up(self, stateful_set: Object) -> None:
        count = self.read(stateful_set)["spec"]["replicas"]
        self.add_claim(f"data-{stateful_set['metadata']['name']}-{count}")
        self.patch(stateful_set, spec={"replicas": count + 1})

    def add_pod(self, name: str, owner: Object | None = None, restart: str = "Always") -> Object:
        return self.create(make.manifest("v1", "Pod", f"{self.space}/{name}", spec=_endless_pod(restart)), owner)

    def start_job(self, name: str) -> Object:
        spec = {"ttlSecondsAfterFinished": 0, "template": {"spec": _endless_pod("Never")}}
        return self.create(make.manifest("batch/v1", "Job", f"{self.space}/{name}", spec=spec))

    def finish_job(self, job: Object) -> None:
        """Lets the pod of a Job succeed, and waits until the Job has expired."""
        pods = f"/api/v1/namespaces/{self.space}/pods"
        query = f"{pods}?labelSelector=job-name={job['metadata']['name']}"
        wait_until(lambda: any("nodeName" in pod["spec"] for pod in self.api.get(query)["items"]))
        [pod] = self.api.get(query)["items"]
        self.api.send("PATCH", f"{pods}/{pod['metadata']['name']}/status", {"status": {"phase": "Succeeded"}})
        wait_until(lambda: not self.has(job))

    def list_bindings(self) -> set[tuple[str, str, str]]:
        """Returns the name, the UID and the volume of each bound claim, after the garbage collector has caught up."""
        first = last = self.add_map("probe")
        for depth in range(4):
            last = self.add_map(f"probe-{depth}", last)
        self.delete(first)
        wait_until(lambda: not self.has(last))
        return {
            (claim["metadata"]["name"], claim["metadata"]["uid"], claim["spec"]["volumeName"])
            for claim in self.api.get(f"/api/v1/namespaces/{self.space}/persistentvolumeclaims")["items"]
            if claim["status"]["phase"] == "Bound"
            and "deletionTimestamp" not in claim["metadata"]
            and self.find_volume(claim)["spec"]["claimRef"].get("uid") == claim["metadata"]["uid"]
        }


def _endless_pod(restart: str) -> Object:
    return {"restartPolicy": restart, "containers": [{"name": "app", "image": "registry.example/app:missing"}]}
