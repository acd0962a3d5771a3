"""Chooses one of the clusters in a snapshot, and finds the resources that only their keys show."""

from collections.abc import Iterable

from dcos_etcd import _core
from dcos_etcd._base.output.commands import (
    PROGRAM,
    Command,
    Need,
)
from dcos_etcd._base.output.formats import escape_bytes, list_some
from dcos_etcd._calls.arguments import Key, encode_key
from dcos_etcd._calls.tasks import run_raw
from dcos_etcd.exceptions import InvalidArgumentError, NoKubernetesDataError, ObjectDecodeError
from dcos_etcd.kubernetes._errors import with_hints
from dcos_etcd.kubernetes._resources import Resource
lazy from dcos_etcd.kubernetes._keys import Keys
lazy from dcos_etcd.models import Entry


def find_roots(snapshot: Keys, decoder: _core.KubernetesDecoder) -> list[list[bytes]]:
    """Return the roots of each cluster in a snapshot, without a final slash. The first is its `--etcd-prefix`."""
    found = run_raw(_core.find_kubernetes_roots(snapshot._core, snapshot.revision, decoder))
    return [[root.encode() for root in roots] for roots in found]


def _folder(key: bytes, *, is_namespaced: bool) -> bytes:
    return key.rsplit(b"/", 2 if is_namespaced else 1)[0] + b"/"


def choose_roots(clusters: list[list[bytes]], etcd_prefix: Key | None, revision: int) -> list[bytes]:
    """Return the roots of the cluster that the user has chosen, or of the only one."""
    if not clusters:
        raise with_hints(
            NoKubernetesDataError(f"the snapshot has no Kubernetes objects at revision {revision}"),
            "snapshot.stats() shows which keys it has",
            f"this shows which keys it has: {Command(PROGRAM, 'stats', Need.SOURCE)}",
        )
    listed = list_some([escape_bytes(root or b"/") for root, *_ in clusters])
    if etcd_prefix is None:
        if len(clusters) == 1:
            return clusters[0]
        error = InvalidArgumentError(
            f"the snapshot has {len(clusters)} Kubernetes clusters, below the prefixes {listed}"
        )
    else:
        # The API server accepts its prefix with and without slashes.
        wanted = encode_key("etcd_prefix", etcd_prefix)
        for roots in clusters:
            if wanted.strip(b"/") in (one.strip(b"/") for one in roots):
                return roots
        error = InvalidArgumentError(f"no Kubernetes cluster has the prefix {escape_bytes(wanted)}; found: {listed}")
    raise with_hints(error, "choose one with etcd_prefix=", "choose one with --etcd-prefix")


def discover(
    snapshot: Keys, decoder: _core.KubernetesDecoder, roots: list[bytes], explained: Iterable[bytes]
) -> tuple[list[Resource], list[bytes]]:
    """Return the resources whose keys begin with none of the prefixes `explained`, and the keys that are no objects.

    These are kinds of a newer Kubernetes, of OpenShift or another API server, and custom resources without a CRD.
    """
    folders, last = set(explained), b"\xff"
    resources: list[Resource] = []
    strays: list[bytes] = []
    for start in roots:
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
    return not slash or _core.parse_kubernetes_key(b"/registry/%s/name" % folder) is None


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
