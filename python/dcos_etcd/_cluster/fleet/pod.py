"""Reads the pod of a member, and builds the ephemeral container for its agent. Does no I/O."""

import posixpath
import re
from collections.abc import Iterator
from typing import Any

from dcos_etcd._base.model import model
from dcos_etcd._cluster.fleet.runtime import ENTRYPOINT, describe_untested
from dcos_etcd._machine.discovery.machine import dig, dig_list
from dcos_etcd._machine.hosting import ContainerState, Mount
from dcos_etcd.exceptions import RecoveryError
from dcos_etcd.models._problems import make_risk
from dcos_etcd.models.problem import Problem

HELD = "dcos-etcd/image"
"""The annotation with etcd's own image, while another image keeps it stopped."""
AGENT_PREFIX = "dcos-etcd-"
_CLIENT_PORT = 2379
_PASSING = ("emptyDir", "ephemeral")
"""The volumes that end with their pod."""
_HARMLESS_HOOK = re.compile(r"((/bin/)?(ba)?sh -c )?(/bin/)?sleep \d+s?")


@model(kw_only=False)
class Pod:
    """The JSON of a pod."""

    document: dict[str, Any]

    @property
    def name(self) -> str:
        return str(self.document["metadata"]["name"])

    @property
    def uid(self) -> str:
        return str(self.document["metadata"]["uid"])

    @property
    def held_image(self) -> str | None:
        image: str | None = dig(self.document, "metadata", "annotations", HELD)
        return image

    @property
    def etcd(self) -> dict[str, Any]:
        containers: list[dict[str, Any]] = self.document["spec"]["containers"]
        named = [container for container in containers if container["name"] == "etcd"]
        listening = [
            container
            for container in containers
            if any(port["containerPort"] == _CLIENT_PORT for port in dig_list(container, "ports"))
        ]
        if len(found := named or listening or containers) > 1:
            raise RecoveryError(
                f"it is unclear which container runs etcd; name it etcd, or give it port {_CLIENT_PORT}"
            )
        return found[0]

    @property
    def _conditions(self) -> dict[str, str]:
        return {found["type"]: found["status"] for found in dig_list(self.document, "status", "conditions")}

    @property
    def is_ready(self) -> bool:
        is_ending = self.held_image or dig(self.document, "metadata", "deletionTimestamp")
        return self._conditions.get("Ready") == "True" and not is_ending

    @property
    def _is_status_current(self) -> bool:
        """True if the kubelet has seen the last change of the pod. It says so since Kubernetes 1.34."""
        observed = dig(self.document, "status", "observedGeneration")
        return observed is not None and observed == dig(self.document, "metadata", "generation")

    @property
    def has_started(self) -> bool:
        """False until the kubelet has mounted the volumes and set up the network. No agent can run before."""
        has_run = bool(self.find_status(self.etcd["name"]).get("containerID"))
        if (is_ready := self._conditions.get("PodReadyToStartContainers")) is None:  # before Kubernetes 1.29
            return has_run or bool(dig(self.document, "status", "podIP"))
        return is_ready == "True"

    @property
    def engine(self) -> str:
        """The container runtime of its node, such as `containerd`."""
        statuses = (
            self.find_status(self.etcd["name"]),
            *dig_list(self.document, "status", "ephemeralContainerStatuses"),
        )
        return next((status["containerID"].partition(":")[0] for status in statuses if status.get("containerID")), "")

    def has_run_since(self, held: Pod, agent: str) -> bool:
        """Return whether the kubelet has started etcd's own image after the pod was `held`."""
        now, before = (pod.find_status(self.etcd["name"]) for pod in (self, held))
        is_etcd = now.get("image") != self.find_status(agent).get("image")
        return is_etcd and now.get("containerID") != before.get("containerID")

    def find_status(self, name: str) -> dict[str, Any]:
        lists = (dig_list(self.document, "status", key) for key in ("containerStatuses", "ephemeralContainerStatuses"))
        return next((status for statuses in lists for status in statuses if status["name"] == name), {})

    def find_user(self) -> dict[str, int]:
        """Return the security context for etcd's user. It is empty if only the image has the user."""
        for holder in (self.etcd, self.document["spec"]):
            if (user := dig(holder, "securityContext", "runAsUser")) is not None:
                return {"runAsUser": user}
        # While the member is held, the status has the user of the other image.
        actual = None if self.held_image else dig(self.find_status(self.etcd["name"]), "user", "linux")
        return {"runAsUser": actual["uid"], "runAsGroup": actual["gid"]} if actual else {}

    def list_mounts(self) -> Iterator[tuple[dict[str, Any], Mount]]:
        """Yield etcd's volumes without the API token: how the agent mounts each, and where it then sees etcd's path."""
        volumes = {volume["name"]: volume for volume in dig_list(self.document, "spec", "volumes")}
        for number, mount in enumerate(dig_list(self.etcd, "volumeMounts")):
            volume, path = volumes[mount["name"]], posixpath.normpath(mount["mountPath"])
            has_token = any("serviceAccountToken" in source for source in dig_list(volume, "projected", "sources"))
            if has_token or path.endswith("/kubernetes.io/serviceaccount") or mount.get("subPathExpr"):
                continue
            # An ephemeral container can't mount a subPath.
            top = f"/mnt/volume-{number}" if mount.get("subPath") else path
            own = {"name": mount["name"], "mountPath": top} | ({"readOnly": True} if mount.get("readOnly") else {})
            seen_at = posixpath.normpath(posixpath.join(top, mount.get("subPath", "")))
            yield own, Mount(path=path, seen_at=seen_at, is_lasting=volume.keys().isdisjoint(_PASSING))

    def build_agent(self, name: str, image: str, user: dict[str, int]) -> dict[str, Any]:
        """The kubelet resolves the references to Secrets. Literal values, which can be passwords, are not repeated."""
        references = [variable for variable in dig_list(self.etcd, "env") if "valueFrom" in variable]
        return {
            "name": name,
            "image": image,
            "command": [*ENTRYPOINT, "agent", "--wait"],
            "workingDir": "/",
            "env": [variable for variable in references if "resourceFieldRef" not in variable["valueFrom"]],
            "envFrom": dig_list(self.etcd, "envFrom"),
            "volumeMounts": [mount for mount, _ in self.list_mounts()],
            "securityContext": user | (self.etcd.get("securityContext") or {}),
        }

    def build_helper(self, name: str, image: str, line: str) -> dict[str, Any]:
        """Return an ephemeral container that runs a line of shell as root, with the paths of the agent."""
        return {
            "name": name,
            "image": image,
            "command": ["sh", "-c", line.replace("$", "$$")],  # the kubelet would expand $(NAME)
            "volumeMounts": [mount for mount, _ in self.list_mounts()],
            "securityContext": {"runAsUser": 0, "runAsNonRoot": False},
        }

    def find_agent(self, image: str, user: dict[str, int]) -> str | None:
        """Return the newest agent container that has not ended. None can be removed, so each is used again."""
        for container in reversed(dig_list(self.document, "spec", "ephemeralContainers")):
            is_ours = container["name"].startswith(AGENT_PREFIX) and container["image"] == image
            has_user = not user or dig(container, "securityContext", "runAsUser") == user["runAsUser"]
            if is_ours and has_user and not dig(self.find_status(container["name"]), "state", "terminated"):
                return str(container["name"])
        return None

    def read_state(self, agent: str) -> ContainerState:
        status = self.find_status(self.etcd["name"])
        phase, details = next(iter((status.get("state") or {"waiting": {}}).items()))
        is_running = phase == "running"
        if self.held_image in (None, self.etcd["image"]):
            text = f"{phase} ({details['reason']})" if "reason" in details else phase
            return ContainerState(
                name="active",
                text=text,
                is_running=is_running,
                started_at=details.get("startedAt") or "",
                restarts=status.get("restartCount", 0),
            )
        # Until the kubelet has seen the other image, it may start etcd once more. After earlier holds, that image has
        # a back-off of its own, and appears in the status only minutes later.
        images = (self.etcd["image"], self.find_status(agent).get("image"))
        has_other_image = status.get("image") in images or self.etcd["image"] in details.get("message", "")
        if has_other_image or (self._is_status_current and not is_running):
            return ContainerState(name="inactive", text="held stopped by another image")
        return ContainerState(name="active", text="stopping", is_running=is_running)

    def list_obstacles(self) -> Iterator[str]:
        # CRI-O creates no container for a program that the image lacks, so the status would keep etcd's image.
        if self.engine == "cri-o" and self.etcd.get("command"):
            yield (
                "on CRI-O, the stop of a container with a 'command' can't be confirmed; scale the StatefulSet to zero, "
                "and run 'restore' on each volume, as with deploy/volume-etcd.yaml"
            )

    def list_risks(self) -> Iterator[Problem]:
        if self.engine != "containerd":
            yield describe_untested(self.engine or "an unknown engine")
        # What a script in the image does is unknown, so only a pause counts as harmless.
        hook = dig(self.etcd, "lifecycle", "preStop")
        if hook and "sleep" not in hook and not _HARMLESS_HOOK.fullmatch(" ".join(dig_list(hook, "exec", "command"))):
            yield make_risk(
                "stop-hook",
                "etcd's container has a preStop hook. While the cluster has a quorum, the hook may remove each "
                "member that is stopped. The old data keeps its keys, but may not start again, so an undo can fail",
            )
