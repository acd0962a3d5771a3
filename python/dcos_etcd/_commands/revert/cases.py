"""The Kubernetes objects of a span, as the data has them. No request is sent here."""

from __future__ import annotations

from dataclasses import dataclass, replace
from typing import TYPE_CHECKING, Any

from dcos_etcd._base.output.options import option, switch
from dcos_etcd._commands.read import SnapshotAtRevision
from dcos_etcd._commands.revert import fields
from dcos_etcd._commands.revert.kubectl import Ref
from dcos_etcd.exceptions import InvalidArgumentError, NoKubernetesDataError, ObjectDecodeError
from dcos_etcd.kubernetes._errors import list_some, with_hints
from dcos_etcd.kubernetes._field import Field
from dcos_etcd.kubernetes._managers import is_rollback
from dcos_etcd.kubernetes._manifests import advice, rules
from dcos_etcd.kubernetes._resources import Resource, from_definition
from dcos_etcd.kubernetes._store import Store
from dcos_etcd.models import RevertStep

if TYPE_CHECKING:
    from collections.abc import Callable

    from dcos_etcd import _core
    from dcos_etcd._commands.revert.request import Request
    from dcos_etcd.kubernetes._resources import Object
    from dcos_etcd.models.revert import Action

Version = tuple[bytes, int]
"""A stored value and its revision. It takes a tenth of the memory of the decoded object."""

NAMESPACES, CLAIMS, VOLUMES = "namespaces", "persistentvolumeclaims", "persistentvolumes"
KEPT_POLICY = "its policy stays Retain, because the old one could delete its disk"


@dataclass(frozen=True, slots=True, eq=False)
class Case:
    """An object that the span has created, changed or deleted.

    Attributes:
        revision: The revision at which it had its `old` version.
        old: `None` if it was created.
        new: `None` if it was deleted.
        is_recreated: True if it was created again after its deletion.
    """

    key: bytes
    resource: Resource
    ref: Ref
    revision: int
    old: Version | None
    new: Version | None
    is_recreated: bool
    decoder: _core.KubernetesDecoder

    def read(self, version: Version | None) -> Object:
        """Decode `old` or `new`. A missing version is empty."""
        return {} if version is None else self.decoder.decode(self.key, *version).to_dict()

    def step(self, action: Action, detail: str = "", changes: tuple[str, ...] = ()) -> RevertStep:
        _, _, namespace, name = self.ref
        resource = self.resource.name
        return RevertStep(
            key=self.key,
            action=action,
            resource=resource,
            namespace=namespace,
            name=name,
            detail=detail,
            fields=changes,
        )

    @property
    def home(self) -> str | None:
        """The namespace that it is, or is in."""
        return self.ref.name if self.resource.name == NAMESPACES else self.ref.namespace

    @property
    def is_default_account(self) -> bool:
        return (self.resource.name, self.ref.name) == ("serviceaccounts", "default")


class Casebook:
    """The chosen objects of a span.

    Attributes:
        store: The cluster before the span.
        cases: The objects that must be compared with the live cluster.
        settled: The steps of the others.
        namespaces: Those of all objects of the span, also if they are not chosen.
    """

    def __init__(self, span: _core.Span, request: Request, open_at: Callable[[int], _core.SnapshotReader]) -> None:
        self._request, properties = request, span.properties()
        try:
            start = properties["start"]
            self.store = Store(SnapshotAtRevision(open_at(start), start), request.decoder, request.etcd_prefix)
        except NoKubernetesDataError:
            start = properties["last"]
            self.store = Store(SnapshotAtRevision(open_at(start), start), request.decoder, request.etcd_prefix)
        self._resources = {(one.group, one.plural): one for one in self.store.resources()}
        self._kinds = None if request.kind is None else self._select(request.kind)
        self.cases: list[Case] = []
        self.settled: list[RevertStep] = []
        self.namespaces: set[str] = set()
        parents: list[Case] = []
        needed: set[tuple[str, str | None]] = set()
        for found in filter(None, map(span.object, range(properties["objects"]))):
            if (case := self._build(found)) is None:
                continue
            self.namespaces.update(filter(None, [case.home]))
            if self._is_chosen(case):
                self._add(case, found["reason"])
                if case.old and not case.new:
                    needed |= {(NAMESPACES, case.ref.namespace), (rules.DEFINITIONS, case.resource.name)}
            elif case.resource.name in (NAMESPACES, rules.DEFINITIONS) and not case.new:
                parents.append(case)
        # A chosen object brings its deleted namespace and CRD.
        for case in parents:
            if (case.resource.name, case.ref.name) in needed:
                self._add(case, None)

    def _select(self, kind: str) -> set[str]:
        try:
            return {one.name for one in self.store.select(kind)}
        except InvalidArgumentError as error:
            hint = "the plan without a kind shows the kinds that these revisions have changed"
            raise with_hints(error, hint, f"with --dry-run, {hint}") from None

    def _build(self, found: dict[str, Any]) -> Case | None:
        parts, key = found["parts"], found["key"]
        if not self.store.has_root(parts["root"]):
            return None
        group, plural, namespace = parts["group"], parts["resource"], parts["namespace"]
        resource = self._resources.get((group, plural)) or Resource(
            group=group, version="", kind="", plural=plural, namespaced=bool(namespace), prefix=b"", definition={}
        )
        ref = Ref(resource.api_version, plural, namespace, parts["name"])
        old, new, decoder = found["before"], found["after"], self.store.decoder
        return Case(key, resource, ref, found["revision"], old, new, found["is_recreated"], decoder)

    def _is_chosen(self, case: Case) -> bool:
        names, namespaces = self._request.names, self._request.namespaces
        return (
            (self._kinds is None or case.resource.name in self._kinds)
            and (not names or case.ref.name in names)
            and (not namespaces or (case.home or _find_claim_namespace(case)) in namespaces)
        )

    def _add(self, case: Case, reason: str | None) -> None:
        if reason and not case.is_default_account:
            return self.settled.append(case.step("skip", reason))
        try:
            versions = [
                case.decoder.decode(case.key, *one, managed_fields=False) for one in (case.old, case.new) if one
            ]
        except ObjectDecodeError as error:
            return self.settled.append(case.step("blocked", error.message))
        case = replace(case, ref=case.ref._replace(api_version=versions[0].api_version))
        if case.resource.name == "secrets" and case.new and _is_unfinished_release(Field(case.read(case.old))):
            case = replace(case, old=None)  # the span begins inside of the upgrade that has created it
        if case.old and (unknown := versions[0].unknown):
            detail = f"this version of dcos-etcd can't decode {list_some(unknown)}; use a newer one"
            self.settled.append(case.step("blocked", detail))
        elif case.old and case.new and (step := self._settle_change(case)):
            self.settled.append(step)
        elif reason and not (case.old and (case.new or advice.find_settings(Field(case.read(case.old))))):
            self.settled.append(case.step("skip", reason))
        else:
            self.cases.append(case)
        return None

    def _settle_change(self, case: Case) -> RevertStep | None:
        """Return the step of a changed object that needs no write."""
        old, new = case.read(case.old), case.read(case.new)
        if fields.uid(old) != fields.uid(new):
            return None
        if not fields.find_changes(case.resource, old, new):
            if fields.keeps_disk(old, new):
                return case.step("keep", KEPT_POLICY)
            return case.step("skip", "only controllers have changed it")
        if advice.is_release(Field(new)) and not self._request.delete_created:
            return case.step("keep", f"Helm keeps its newest revision; {switch('delete_created')} takes that back too")
        # A span of time moves on, and can then have only the writes of an earlier revert.
        if self._request.is_by_time and is_rollback(old, new):
            return case.step(
                "conflict", f"it was already taken back; to undo that, choose it with {option('revisions')}"
            )
        return None

    def find_definition(self, name: str) -> Case | None:
        """Return a CRD of the data, as if the span had deleted it."""
        resource = self.store.resource(rules.DEFINITIONS)
        entry = self.store.snapshot.get(self.store.key(resource, None, name))
        if entry is None or from_definition(b"", self.store.decode(entry).to_dict()) is None:
            return None
        ref, old = Ref(resource.api_version, resource.plural, None, name), (entry.value, entry.mod_revision)
        return Case(entry.key, resource, ref, self.store.revision, old, None, False, self.store.decoder)

    def locate(self, owner: Field, namespace: str | None) -> Ref | None:
        """Return the address of an item of `ownerReferences`, or `None` if its kind is unknown."""
        api_version, kind = owner["apiVersion"].text, owner["kind"].text
        group = api_version.rpartition("/")[0]
        for one in self._resources.values():
            if (one.group, one.kind) == (group, kind):
                return Ref(api_version, one.plural, namespace if one.namespaced else None, owner["name"].text)
        return None


def _is_unfinished_release(secret: Field) -> bool:
    return advice.is_release(secret) and secret["metadata.labels.status"].text.startswith("pending-")


def _find_claim_namespace(case: Case) -> str | None:
    """Return the namespace to which a volume belongs by its claim."""
    try:
        return Field(case.read(case.old))["spec.claimRef.namespace"].text if case.resource.name == VOLUMES else None
    except ObjectDecodeError:
        return None
