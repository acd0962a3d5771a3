"""The Kubernetes objects in a snapshot at one revision."""

from __future__ import annotations

import builtins
from collections import Counter
from datetime import datetime, timezone
from functools import cached_property
from time import time
from typing import TYPE_CHECKING, Final

from dcos_etcd import _core
from dcos_etcd._base.output import html
from dcos_etcd._base.output.formats import escape_bytes, escape_line, format_count
from dcos_etcd._base.output.printable import PrintableReport, ReportTable
from dcos_etcd._calls.arguments import encode_key
from dcos_etcd.exceptions import InvalidArgumentError, ObjectDecodeError, ObjectNotFoundError
from dcos_etcd.kubernetes import _history, _layout, _resources, _server
from dcos_etcd.kubernetes._errors import list_some, with_hints
from dcos_etcd.kubernetes._manifests.export import export
from dcos_etcd.kubernetes._selectors import parse_labels
from dcos_etcd.kubernetes._tables import ObjectList
from dcos_etcd.kubernetes._warnings import warn, warn_unknown

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator
    from contextlib import AbstractContextManager

    from dcos_etcd._calls.arguments import Key, ProgressArgument, StrPath
    from dcos_etcd._calls.moments import Time
    from dcos_etcd.kubernetes._changes import ObjectHistory
    from dcos_etcd.kubernetes._manifests.result import Manifests
    from dcos_etcd.kubernetes._resources import Object, Resource
    from dcos_etcd.kubernetes._server import Server
    from dcos_etcd.models import Entry
    from dcos_etcd.reader import SnapshotAtRevision

# The number of entries that one cursor reads. Its later batches would have 64 MiB, of which three copies exist at once.
_PAGE_ENTRIES = 4096
_NEW_EVENTS = [(name, "events.k8s.io") for name in ("events", "event", "ev")]


class Cluster:
    """The Kubernetes objects in a snapshot at one revision. It can be used until the snapshot is closed.

    A kind is named as in kubectl: `deploy`, `deployment`, `Deployments`, `deployments.apps` and `deployments.v1.apps`
    are the same. Objects are returned as they are stored, so a custom resource has its stored version.
    """

    def __init__(
        self, snapshot: SnapshotAtRevision, encryption_config: StrPath | None = None, etcd_prefix: Key | None = None
    ) -> None:
        """Use `Snapshot.kubernetes` instead."""
        self._snapshot = snapshot
        self._decoder = _core.KubernetesDecoder(encryption_config)
        self._roots = _layout.find_roots(snapshot, self._decoder)
        self._root = _layout.choose_root(self._roots, etcd_prefix, snapshot.revision)
        self._built_in = _resources.built_in(self._root)
        # The moment from which ages count, or `None` if it is not known.
        self._time = None if snapshot._at is None else datetime.fromtimestamp(min(snapshot._at, time()), timezone.utc)
        self.revision: Final[int] = snapshot.revision
        """The revision at which the objects are read."""
        self.etcd_prefix: Final[str] = escape_bytes(self._root or b"/")
        """The beginning of the cluster's keys, such as `/registry`."""

    def __repr__(self) -> str:
        return f"<Cluster {self.etcd_prefix} at revision {self.revision}>"

    def _repr_html_(self) -> str:
        """Show the kinds with their numbers of objects in a notebook."""
        report = PrintableReport(f"Kubernetes objects at revision {self.revision}", (self._overview(),))
        return html.html_fragment(report, None)

    def resources(self) -> builtins.list[Resource]:
        """Return the types of objects: the built-in ones, those of the CRDs, and all others of which objects exist."""
        return [*self._built_in, *self._custom[0]]

    def resource(self, name: str) -> Resource:
        """Return the type of objects that kubectl finds under a name.

        Raises:
            InvalidArgumentError: No type has this name.
        """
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

    def get(self, kind: str, name: str, *, namespace: str | None = None) -> Object:
        """Return one object, like `kubectl get -o json --show-managed-fields`.

        Args:
            kind: The type of the object, such as `deployment`.
            name: The name of the object.
            namespace: Its namespace. It can be left out if only one namespace has such an object.

        Raises:
            ObjectNotFoundError: The object does not exist at this revision.
            ObjectDecodeError: The object can't be decrypted, or is damaged.
            InvalidArgumentError: The kind is unknown, or several namespaces have such an object.

        Warns:
            KubernetesWarning: The object has fields that this version can't decode.
        """
        found = self._decode(self._find(self.resource(kind), namespace, name))
        warn_unknown(Counter(set(found.unknown)))
        return found.to_dict()

    def list(self, kind: str | None = None, *, namespace: str | None = None, selector: str | None = None) -> ObjectList:
        """Return objects, sorted by type and then by key. All of them are in memory at once.

        Args:
            kind: A type such as `pods`, several types such as `deploy,svc`, or a category such as `all`. `None` returns
                every type, which is more than `all`.
            namespace: Return only the objects of this namespace. `None` returns those of all namespaces. As in kubectl,
                it is ignored for a `kind` that has no namespaces.
            selector: Return only objects with these labels, such as `app=web,tier!=db`.

        Raises:
            ObjectDecodeError: An object can't be decrypted, or is damaged.
            InvalidArgumentError: The kind is unknown, or the selector is invalid.

        Warns:
            KubernetesWarning: Objects have fields that this version can't decode.
        """
        is_selected = parse_labels(selector) if selector else None
        resources = self._select(kind, namespace)
        objects: builtins.list[Object] = []
        unknown: Counter[str] = Counter()
        for _, entries in self._groups(resources, namespace):
            for found in map(self._decode, entries):
                content = found.to_dict()
                if is_selected is None or is_selected(content):
                    objects.append(content)
                    unknown.update(set(found.unknown))
        warn_unknown(unknown)
        return ObjectList(objects, resources, self._time)

    def history(
        self,
        kind: str,
        name: str | None = None,
        *,
        namespace: str | None = None,
        since: Time = None,
        all_fields: bool = False,
        show_secrets: bool = False,
        progress: ProgressArgument = None,
    ) -> ObjectHistory:
        """Return the changes of an object up to this revision, field by field. The object may be deleted by now.

        If the snapshot was opened from a repository, its older backups and recorded changes are read too. To include
        the changes after the newest backup, open it with `at="now"`.

        Args:
            kind: The type of the object, such as `deployment`.
            name: The name of the object. `None` returns the changes of all objects of the type.
            namespace: Its namespace. `None` searches all namespaces.
            since: Leave out the changes before this time, and do not read older backups. It has the forms of `at`.
            all_fields: Also compare `status`, `managedFields`, `generation` and the last-applied annotation.
            show_secrets: Return the values of Secrets. Otherwise they are `(hidden)`.
            progress: The progress of opening older backups, see `dcos_etcd.api`.

        Raises:
            ObjectNotFoundError: No version of the object was found.
            InvalidArgumentError: The kind is unknown.

        Warns:
            KubernetesWarning: Versions can't be decrypted or decoded, or older backups can't be read.
        """
        history = _history.read_history(
            self,
            self.resource(kind),
            name,
            namespace,
            since=_history.to_time("since", since),
            all_fields=all_fields,
            show_secrets=show_secrets,
            progress=progress,
        )
        for warning in history.warnings:
            warn(warning)
        return history

    def manifests(
        self,
        kind: str | None = None,
        name: str | None = None,
        *,
        namespace: str | None = None,
        selector: str | None = None,
        with_crds: bool = False,
        allow_incomplete: bool = False,
    ) -> Manifests:
        """Return a namespace or some objects in the form and the order in which an API server creates them again.

        Read the `advice` of the result: a volume, for example, must be patched before it accepts its new claim.

        Args:
            kind: One or several types, as for `list`. `None` returns the namespace with all its objects.
            name: The name of one object. It is returned even if a controller would create it.
            namespace: The namespace. It is required without `kind`.
            selector: Return only objects with these labels.
            with_crds: Begin with the CRDs that the objects need.
            allow_incomplete: Warn instead of raising `IncompleteManifestsError` or `ObjectDecodeError`.

        Raises:
            ObjectNotFoundError: The namespace or the object does not exist, or no object gets a manifest.
            IncompleteManifestsError: The namespace was being deleted, or an object has unknown fields.
            ObjectDecodeError: An object can't be decrypted, or is damaged.
            InvalidArgumentError: The kind is unknown, or the arguments do not fit together.
        """
        if name is not None and (kind is None or selector):
            raise InvalidArgumentError("name needs kind, and cannot be used with selector")
        return export(
            self,
            None if kind is None else [(one, name) for one in self._select(kind)],
            namespace=namespace,
            selector=selector,
            allow_incomplete=allow_incomplete,
            wants_crd=lambda _: with_crds,
        )

    def serve(self, kubeconfig: StrPath | None = None) -> AbstractContextManager[Server]:
        """Let kubectl, helm, k9s and client libraries read the objects during a `with` block.

        The server is read-only, listens on a free port of 127.0.0.1, and needs the secret from its kubeconfig.

        Args:
            kubeconfig: The name of a new file, or `None` for a temporary one. It is removed at the end of the block.

        Raises:
            InvalidArgumentError: The file exists, and was not left behind by a killed server.

        Warns:
            KubernetesWarning: Objects can't be decrypted. Clients get warnings and errors of their own.
        """
        return _server.serve(self, kubeconfig)

    @cached_property
    def _custom(self) -> tuple[builtins.list[Resource], builtins.list[bytes]]:
        """The resources that are not built in, and the keys below the cluster's prefix that belong to no resource."""
        defined: builtins.list[Resource] = []
        failures: builtins.list[str] = []
        for entry in self._entries(self.resource("customresourcedefinitions"), None):
            try:
                definition = self._decode(entry).to_dict(managed_fields=False)
                defined += filter(None, [_resources.from_definition(self._root, definition)])
            except ObjectDecodeError as error:  # noqa: PERF203
                failures.append(error.message)
        if failures:
            count = format_count(len(failures), "CRD")
            warn(f"the short names, categories and columns of {count} are not known: {failures[0]}")
        nested = [root + b"/" for root in self._roots if root.startswith(self._root + b"/")]
        explained = [*nested, *(one.prefix for one in (*self._built_in, *defined))]
        others, strays = _layout.discover(self._snapshot, self._decoder, self._root, explained)
        return sorted([*defined, *others], key=lambda one: (one.group, one.plural)), strays

    def _select(self, kinds: str | None, namespace: str | None = None) -> builtins.list[Resource]:
        """Return the resources that `deploy,svc` or `all` names. `None` names all that `namespace` can contain."""
        if kinds is None:
            if strays := self._custom[1]:
                keys = list_some([escape_bytes(key) for key in strays])
                warn(f"these keys are left out, because their values are no Kubernetes objects: {keys}")
            found = [one for one in self.resources() if one.namespaced or namespace is None]
        else:
            found = [one for name in kinds.split(",") for one in self._category(name) or [self.resource(name)]]
        return [*{one.prefix: one for one in found}.values()]

    def _category(self, name: str) -> builtins.list[Resource]:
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
            "cluster.resources() lists the kinds; the kind of a deleted CRD exists only at an earlier moment",
            "leave out KIND to list the kinds; the kind of a deleted CRD exists only at an earlier moment (--at)",
        )

    def _prefix(self, resource: Resource, namespace: str | None) -> bytes:
        """Return the beginning of the keys of a resource in one namespace, or in all."""
        if namespace is None or not resource.namespaced:
            return resource.prefix
        if not namespace or "/" in namespace:
            raise InvalidArgumentError(f'"{escape_line(namespace)}" is not the name of a namespace')
        return resource.prefix + encode_key("namespace", namespace) + b"/"

    def _key(self, resource: Resource, namespace: str | None, name: str) -> bytes:
        """Return the key of an object. `namespace` is needed if the resource has namespaces, and ignored otherwise."""
        return self._prefix(resource, namespace) + encode_key("name", name)

    @staticmethod
    def _split_key(resource: Resource, key: bytes) -> tuple[str | None, str]:
        """Return the namespace and the name in a key."""
        rest = key[len(resource.prefix) :].decode(errors="backslashreplace")
        namespace, slash, name = rest.partition("/")
        return (namespace, name) if resource.namespaced and slash else (None, rest)

    def _entries(
        self, resource: Resource, namespace: str | None, after: bytes | None = None, batch: int = _PAGE_ENTRIES
    ) -> Iterator[Entry]:
        """Yield the stored objects of a resource in one namespace, or in all, sorted by key."""
        start = self._prefix(resource, namespace)
        end = start[:-1] + b"0"  # the character after the slash
        if after is not None:
            start = after + b"\0"
        while True:
            entry = None
            for entry in self._snapshot.range(start=start, end=end, limit=min(batch, _PAGE_ENTRIES)):
                yield entry
            if entry is None:
                return
            start = entry.key + b"\0"

    def _groups(
        self, resources: Iterable[Resource], namespace: str | None
    ) -> builtins.list[tuple[Resource, Iterable[Entry]]]:
        """Return the resources of which objects exist, each with an iterator over these."""
        counts = {one: self._snapshot._count(self._prefix(one, namespace)) for one in resources}
        self._snapshot._expect_reads(sum(counts.values()))
        return [(one, self._entries(one, namespace)) for one, count in counts.items() if count]

    def _decode(self, entry: Entry) -> _core.KubernetesObject:
        return self._decoder.decode(entry.key, entry.value, entry.mod_revision)

    def _namespaces(self, resource: Resource, name: str | None = None) -> builtins.list[str]:
        """Return the namespaces that have an object of a resource, or one with this name."""
        end = b"" if name is None else b"/" + encode_key("name", name)
        keys = (key for key in self._snapshot._keys(resource.prefix) if key.endswith(end))
        found = {self._split_key(resource, key) for key in keys}
        return sorted({namespace for namespace, other in found if namespace and name in (None, other)})

    def _find(self, resource: Resource, namespace: str | None, name: str) -> Entry:
        """Return the entry of an object. Without `namespace`, it is searched in all namespaces."""
        what = f'{resource.name} "{name}"'
        is_searched = resource.namespaced and namespace is None
        if not is_searched and (entry := self._snapshot.get(self._key(resource, namespace, name))):
            return entry
        others = self._namespaces(resource, name)
        if is_searched and len(others) == 1:
            return self._snapshot[self._key(resource, others[0], name)]
        if is_searched and others:
            error = InvalidArgumentError(escape_line(f"{what} exists in several namespaces: {list_some(others)}"))
            raise with_hints(error, "choose one with namespace=", "choose one with -n, or print all with -A")
        place = " in any namespace" if is_searched else f" in namespace {namespace}" if resource.namespaced else ""
        elsewhere = f"; it exists in: {list_some(others)}" if others else ""
        raise ObjectNotFoundError(escape_line(f"{what} not found{place} at revision {self.revision}{elsewhere}"))

    def _overview(self) -> ReportTable:
        """Return the kinds of which objects exist, with their numbers."""
        counted = ((one, self._snapshot._count(one.prefix)) for one in self._select(None))
        rows = [
            (one.name, ",".join(one.short_names), one.kind or None, one.namespaced, count)
            for one, count in counted
            if count
        ]
        columns = ("NAME", "SHORTNAMES", "KIND", "NAMESPACED", "OBJECTS")
        return ReportTable("", columns, rows, right_aligned=["OBJECTS"])
