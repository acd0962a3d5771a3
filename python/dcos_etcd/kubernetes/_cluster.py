"""The Kubernetes objects in a snapshot at one revision."""

import builtins
from collections import Counter
from collections.abc import Iterable
from contextlib import AbstractContextManager
from typing import Any, Final, Literal

from dcos_etcd import _core
from dcos_etcd._base.output import html
from dcos_etcd._base.output.formats import format_count
from dcos_etcd._base.output.frames import import_pandas
from dcos_etcd._base.output.printable import PrintableReport
from dcos_etcd._calls.arguments import Key, ProgressArgument, StrPath, to_names
from dcos_etcd._calls.moments import Time
from dcos_etcd._calls.tasks import hide_frames
from dcos_etcd.exceptions import InvalidArgumentError, ObjectDecodeError
from dcos_etcd.kubernetes import _history, _server
from dcos_etcd.kubernetes._changes import ObjectHistory
from dcos_etcd.kubernetes._keys import Keys
from dcos_etcd.kubernetes._manifests.export import export
from dcos_etcd.kubernetes._manifests.result import Manifests
from dcos_etcd.kubernetes._resources import Object, Resource
from dcos_etcd.kubernetes._selectors import parse_fields, parse_labels, parse_selectors
from dcos_etcd.kubernetes._server import Server
from dcos_etcd.kubernetes._store import Store
from dcos_etcd.kubernetes._tables import ObjectList
from dcos_etcd.kubernetes._warnings import warn, warn_unknown


class Cluster:
    """The Kubernetes objects in a snapshot at one revision. It can be used until the snapshot is closed.

    A kind is named as in kubectl: `deploy`, `deployment`, `Deployments`, `deployments.apps` and `deployments.v1.apps`
    are the same. Objects are returned as they are stored, so a custom resource has its stored version.
    """

    def __init__(self, snapshot: Keys, decoder: _core.KubernetesDecoder, etcd_prefix: Key | None = None) -> None:
        """Use `Snapshot.kubernetes` instead."""
        self._store = Store(snapshot, decoder, etcd_prefix)
        self.revision: Final[int] = snapshot.revision
        """The revision at which the objects are read."""
        self.etcd_prefix: Final[str] = self._store.etcd_prefix
        """The beginning of the cluster's keys, such as `/registry`."""

    def __repr__(self) -> str:
        return f"<Cluster {self.etcd_prefix} at revision {self.revision}>"

    def _repr_html_(self) -> str:
        """Show the kinds with their numbers of objects in a notebook."""
        report = PrintableReport(f"Kubernetes objects at revision {self.revision}", (self._store.overview(),))
        return html.html_fragment(report, None)

    def to_pandas(self) -> Any:  # noqa: ANN401 - pandas has no types
        """Return the kinds of which objects exist as a `pandas.DataFrame`, with their numbers in `objects`."""
        rows = [(one.name, one.short_names, one.kind, one.namespaced, count) for one, count in self._store.counts()]
        return import_pandas().DataFrame(rows, columns=["name", "short_names", "kind", "namespaced", "objects"])

    def resources(self) -> builtins.list[Resource]:
        """Return the types of objects: the built-in ones, those of the CRDs, and all others of which objects exist."""
        return self._store.resources()

    @hide_frames
    def resource(self, name: str) -> Resource:
        """Return the type of objects that kubectl finds under a name.

        Raises:
            InvalidArgumentError: No type has this name.
        """
        return self._store.resource(name)

    @hide_frames
    def get(self, kind: str, name: str, *, namespace: str | None = None) -> Object:
        """Return one object, like `kubectl get -o json --show-managed-fields`.

        Args:
            kind: The type of the object, such as `deployment`.
            name: The name of the object.
            namespace: Its namespace. It can be left out if only one namespace has such an object.

        Raises:
            ObjectNotFoundError: The object does not exist at this revision.
            ObjectDecodeError: The object can't be decrypted, or is corrupt.
            InvalidArgumentError: The kind is unknown, or several namespaces have such an object.

        Warns:
            KubernetesWarning: The object has fields that this version can't decode.
        """
        found = self._store.decode(self._store.find(self.resource(kind), namespace, name))
        warn_unknown(Counter(set(found.unknown)))
        return found.to_dict()

    @hide_frames
    def list(
        self,
        kind: str | None = None,
        *,
        namespace: str | None = None,
        selector: str | None = None,
        field_selector: str | None = None,
        keep_going: bool = False,
    ) -> ObjectList:
        """Return objects, sorted by type and then by key. All of them are in memory at once.

        Args:
            kind: A type such as `pods`, several types such as `deploy,svc`, or a category such as `all`. `None` returns
                every type, which is more than `all`.
            namespace: Return only the objects of this namespace. `None` returns those of all namespaces. As in kubectl,
                it is ignored for a `kind` that has no namespaces.
            selector: Return only objects with these labels, such as `app=web,tier!=db`.
            field_selector: Return only objects with these fields, such as `spec.nodeName=node1`.
            keep_going: Leave out objects that can't be decrypted or are corrupt, and warn about them.

        Raises:
            ObjectDecodeError: An object can't be decrypted, or is corrupt.
            InvalidArgumentError: The kind is unknown, or a selector is invalid.

        Warns:
            KubernetesWarning: Objects have fields that this version can't decode, or were left out.
        """
        # Invalid selectors are refused even if there are no objects.
        parse_labels(selector or "")
        parse_fields(field_selector or "")
        resources = self._store.select(kind, namespace)
        objects: builtins.list[Object] = []
        unknown: Counter[str] = Counter()
        unread: builtins.list[str] = []
        for resource, entries in self._store.groups(resources, namespace):
            tests = parse_selectors(selector, field_selector, resource)
            for entry in entries:
                try:
                    found = self._store.decode(entry)
                except ObjectDecodeError as error:
                    if not keep_going:
                        raise
                    unread.append(error.message)
                    continue
                content = found.to_dict()
                if all(test(content) for test in tests):
                    objects.append(content)
                    unknown.update(set(found.unknown))
        if unread:
            warn(f"{format_count(len(unread), 'object')} left out; the first: {unread[0]}")
        warn_unknown(unknown)
        return ObjectList(objects, resources, self._store.time)

    @hide_frames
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

        If the snapshot was opened from a repository, its older backups and recorded changes are read too.

        Args:
            kind: The type of the object, such as `deployment`.
            name: The name of the object. `None` returns the changes of all objects of the type.
            namespace: Its namespace. `None` searches all namespaces.
            since: Leave out the changes before this time, and do not read older backups. It has the forms of `at`.
            all_fields: Also compare `status`, `managedFields`, `generation` and the last-applied annotation.
            show_secrets: Return the values of Secrets. Otherwise they are `(hidden)`.
            progress: The progress of opening older backups, see `help(dcos_etcd)`.

        Raises:
            ObjectNotFoundError: No version of the object was found.
            InvalidArgumentError: The kind is unknown.

        Warns:
            KubernetesWarning: Versions can't be decrypted or decoded, or older backups can't be read.
        """
        history = _history.read_history(
            self._store,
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

    @hide_frames
    def manifests(
        self,
        kind: str | None = None,
        name: str | Iterable[str] | None = None,
        *,
        namespace: str | None = None,
        selector: str | None = None,
        with_crds: bool | Literal["missing"] = False,
        allow_incomplete: bool = False,
    ) -> Manifests:
        """Return a namespace or some objects in the form and the order in which an API server creates them again.

        Read the `advice` of the result: a volume, for example, must be patched before it accepts its new PVC.

        Args:
            kind: One or several types, as for `list`. `None` returns the namespace with all its objects.
            name: The name of an object, or a list of names. Each is returned even if a controller would create it.
            namespace: The namespace. It is required without `kind`.
            selector: Return only objects with these labels.
            with_crds: Begin with the CRDs that the objects need. `"missing"` takes only those that the newest data of
                the repository no longer has, as the command does.
            allow_incomplete: Warn instead of raising `IncompleteManifestsError` or `ObjectDecodeError`.

        Raises:
            ObjectNotFoundError: The namespace or the object does not exist, or no object gets a manifest.
            IncompleteManifestsError: The namespace was being deleted, or an object has unknown fields.
            ObjectDecodeError: An object can't be decrypted, or is corrupt.
            InvalidArgumentError: The kind is unknown, or the arguments do not fit together.
        """
        if name is not None and (kind is None or selector):
            raise InvalidArgumentError("name needs kind, and cannot be used with selector")
        names = (name,) if name is None or isinstance(name, str) else dict.fromkeys(to_names("name", name))
        return export(
            self._store,
            None if kind is None else [(one, each) for one in self._store.select(kind) for each in names],
            namespace=namespace,
            selector=selector,
            allow_incomplete=allow_incomplete,
            with_crds=with_crds,
        )

    @hide_frames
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
        return _server.serve(self._store, kubeconfig)
