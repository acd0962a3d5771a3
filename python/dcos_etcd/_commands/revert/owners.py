"""Finds the claims that the garbage collector deletes with an owner of the stored cluster."""

from collections.abc import Iterable, Iterator

from dcos_etcd._commands.revert.cases import CLAIMS
from dcos_etcd.kubernetes._manifests import advice
lazy from dcos_etcd.kubernetes._store import Store

Place = tuple[str | None, str | None]
"""A namespace and a name."""


def list_owned_claims(store: Store, claims: Iterable[Place], owners: set[bytes]) -> Iterator[tuple[Place, str]]:
    """Yield each claim that has a direct or indirect owner among these keys, with the name of its volume."""
    # The claim of a pod is scratch space, or was given up by a scale-down.
    resources = {(found.group, found.kind): found for found in store.resources() if found.name != "pods"}
    for namespace, name in claims if owners else ():
        claim = advice.read(store, CLAIMS, namespace, name or "")
        pending, seen = list(claim["metadata.ownerReferences"]), set()
        while pending:
            owner = pending.pop()
            if resource := resources.get((owner["apiVersion"].text.rpartition("/")[0], owner["kind"].text)):
                place = (namespace if resource.namespaced else None, owner["name"].text)
                if (key := store.key(resource, *place)) not in seen:
                    seen.add(key)
                    pending += advice.read(store, resource.name, *place)["metadata.ownerReferences"]
        if seen & owners:
            yield (namespace, name), claim["spec.volumeName"].text
