"""The types of objects in a cluster, and the names under which kubectl finds them."""

import re
from collections.abc import Iterable, Sequence
from dataclasses import field
from difflib import get_close_matches
from typing import Any, TypeAlias

from dcos_etcd import _core
from dcos_etcd._base.model import model

Object: TypeAlias = dict[str, Any]

LAST_APPLIED = "kubectl.kubernetes.io/last-applied-configuration"

_CATEGORIES = {
    "all": (
        "pods", "replicationcontrollers", "services", "daemonsets", "deployments", "replicasets", "statefulsets",
        "horizontalpodautoscalers", "cronjobs", "jobs",
    ),
    "api-extensions": (
        "apiservices", "customresourcedefinitions", "mutatingadmissionpolicies", "mutatingadmissionpolicybindings",
        "mutatingwebhookconfigurations", "validatingadmissionpolicies", "validatingadmissionpolicybindings",
        "validatingwebhookconfigurations",
    ),
}  # fmt: skip
_VERSION = re.compile(r"v\d+(?:(?:alpha|beta)\d+)?")


@model
class Resource:
    """A type of objects, like a row of `kubectl api-resources`.

    Attributes:
        group: The API group, such as `apps`. Empty for the core group.
        version: The version, such as `v1`. For a custom resource, it is the version in which new objects are stored.
        kind: The kind, such as `Deployment`. Empty if it has no CRD, and its objects can't be read.
        plural: The name in URLs, such as `deployments`.
        singular: The name of one object, such as `deployment`.
        short_names: Abbreviations, such as `deploy`.
        namespaced: True if each object belongs to a namespace.
        categories: The names that select it together with other types, such as `all`.
        prefix: The beginning of its keys in etcd, such as `/registry/deployments/`.
        definition: Its CustomResourceDefinition without the schemas, or `None`.
    """

    group: str
    version: str
    kind: str
    plural: str
    singular: str = ""
    short_names: tuple[str, ...] = ()
    namespaced: bool
    categories: tuple[str, ...] = ()
    prefix: bytes
    definition: Object | None = field(default=None, compare=False, repr=False)

    @property
    def name(self) -> str:
        """The name with the group, such as `deployments.apps`."""
        return f"{self.plural}.{self.group}" if self.group else self.plural

    @property
    def api_version(self) -> str:
        """The group with the version, such as `apps/v1`."""
        return f"{self.group}/{self.version}" if self.group else self.version


def built_in(root: bytes) -> list[Resource]:
    """Return the resources of Kubernetes itself, with their keys below `root`. The core group comes first."""
    rows = sorted(_core.kubernetes_resources(), key=lambda row: (row["group"], row["plural"]))
    return [
        Resource(
            group=row["group"],
            version=row["version"],
            kind=row["kind"],
            plural=row["plural"],
            singular=row["kind"].lower(),
            short_names=tuple(row["short_names"]),
            namespaced=row["namespaced"],
            categories=tuple(name for name, plurals in _CATEGORIES.items() if row["plural"] in plurals),
            prefix=b"%s/%s/" % (root, row["folder"].encode()),
        )
        for row in rows
    ]


def from_definition(root: bytes, definition: Object) -> Resource | None:
    """Return the resource of a CustomResourceDefinition, or `None` if it is malformed.

    The schemas are removed from `definition`. Those of a large cluster would take hundreds of megabytes.
    """
    try:
        spec, names = definition["spec"], definition["spec"]["names"]
        for version in spec["versions"]:
            version.pop("schema", None)
        definition["metadata"].pop("annotations", None)  # the last-applied annotation has the schemas too
        return Resource(
            group=str(spec["group"]),
            version=next(str(one["name"]) for one in spec["versions"] if one.get("storage")),
            kind=str(names["kind"]),
            plural=str(names["plural"]),
            singular=str(names.get("singular") or names["kind"]).lower(),
            short_names=tuple(map(str, names.get("shortNames") or ())),
            namespaced=spec["scope"] == "Namespaced",
            categories=tuple(map(str, names.get("categories") or ())),
            prefix=b"%s/%s/" % (root, f"{spec['group']}/{names['plural']}".encode()),
            definition=definition,
        )
    except AttributeError, KeyError, StopIteration, TypeError, UnicodeError:
        return None


def split_name(name: str) -> tuple[str, str | None, str | None]:
    """Split `deployments.v1.apps` into name, version and group. As in kubectl, `pods.v1.` names the core group."""
    short, _, group = name.lower().partition(".")
    version, dot, rest = group.partition(".")
    if _VERSION.fullmatch(version):
        return short, version, rest if dot else None
    return short, None, group or None


def match(name: str, resources: Sequence[Resource], *, exact_group: bool = False) -> list[Resource]:
    """Return the resources that a name can mean. Full names win over short names, and whole groups over their start."""
    short, _, whole_group = name.lower().partition(".")
    group = split_name(name)[2]
    named = [one for one in resources if short and short in (one.plural, one.singular, one.kind.lower())]
    abbreviated = [one for one in resources if short in one.short_names]
    if group is None:
        return named or abbreviated
    candidates = [*named, *abbreviated]
    # A group can begin like a version, as `v1.edp.epam.com` does.
    exact = [one for one in candidates if one.group in (whole_group, group)]
    return exact if exact or exact_group or not group else [one for one in candidates if one.group.startswith(group)]


def close_names(name: str, resources: Iterable[Resource]) -> list[str]:
    """Return the names of up to three resources that are spelled like `name`."""
    meant: dict[str, str] = {}
    for one in resources:
        for spelling in (one.plural, one.singular, *one.short_names):
            meant.setdefault(spelling, one.name)
    close = get_close_matches(split_name(name)[0], meant, n=6, cutoff=0.75)
    return list(dict.fromkeys(meant[spelling] for spelling in close))[:3]
