"""Compares versions of an object without the work of controllers, and takes a change out of a live version."""

import copy
from collections.abc import Collection
from itertools import takewhile
from typing import Any

from dcos_etcd import _core
from dcos_etcd.kubernetes._diff import ABSENT, BOOKKEEPING, Difference, Steps, compare, to_changes
from dcos_etcd.kubernetes._field import Field
from dcos_etcd.kubernetes._managers import list_owners
from dcos_etcd.kubernetes._manifests.rules import SERVER_METADATA, clean
from dcos_etcd.kubernetes._resources import Object, Resource

_FINALIZERS = ("metadata", "finalizers")
# Where controllers remove their own fields.
_TIDIED = ("persistentvolumes", "persistentvolumeclaims", "pods", "jobs.batch", "serviceaccounts")
_TIDIED_FIELDS = ("metadata.annotations", "metadata.finalizers")
_OBSERVED = (("status",), ("metadata", "annotations", "deployment.kubernetes.io/revision"))
_IGNORED = (*BOOKKEEPING, *_OBSERVED)


def uid(version: Object) -> str:
    return Field(version)["metadata.uid"].text


def is_controller(entry: Field) -> bool:
    """Return whether an item of `managedFields` is that of a controller."""
    return entry["manager"].text in _core.CONTROLLERS or entry["subresource"].text == "status"


def to_manifest(resource: Resource, version: Object) -> Object:
    metadata = {name: value for name, value in version["metadata"].items() if name != "managedFields"}
    manifest = copy.deepcopy(version | {"metadata": metadata})
    clean(resource, manifest)
    if resource.name == "nodes":
        _set_taints(manifest, _list_taints(manifest, own=False))
    return manifest


def _list_taints(node: Object, *, own: bool) -> list[Object]:
    """Return the taints that follow the state of a node, or the others."""
    taints = Field(node)["spec.taints"]
    return [one.value for one in taints if one["key"].text.startswith(tuple(_core.OWN_TAINTS)) == own]


def _set_taints(node: Object, taints: list[Object]) -> None:
    rest = {name: value for name, value in node.get("spec", {}).items() if name != "taints"}
    node["spec"] = rest | ({"taints": taints} if taints else {})


def split_differences(resource: Resource, old: Object, new: Object) -> tuple[list[Difference], list[Difference]]:
    """Return the fields that people have changed from `old` to `new`, and those that must stay as they are."""
    found: tuple[list[Difference], list[Difference]] = [], []
    kept = [tuple(path) for path, _, _ in _list_kept(resource, old, new)]
    for one in compare(to_manifest(resource, old), to_manifest(resource, new), ignore=_IGNORED):
        owners = list_owners(old, one.old_at) if one.new is ABSENT else list_owners(new, one.new_at)
        if not _is_normalized(one, owners, has_managers=bool(Field(new)["metadata.managedFields"])):
            is_kept = any(one.new_at[: len(path)] == path for path in kept)
            found[is_kept or _must_stay(resource, old, new, one, owners)].append(one)
    return found


def _is_normalized(one: Difference, owners: list[Field], *, has_managers: bool) -> bool:
    """Return whether the API server has added a default, or has left out an empty field."""
    owners = [owner for owner in owners if owner["manager"].text != _core.MANAGER]
    if all(side in (ABSENT, None, {}, []) for side in (one.old, one.new)):
        # An empty rule or selector can mean everything.
        is_meant = isinstance(one.new_at[-1], int) or not has_managers or not all(map(is_controller, owners))
        return None in (one.old, one.new) or not is_meant
    # The `data` of a Secret has no owner if it was written as `stringData`.
    return one.old is ABSENT and has_managers and not owners and one.new_at[0] != "data"


def _must_stay(resource: Resource, old: Object, new: Object, one: Difference, owners: list[Field]) -> bool:
    if one.new_at == _FINALIZERS and set(Field(one.old).texts()) <= set(Field(one.new).texts()):
        return True  # the controller that has added one needs it
    if one.path == "spec.volumeName" and one.old is not ABSENT:
        return False
    # Endpoints are compared only if a person had written them. A list of taints has one owner for all its items.
    if resource.name == "endpoints" or one.path.startswith("spec.taints"):
        return False
    if one.new is ABSENT and uid(old) == uid(new):
        # A removal leaves no trace of its author, unless it has changed the owner of the rest of a list.
        if isinstance(one.new_at[-1], int) and (rest := list_owners(new, one.new_at[:-1])):
            owners = rest
        elif resource.name not in _TIDIED and not one.path.startswith(_TIDIED_FIELDS):
            return False
    return bool(owners) and all(map(is_controller, owners))


def describe_kept(resource: Resource, old: Object, new: Object) -> str:
    """Say which changes of a volume are never undone. The text is empty if it has none."""
    kept = _list_kept(resource, old, new) if resource.name == "persistentvolumes" else []
    return "; ".join(
        f"its {name} stays {Field(new)['.'.join(path)].text}, because {reason}" for path, name, reason in kept
    )


def _list_kept(resource: Resource, old: Object, new: Object) -> list[tuple[list[str], str, str]]:
    """Return the path, the name and the reason of each field that describes the present disk or machine.

    The API server itself decides about the size of a PVC.
    """
    return _core.list_kept_fields(resource.kind, old, new) if resource.name in ("persistentvolumes", "nodes") else []


def find_changes(resource: Resource, old: Object, new: Object, kept: Collection[Steps] = ()) -> list[Difference]:
    """Return what people have changed, except at and below the places `kept`."""
    changes = split_differences(resource, old, new)[0]
    return [one for one in changes if not any(locate(one)[: len(place)] == place for place in kept)]


def locate(one: Difference) -> Steps:
    """Return the place of a field, or of the outermost list that it is in."""
    return tuple(takewhile(lambda step: isinstance(step, str), one.new_at))


def describe(old: Object, new: Object, changes: list[Difference]) -> tuple[str, ...]:
    """Return the way back from `new` to `old` as text."""
    back = [Difference(one.path, one.new, one.old, one.new_at, one.old_at) for one in changes]
    return tuple(map(str, to_changes(new, old, back, show_secrets=False)))


def describe_write(live: Object, sent: Object) -> tuple[str, ...]:
    """Return each field that an update changes as text. For the API server, `null` is the same as no field."""
    found = compare(live, sent, ignore=BOOKKEEPING)
    written = [change for change in found if not all(side in (ABSENT, None) for side in (change.old, change.new))]
    return tuple(map(str, to_changes(live, sent, written, show_secrets=False)))


def take_back(resource: Resource, before: Object, after: Object, live: Object, kept: Collection[Steps] = ()) -> Object:
    """Return `live` without what people have changed from `before` to `after`. A list is undone as a whole.

    A field that a controller has taken over since then stays, such as `replicas` under an autoscaler.
    """
    staying = {*_OBSERVED, *(("metadata", name) for name in SERVER_METADATA), *kept}
    for version in (after, live):
        people, controllers = (set(map(locate, side)) for side in split_differences(resource, before, version))
        staying |= controllers - people
    result: Object = _merge(before, after, live, (), staying)
    if resource.name == "nodes":
        _set_taints(result, [*_list_taints(result, own=False), *_list_taints(live, own=True)])
    return result


def _merge(before: Any, after: Any, live: Any, at: Steps, kept: Collection[Steps]) -> Any:  # noqa: ANN401 - JSON values
    if at in kept or (before == after and repr(before) == repr(after)):
        return live
    if not (isinstance(after, dict) and isinstance(live, dict) and (before is ABSENT or isinstance(before, dict))):
        return before
    old: Object = before if isinstance(before, dict) else {}
    merged = {
        name: _merge(old.get(name, ABSENT), after.get(name, ABSENT), live.get(name, ABSENT), (*at, name), kept)
        for name in live | old
    }
    rest = {name: value for name, value in merged.items() if value is not ABSENT}
    return rest if rest or before is not ABSENT else ABSENT
