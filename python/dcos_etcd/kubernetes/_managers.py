"""Finds out from `metadata.managedFields` which program has written a version, and when.

An entry there names a manager, the fields that it owns, and the time of its last write. The owner of a changed field is
not always its author: an admission webhook takes no fields, and `put-back` writes old entries again. So an entry counts
only if it has changed together with the object. In any doubt, the answer is `None`.

So these have no manager: a deletion, the binding of a pod, a version from `put-back`, and a write that only removes
fields, unless it is an apply. Without a recorded time, `kubectl scale` has no time, and a manager's second write in one
second may have neither. A version that was put back can then show its first write, if that is compacted. Across missing
versions, the manager is the only owner of the field, if it has written in between.
"""

from collections.abc import Sequence
from datetime import UTC, datetime, timedelta
from typing import Any, NamedTuple

from dcos_etcd.kubernetes._diff import ABSENT, Difference, Steps, look_up, parse_item_key
from dcos_etcd.kubernetes._field import Field
from dcos_etcd.kubernetes._resources import Object

# The API server makes up these managers for the fields of other ones.
_PLACEHOLDERS = ("before-first-apply", "ancient-changes")
# The times in an object are whole seconds, and are taken before the write.
_ROUNDING = timedelta(seconds=2)
# The difference between the clocks of an API server and a recorder that still counts as the same moment.
_MAX_SKEW = timedelta(minutes=1)


class Write(NamedTuple):
    """What is known about the request that has written a version."""

    manager: str | None = None
    time: datetime | None = None


class _Entry(NamedTuple):
    manager: str
    time: datetime | None
    fields: Any


def find_creation(new: Object, recorded: datetime | None) -> Write:
    """Return the write of the first version of a key. It is unknown if the object is older than the key."""
    created = _parse_time(look_up(new, ("metadata", "creationTimestamp")))
    entries = _entries(new).values()
    if created is None or (recorded and abs(recorded - created) > _MAX_SKEW) or _generation(new) > 1:
        return Write()
    if len(entries) > 1 or any(entry.time is None or abs(entry.time - created) > _ROUNDING for entry in entries):
        return Write()
    return Write(next((entry.manager for entry in entries), None), created)


def find_write(old: Object, new: Object, differences: Sequence[Difference], recorded: datetime | None) -> Write:
    """Return the write that has turned a version into the next one. One write has one manager, for all its fields."""
    if is_rollback(old, new):
        return Write()
    entries, writers = _entries(new), _advanced(old, new, recorded)
    if not writers:
        # A second write in the same second leaves the time as it is, and `kubectl scale` leaves none at all.
        owners = [_find_owner(entries, new, one) for one in differences]
        writers = [
            entry
            for entry in entries.values()
            if entry in owners and (entry.time is None or (recorded and abs(recorded - entry.time) <= _ROUNDING))
        ]
    return Write(writers[0].manager, writers[0].time) if len(writers) == 1 else Write()


def find_owners(old: Object, new: Object, differences: Sequence[Difference]) -> list[str | None]:
    """Return the manager of each difference if versions between `old` and `new` are missing.

    This is the only owner of the field, if it has written in between. Its time can be that of a later write.
    """
    entries, writers = _entries(new), [] if is_rollback(old, new) else _advanced(old, new)
    owners = (_find_owner(entries, new, one) for one in differences)
    return [owner.manager if owner is not None and owner in writers else None for owner in owners]


def list_owners(version: Object, steps: Steps) -> list[Field]:
    """Return the items of `managedFields` that have a field."""
    return [one for one in Field(version)["metadata.managedFields"] if _depth(one["fieldsV1"].value, version, steps)]


def _advanced(old: Object, new: Object, recorded: datetime | None = None) -> list[_Entry]:
    """Return the entries that have got a later time, or are new.

    An entry without fields is removed, and comes back if its version is put back. So a new one must not be too old.
    """
    before = _entries(old)
    limits = [*(entry.time for entry in before.values() if entry.time), *([recorded - _MAX_SKEW] if recorded else [])]

    def has_advanced(time: datetime, earlier: _Entry | None) -> bool:
        return time > earlier.time if earlier and earlier.time else all(time >= limit for limit in limits)

    return [one for name, one in _entries(new).items() if one.time and has_advanced(one.time, before.get(name))]


def is_rollback(old: Object, new: Object) -> bool:
    """Return whether `new` was written past the API server, because it is another object or an earlier version."""
    if look_up(old, ("metadata", "uid")) != look_up(new, ("metadata", "uid")) or _generation(new) < _generation(old):
        return True
    before = _entries(old)
    times = ((before[name].time, entry.time) for name, entry in _entries(new).items() if name in before)
    return any(earlier and later and later < earlier for earlier, later in times)


def _entries(version: Object) -> dict[str, _Entry]:
    """Return the entries by the fields that identify them. The content of a stored value can have any type."""
    stored = look_up(version, ("metadata", "managedFields"))
    entries = {}
    for one in stored if isinstance(stored, list) else ():
        if isinstance(one, dict) and isinstance(manager := one.get("manager"), str) and manager not in _PLACEHOLDERS:
            api_version = one.get("apiVersion") if one.get("operation") == "Update" else None
            name = repr((manager, one.get("operation"), one.get("subresource"), api_version))
            entries[name] = _Entry(manager, _parse_time(one.get("time")), one.get("fieldsV1"))
    return entries


def _find_owner(entries: dict[str, _Entry], new: Object, difference: Difference) -> _Entry | None:
    """Return the only owner of a field. A removed field has none."""
    depths = [(_depth(entry.fields, new, difference.new_at), entry) for entry in entries.values()]
    deepest = max((depth for depth, _ in depths), default=0)
    owners = [entry for depth, entry in depths if depth == deepest]
    return owners[0] if deepest and len(owners) == 1 and difference.new is not ABSENT else None


def _depth(fields: Any, value: Any, steps: Steps) -> int:  # noqa: ANN401 - any JSON value
    """Return the number of steps to a place that a set of fields has, or to a value around it that it has as a whole.

    Return 0 if it has neither.
    """
    for depth, step in enumerate(steps, start=1):
        if not isinstance(fields, dict):
            return 0
        value = look_up(value, (step,))
        if isinstance(step, str):
            fields = fields.get(f"f:{step}")
        else:
            fields = next((child for name, child in fields.items() if _is_item(name, value)), None)
        if fields == {}:
            return depth
    return 0 if fields is None else len(steps)


def _is_item(name: str, item: object) -> bool:
    key = parse_item_key(name)
    return key is not None and isinstance(item, dict) and all(item.get(field) == key[field] for field in key)


def _generation(version: Object) -> int:
    generation = look_up(version, ("metadata", "generation"))
    return generation if isinstance(generation, int) else 0


def _parse_time(text: object) -> datetime | None:
    try:
        return datetime.strptime(str(text), "%Y-%m-%dT%H:%M:%SZ").replace(tzinfo=UTC)
    except ValueError:
        return None
