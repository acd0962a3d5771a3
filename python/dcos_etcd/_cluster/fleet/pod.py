"""Reads the pod of a member, and builds the ephemeral container for its agent. Does no I/O."""

from __future__ import annotations

import posixpath
import re
from collections.abc import Iterator
from dataclasses import dataclass
from typing import Any

from dcos_etcd._cluster.fleet.runtime import ENTRYPOINT
from dcos_etcd._machine.discovery.machine import dig, dig_list
from dcos_etcd._machine.hosting import ContainerState, Mount
from dcos_etcd.exceptions import RecoveryError

HELD = "dcos-etcd/image"
"""The annotation with etcd's own image, while another image keeps it stopped."""
AGENT_PREFIX = "dcos-etcd-"
_CLIENT_PORT = 2379
_PASSING = ("emptyDir", "ephemeral")
"""The volumes that end with their pod."""
_HARMLESS_HOOK = re.compile(r"((/bin/)?(ba)?sh -c )?(/bin/)?sleep \d+s?")


@dataclass(frozen=True, slots=True)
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
        # Until the kubelet reports the other image, it may start etcd once more.
        images = (self.etcd["image"], self.find_status(agent).get("image"))
        is_confirmed = status.get("image") in images or self.etcd["image"] in details.get("message", "")
        if is_confirmed:
            return ContainerState(name="inactive", text="held stopped by another image")
        return ContainerState(name="active", text="stopping", is_running=is_running)

    def check_hook(self) -> Iterator[str]:
        """What a script in the image does is unknown, so only a pause counts as harmless."""
        hook = dig(self.etcd, "lifecycle", "preStop")
        if hook and "sleep" not in hook and not _HARMLESS_HOOK.fullmatch(" ".join(dig_list(hook, "exec", "command"))):
            yield (
                f"the pod {self.name} has a preStop hook, which may remove the member when etcd stops; remove the hook "
                "(in Bitnami's chart: removeMemberOnContainerTermination=false)"
            )
