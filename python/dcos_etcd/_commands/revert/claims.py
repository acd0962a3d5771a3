"""Keeps the write of one object from deleting a bound claim or its volume, through an owner or a scale-down."""

import re
from collections import defaultdict
from collections.abc import Iterator
from dataclasses import replace
from functools import cache

from dcos_etcd._base.output.formats import list_some
from dcos_etcd._commands.revert.cases import CLAIMS, NAMESPACES, VOLUMES, Case
from dcos_etcd._commands.revert.kubectl import Api, Ref, RefusedError
from dcos_etcd.kubernetes._diff import compare
from dcos_etcd.kubernetes._field import Field
from dcos_etcd.models import RevertStep

_COUNTS = ("replicas", "instances")
"""The fields in which custom resources usually have their number of pods."""


class ClaimGuard:
    """Judges steps by one reading of the live claims. It adds the claims that go with a named object to `doomed`."""

    def __init__(self, api: Api, doomed: set[Ref]) -> None:
        self._api, self._doomed = api, doomed
        self._get, self._bound, self._owned = cache(api.get), cache(self._list_bound), cache(self._index_owners)

    def check(self, case: Case, step: RevertStep, live: Field) -> RevertStep:
        """Return `step`, or the step that leaves its object alone."""
        try:
            victims = self._find_victims(case, step, live)
        except RefusedError as error:
            detail = f"it is unknown whether this deletes a PVC: {error}. To do it anyway, run: {case.widen()}"
            return step if case.is_named else case.step("blocked", detail)
        if not victims:
            return step
        names = sorted(
            f"the PVC {ref.namespace}/{ref.name}" if ref.namespace else f"the volume {ref.name}" for ref in victims
        )
        cause = "deleting it" if step.action == "delete" else "scaling it down"
        danger = f"{cause} can DELETE THE DISK of {list_some(names)}"
        if case.is_named:
            self._doomed.update(victims)
            return replace(step, detail=danger)
        detail = f"it stays as it is, because {danger}. To do it anyway, run: {case.widen()}"
        return case.step("keep" if step.action == "delete" else "conflict", detail, step.fields)

    def _find_victims(self, case: Case, step: RevertStep, live: Field) -> list[Ref]:
        if case.resource.name == "statefulsets.apps" and step.action in ("create", "update"):
            sent = Field(case.undo(live.value) if live else case.read(case.old))
            return list(self._list_surplus(case.ref, live, sent))
        if step.action == "delete" or (step.action == "update" and _shrinks_custom(case, live)):
            return self._owned(case.ref.namespace).get(live["metadata.uid"].text, [])
        return []

    def _list_surplus(self, ref: Ref, live: Field, sent: Field) -> Iterator[Ref]:
        """Yield the claims that a StatefulSet deletes with its surplus pods. A new one adopts orphaned pods."""
        if sent["spec.persistentVolumeClaimRetentionPolicy.whenScaled"].text != "Delete":
            return
        for template in sent["spec.volumeClaimTemplates"].texts("metadata.name"):
            for claim in self._bound(ref.namespace):
                found = re.fullmatch(re.escape(f"{template}-{ref.name}-") + r"(\d+)", claim.name or "")
                if found and (ordinal := int(found[1])) not in _list_ordinals(sent):
                    pod = Ref("v1", "pods", ref.namespace, f"{ref.name}-{ordinal}")
                    if ordinal in _list_ordinals(live) or self._get(pod):
                        yield claim

    def _list_bound(self, namespace: str | None) -> dict[Ref, Field]:
        """Return the bound claims of a namespace. For `None`, return those of all, and the bound volumes."""
        return {
            Ref("v1", plural, found["metadata.namespace"].value, found["metadata.name"].text): found
            for plural in ([CLAIMS] if namespace else [CLAIMS, VOLUMES])
            for found in map(Field, self._api.list(Ref("v1", plural, namespace, None)))
            if (found["spec.volumeName"] or found["spec.claimRef"]) and not _is_ephemeral(found)
        }

    def _index_owners(self, namespace: str | None) -> dict[str, list[Ref]]:
        """Return the claims by the UID of each object whose deletion takes them along."""
        owned = defaultdict(list)
        for claim, live in self._bound(namespace).items():
            pending, seen = [(claim, live)], {claim}
            while pending:
                for ref in set(self._list_parents(*pending.pop())) - seen:
                    seen.add(ref)
                    # An object in a namespace owns nothing outside of it.
                    if namespace in (None, ref.namespace) and (parent := Field(self._get(ref))):
                        owned[parent["metadata.uid"].text].append(claim)
                        pending.append((ref, parent))
        return owned

    def _list_parents(self, ref: Ref, live: Field) -> Iterator[Ref]:
        """Yield the namespace, the CRD and the owners of an object. Their kinds can be newer than the backup."""
        if ref.namespace:
            yield Ref("v1", NAMESPACES, None, ref.namespace)
        if "." in (group := ref.api_version.rpartition("/")[0]):
            yield Ref("apiextensions.k8s.io/v1", "customresourcedefinitions", None, f"{ref.plural}.{group}")
        for owner in live["metadata.ownerReferences"]:
            version = owner["apiVersion"].text
            for served in Field(self._get(Ref(version, "", None, None)))["resources"]:
                if served["kind"].text == owner["kind"].text and "/" not in served["name"].text:
                    namespace = ref.namespace if served["namespaced"] else None
                    yield Ref(version, served["name"].text, namespace, owner["name"].text)


def _list_ordinals(stateful_set: Field) -> range:
    start = stateful_set["spec.ordinals.start"].number
    return range(start, start + stateful_set["spec.replicas"].number)


def _shrinks_custom(case: Case, live: Field) -> bool:
    return case.resource.definition is not None and any(
        change.new_at[-1] in _COUNTS and Field(change.new).number < Field(change.old).number
        for change in compare(live.value, case.undo(live.value), ignore=())
    )


def _is_ephemeral(claim: Field) -> bool:
    """Return whether a claim is the scratch space of a pod, which no plan keeps."""
    pod = claim["metadata.ownerReferences"].find("kind", "Pod")
    return bool(pod["controller"]) and claim["metadata.name"].text.startswith(f"{pod['name'].text}-")
