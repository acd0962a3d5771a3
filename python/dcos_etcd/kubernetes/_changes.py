"""The history of objects as a result, and its table."""

from __future__ import annotations

import json
from dataclasses import field
from typing import TYPE_CHECKING, Any, Literal

from dcos_etcd._base.model import model
from dcos_etcd._base.output.formats import format_count, format_time, to_json_value
from dcos_etcd._base.output.frames import import_pandas
from dcos_etcd._base.output.printable import FieldList, PrintableReport, ReportTable
from dcos_etcd._base.output.report import ReportDisplay
from dcos_etcd.kubernetes._yaml import format_documents
from dcos_etcd.models._problems import WithProblems
from dcos_etcd.models.problem import Problem

if TYPE_CHECKING:
    from collections.abc import Iterator
    from datetime import datetime

    from dcos_etcd.exceptions import ObjectDecodeError

# The number of characters of a value in a table, and how many of them come before the first difference.
_MAX_VALUE_LENGTH = 120
_CONTEXT_LENGTH = 20

_ACTIONS = {
    "recreated": "created again, as a new object of this name",
    "put-back": "put back, with its old UID",
    "found": "oldest version that is left",
}
_PROBLEMS = {
    "no-key": "can't be decrypted",
    "wrong-key": "can't be decrypted",
    "kms": "can't be decrypted",
    "damaged": "is corrupt",
    "not-kubernetes": "is no Kubernetes object",
    "unknown-fields": "has fields that can't be decoded",
    "no-base": "follows one that can't be read",
}


@model
class FieldChange:
    """A field that differs between two versions of an object.

    Attributes:
        path: The field, such as `spec.containers[web].image`. An item of a list is named by its key, or else by its
            position. With `[*]` at the end, the items have another order, and the values are their names.
        action: `added`, `removed` or `changed`.
        old: The old value, or `None` if the field was added.
        new: The new value, or `None` if the field was removed.
        manager: The program that has made the change, such as `kubectl-set`, or `None` if this is not certain.
    """

    path: str
    action: Literal["added", "removed", "changed"]
    old: Any
    new: Any
    manager: str | None = None

    def __str__(self) -> str:
        """Return `path  old -> new`."""
        old, new = self._format_values()
        return f"{self.path}  {old} -> {new}"

    def _format_values(self) -> tuple[str, str]:
        """Format both values. Of long ones, only the part at their first difference is shown."""
        old = "(none)" if self.action == "added" else _format_value(self.old)
        new = "(none)" if self.action == "removed" else _format_value(self.new)
        start = 0
        if max(len(old), len(new)) > _MAX_VALUE_LENGTH:
            differing = (index for index, pair in enumerate(zip(old, new, strict=False)) if pair[0] != pair[1])
            start = max(0, next(differing, min(len(old), len(new))) - _CONTEXT_LENGTH) if old != new else 0
        return _shorten(old, start), _shorten(new, start)


@model
class ObjectChange:
    """One write of an object, or several if the versions between them are missing.

    Attributes:
        namespace: The namespace of the object, or `None`.
        name: Its name.
        uid: Its UID, or `None` if it is not known.
        action: `created`, `changed` or `deleted`. `recreated`: a new object has got the name of a deleted one.
            `put-back`: a deleted object was written into etcd again. `found`: the earlier versions are missing.
        revision: The revision of the write.
        after: If versions are missing, the change was made after this revision, and at `revision` at the latest.
            Otherwise `None`.
        time: The time of the write, or `None` if it is not known.
        manager: The program that has made the write, or `None` if this is not certain. It is not the name of a user.
        fields: The changed fields, if the action is `changed`.
        problem: Why `fields` is incomplete, or `None`. It is the `reason` of an `ObjectDecodeError`, `unknown-fields`,
            or `no-base` if no earlier version can be read.
    """

    namespace: str | None
    name: str
    uid: str | None = None
    action: Literal["created", "recreated", "put-back", "found", "changed", "deleted"]
    revision: int
    after: int | None = None
    time: datetime | None = None
    manager: str | None = None
    fields: tuple[FieldChange, ...] = ()
    problem: str | None = None


@model
class ObjectHistory(WithProblems, ReportDisplay):
    """The changes of one object, or of all objects of a kind. Iterating over it yields `changes`.

    Attributes:
        resource: The kind, such as `deployments.apps`.
        changes: The changes, oldest first.
        hidden: The number of versions that are left out, because only hidden fields such as `status` have changed.
        spans: The first and last revision of each range whose changes were all read, oldest first.
        started_at: The time of the first of these revisions, or `None` if it is not known.
        not_read: Why older changes were not read, and how to get them. `None` if there are none.
        problems: Versions and fields that can't be decoded, and backups that can't be read.
        errors: The first error of each reason for which versions can't be decoded.
    """

    resource: str
    changes: tuple[ObjectChange, ...]
    hidden: int
    spans: tuple[tuple[int, int], ...]
    started_at: datetime | None
    not_read: str | None
    problems: tuple[Problem, ...] = ()
    errors: tuple[ObjectDecodeError, ...] = field(default=(), compare=False, repr=False, metadata={"json": False})

    @property
    def ok(self) -> bool:
        """True if all versions that were read could be decoded."""
        return not self.errors

    def __iter__(self) -> Iterator[ObjectChange]:
        return iter(self.changes)

    def __len__(self) -> int:
        return len(self.changes)

    def __getitem__(self, index: int) -> ObjectChange:
        return self.changes[index]

    def to_yaml(self) -> str:
        """Return the history as YAML."""
        return format_documents([to_json_value(self)])

    def to_pandas(self) -> Any:  # noqa: ANN401 - pandas has no types
        """Return a `pandas.DataFrame` with a row for each changed field, and for each change without fields.

        The columns are those of `ObjectChange`, with `path`, `old` and `new` in place of `fields`.

        Raises:
            MissingDependencyError: pandas is not installed.
        """
        pd = import_pandas()
        names = ("revision", "after", "time", "namespace", "name", "uid", "action", "problem")
        rows: list[tuple[object, ...]] = []
        for change in self.changes:
            shared = [getattr(change, name) for name in names]
            rows += [(*shared, one.manager, one.path, one.old, one.new) for one in change.fields]
            if not change.fields:
                rows.append((*shared, change.manager, None, None, None))
        # Without a type, pandas would turn whole numbers next to `None` into floats.
        table = pd.DataFrame(rows, columns=[*names, "manager", "path", "old", "new"], dtype=object)
        times = pd.to_datetime(table.time, utc=True, errors="coerce")
        return table.astype({"revision": "int64", "after": "Int64"}).assign(time=times)

    def _printable(self, all_fields_flag: str = "all_fields=True") -> PrintableReport:
        names = list(dict.fromkeys(map(_full_name, self.changes)))
        has_names = len(names) > 1
        columns = ("REVISION", "TIME", *(["OBJECT"] if has_names else []), "MANAGER", "CHANGE")
        rows = [
            (
                change.revision if change.after is None else f"{change.after + 1}..{change.revision}",
                change.time and format_time(change.time),
                *([_full_name(change)] if has_names else []),
                manager,
                text,
            )
            for change in self.changes
            for manager, text in _describe(change)
        ]
        title = " ".join([self.resource, *([] if has_names else names)])
        hidden = f"{format_count(self.hidden, 'version')} with changes only in status and the like"
        pairs = [
            ("history of", title if rows else f"{title} (no changes)"),
            ("read", describe_spans(self.spans, self.started_at)),
            *([("not read", self.not_read)] if self.not_read else []),
            *([("hidden", f"{hidden}; {all_fields_flag} shows them")] if self.hidden else []),
        ]
        tables = [ReportTable("", columns, rows, right_aligned=["REVISION"])] if rows else []
        return PrintableReport(f"History of {title}", (*tables, FieldList(pairs)), self.warnings)


def describe_spans(spans: tuple[tuple[int, int], ...], started_at: datetime | None) -> str:
    text = "revisions " + ", ".join(f"{first} to {last}" for first, last in spans)
    since = f", from {format_time(started_at)}" if started_at else ""
    return text + since + ("; the revisions between them were compacted and not recorded" if len(spans) > 1 else "")


def _format_value(value: object) -> str:
    """Format a value as JSON. Text has no quotes, unless it could be taken for something else."""
    is_plain = isinstance(value, str) and value.isprintable() and value != "(none)" and " " not in value
    if is_plain and value and not _is_json(str(value)):
        return str(value)
    return json.dumps(value, ensure_ascii=False, separators=(",", ":"))


def _is_json(text: str) -> bool:
    if text.startswith(("[", "{")):
        return True
    try:
        json.loads(text)
    except ValueError:
        return False
    return True


def _shorten(text: str, start: int) -> str:
    end = start + _MAX_VALUE_LENGTH
    return f"{'...' if start else ''}{text[start:end]}{'...' if len(text) > end else ''}"


def _describe(change: ObjectChange) -> Iterator[tuple[str | None, str]]:
    """Yield the manager and the text of each row."""
    yield from ((one.manager, str(one)) for one in change.fields)
    if not change.fields:
        problem = f"; this version {_PROBLEMS[change.problem]}" if change.problem else ""
        action = "written again" if change.action == "changed" and not problem else change.action
        yield change.manager, _ACTIONS.get(action, action) + problem


def _full_name(change: ObjectChange) -> str:
    return f"{change.namespace}/{change.name}" if change.namespace else change.name
