"""Stands in for the scheduler and the kubelet of one node."""

from __future__ import annotations

import itertools
import threading
from contextlib import suppress
from datetime import UTC, datetime
from http.client import HTTPException

from support.kubernetes.control_plane.api import Api, Object

NAME = "worker-1"


def now() -> str:
    return f"{datetime.now(UTC):%Y-%m-%dT%H:%M:%SZ}"


class Node:
    """Reports each pod as running, or as succeeded if its `restartPolicy` is `Never`.

    A pod whose image has the tag `missing` stays pending, and one with the tag `failing` fails.

    The node has no address, so the API server can't try to reach a kubelet.
    """

    def __init__(self, api: Api) -> None:
        self._api = api
        self._addresses = (f"192.0.2.{number}" for number in itertools.cycle(range(1, 255)))
        self._stopping = threading.Event()
        self._thread = threading.Thread(target=self._run, name=NAME, daemon=True)

    def start(self) -> None:
        status = {
            "capacity": {"cpu": "8", "memory": "32Gi", "pods": "250"},
            "conditions": [{"type": "Ready", "status": "True", "reason": "KubeletReady", "lastTransitionTime": now()}],
            "nodeInfo": {"kubeletVersion": self._api.get("/version")["gitVersion"], "operatingSystem": "linux"},
        }
        metadata = {"name": NAME, "labels": {"kubernetes.io/hostname": NAME}}
        self._api.send("POST", "/api/v1/nodes", {"metadata": metadata, "status": status})
        self._thread.start()

    def stop(self) -> None:
        self._stopping.set()
        if self._thread.is_alive():
            self._thread.join()

    def _run(self) -> None:
        # Each new watch begins with all pods, so a request that has failed is repeated.
        while not self._stopping.wait(0.05):
            with suppress(OSError, HTTPException, ValueError):
                for pod in self._api.watch("/api/v1/pods", seconds=3):
                    with suppress(OSError):
                        self._advance(pod)

    def _advance(self, pod: Object) -> None:
        metadata = pod["metadata"]
        path = "/api/v1/namespaces/{namespace}/pods/{name}".format_map(metadata)
        identity = {"uid": metadata["uid"]}
        if "deletionTimestamp" in metadata:
            self._api.send("DELETE", path, {"gracePeriodSeconds": 0, "preconditions": identity})
        elif "nodeName" not in pod["spec"]:
            binding = {"metadata": {"name": metadata["name"], **identity}, "target": {"kind": "Node", "name": NAME}}
            self._api.send("POST", f"{path}/binding", binding)
        elif pod["status"]["phase"] == "Pending":
            unchanged = {"resourceVersion": metadata["resourceVersion"]}
            self._api.send("PATCH", f"{path}/status", {"metadata": unchanged, "status": self._make_status(pod["spec"])})

    def _make_status(self, spec: Object) -> Object:
        if any(container["image"].endswith(":missing") for container in spec["containers"]):
            waiting = {"ready": False, "state": {"waiting": {"reason": "ImagePullBackOff"}}}
            statuses = [{"name": one["name"], "image": one["image"], **waiting} for one in spec["containers"]]
            return {"phase": "Pending", "containerStatuses": statuses}
        if any(container["image"].endswith(":failing") for container in spec["containers"]):
            return {"phase": "Failed"}
        runs = spec["restartPolicy"] != "Never"
        state = {"running": {"startedAt": now()}} if runs else {"terminated": {"exitCode": 0, "reason": "Completed"}}
        return {
            "phase": "Running" if runs else "Succeeded",
            "podIP": next(self._addresses),
            "startTime": now(),
            "conditions": [
                {"type": condition, "status": str(is_true), "lastTransitionTime": now()}
                for condition, is_true in (("PodScheduled", True), ("Ready", runs))
            ],
            "containerStatuses": [
                {"name": one["name"], "image": one["image"], "ready": runs, "started": runs, "state": state}
                for one in spec["containers"]
            ],
        }
