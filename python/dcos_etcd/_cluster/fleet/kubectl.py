"""Reaches the members of a StatefulSet through `kubectl`. Each agent is an ephemeral container in the member's pod.

A StatefulSet can't stop one chosen pod. So etcd is stopped by giving its container this program's image, in which no
etcd exists. The pod keeps its address, its node and its volumes.
"""

import json
import re
import secrets
from collections.abc import Callable, Iterator
from contextlib import suppress
from functools import cached_property, partial
from itertools import takewhile
from typing import Any, NoReturn

from dcos_etcd._base import clock
from dcos_etcd._base.output.commands import Command, flag
from dcos_etcd._base.output.options import option
from dcos_etcd._calls.waiting import pause
from dcos_etcd._cluster.fleet.pod import AGENT_PREFIX, HELD, Pod
from dcos_etcd._cluster.fleet.runtime import ENTRYPOINT, LOG_LINES, Runtime, read_error, report_wait
from dcos_etcd._cluster.fleet.session import Greeting
from dcos_etcd._cluster.fleet.wire import ChannelLostError
from dcos_etcd._machine.discovery.machine import dig, dig_list
from dcos_etcd._machine.hosting import Container, ContainerState
from dcos_etcd.exceptions import InvalidArgumentError, RecoveryError
from dcos_etcd.models import Tls
from dcos_etcd.models.problem import Problem

_PAUSED = "dcos-etcd/operator-paused"
_AGENT_RIGHTS = ("get pods/ephemeralcontainers", "patch pods/ephemeralcontainers", "create pods/exec")
_IMAGE_ERRORS = ("ErrImagePull", "ImagePullBackOff", "InvalidImageName", "ErrImageNeverPull")
_POLL_INTERVAL = 0.3
_PATIENCE = 8.0
"""The seconds for which a pod or an agent may take to start without a message."""
_FIRST_BACK_OFF = 15.0
"""A little more than the seconds for which the kubelet delays the second restart of a container."""
_NODE_SILENCE = 40.0
"""The seconds after which a kubelet that has not reported a new container counts as down."""


class Kubectl(Runtime):
    """The pods of `--statefulset`."""

    program = "kubectl"

    def __init__(
        self,
        statefulset: str,
        image: str | None,
        tls: Tls | None,
        timeout: float,
        *,
        context: str | None = None,
        kubeconfig: str | None = None,
    ) -> None:
        super().__init__(image, tls, timeout)
        if not re.fullmatch(r"[a-z0-9][a-z0-9-]*/[a-z0-9][a-z0-9.-]*", statefulset):
            raise InvalidArgumentError(
                f"{option('statefulset', statefulset)}: write NAMESPACE/NAME, as in 'kubectl get statefulsets -A'"
            )
        if context == "":
            raise InvalidArgumentError(f"{option('context')} is empty; for the current context, leave it out")
        self._statefulset = statefulset
        namespace, self._name = statefulset.split("/")
        self._context = context
        scope = {"namespace": namespace, "context": context, "kubeconfig": kubeconfig}
        self._scope = [f"--{name}={value}" for name, value in scope.items() if value]
        self._pods: dict[str, Pod] = {}
        self._agents: dict[str, str] = {}
        self._owners: dict[str, dict[str, int]] = {}

    def _choice(self) -> list[str]:
        return ["--statefulset", self._statefulset, *(flag("--context", self._context) if self._context else ())]

    @cached_property
    def _set(self) -> dict[str, Any]:
        found: dict[str, Any] = self._query("get", "statefulset", self._name, *self._scope, "--output=json")
        return found

    @property
    def _names(self) -> list[str]:
        first, count = dig(self._set, "spec", "ordinals", "start") or 0, self._set["spec"]["replicas"]
        return [f"{self._name}-{number}" for number in range(first, first + count)]

    @property
    def _is_ordered(self) -> bool:
        return bool(self._set["spec"].get("podManagementPolicy") != "Parallel")

    def list_hosts(self) -> list[str]:
        if not self._names:
            scale = Command(self.program, "scale", "statefulset", self._name, *self._scope, "--replicas=N")
            raise RecoveryError(f'{self._statefulset} has no pods; create them with "{scale}". etcd may crash in them')
        if missing := self._check_rights(*_AGENT_RIGHTS):
            raise RecoveryError(missing)
        return self._names

    def _check_rights(self, *rights: str) -> str | None:
        missing = []
        for right in rights:
            verb, resource, *part = re.split("[ /]", right)
            asked = self._try("auth", "can-i", verb, resource, f"--subresource={''.join(part)}", *self._scope)
            if asked.stdout.startswith(b"no"):
                missing.append(right)
        return f"the user of kubectl may not {', '.join(missing)}; grant this with a Role" if missing else None

    def _get(self, host: str) -> Pod:
        return Pod(self._query("get", "pod", *self._scope, "--output=json", "--", host))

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
        return [self.program, "exec", "-i", *self._scope, host, f"--container={agent}", "--", *ENTRYPOINT, "agent"]

    def launcher(self, host: str) -> tuple[str, ...]:
        agent = f"--container={self._agents[host]}"
        return (self.program, "exec", "-i", *self._scope, host, agent, "--", *ENTRYPOINT)

    def _reach_files(self, host: str, line: str) -> str:
        pod, name = self._pods[host], f"repair-{secrets.token_hex(3)}"
        patch = self._patch(pod, {"spec": {"ephemeralContainers": [pod.build_helper(name, self.image, line)]}})
        status = f'{{.status.ephemeralContainerStatuses[?(@.name=="{name}")].state.terminated.exitCode}}'
        wait = Command(self.program, "wait", f"pod/{host}", *self._scope, f"--for=jsonpath={status}=0", "--timeout=2m")
        return f"{Command(self.program, *patch, '--subresource=ephemeralcontainers')} && {wait}"

    def _enter(self, host: str, *flags: str) -> tuple[str, ...]:
        return (self.program, "exec", *flags, *self._scope, host, f"--container={self._pods[host].etcd['name']}", "--")

    def _list_risks(self, host: str) -> Iterator[Problem]:
        return self._pods[host].list_risks()

    def _watch(self, host: str, is_done: Callable[[Pod], object], seconds: float) -> Pod | None:
        """Return the pod as soon as it exists and meets a condition, or `None` after these seconds."""
        deadline = clock.monotonic() + seconds
        while True:
            text = self._run("get", "pod", *self._scope, "--ignore-not-found", "--output=json", "--", host)
            if text.strip() and is_done(pod := Pod(json.loads(text))):
                return pod
            if clock.monotonic() > deadline:
                return None
            pause(_POLL_INTERVAL)

    def _quote_event(self, pod: Pod) -> str:
        """Return the last warning about a pod or else its last event, or the command that shows them."""
        with suppress(RecoveryError):  # the right to list events is optional
            selector = f"--field-selector=involvedObject.uid={pod.uid}"
            if events := dig_list(self._query("get", "events", *self._scope, selector, "--output=json"), "items"):
                last = max(events, key=lambda event: (event.get("type") == "Warning", event.get("lastTimestamp") or ""))
                return f"{last.get('reason')}: {last.get('message')}"
        return f'see "{Command(self.program, "describe", "pod", pod.name, *self._scope)}"'

    def _get_started(self, host: str) -> Pod:
        if not re.fullmatch(rf"{re.escape(self._name)}-\d+", host):
            raise RecoveryError(f"it is no pod of {self._statefulset}")
        try:
            pod = self._get(host)
        except RecoveryError as error:
            if not self._is_ordered:
                raise
            raise RecoveryError(
                f"{error}; with OrderedReady, a pod is created only when those before it are ready. Delete the "
                "StatefulSet with --cascade=orphan, and create it again with podManagementPolicy: Parallel"
            ) from None
        if dig(pod.document, "metadata", "deletionTimestamp"):
            raise RecoveryError("the pod is being deleted")
        if started := pod if pod.has_started else self._watch(host, lambda now: now.has_started, _PATIENCE):
            return started
        raise RecoveryError(f"the pod has not started; {self._quote_event(pod)}")

    def _wait_for_agent(self, pod: Pod, agent: str) -> Pod:
        runs = partial(self._check_agent, agent)
        if ready := pod if runs(pod) else self._watch(pod.name, runs, _PATIENCE):
            return ready
        report_wait(pod.name, "checking", f"waiting for the node of {pod.name} to pull and start {self.image}")
        if not self._watch(pod.name, lambda now: now.find_status(agent), min(_NODE_SILENCE, self.timeout)):
            raise RecoveryError(f"the node of the pod is silent; {self._quote_event(pod)}")
        if ready := self._watch(pod.name, runs, self.timeout):
            return ready
        raise RecoveryError(f"the agent has not started within {self.timeout:g} s; {self._quote_event(pod)}")

    def _check_agent(self, agent: str, pod: Pod) -> bool:
        """Return whether the agent runs, and raise `RecoveryError` if it never will."""
        state = pod.find_status(agent).get("state", {})
        details = state.get("waiting") or state.get("terminated") or {}
        reason = ": ".join(filter(None, (details.get("reason"), details.get("message"))))
        if details.get("reason") in _IMAGE_ERRORS:
            raise RecoveryError(
                f"the image {self.image} can't be pulled ({reason}); push it to a registry that the nodes reach, and "
                f"name it with {option('image')}"
            )
        if "terminated" in state or details.get("reason", "").endswith("Error"):
            raise RecoveryError(f"the agent has not started ({reason}); {self.advise(pod.name, None, '')}")
        return "running" in state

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
            obstacles=(*self._obstacles, *pod.list_obstacles()),
            mark=self._agents[host],
            pod_key=f"/pods/{pod.document['metadata']['namespace']}/{host}",
        )

    @cached_property
    def _obstacles(self) -> tuple[str, ...]:
        return (*filter(None, [self._check_rights("patch pods")]), *self._check_operator())

    def _check_operator(self) -> Iterator[str]:
        owners = dig_list(self._set, "metadata", "ownerReferences")
        if owners and dig(self._set, "metadata", "annotations", _PAUSED) != "true":
            annotate = Command(self.program, "annotate", "statefulset", self._name, *self._scope, f"{_PAUSED}=true")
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
            if not self._watch(
                host, lambda now: now.read_state(self._agents[host]).name == "inactive", _FIRST_BACK_OFF
            ):
                wait = (
                    f"the kubelet has not confirmed the stop of {host}; after many restarts, that can take five minutes"
                )
                report_wait(host, "stopping", wait)

    def _start(self, host: str) -> None:
        pod = self._get_same(host)
        if pod.held_image:
            self._run(*self._release(pod))
            if not self._watch(host, lambda now: now.has_run_since(pod, self._agents[host]), _FIRST_BACK_OFF):
                self._end_back_off(pod)

    def _end_back_off(self, pod: Pod) -> None:
        """Recreate a pod, because the kubelet remembers the crashes of etcd's image for as long as the pod exists."""
        wait = f"the kubelet delays the start of {pod.name} by up to five minutes, because of its earlier crashes"
        revision = dig(pod.document, "metadata", "labels", "controller-revision-hash")
        if revision != dig(self._set, "status", "updateRevision"):
            reason = "it would get the changed settings of the StatefulSet"
            report_wait(pod.name, "starting", f"{wait}. The pod is not recreated, because {reason}")
            return
        if not self._would_return(pod):
            plan = "With OrderedReady, the pod is recreated as soon as the pods before it are ready"
            report_wait(pod.name, "starting", f"{wait}. {plan}")
            if not self._stays_delayed(pod, until=partial(self._would_return, pod)):
                return
            wait = f"the pods before {pod.name} are ready"
        delete = ("delete", "pod", pod.name, *self._scope, "--now", "--wait=false")
        if (deleted := self._try(*delete)).returncode == 0:
            report_wait(pod.name, "starting", f"{wait}, so the pod is recreated")
            self._await_successor(pod)
        fix = f'To end the wait, run "{Command(self.program, *delete)}"'
        report_wait(pod.name, "starting", f"{wait}, and the pod can't be deleted ({read_error(deleted)}). {fix}")
        self._stays_delayed(pod, until=lambda: False)

    def _would_return(self, pod: Pod) -> bool:
        """With OrderedReady, a deleted pod waits for those before it, which may need its vote to become ready."""
        before = takewhile(lambda name: name != pod.name, self._names if self._is_ordered else [])
        return all(self._watch(name, lambda other: other.is_ready, 0) for name in before)

    def _stays_delayed(self, pod: Pod, *, until: Callable[[], bool]) -> bool:
        """Wait for the start of a released pod. Return true if the condition is met before it, and in time."""
        agent = self._agents[pod.name]
        now = self._watch(
            pod.name, lambda now: now.uid != pod.uid or now.has_run_since(pod, agent) or until(), self.timeout
        )
        if now and now.uid != pod.uid:
            self._await_successor(pod)
        return now is not None and not now.has_run_since(pod, agent)

    def _await_successor(self, old: Pod) -> NoReturn:
        """The agent ends with its pod. The caller starts a new one, and repeats its step."""
        self._watch(old.name, lambda now: now.uid != old.uid and now.has_started, self.timeout)
        raise ChannelLostError("its pod was recreated")

    def _logs(self, pod: Pod) -> list[str]:
        return ["logs", *self._scope, pod.name, f"--container={pod.etcd['name']}"]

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
        return ["patch", "pod", pod.name, *self._scope, "--patch", json.dumps(patch)]
