"""Chooses the objects of a span that a request names, and those that come with them."""

from collections.abc import Iterator, Sequence

from dcos_etcd._commands.revert.cases import CLAIMS, NAMESPACES, VOLUMES, Case, name_workload
from dcos_etcd._commands.revert.owners import list_owned_claims
from dcos_etcd.exceptions import InvalidArgumentError, ObjectDecodeError
from dcos_etcd.kubernetes._errors import with_hints
from dcos_etcd.kubernetes._field import Field
from dcos_etcd.kubernetes._manifests.rules import DEFINITIONS
lazy from dcos_etcd._commands.revert.request import Request
lazy from dcos_etcd.kubernetes._store import Store


class Choice:
    def __init__(self, request: Request, store: Store, cases: Sequence[Case]) -> None:
        self._request, self._store, self._cases = request, store, cases
        self._kinds = {kind: self._select(kind) for kind in request.kinds}
        # The cluster before the span lacks a kind that is newer.
        present = {case.resource.name for case in cases}
        kinds = {
            kind: {kind} if kind in present else self._select(kind) for kind in {one[0] for one in request.objects}
        }
        self._objects: dict[tuple[str | None, ...], list[object]] = {}
        for given in request.objects:
            for resource in kinds[given[0]]:
                self._objects.setdefault((resource, *given[1:]), []).append(given)
        self._homes: dict[object, set[str]] = {}
        for case in cases:
            if case.ref.namespace and (names := self._list_names(case)) and self._matches(case):
                for name in names:
                    self._homes.setdefault(name, set()).add(case.ref.namespace)

    def _select(self, kind: str) -> set[str]:
        try:
            return {one.name for one in self._store.select(kind)}
        except InvalidArgumentError as error:
            hint = "the plan without a kind shows the kinds that these revisions have changed"
            raise with_hints(error, hint, f"with --dry-run, {hint}") from None

    def is_named(self, case: Case) -> bool:
        """Return whether the user means this very object. A bare name that fits in several namespaces names none."""
        request = self._request
        has_key = case.key in request.exact_keys or case.key in request.prefixes
        is_clear = any(request.namespaces or len(self._homes.get(name, ())) <= 1 for name in self._list_names(case))
        return has_key or (is_clear and self._matches(case))

    def list_selectors(self, case: Case) -> list[tuple[str, object]]:
        """Return the selectors that fit an object, each as the name of its argument and its value."""
        return [
            ("name", case.ref.name),
            ("namespace", case.home or _find_claim_namespace(case)),
            *(("kind", kind) for kind, resources in self._kinds.items() if case.resource.name in resources),
            *(("object", given) for given in self._find_objects(case)),
        ]

    def _find_objects(self, case: Case) -> list[object]:
        places = ((case.resource.name, namespace, case.ref.name) for namespace in (case.ref.namespace, None))
        return [given for place in places for given in self._objects.get(place, ())]

    def _list_names(self, case: Case) -> list[object]:
        return [*[case.ref.name] * (case.ref.name in self._request.names), *self._find_objects(case)]

    def choose(self) -> Iterator[Case]:
        chosen = {case for case in self._cases if self._matches(case)}
        if self._objects or (self._request.names and self._request.state is not None):
            parents = {(one.resource.name, one.ref.name) for one in chosen if one.is_deleted}
            chosen |= {one for one in self._cases if one.is_deleted and not parents.isdisjoint(_list_parents(one))}
        chosen |= self._find_storage(chosen)
        owners = {(one.ref.namespace, one.resource.kind, one.ref.name) for one in chosen}
        returning = (one for one in chosen if one.old and one.is_deleted and not one.was_terminating)
        needed = {parent for one in returning for parent in _list_parents(one, claims=False)}
        for case in self._cases:
            is_needed = case.is_deleted and (case.resource.name, case.ref.name) in needed
            if case in chosen or is_needed or not owners.isdisjoint(_list_owners(case)):
                yield case

    def _find_storage(self, chosen: set[Case]) -> set[Case]:
        """Return the deleted claims of deleted owners, and their volumes. An owner would start on an empty disk."""
        rest = [case for case in self._cases if case.is_deleted and case not in chosen]
        claims = {(case.ref.namespace, case.ref.name): case for case in rest if case.resource.name == CLAIMS}
        owned = dict(list_owned_claims(self._store, claims, {case.key for case in chosen if case.is_deleted}))
        volumes = set(owned.values())
        return {claims[place] for place in owned} | {
            case for case in rest if case.resource.name == VOLUMES and case.ref.name in volumes
        }

    def _matches(self, case: Case) -> bool:
        request = self._request
        return (
            (not self._kinds or any(case.resource.name in resources for resources in self._kinds.values()))
            and (not (request.names or request.objects) or bool(self._list_names(case)))
            and (not request.namespaces or (case.home or _find_claim_namespace(case)) in request.namespaces)
        )


def _list_parents(case: Case, *, claims: bool = True) -> list[tuple[str, str | None]]:
    namespace = case.ref.namespace or (_find_claim_namespace(case) if claims else None)
    return [(NAMESPACES, namespace), (DEFINITIONS, case.resource.name)]


def _list_owners(case: Case) -> list[tuple[str | None, ...]]:
    """Return the objects whose change can have caused this one."""
    owners = [case.owner, name_workload(*case.owner)] if case.owner else []
    owners += [("Service", case.ref.name or "")] * (case.resource.name == "endpoints")
    return [(namespace, *one) for one in owners for namespace in (case.ref.namespace, None)]


def _find_claim_namespace(case: Case) -> str | None:
    """Return the namespace to which a volume belongs by its claim."""
    try:
        return Field(case.read(case.old))["spec.claimRef.namespace"].text if case.resource.name == VOLUMES else None
    except ObjectDecodeError:
        return None
