"""Finds the key prefix of a cluster, and the resources that only their keys show."""

from __future__ import annotations

from collections import Counter
from typing import TYPE_CHECKING

from dcos_etcd import _core
from dcos_etcd._base.output.formats import escape_bytes
from dcos_etcd._calls.arguments import encode_key
from dcos_etcd.exceptions import InvalidArgumentError, NoKubernetesDataError, ObjectDecodeError
from dcos_etcd.kubernetes._errors import SOURCE, list_some, with_hints
from dcos_etcd.kubernetes._resources import Resource

if TYPE_CHECKING:
    from collections.abc import Iterable

    from dcos_etcd._calls.arguments import Key
    from dcos_etcd.models import Entry
    from dcos_etcd.reader import SnapshotAtRevision

_USUAL_ROOT = b"/registry"
# OpenShift stores the kinds of Kubernetes below the first prefix, and its own kinds below the second.
_OPENSHIFT = (b"/kubernetes.io", b"/openshift.io")
# The number of values that are read in a folder whose keys look like those of Kubernetes. The first can be damaged.
_MAX_PROBES = 3


def find_roots(snapshot: SnapshotAtRevision, decoder: _core.KubernetesDecoder) -> list[bytes]:
    """Return the `--etcd-prefix` of each cluster in a snapshot, without a final slash."""
    roots: set[bytes] = set()
    probes: Counter[bytes] = Counter()
    done: tuple[bytes, ...] = ()
    for key in snapshot._keys():
        if key.startswith(done) or (parts := _core.parse_kubernetes_key(key)) is None:
            continue
        root = parts["root"].encode()
        # Other programs, such as Calico, store keys and values like those of custom resources.
        if parts["kind"] is None and root != _USUAL_ROOT:
            continue
        folder = _folder(key, is_namespaced=parts["namespace"] is not None)
        probes[folder] += 1
        if root not in roots and probes[folder] <= _MAX_PROBES and _is_object(snapshot[key], decoder, parts["kind"]):
            roots.add(root)
        # Any other folder is only a guess, and can contain the prefix of a cluster.
        if parts["kind"] is not None and (root in roots or probes[folder] >= _MAX_PROBES):
            done = (folder,)
    return sorted(root for root in roots if not any(_is_part(root, other) for other in roots))


def _folder(key: bytes, *, is_namespaced: bool) -> bytes:
    return key.rsplit(b"/", 2 if is_namespaced else 1)[0] + b"/"


def _is_object(entry: Entry, decoder: _core.KubernetesDecoder, kind: str | None) -> bool:
    form = _core.kubernetes_form(entry.value)
    if form not in ("json", "cbor"):
        return form is not None
    try:
        found = decoder.decode(entry.key, entry.value, entry.mod_revision)
    except ObjectDecodeError:
        return False
    return kind in (None, found.kind)


def _is_part(root: bytes, other: bytes) -> bool:
    """Return whether `root` belongs to the cluster at `other`: as one of its API groups, or as OpenShift's prefix."""
    is_group = root.startswith(other + b"/") and b"." in root[len(other) + 1 :].partition(b"/")[0]
    return is_group or root in all_roots(other)[1:]


def all_roots(root: bytes) -> list[bytes]:
    """Return the prefixes below which the cluster at `root` stores objects."""
    kubernetes, openshift = _OPENSHIFT
    return [root, root.removesuffix(kubernetes) + openshift] if root.endswith(kubernetes) else [root]


def choose_root(roots: list[bytes], etcd_prefix: Key | None, revision: int) -> bytes:
    """Return the prefix that the user has chosen, or the only one."""
    if not roots:
        raise with_hints(
            NoKubernetesDataError(f"the snapshot has no Kubernetes objects at revision {revision}"),
            "snapshot.stats() shows which keys it has",
            f"this shows which keys it has: dcos-etcdctl stats {SOURCE}",
        )
    listed = list_some([escape_bytes(root or b"/") for root in roots])
    if etcd_prefix is None:
        if len(roots) == 1:
            return roots[0]
        error = InvalidArgumentError(f"the snapshot has {len(roots)} Kubernetes clusters, below the prefixes {listed}")
    else:
        # The API server accepts its prefix with and without slashes.
        wanted = encode_key("etcd_prefix", etcd_prefix)
        for root in roots:
            if wanted.strip(b"/") in (one.strip(b"/") for one in all_roots(root)):
                return root
        error = InvalidArgumentError(f"no Kubernetes cluster has the prefix {escape_bytes(wanted)}; found: {listed}")
    raise with_hints(error, "choose one with etcd_prefix=", "choose one with --etcd-prefix")


def discover(
    snapshot: SnapshotAtRevision, decoder: _core.KubernetesDecoder, root: bytes, explained: Iterable[bytes]
) -> tuple[list[Resource], list[bytes]]:
    """Return the resources whose keys begin with none of the prefixes `explained`, and the keys that are no objects.

    These are kinds of a newer Kubernetes, of OpenShift or another API server, and custom resources without a CRD.
    """
    folders, last = set(explained), b"\xff"
    resources: list[Resource] = []
    strays: list[bytes] = []
    for start in all_roots(root):
        for key in snapshot._keys(start + b"/"):
            if key.startswith(last):
                continue
            parents = (key[: index + 1] for index in range(len(start), len(key)) if key[index] == ord("/"))
            if folder := next((one for one in parents if one in folders), None):
                last = folder
            elif _is_internal(key[len(start) + 1 :]):
                continue
            elif resource := _from_entry(snapshot[key], decoder, start):
                resources.append(resource)
                folders.add(resource.prefix)
            else:
                strays.append(key)
    found = tuple(one.prefix for one in resources)
    return resources, [key for key in strays if not key.startswith(found)]


def _is_internal(path: bytes) -> bool:
    """Return whether a path below the root has the API server's own state, such as `ranges/serviceips`."""
    folder, slash, _ = path.partition(b"/")
    return not slash or _core.parse_kubernetes_key(b"%s/%s/name" % (_USUAL_ROOT, folder)) is None


def _from_entry(entry: Entry, decoder: _core.KubernetesDecoder, root: bytes) -> Resource | None:
    """Describe a resource by one of its objects. If that can't be read, only the shape of the key is known."""
    parts = entry.key[len(root) + 1 :].decode(errors="replace").split("/")
    has_group = "." in parts[0]
    try:
        found = decoder.decode(entry.key, entry.value, entry.mod_revision)
        kind, is_namespaced = found.kind, bool(found.namespace)
        group, _, version = found.api_version.rpartition("/")
    except ObjectDecodeError as error:
        if error.reason == "not-kubernetes":
            return None
        # OpenShift's tokens are below `oauth/accesstokens/`.
        kind, is_namespaced = "", len(parts) > (3 if has_group or parts[0] == "oauth" else 2)
        group, version = parts[0] if has_group else "", ""
    folder = parts[: -2 if is_namespaced else -1]
    if len(folder) <= has_group:
        return None
    return Resource(
        group=group,
        version=version,
        kind=kind,
        plural=folder[-1] if has_group else "".join(folder),
        singular=kind.lower(),
        namespaced=is_namespaced,
        prefix=_folder(entry.key, is_namespaced=is_namespaced),
    )
