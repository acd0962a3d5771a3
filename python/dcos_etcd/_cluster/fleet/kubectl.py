"""Reaches the members of a StatefulSet through `kubectl`. Each agent is an ephemeral container in the member's pod.

A StatefulSet can't stop one chosen pod. So etcd is stopped by giving its container this program's image, in which no
etcd exists. The pod keeps its address, its node and its volumes.
"""

from __future__ import annotations

import json
import re
import secrets
import time
from collections.abc import Iterator
from functools import cached_property
from typing import Any

from dcos_etcd._base.output.commands import Command
from dcos_etcd._base.output.options import option
from dcos_etcd._cluster.fleet.pod import AGENT_PREFIX, HELD, Pod
from dcos_etcd._cluster.fleet.runtime import ENTRYPOINT, LOG_LINES, Runtime, read_error
from dcos_etcd._cluster.fleet.session import Greeting
from dcos_etcd._machine.discovery.machine import dig, dig_list
from dcos_etcd._machine.hosting import Container, ContainerState
from dcos_etcd.exceptions import InvalidArgumentError, RecoveryError
from dcos_etcd.models import Tls

_PAUSED = "dcos-etcd/operator-paused"
_AGENT_RIGHTS = ("get pods/ephemeralcontainers", "patch pods/ephemeralcontainers", "create pods/exec")
_IMAGE_ERRORS = ("ErrImagePull", "ImagePullBackOff", "InvalidImageName", "ErrImageNeverPull")
_POLL_INTERVAL = 0.3


class Kubectl(Runtime):
    """The pods of `--statefulset`."""

    program = "kubectl"

    def __init__(self, statefulset: str, image: str | None, tls: Tls | None, timeout: float) -> None:
        super().__init__(image, tls, timeout)
        if not re.fullmatch(r"[a-z0-9][a-z0-9-]*/[a-z0-9][a-z0-9.-]*", statefulset):
            raise InvalidArgumentError(
                f"{option('statefulset', statefulset)}: write NAMESPACE/NAME, as in 'kubectl get statefulsets -A'"
            )
        self._statefulset = statefulset
        namespace, self._name = statefulset.split("/")
        self._namespace = f"--namespace={namespace}"
        self._pods: dict[str, Pod] = {}
        self._agents: dict[str, str] = {}
        self._owners: dict[str, dict[str, int]] = {}

    def _choice(self) -> list[str]:
        return ["--statefulset", self._statefulset]

    @cached_property
    def _set(self) -> dict[str, Any]:
        found: dict[str, Any] = self._query("get", "statefulset", self._name, self._namespace, "--output=json")
        return found

    def list_hosts(self) -> list[str]:
        first, count = dig(self._set, "spec", "ordinals", "start") or 0, self._set["spec"]["replicas"]
        if not count:
            scale = Command(self.program, "scale", "statefulset", self._name, self._namespace, "--replicas=N")
            raise RecoveryError(f'{self._statefulset} has no pods; create them with "{scale}". etcd may crash in them')
        if missing := self._check_rights(*_AGENT_RIGHTS):
            raise RecoveryError(missing)
        return [f"{self._name}-{number}" for number in range(first, first + count)]

    def _check_rights(self, *rights: str) -> str | None:
        missing = []
        for right in rights:
            verb, resource, *part = re.split("[ /]", right)
            asked = self._try("auth", "can-i", verb, resource, f"--subresource={''.join(part)}", self._namespace)
            if asked.stdout.startswith(b"no"):
                missing.append(right)
        return f"the user of kubectl may not {', '.join(missing)}; grant this with a Role" if missing else None

    def _get(self, host: str) -> Pod:
        return Pod(self._query("get", "pod", self._namespace, "--output=json", "--", host))

    def command(self, host: str) -> list[str]:
        pod = self._get_started(host)
        user = pod.find_user() or self._owners.get(host, {})
        if (agent := pod.find_agent(self.image, user)) is None:
            agent = f"{AGENT_PREFIX}{secrets.token_hex(6)}"
            patch = {"spec": {"ephemeralContainers": [pod.build_agent(agent, self.image, user)]}}
            if (added := self._try(*self._patch(pod, patch), "--subresource=ephemeralcontainers")).returncode != 0:
                raise RecoveryError(
                    f"the agent can't be added to the pod ({read_error(added)}); this needs kubectl 1.32 or newer, and "
                    "admission policies that allow an ephemeral container"
                )
        self._pods[host], self._agents[host] = self._wait_for_agent(pod, agent), agent
        return [self.program, "exec", "-i", self._namespace, host, f"--container={agent}", "--", *ENTRYPOINT, "agent"]

    def launcher(self, host: str) -> tuple[str, ...]:
        agent = f"--container={self._agents[host]}"
        return (self.program, "exec", "-i", self._namespace, host, agent, "--", *ENTRYPOINT)

    def _get_started(self, host: str) -> Pod:
        if not re.fullmatch(rf"{re.escape(self._name)}-\d+", host):
            raise RecoveryError(f"it is no pod of {self._statefulset}")
        try:
            pod = self._get(host)
        except RecoveryError as error:
            if self._set["spec"].get("podManagementPolicy") == "Parallel":
                raise
            raise RecoveryError(
                f"{error}; with OrderedReady, a pod is created only when those before it are ready. Delete the "
                "StatefulSet with --cascade=orphan, and create it again with podManagementPolicy: Parallel"
            ) from None
        if not dig(pod.document, "spec", "nodeName") or dig(pod.document, "metadata", "deletionTimestamp"):
            describe = Command(self.program, "describe", "pod", host, self._namespace)
            raise RecoveryError(f'the pod has no node, or is being deleted; see "{describe}"')
        return pod

    def _wait_for_agent(self, pod: Pod, agent: str) -> Pod:
        deadline = time.monotonic() + self.timeout
        while "running" not in (state := pod.find_status(agent).get("state", {})):
            details = state.get("waiting") or state.get("terminated") or {}
            reason = ": ".join(filter(None, (details.get("reason"), details.get("message")))) or "its node is silent"
            if details.get("reason") in _IMAGE_ERRORS:
                raise RecoveryError(
                    f"the image {self.image} can't be pulled ({reason}); push it to a registry that the nodes reach, "
                    f"and name it with {option('image')}"
                )
            if "terminated" in state or details.get("reason", "").endswith("Error") or time.monotonic() > deadline:
                raise RecoveryError(f"the agent has not started ({reason}); {self.advise(pod.name, None, '')}")
            time.sleep(_POLL_INTERVAL)
            pod = self._get(pod.name)
        return pod

    def accept(self, host: str, greeting: Greeting) -> bool:
        """If only etcd's image has its user, a first agent without rights finds the owner of the data."""
        super().accept(host, greeting)
        pod = self._pods[host]
        if pod.find_user() or host in self._owners or greeting.hosted is None:
            return True
        self._owners[host] = dict(zip(("runAsUser", "runAsGroup"), greeting.hosted.owner, strict=True))
        return pod.find_agent(self.image, self._owners[host]) == self._agents[host]

    def _describe(self, host: str) -> Container:
        pod = self._pods[host]
        etcd = pod.etcd
        literals = (variable for variable in dig_list(etcd, "env") if "valueFrom" not in variable)
        return Container(
            kind="statefulset",
            label=f"the pod {host}",
            image=pod.held_image or etcd["image"],
            words=(*dig_list(etcd, "command"), *dig_list(etcd, "args")),
            variables=tuple(f"{variable['name']}={variable.get('value', '')}" for variable in literals),
            directory=etcd.get("workingDir") or "/",
            mounts=tuple(mount for _, mount in pod.list_mounts()),
            shares_network=True,
            # Without a hold, the kubelet starts etcd by itself.
            start=str(Command(self.program, *self._release(pod))) if pod.held_image else "",
            stop=str(Command(self.program, *self._hold(pod))),
            log=str(Command(self.program, *self._logs(pod))),
            obstacles=(*self._obstacles, *pod.check_hook()),
            mark=self._agents[host],
            pod_key=f"/pods/{pod.document['metadata']['namespace']}/{host}",
        )

    @cached_property
    def _obstacles(self) -> tuple[str, ...]:
        return (*filter(None, [self._check_rights("patch pods")]), *self._check_operator())

    def _check_operator(self) -> Iterator[str]:
        owners = dig_list(self._set, "metadata", "ownerReferences")
        if owners and dig(self._set, "metadata", "annotations", _PAUSED) != "true":
            annotate = Command(self.program, "annotate", "statefulset", self._name, self._namespace, f"{_PAUSED}=true")
            yield (
                f"{self._statefulset} belongs to the {owners[0]['kind']} {owners[0]['name']}, whose operator may "
                f'replace a member that stops; pause the operator, and confirm this with "{annotate}"'
            )

    def _get_same(self, host: str) -> Pod:
        """A new pod starts etcd at once, whatever was done to the old one."""
        pod = self._get(host)
        if pod.uid != self._pods[host].uid:
            raise RecoveryError(f"the pod {host} was recreated during this command")
        return pod

    def _read_state(self, host: str) -> ContainerState:
        return self._get_same(host).read_state(self._agents[host])

    def _read_log(self, host: str) -> str:
        return self._try(*self._logs(self._pods[host]), f"--tail={LOG_LINES}").stdout.decode(errors="replace")

    def _stop(self, host: str) -> None:
        pod = self._get_same(host)
        if pod.held_image in (None, pod.etcd["image"]):
            self._run(*self._hold(pod))

    def _start(self, host: str) -> None:
        pod = self._get_same(host)
        if pod.held_image:
            self._run(*self._release(pod))

    def _logs(self, pod: Pod) -> list[str]:
        return ["logs", self._namespace, pod.name, f"--container={pod.etcd['name']}"]

    def _hold(self, pod: Pod) -> list[str]:
        return self._swap_image(pod, self.image, pod.held_image or pod.etcd["image"])

    def _release(self, pod: Pod) -> list[str]:
        return self._swap_image(pod, pod.held_image or pod.etcd["image"], None)

    def _swap_image(self, pod: Pod, image: str, held: str | None) -> list[str]:
        """One request changes both, so etcd's image is never lost. The uid makes it fail on a recreated pod."""
        metadata = {"uid": pod.uid, "annotations": {HELD: held}}
        return self._patch(
            pod, {"metadata": metadata, "spec": {"containers": [{"name": pod.etcd["name"], "image": image}]}}
        )

    def _patch(self, pod: Pod, patch: dict[str, Any]) -> list[str]:
        return ["patch", "pod", pod.name, self._namespace, "--patch", json.dumps(patch)]
