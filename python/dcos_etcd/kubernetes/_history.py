"""Turns the stored versions of objects into their changes."""

from collections import defaultdict
from collections.abc import Iterable
from dataclasses import replace
from datetime import UTC, datetime
from typing import Any, NamedTuple

from dcos_etcd import _core
from dcos_etcd._base.output.formats import escape_line, format_count
from dcos_etcd._calls.arguments import ProgressArgument
from dcos_etcd._calls.moments import Moment, Time, choose_time
from dcos_etcd.exceptions import InvalidArgumentError, ObjectDecodeError, ObjectNotFoundError
from dcos_etcd.kubernetes import _diff, _managers
from dcos_etcd.kubernetes._changes import ObjectChange, ObjectHistory, describe_spans
from dcos_etcd.kubernetes._resources import Object, Resource
from dcos_etcd.kubernetes._spans import Span, Spans
from dcos_etcd.kubernetes._store import Store
from dcos_etcd.models import Entry
from dcos_etcd.models._problems import make_problems

_HIDDEN_FIELDS = (*_diff.BOOKKEEPING, ("status",))

_Name = tuple[str | None, str]
"""The namespace and the name of an object."""


class _Version(NamedTuple):
    """An entry with its object, which is `None` for a deletion and for a value that can't be decoded."""

    entry: Entry
    content: Object | None = None
    problem: str | None = None

    @property
    def uid(self) -> str | None:
        uid = _diff.look_up(self.content, ("metadata", "uid"))
        return uid if isinstance(uid, str) else None


def to_time(name: str, time: Time) -> Moment:
    """Check the argument `since`. `name` is its name in messages."""
    moment = choose_time(name, time, only_reads=True)
    if moment.at == _core.LATEST:
        raise InvalidArgumentError(f"{name}: there are no changes after now; give an earlier time, such as 2h")
    return moment


def read_history(
    store: Store,
    resource: Resource,
    name: str | None,
    namespace: str | None,
    *,
    since: Moment,
    all_fields: bool,
    show_secrets: bool,
    progress: ProgressArgument,
) -> ObjectHistory:
    """Do the work of `Cluster.history`, without issuing the warnings."""

    def is_wanted(key: bytes) -> bool:
        return name is None or store.split_key(resource, key)[1] == name

    # The key of one object is used as a prefix too. `is_wanted` drops the longer names.
    has_key = name is not None and (namespace is not None or not resource.namespaced)
    prefix = store.key(resource, namespace, name or "") if has_key else store.prefix(resource, namespace)
    start = None if since.at is None else datetime.fromtimestamp(since.at, UTC)
    spans = Spans(store.snapshot, prefix, is_wanted, start, progress)
    builder = _Builder(store, resource, all_fields=all_fields, show_secrets=show_secrets)
    for span in spans:
        builder.add(span)
    history = builder.finish(spans, start, with_unchanged=name is not None)
    if name is not None and not builder.has_versions:
        place = f" in namespace {namespace}" if has_key and resource.namespaced else ""
        message = f'{resource.name} "{name}" not found{place} in {describe_spans(history.spans, history.started_at)}'
        not_read = [f"not read: {spans.not_read}"] if spans.not_read else []
        raise ObjectNotFoundError(
            escape_line("; ".join([message, *not_read, *(one.message for one in spans.problems)]))
        )
    return history


class _Builder:
    """Collects the changes in spans, which come newest first."""

    def __init__(self, store: Store, resource: Resource, *, all_fields: bool, show_secrets: bool) -> None:
        self._store, self._resource = store, resource
        self._all_fields, self._show_secrets = all_fields, show_secrets
        self._ranges: list[tuple[int, int]] = []
        self._times: dict[int, datetime] = {}
        # The oldest entry of each key so far. Its change is known only when the entry before it is read.
        self._oldest: dict[bytes, Entry] = {}
        # The revisions at which each value was written, by the hash of the key and the value.
        self._writes: defaultdict[int, list[int]] = defaultdict(list)
        self._changes: list[ObjectChange] = []
        self._hidden: list[tuple[_Name, int]] = []
        self._errors: dict[str, ObjectDecodeError] = {}
        self._failed: defaultdict[str, set[tuple[bytes, int]]] = defaultdict(set)
        self._unknown: set[str] = set()

    @property
    def has_versions(self) -> bool:
        return bool(self._oldest)

    def add(self, span: Span) -> None:
        self._times |= span.times
        chains: defaultdict[bytes, list[Entry]] = defaultdict(list)
        for entry in span.entries:
            if entry.key not in self._oldest or entry.mod_revision < self._oldest[entry.key].mod_revision:
                chains[entry.key].append(entry)
                self._writes[hash((entry.key, entry.value))].append(entry.mod_revision)
        for key, chain in chains.items():
            newer = self._oldest.get(key)
            last = self._follow([*chain, newer] if newer else chain, span)
            if self._ranges and newer is None and not last.entry.deleted:
                self._add(last, "deleted", revision=self._ranges[0][0], after=span.last)
            self._oldest[key] = chain[0]
        if self._ranges and self._ranges[0][0] == span.last + 1:
            self._ranges[0] = (span.first, self._ranges[0][1])
        else:
            self._ranges.insert(0, (span.first, span.last))

    def finish(self, spans: Spans, since: datetime | None, *, with_unchanged: bool) -> ObjectHistory:
        start = self._ranges[0][0]
        for entry in self._oldest.values():
            if with_unchanged or entry.mod_revision >= start:
                self._add_first(self._decode(entry), start)
        changes = sorted(self._changes, key=lambda change: change.revision)
        # `put-back` repeats a value, with its old `managedFields`. An API server writes only one key per revision.
        repeated = {revision for revisions in self._writes.values() for revision in sorted(revisions)[1:]}
        changes = [self._unsign(one) if one.revision in repeated else one for one in changes]
        changes = self._name_creations(changes)
        # A write without a time is too old if a later one is. A time from an object counts only for this object.
        too_old = max((revision for revision, time in self._times.items() if since and time < since), default=0)
        limits = {(one.namespace, one.name): one.revision for one in changes if since and one.time and one.time < since}

        def is_wanted(name: _Name, revision: int) -> bool:
            return revision > max(too_old, limits.get(name, 0))

        ranges = tuple((max(first, too_old + 1), last) for first, last in self._ranges if last > too_old)
        warnings = [
            *(
                f"{format_count(len(self._failed[reason]), 'version')} can't be compared: {error}"
                for reason, error in self._errors.items()
            ),
            *(f"this version of dcos-etcd can't decode {what}, so changes there are missing" for what in self._unknown),
        ]
        return ObjectHistory(
            resource=self._resource.name,
            changes=tuple(one for one in changes if is_wanted((one.namespace, one.name), one.revision)),
            hidden=sum(is_wanted(*one) for one in self._hidden),
            spans=ranges or ((too_old, too_old),),
            started_at=since if too_old >= start else self._times.get(start),
            not_read="the changes before the given time" if too_old >= start else spans.not_read,
            problems=tuple(dict.fromkeys([*make_problems("data-left-out", sorted(warnings)), *spans.problems])),
            errors=tuple(self._errors.values()),
        )

    def _follow(self, chain: Iterable[Entry], span: Span) -> _Version:
        """Add the changes after the first entry of a key, and return its last version. That can be of a newer span."""
        versions = map(self._decode, chain)
        # `base` is the last version that can be read.
        previous = base = next(versions)
        for version in versions:
            entry = version.entry
            seen_until = span.last if entry.mod_revision > span.last else previous.entry.mod_revision
            if entry.deleted:
                self._add(version, "deleted", uid=base.uid)
            elif entry.create_revision == previous.entry.create_revision:
                self._add_update(base, version, seen_until if base is previous else base.entry.mod_revision)
            else:
                if not previous.entry.deleted:
                    self._add(base, "deleted", revision=entry.create_revision - 1, after=seen_until)
                self._add_first(version, span.first)
            if version.content is not None or entry.create_revision != base.entry.create_revision:
                base = version
            previous = version
        return previous

    def _add_first(self, version: _Version, start: int) -> None:
        """Add a version without an earlier one. Nothing is read before the revision `start`."""
        entry = version.entry
        problem = version.problem if version.content is None else None
        if entry.deleted:
            self._add(version, "deleted")
        elif entry.version == 1:
            recorded = self._times.get(entry.mod_revision)
            write = _managers.find_creation(version.content or {}, recorded)
            self._add(version, "created", manager=write.manager, time=recorded or write.time, problem=problem)
        else:
            if entry.create_revision > start:
                self._add(version, "created", revision=entry.create_revision)
            self._add(version, "found", problem=problem)

    def _add_update(self, base: _Version, version: _Version, seen_until: int) -> None:
        old, new = base.content, version.content
        if old is None or new is None:
            self._add(version, "changed", uid=version.uid or base.uid, problem="no-base" if new else version.problem)
            return
        differences = _diff.compare(old, new, ignore=[_diff.REVISION] if self._all_fields else _HIDDEN_FIELDS)
        if not (differences or self._all_fields or (version.problem and not _is_status_update(old, new))):
            name = self._store.split_key(self._resource, version.entry.key)
            self._hidden.append((name, version.entry.mod_revision))
            return
        fields = _diff.to_changes(old, new, differences, show_secrets=self._show_secrets)
        if version.entry.version == base.entry.version + 1:
            recorded = self._times.get(version.entry.mod_revision)
            manager, time = _managers.find_write(old, new, differences, recorded)
            managers = [manager] * len(fields)
            known: dict[str, Any] = {"manager": manager, "time": recorded or time}
        else:
            managers = _managers.find_owners(old, new, differences)
            known = {"after": seen_until, "time": None}
        signed = tuple(replace(field, manager=manager) for field, manager in zip(fields, managers, strict=True))
        self._add(version, "changed", fields=signed, problem=version.problem, **known)

    def _add(self, version: _Version, action: str, **known: Any) -> None:  # noqa: ANN401 - fields of `ObjectChange`
        """Add a change. `known` replaces the facts of the version."""
        namespace, name = self._store.split_key(self._resource, version.entry.key)
        facts = {"uid": version.uid, "action": action, "revision": version.entry.mod_revision, **known}
        if facts.get("after") == facts["revision"] - 1:
            facts["after"] = None
        facts.setdefault("time", None if facts.get("after") else self._times.get(facts["revision"]))
        self._changes.append(ObjectChange(namespace=namespace, name=name, **facts))

    def _unsign(self, change: ObjectChange) -> ObjectChange:
        """Remove the manager and the time that were taken from the object, because they are of an earlier write."""
        fields = tuple(replace(field, manager=None) for field in change.fields)
        time = None if change.after else self._times.get(change.revision)
        return replace(change, manager=None, time=time, fields=fields)

    def _name_creations(self, changes: list[ObjectChange]) -> list[ObjectChange]:
        """Mark the creations of names that existed before."""
        uids: defaultdict[_Name, set[str | None]] = defaultdict(set)
        for index, change in enumerate(changes):
            earlier = uids[change.namespace, change.name]
            if change.action == "created" and change.uid and change.uid in earlier:
                changes[index] = replace(self._unsign(change), action="put-back")
            elif change.action == "created" and change.uid and earlier and None not in earlier:
                changes[index] = replace(change, action="recreated")
            earlier.add(change.uid)
        return changes

    def _decode(self, entry: Entry) -> _Version:
        if entry.deleted:
            return _Version(entry)
        try:
            found = self._store.decode(entry)
        except ObjectDecodeError as error:
            self._errors.setdefault(error.reason, error)
            self._failed[error.reason].add((entry.key, entry.mod_revision))
            return _Version(entry, problem=error.reason)
        self._unknown.update(found.unknown)
        return _Version(entry, found.to_dict(), "unknown-fields" if found.unknown else None)


def _is_status_update(old: Object, new: Object) -> bool:
    """Return whether the status explains a write, so that fields that can't be decoded need not have changed."""
    generations = (_diff.look_up(one, ("metadata", "generation")) for one in (old, new))
    return old.get("status") != new.get("status") and next(generations) == next(generations)
