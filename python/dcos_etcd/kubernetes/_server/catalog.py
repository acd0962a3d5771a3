"""The resources that are served, their versions, and the discovery documents.

An object is served in the version in which it is stored. There are two exceptions, whose conversion is exact: Events,
and custom resources without a conversion webhook.
"""

import re
from dataclasses import replace
from itertools import islice

from dcos_etcd.exceptions import ObjectDecodeError
from dcos_etcd.kubernetes._field import Field
from dcos_etcd.kubernetes._resources import Object, Resource
from dcos_etcd.kubernetes._server.messages import StatusError
from dcos_etcd.kubernetes._warnings import warn
lazy from dcos_etcd.kubernetes._store import Store

VERBS = ("get", "list", "watch")

REVIEWS = {
    ("authentication.k8s.io", "selfsubjectreviews"): "SelfSubjectReview",
    ("authorization.k8s.io", "selfsubjectaccessreviews"): "SelfSubjectAccessReview",
    ("authorization.k8s.io", "selfsubjectrulesreviews"): "SelfSubjectRulesReview",
}
"""The kinds with which a client asks what it may do."""

_EVENTS = "events.k8s.io"
_EVENT_FIELDS = {
    "involvedObject": "regarding",
    "message": "note",
    "source": "deprecatedSource",
    "firstTimestamp": "deprecatedFirstTimestamp",
    "lastTimestamp": "deprecatedLastTimestamp",
    "count": "deprecatedCount",
    "reportingComponent": "reportingController",
}
# Groups with many objects and only one version. Their objects are not all read at the start.
_STABLE_GROUPS = ("", "apps", "apiextensions.k8s.io", "rbac.authorization.k8s.io")


class Catalog:
    """The resources of a cluster. Each version of a resource is a `Resource` of its own.

    Attributes:
        selectable: For the name and the API version of a resource, what selectors can read of each key's object.
    """

    def __init__(self, store: Store) -> None:
        self.selectable: dict[tuple[str, str], dict[bytes, Object]] = {}
        self._groups: dict[str, dict[str, dict[str, Resource]]] = {"": {"v1": {}}}
        for resource in store.select(None):
            # The kind and the version are unknown if all objects are encrypted, and no CRD describes them.
            named = replace(resource, kind=resource.kind or resource.plural.title(), version=resource.version or "v1")
            for version in _find_versions(store, named):
                self._add(replace(named, version=version))
            if (resource.group, resource.plural) == ("", "events"):
                self._add(replace(resource, group=_EVENTS))
        for group, _ in REVIEWS:
            self._groups.setdefault(group, {}).setdefault("v1", {})

    def _add(self, resource: Resource) -> None:
        self._groups.setdefault(resource.group, {}).setdefault(resource.version, {}).setdefault(
            resource.plural, resource
        )

    def find(self, group: str, version: str, plural: str) -> Resource:
        versions = self._groups.get(group, {})
        if found := versions.get(version, {}).get(plural):
            return found
        if others := [resources[plural] for resources in versions.values() if plural in resources]:
            listed = " or ".join(one.api_version for one in others)
            raise StatusError(404, f"the backup has {others[0].name} as {listed}, and can't convert them to {version}")
        raise StatusError(404, f'the backup has no resource "{plural}" in the API group "{group}"')

    def advice(self, resource: Resource, api_version: str) -> str:
        """Return how to read the objects of a resource that are stored in another version."""
        group, _, version = api_version.rpartition("/")
        if resource.plural in self._groups.get(group, {}).get(version, {}):
            return f"ask for {resource.plural}.{version}.{group}"
        return "use 'dcos-etcdctl objects'"

    def groups(self) -> Object:
        """Return the document `/apis`. Built-in groups come first, so that their short names win."""
        return {"kind": "APIGroupList", "apiVersion": "v1", "groups": [self.group(one) for one in self._groups if one]}

    def group(self, name: str) -> Object:
        if name not in self._groups:
            raise StatusError(404, f'the backup has no API group "{name}"')
        ranked = sorted(self._groups[name], key=_rank)
        versions = [{"groupVersion": f"{name}/{version}", "version": version} for version in ranked]
        return {
            "kind": "APIGroup",
            "apiVersion": "v1",
            "name": name,
            "versions": versions,
            "preferredVersion": versions[0],
        }

    def resources(self, group: str, version: str) -> Object:
        api_version = f"{group}/{version}".removeprefix("/")
        if version not in self._groups.get(group, {}):
            raise StatusError(404, f'the backup has no API version "{api_version}"')
        stored = [
            {
                "name": one.plural,
                "singularName": one.singular,
                "namespaced": one.namespaced,
                "kind": one.kind,
                "verbs": VERBS,
                "shortNames": one.short_names,
                "categories": one.categories,
            }
            for one in self._groups[group][version].values()
        ]
        reviews = [
            {"name": plural, "singularName": kind.lower(), "namespaced": False, "kind": kind, "verbs": ["create"]}
            for (review_group, plural), kind in REVIEWS.items()
            if (review_group, "v1") == (group, version)
        ]
        return {
            "kind": "APIResourceList",
            "apiVersion": "v1",
            "groupVersion": api_version,
            "resources": stored + reviews,
        }


def can_convert(resource: Resource, api_version: str) -> bool:
    """Return whether an object that is stored in `api_version` can be served as `resource`."""
    is_event = (resource.group, api_version) == (_EVENTS, "v1")
    return api_version == resource.api_version or is_event or _has_one_form(resource)


def convert(resource: Resource, found: Object) -> Object:
    """Convert an object for which `can_convert` is true."""
    if (resource.group, found.get("apiVersion")) == (_EVENTS, "v1"):
        found = {_EVENT_FIELDS.get(name, name): value for name, value in found.items() if value != ""}
    found["apiVersion"] = resource.api_version
    return found


def _has_one_form(resource: Resource) -> bool:
    """Return whether the versions of a custom resource differ only by their names."""
    return bool(resource.definition) and Field(resource.definition)["spec.conversion.strategy"].text in ("", "None")


def _find_versions(store: Store, resource: Resource) -> set[str]:
    """Return the versions in which a resource is served, and warn if its objects can't be read."""
    definition = Field(resource.definition)
    is_uniform = (
        resource.group in _STABLE_GROUPS or _has_one_form(resource) or len(definition["status.storedVersions"]) == 1
    )
    stored: set[str] = set()
    failure = None
    entries = islice(store.entries(resource, None, batch=1), 1) if is_uniform else store.entries(resource, None)
    for entry in entries:
        try:
            group, _, version = store.decode(entry).api_version.rpartition("/")
        except ObjectDecodeError as error:
            failure = error
        else:
            stored.add(version if group == resource.group and version else resource.version)
    if failure:
        warn(f"not all {resource.name} can be served: {failure}")
    if _has_one_form(resource):
        stored = {one["name"].text for one in definition["spec.versions"] if one["served"]} or {resource.version}
    # As in most clusters, an unused alpha or beta API of Kubernetes is not offered.
    is_offered = resource.definition or failure or _rank(resource.version)[0] == 0
    return stored or ({resource.version} if is_offered else set())


def _rank(version: str) -> tuple[int, int, int, str]:
    """Sort versions as Kubernetes prefers them: v2, v1, v1beta2, v1beta1, v1alpha1, other names."""
    match = re.fullmatch(r"v(\d{1,9})(?:(beta|alpha)(\d{1,9}))?", version)
    if match is None:
        return 3, 0, 0, version
    return (None, "beta", "alpha").index(match[2]), -int(match[1]), -int(match[3] or 0), version
