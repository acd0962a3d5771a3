"""Finds the stored objects of one cluster. `Cluster` and its helpers read them through this class."""

from collections.abc import Iterable, Iterator
from datetime import UTC, datetime
from functools import cached_property
from time import time

from dcos_etcd import _core
from dcos_etcd._base.output.formats import escape_bytes, escape_line, format_count, list_some
from dcos_etcd._base.output.printable import ReportTable
from dcos_etcd._calls.arguments import Key, encode_key
from dcos_etcd.exceptions import InvalidArgumentError, ObjectDecodeError, ObjectNotFoundError
from dcos_etcd.kubernetes import _layout, _resources
from dcos_etcd.kubernetes._errors import with_hints
from dcos_etcd.kubernetes._keys import Keys
from dcos_etcd.kubernetes._resources import Resource
from dcos_etcd.kubernetes._warnings import warn
from dcos_etcd.models import Entry

# The number of entries that one cursor reads. Its later batches would have 64 MiB, of which three copies exist at once.
_PAGE_ENTRIES = 4096
_NEW_EVENTS = [(name, "events.k8s.io") for name in ("events", "event", "ev")]


class Store:
    """The resources and the entries of the cluster in a snapshot.

    Attributes:
        time: The moment from which ages count, or `None` if it is not known.
    """

    def __init__(self, snapshot: Keys, decoder: _core.KubernetesDecoder, etcd_prefix: Key | None) -> None:
        self.snapshot, self.revision = snapshot, snapshot.revision
        self._warned: set[str] = set()
        self._clusters = _layout.find_roots(snapshot, decoder)
        self._roots = _layout.choose_roots(self._clusters, etcd_prefix, snapshot.revision)
        self._root = self._roots[0]
        self._built_in = _resources.built_in(self._root)
        services = self.resource("apiservices")
        self.decoder = decoder.for_cluster(
            [self.split_key(services, key)[1] for key in snapshot._keys(services.prefix)]
        )
        self.etcd_prefix = escape_bytes(self._root or b"/")
        self.time = None if snapshot._at is None else datetime.fromtimestamp(min(snapshot._at, time()), UTC)

    def has_root(self, root: str) -> bool:
        return root.encode() in self._roots

    def resources(self) -> list[Resource]:
        return [*self._built_in, *self._custom[0]]

    def resource(self, name: str) -> Resource:
        if _resources.split_name(name)[::2] in _NEW_EVENTS:
            warn("Events are not converted to events.k8s.io; they are stored in the core group")
            name = "events"
        # Built-in kinds win, as in kubectl. So most names need no CRD to be read.
        found = _resources.match(name, self._built_in, exact_group=True)[:1] or _resources.match(name, self.resources())
        if not found:
            raise self._unknown_kind(name)
        first, version = found[0], _resources.split_name(name)[1]
        if others := [one.name for one in found if one.prefix != first.prefix]:
            warn(f"{name} is read as {first.name}, but could also mean {list_some(others)}")
        if version not in (None, first.version) and not first.group.startswith(f"{version}."):
            warn(f"{first.name} are not converted to {version}; each object has the version in which it is stored")
        return first

    @cached_property
    def _custom(self) -> tuple[list[Resource], list[bytes]]:
        """The resources that are not built in, and the keys below the cluster's prefix that belong to no resource."""
        defined: list[Resource] = []
        failures: list[str] = []
        for entry in self.entries(self.resource("customresourcedefinitions"), None):
            try:
                definition = self.decode(entry).to_dict(managed_fields=False)
                defined += filter(None, [_resources.from_definition(self._root, definition)])
            except ObjectDecodeError as error:
                failures.append(error.message)
        if failures:
            count = format_count(len(failures), "CRD")
            warn(f"the short names, categories and columns of {count} are not known: {failures[0]}")
        nested = [root + b"/" for root, *_ in self._clusters if root.startswith(self._root + b"/")]
        explained = [*nested, *(one.prefix for one in (*self._built_in, *defined))]
        others, strays = _layout.discover(self.snapshot, self.decoder, self._roots, explained)
        return sorted([*defined, *others], key=lambda one: (one.group, one.plural)), strays

    def select(self, kinds: str | None, namespace: str | None = None) -> list[Resource]:
        """Return the resources that `deploy,svc` or `all` names. `None` names all that `namespace` can contain."""
        if kinds is None:
            if strays := self._custom[1]:
                keys = list_some([escape_bytes(key) for key in strays])
                warn(f"these keys are left out, because their values are no Kubernetes objects: {keys}")
            found = [one for one in self.resources() if one.namespaced or namespace is None]
        else:
            found = [one for name in kinds.split(",") for one in self._category(name) or [self.resource(name)]]
        return [*{one.prefix: one for one in found}.values()]

    def _category(self, name: str) -> list[Resource]:
        if _resources.match(name, self._built_in):
            return []
        return [one for one in self.resources() if name.lower() in one.categories]

    def _unknown_kind(self, name: str) -> InvalidArgumentError:
        if self._category(name):
            return InvalidArgumentError(f'"{escape_line(name)}" stands for several kinds, but one kind is needed here')
        close = _resources.close_names(name, self.resources())
        guess = f"; did you mean {' or '.join(close)}?" if close else ""
        message = f'the cluster has no kind "{name}" at revision {self.revision}{guess}'
        return with_hints(
            InvalidArgumentError(escape_line(message)),
            "cluster.resources() lists the kinds; the kind of a deleted CRD exists only at an earlier point in time",
            "leave out KIND to list the kinds; "
            "the kind of a deleted CRD exists only at an earlier point in time (--at)",
        )

    def prefix(self, resource: Resource, namespace: str | None) -> bytes:
        """Return the beginning of the keys of a resource in one namespace, or in all."""
        if namespace is None or not resource.namespaced:
            return resource.prefix
        if not namespace or "/" in namespace:
            raise InvalidArgumentError(f'"{escape_line(namespace)}" is not the name of a namespace')
        return resource.prefix + encode_key("namespace", namespace) + b"/"

    def key(self, resource: Resource, namespace: str | None, name: str) -> bytes:
        """Return the key of an object. `namespace` is needed if the resource has namespaces, and ignored otherwise."""
        return self.prefix(resource, namespace) + encode_key("name", name)

    @staticmethod
    def split_key(resource: Resource, key: bytes) -> tuple[str | None, str]:
        """Return the namespace and the name in a key."""
        rest = key[len(resource.prefix) :].decode(errors="backslashreplace")
        namespace, slash, name = rest.partition("/")
        return (namespace, name) if resource.namespaced and slash else (None, rest)

    def entries(
        self, resource: Resource, namespace: str | None, after: bytes | None = None, batch: int = _PAGE_ENTRIES
    ) -> Iterator[Entry]:
        """Yield the stored objects of a resource in one namespace, or in all, sorted by key."""
        start = self.prefix(resource, namespace)
        end = start[:-1] + b"0"  # the character after the slash
        if after is not None:
            start = after + b"\0"
        while True:
            entry = None
            for entry in self.snapshot.range(start=start, end=end, limit=min(batch, _PAGE_ENTRIES)):
                yield entry
            if entry is None:
                return
            start = entry.key + b"\0"

    def groups(self, resources: Iterable[Resource], namespace: str | None) -> list[tuple[Resource, Iterable[Entry]]]:
        """Return the resources of which objects exist, each with an iterator over these."""
        counts = {one: self.snapshot._count(self.prefix(one, namespace)) for one in resources}
        self.snapshot._expect_reads(sum(counts.values()))
        return [(one, self.entries(one, namespace)) for one, count in counts.items() if count]

    def decode(self, entry: Entry, *, managed_fields: bool = True) -> _core.KubernetesObject:
        """Decode an object, and warn once about each version that API servers would refuse."""
        found = self.decoder.decode(entry.key, entry.value, entry.mod_revision, managed_fields=managed_fields)
        if (warning := found.version_warning) and warning not in self._warned:
            self._warned.add(warning)
            warn(warning)
        return found

    def namespaces(self, resource: Resource, name: str | None = None) -> list[str]:
        """Return the namespaces that have an object of a resource, or one with this name."""
        end = b"" if name is None else b"/" + encode_key("name", name)
        keys = (key for key in self.snapshot._keys(resource.prefix) if key.endswith(end))
        found = {self.split_key(resource, key) for key in keys}
        return sorted({namespace for namespace, other in found if namespace and name in (None, other)})

    def find(self, resource: Resource, namespace: str | None, name: str) -> Entry:
        """Return the entry of an object. Without `namespace`, it is searched in all namespaces."""
        what = f'{resource.name} "{name}"'
        is_searched = resource.namespaced and namespace is None
        if not is_searched and (entry := self.snapshot.get(self.key(resource, namespace, name))):
            return entry
        others = self.namespaces(resource, name)
        if is_searched and len(others) == 1:
            return self.snapshot[self.key(resource, others[0], name)]
        if is_searched and others:
            error = InvalidArgumentError(escape_line(f"{what} exists in several namespaces: {list_some(others)}"))
            raise with_hints(error, "choose one with namespace=", "choose one with -n, or print all with -A")
        place = " in any namespace" if is_searched else f" in namespace {namespace}" if resource.namespaced else ""
        elsewhere = f"; it exists in: {list_some(others)}" if others else ""
        raise ObjectNotFoundError(escape_line(f"{what} not found{place} at revision {self.revision}{elsewhere}"))

    def counts(self) -> list[tuple[Resource, int]]:
        """Return the kinds of which objects exist, with their numbers."""
        return [(one, count) for one in self.select(None) if (count := self.snapshot._count(one.prefix))]

    def overview(self) -> ReportTable:
        """Return `counts` as a table."""
        rows = [
            (one.name, ",".join(one.short_names), one.kind or None, one.namespaced, count)
            for one, count in self.counts()
        ]
        columns = ("NAME", "SHORTNAMES", "KIND", "NAMESPACED", "OBJECTS")
        return ReportTable("", columns, rows, right_aligned=["OBJECTS"])
