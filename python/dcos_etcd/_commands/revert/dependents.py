"""Observes whether controllers have recreated the deleted objects that `revert` has left to them.

New pods have other names, and a StatefulSet makes one after the other. So one new object of an owner stands for all.
Kubernetes can also keep what the mistake has caused: a StatefulSet's bad pod, or the backends of a wrong selector.
"""

from collections import defaultdict
from collections.abc import Callable, Collection, Iterable, Iterator
from dataclasses import replace
from functools import cache
from itertools import chain
from typing import TYPE_CHECKING, NamedTuple

from dcos_etcd._base.output.commands import Command
from dcos_etcd._base.output.formats import list_some
from dcos_etcd._commands.revert.cases import NAMESPACES, Case, name_workload
from dcos_etcd._commands.revert.kubectl import Api, Kubectl, Ref, RefusedError
from dcos_etcd.kubernetes._field import Field
from dcos_etcd.models.revert import State

if TYPE_CHECKING:
    ListOwned = Callable[[Ref], dict[str, list[Field]]]
    """Returns the objects of a list by the UIDs of their owners."""

# The owners that always have dependents. A Job or a CronJob has none at times, and a Pod takes its own along.
_OWNERS = {
    "Deployment": ("apps/v1", "deployments"),
    "ReplicaSet": ("apps/v1", "replicasets"),
    "StatefulSet": ("apps/v1", "statefulsets"),
    "DaemonSet": ("apps/v1", "daemonsets"),
    "ReplicationController": ("v1", "replicationcontrollers"),
    "Service": ("v1", "services"),
}
_NAMED = ("serviceaccounts", "configmaps", "endpoints")
"""These come back under their old names."""
_CONTROLLERS = "kube-controller-manager"
_STARTING = ("", "ContainerCreating", "PodInitializing")
"""A container that waits for any other reason has failed."""


class Sight(NamedTuple):
    """The state of a dependent, why it is not back, and whether waiting can help."""

    state: State
    detail: str = ""
    may_come: bool = False


def is_expected(case: Case) -> bool:
    return case.resource.name in _NAMED or (case.owner is not None and case.owner[0] in _OWNERS)


def expect_pods(case: Case) -> Case | None:
    """Return a dependent that stands for the pods which a workload had. They can have gone after the span."""
    if case.resource.kind not in _OWNERS or case.resource.definition is not None or case.old is None:
        return None
    old = Field(case.read(case.old))
    had_pods = (
        old["status.replicas"].value
        or old["status.currentNumberScheduled"].value
        or (case.is_deleted and old["spec.paused"].value)
    )
    ref = Ref("v1", "pods", case.ref.namespace, None)
    return replace(case, ref=ref, owner=(case.resource.kind, case.ref.name or "")) if had_pods else None


def observe(
    api: Api, kubectl: Kubectl, cases: Iterable[Case], rescued: Collection[str | None]
) -> Iterator[tuple[Case, Sight]]:
    """Read the cluster once. `rescued` are the namespaces whose deletion was stopped."""

    @cache
    def read(ref: Ref) -> Field:
        return _unless_dying(Field(api.get(ref)))

    @cache
    def list_owners(folder: Ref) -> set[tuple[str, str]]:
        items = (_unless_dying(Field(one)) for one in api.list(folder))
        return {name_workload(*owner) for item in items for owner in _list_owners(item)}

    def look(case: Case) -> Sight:
        namespace, is_named = case.ref.namespace, case.resource.name in _NAMED
        kind, name = ("Service", case.ref.name or "") if is_named or case.owner is None else case.owner
        if read(case.ref) if is_named else name_workload(kind, name) in list_owners(case.ref._replace(name=None)):
            return Sight("renewed")
        if is_named and case.resource.name != "endpoints":
            is_needed = read(Ref("v1", NAMESPACES, None, namespace))
            return (
                _miss(case, kubectl, "annotate", NAMESPACES, namespace or "", "touched=1")
                if is_needed
                else Sight("left-alone")
            )
        owners = (
            read(Ref(*_OWNERS[one], namespace, its)) for one, its in (name_workload(kind, name), (kind, name)) if its
        )
        return _explain(case, next(filter(None, owners), Field(None)), kubectl, is_rescued=namespace in rescued)

    for case in cases:
        try:
            yield case, look(case)
        except RefusedError as error:
            yield (
                case,
                Sight("not-back", f"the new {case.ref.plural} can't be seen: {error}. Use a login that may read it"),
            )


def find_leftovers(api: Api, kubectl: Kubectl, cases: Iterable[Case]) -> Iterator[tuple[Case, Sight]]:
    """Look once for what the bad versions of objects have caused, and Kubernetes does not remove."""

    @cache
    def list_owned(folder: Ref) -> dict[str, list[Field]]:
        owned = defaultdict(list)
        for found in map(Field, api.list(folder)):
            for uid in found["metadata.ownerReferences"].texts("uid"):
                owned[uid].append(found)
        return owned

    for case in cases:
        find = {"statefulsets.apps": _find_stuck_pods, "services": _find_stale_backends}.get(case.resource.name)
        yield case, find(api, list_owned, kubectl, case) if find and case.old is not None else Sight("renewed")


def _find_stale_backends(api: Api, list_owned: ListOwned, kubectl: Kubectl, case: Case) -> Sight:
    """Look for the backends that a selector has added to a Service that has none again."""
    if Field(case.read(case.old))["spec.selector"] or not Field(case.read(case.new))["spec.selector"]:
        return Sight("renewed")
    _, _, namespace, name = case.ref
    try:
        slices = chain(*list_owned(Ref("discovery.k8s.io/v1", "endpointslices", namespace, None)).values())
        endpoints = Field(api.get(Ref("v1", "endpoints", namespace, name)))
    except RefusedError as error:
        return Sight("not-back", f"its backends can't be seen: {error}. Use a login that may read them")
    stale = [
        f"endpointslice/{found['metadata.name'].text}"
        for found in slices
        if found["endpoints"] and ("Service", name) in _list_owners(found)
    ]
    # Kubernetes would copy these addresses into a new EndpointSlice.
    if endpoints["subsets"] and set(endpoints["metadata.managedFields"].texts("manager")) == {_CONTROLLERS}:
        stale.append(f"endpoints/{name}")
    if not stale:
        return Sight("renewed")
    delete = Command("kubectl", "delete", *stale, f"--namespace={namespace}", *kubectl.flags)
    detail = (
        "its spec is restored, but Kubernetes still sends its traffic to the pods of the removed selector. "
        f"To end that, run: {delete}"
    )
    return Sight("not-back", detail)


def _list_owners(found: Field) -> list[tuple[str, str]]:
    return [(owner["kind"].text, owner["name"].text) for owner in found["metadata.ownerReferences"]]


def _find_stuck_pods(api: Api, list_owned: ListOwned, kubectl: Kubectl, case: Case) -> Sight:
    """Look for the pods of a StatefulSet that have a revision from after its old version, and are not ready.

    Its controller waits until they are ready before it replaces them, which a bad revision never allows.
    """
    try:
        live = Field(api.get(case.ref))
        pods = list_owned(Ref("v1", "pods", case.ref.namespace, None)).get(live["metadata.uid"].text, [])
    except RefusedError:
        return Sight("renewed")  # `observe` reports that the pods can't be seen
    old = Field(case.read(case.old))
    good = {old["status.currentRevision"].text, old["status.updateRevision"].text}
    is_observed = live["status.observedGeneration"].value == live["metadata.generation"].value
    if is_observed:
        good.add(live["status.updateRevision"].text)
    stuck = [
        pod
        for pod in map(_unless_dying, pods)
        if pod and pod["metadata.labels.controller-revision-hash"].text not in good and not pod.has_condition("Ready")
    ]
    if not stuck:
        return Sight("renewed")
    names = sorted(pod["metadata.name"].text for pod in stuck)
    delete = Command("kubectl", "delete", "pod", *names, f"--namespace={case.ref.namespace}", *kubectl.flags)
    detail = (
        f"its spec is restored, but Kubernetes does not replace a pod of the bad revision that is not ready "
        f"({list_some(names)}). To replace it, run: {delete}"
    )
    # With the policy Parallel, the controller replaces them one after the other.
    is_final = is_observed and live["spec.podManagementPolicy"].text != "Parallel" and any(map(_has_failed, stuck))
    return Sight("not-back", detail, may_come=not is_final)


def _has_failed(pod: Field) -> bool:
    containers = (*pod["status.initContainerStatuses"], *pod["status.containerStatuses"])
    return any(container["state.waiting.reason"].text not in _STARTING for container in containers)


def _unless_dying(live: Field) -> Field:
    return Field(None) if live["metadata.deletionTimestamp"] else live


def _explain(case: Case, owner: Field, kubectl: Kubectl, *, is_rescued: bool) -> Sight:
    """Judge a dependent that is missing."""
    kind, target = owner["kind"].text, f"{owner['kind'].text.lower()}/{owner['metadata.name'].text}"
    place = f"--namespace={case.ref.namespace}"
    if kind == "Service" and not owner["spec.selector"]:
        if case.resource.name != "endpoints":
            return Sight("left-alone")
        return Sight(
            "not-back", "its Service has no selector; 'dcos-etcdctl objects --manifests' prints the old addresses"
        )
    wanted = owner[
        "status.desiredNumberScheduled"
        if owner["status.observedGeneration"] and kind == "DaemonSet"
        else "spec.replicas"
    ]
    if not owner or wanted.value == 0:
        return Sight("left-alone")
    if owner["spec.paused"].value:
        resume = Command("kubectl", "rollout", "resume", target, place, *kubectl.flags)
        return Sight("not-back", f"the Deployment is paused, and so creates no pods. To resume it, run: {resume}")
    # While the namespace was terminating, it refused new pods. A controller does not try again after that error.
    verb = (
        ("rollout", "restart") if is_rescued and kind in ("Deployment", "StatefulSet", "DaemonSet") else ("describe",)
    )
    return _miss(case, kubectl, *verb, target, place)


def _miss(case: Case, kubectl: Kubectl, *words: str) -> Sight:
    way = "To see why, run" if words[0] == "describe" else "To make it try again, run"
    detail = f"Kubernetes has created no new {case.ref.plural} yet. {way}: {Command('kubectl', *words, *kubectl.flags)}"
    return Sight("not-back", detail, may_come=True)
