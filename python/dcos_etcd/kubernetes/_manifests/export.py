"""Collects the manifests of a namespace, or of some kinds or objects."""

from collections import defaultdict
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import suppress
from functools import cache
from typing import Literal

from dcos_etcd import _core
from dcos_etcd._base.notes import get_notes
from dcos_etcd._base.output.formats import escape_bytes, escape_line, list_some
from dcos_etcd.exceptions import (
    IncompleteManifestsError,
    InvalidArgumentError,
    ObjectDecodeError,
    ObjectNotFoundError,
)
from dcos_etcd.kubernetes._errors import deletion_hint, with_hints
from dcos_etcd.kubernetes._field import Field
from dcos_etcd.kubernetes._manifests import advice, namespaces, rules
from dcos_etcd.kubernetes._manifests.result import Advice, Manifests, Omission
from dcos_etcd.kubernetes._resources import Object, Resource
from dcos_etcd.kubernetes._selectors import parse_labels
from dcos_etcd.kubernetes._warnings import warn
lazy from dcos_etcd.kubernetes._store import Store
lazy from dcos_etcd.models import Entry

# Each of these is followed by the objects to which it applies.
_ORPHANS = "These objects lose their owner, so they are no longer deleted with it"
_DELETED = "These objects were being deleted, and are created again"
_TOKENS = "These Secrets get new tokens, and the old tokens stay invalid"
_RESTARTED = "These Jobs had not finished, and start from the beginning"
_APPLIED = (
    "kubectl create takes over the fields of these objects, so a server-side apply that changes one needs "
    "--force-conflicts, also in helm upgrade and helm rollback"
)
_ASSUMED_CRDS = "These CRDs have no manifest, and must exist"
_ADDED_CRDS = "If kubectl does not know their new kinds yet, run it again. These CRDs come first"


def export(
    store: Store,
    targets: Sequence[tuple[Resource, str | None]] | None,
    *,
    namespace: str | None,
    selector: str | None,
    allow_incomplete: bool,
    with_crds: bool | Literal["missing"],
) -> Manifests:
    """Return the manifests of resources, each with a name or `None` for all its objects.

    Without `targets`, they are those of the whole namespace. `Cluster.manifests` describes the other arguments.
    """
    collector = _Collector(store, selector, allow_incomplete=allow_incomplete)
    if targets is None:
        if namespace is None:
            error = InvalidArgumentError("manifests need a namespace or a kind")
            raise with_hints(error, "pass namespace=", "add -n NAMESPACE, or KIND [NAME]")
        collector.check_namespace(namespace)
        collector.add_all(store.resource("namespaces"), [store.find(store.resource("ns"), None, namespace)])
        collector.check_definitions(store.resources())
    for resource, name in targets or [(one, None) for one in store.select(None, namespace)]:
        if name is not None:
            collector.add(resource, _find_named(store, resource, namespace, name), is_named=True)
            continue
        if namespace is not None and resource.namespaced:
            collector.check_namespace(namespace)
        collector.add_all(resource, store.entries(resource, namespace))
    collector.add_definitions(_find_missing(store) if with_crds == "missing" else lambda _: bool(with_crds))
    manifests = collector.finish(advice.for_namespace(store, namespace) if namespace and not targets else ())
    if not manifests:
        raise _nothing_found(manifests, store.revision)
    return manifests


def _find_missing(store: Store) -> Callable[[str], bool]:
    """Return a test for the CRDs that the newest data lacks. That data is the best guess for the cluster."""
    definitions = store.resource(rules.DEFINITIONS)
    read_newest = cache(lambda: store.snapshot._newest_keys(definitions.prefix))

    def is_missing(name: str) -> bool:
        # `kubectl create` would fail for a CRD that still exists.
        newest = read_newest()
        return newest is not None and store.key(definitions, None, name) not in newest

    return is_missing


def _find_named(store: Store, resource: Resource, namespace: str | None, name: str) -> Entry:
    try:
        return store.find(resource, namespace, name)
    except ObjectNotFoundError as error:
        key = resource.prefix if resource.namespaced and namespace is None else store.key(resource, namespace, name)
        prefix, start = escape_bytes(key), "if it was deleted, this shows when"
        raise with_hints(
            error,
            f"{start}: dcos_etcd.log(path, deleted=True, prefix={prefix!r})",
            deletion_hint(key),
        ) from None


def _nothing_found(manifests: Manifests, revision: int) -> ObjectNotFoundError:
    if not manifests.left_out:
        return ObjectNotFoundError(f"no such objects exist at revision {revision}")
    reasons = "; ".join(dict.fromkeys(one.reason for one in manifests.left_out))
    hint = "an object that you name is not left out"
    return with_hints(ObjectNotFoundError(escape_line(f"all these objects are left out: {reasons}")), hint, hint)


class _Collector:
    """Sorts objects into manifests and omissions, and gathers the advice."""

    def __init__(self, store: Store, selector: str | None, *, allow_incomplete: bool) -> None:
        self._store = store
        self._is_selected = parse_labels(selector) if selector else None
        self._allow_incomplete = allow_incomplete
        self._checked: set[str] = set()
        self._objects: defaultdict[Resource, dict[bytes, Object]] = defaultdict(dict)
        self._left_out: list[Omission] = []
        self._remarks: defaultdict[str, list[str]] = defaultdict(list)
        self._advice: list[Advice] = []

    def check_namespace(self, name: str) -> None:
        if name in self._checked:
            return
        self._checked.add(name)
        if error := namespaces.check(self._store, name):
            if not self._allow_incomplete:
                raise error
            warn(error.message)

    def check_definitions(self, resources: Iterable[Resource]) -> None:
        for one in resources:
            if one.namespaced and (began := Field(one.definition)["metadata.deletionTimestamp"]):
                warn(f"the CRD {one.name} was being deleted since {began.text}, so its objects may be missing")

    def add_all(self, resource: Resource, entries: Iterable[Entry]) -> None:
        for entry in entries:
            if resource.plural == "events" and resource.group in ("", "events.k8s.io"):
                if self._is_selected is None:
                    self._omit(resource, entry, "about the old objects")
                continue
            namespace = self._store.split_key(resource, entry.key)[0]
            if namespace is not None:
                # Without a namespace in the arguments, an object whose namespace is gone must not hide all others.
                with suppress(ObjectNotFoundError):
                    self.check_namespace(namespace)
            self.add(resource, entry, is_named=False)

    def add(self, resource: Resource, entry: Entry, *, is_named: bool) -> None:
        try:
            found = self._store.decode(entry)
        except ObjectDecodeError as error:
            if not self._allow_incomplete:
                raise _add_hint(error) from None
            warn(f"some {resource.name} can't be read, and are left out")
            self._omit(resource, entry, "damaged" if error.reason in ("damaged", "not-kubernetes") else "not decrypted")
            return
        content = found.to_dict()
        if not is_named and self._is_selected and not self._is_selected(content):
            return
        stored, label = Field(content), f"{resource.name}/{found.name}"
        reason = self._find_reason(resource, found)
        if reason and not is_named:
            self._omit(resource, entry, reason)
            if resource.name == "serviceaccounts":
                self._advice += advice.for_default_account(stored)
            return
        if found.unknown:
            self._report_unknown(label, found.unknown)
            if content.keys() <= {"apiVersion", "kind", "metadata"}:
                self._omit(resource, entry, "not decoded")
                return
        if reason:
            self._remarks[f"A whole namespace would not include these objects ({reason})"].append(label)
        elif resource.name == "jobs.batch":
            self._remarks[_RESTARTED].append(found.name)
        self._advise(resource, stored, label)
        rules.clean(resource, content)
        rules.drop_last_applied(content)
        self._objects[resource][entry.key] = content

    def _find_reason(self, resource: Resource, found: _core.KubernetesObject) -> str | None:
        if resource.name == "endpoints":
            return "managed by a Service" if advice.has_selector(self._store, found.namespace, found.name) else None
        return found.find_omission(resource.name, is_custom=resource.definition is not None)

    def _omit(self, resource: Resource, entry: Entry, reason: str) -> None:
        namespace, name = self._store.split_key(resource, entry.key)
        self._left_out.append(Omission(resource=resource.name, namespace=namespace, name=name, reason=reason))

    def _report_unknown(self, label: str, unknown: Iterable[str]) -> None:
        message = f"{label} would be incomplete, because this version can't decode {list_some(sorted(set(unknown)))}"
        if not self._allow_incomplete:
            raise with_hints(
                IncompleteManifestsError(escape_line(message), revision=None),
                "use a newer version of dcos-etcd, or accept the loss with allow_incomplete=True",
                "use a newer version of dcos-etcd, or accept the loss with --allow-incomplete",
            )
        warn(message)

    def _advise(self, resource: Resource, stored: Field, label: str) -> None:
        if owners := stored["metadata.ownerReferences"]:
            names = " and ".join(f"{owner['kind'].text} {owner['name'].text}" for owner in owners)
            self._remarks[_ORPHANS].append(f"{label} ({names})")
        if stored["metadata.deletionTimestamp"]:
            self._remarks[_DELETED].append(label)
        if any(one["operation"].text == "Apply" and not one["subresource"] for one in stored["metadata.managedFields"]):
            self._remarks[_APPLIED].append(label)
        if rules.is_token(resource, stored):
            self._remarks[_TOKENS].append(stored["metadata.name"].text)
        if resource.name == "secrets":
            self._advice += advice.for_secret(stored)
        if resource.name == "persistentvolumeclaims":
            self._advice += advice.for_claim(self._store, stored)

    def add_definitions(self, is_wanted: Callable[[str], bool]) -> None:
        definitions = self._store.resource(rules.DEFINITIONS)
        for name in [one.name for one in self._objects if one.definition is not None]:
            entry = self._store.find(definitions, None, name)
            if entry.key not in self._objects[definitions] and is_wanted(name):
                self.add(definitions, entry, is_named=True)
            self._remarks[_ADDED_CRDS if entry.key in self._objects[definitions] else _ASSUMED_CRDS].append(name)

    def finish(self, more_advice: Iterable[Advice]) -> Manifests:
        remarks = [Advice(f"{text}: {list_some(names)}.") for text, names in self._remarks.items()]
        # The commands come last, where the user sees them.
        return Manifests(self._in_order(), self._left_out, [*remarks, *more_advice, *self._advice])

    def _in_order(self) -> Iterator[Object]:
        for resource in sorted(self._objects, key=rules.rank):
            yield from self._objects[resource].values()


def _add_hint(error: ObjectDecodeError) -> ObjectDecodeError:
    """Add the way to continue without an unreadable object to the hints of its error."""
    notes = [note.removeprefix("hint: ") for note in get_notes(error)]
    return with_hints(
        error,
        "; ".join([*notes, "allow_incomplete=True leaves such objects out"]),
        "; ".join(filter(None, [error._shell_hint, "--allow-incomplete leaves such objects out"])),
    )
