"""Finds the changes next to the chosen ones that `revert` leaves, and writes a command for each of them.

No grouping of changes is always right, and a user can choose too few. So what `log` does not take for routine is named
if it can belong to the same mistake: an earlier change of a chosen key, or one in the same top folder or namespace.
"""

from collections import Counter
from collections.abc import Collection, Sequence
from dataclasses import replace
from functools import cached_property
from typing import TYPE_CHECKING, Any, NamedTuple

from dcos_etcd import _core
from dcos_etcd._base.output.commands import flag
from dcos_etcd._base.output.formats import escape_line, format_span, format_time, list_some
from dcos_etcd._commands.log import objects
from dcos_etcd._commands.log.keys import Member, Moment, common_prefix, read_members, summarize, top_folder
from dcos_etcd._commands.log.mistakes import deletes_created
from dcos_etcd._commands.log.request import key_flags, prefix_flags, to_time
from dcos_etcd.exceptions import EtcdError
from dcos_etcd.models import NearbyChanges, RevertStep
from dcos_etcd.models.revert import WRITES
lazy from dcos_etcd._calls.moments import Window
lazy from dcos_etcd._calls.waiting import Caller
lazy from dcos_etcd._commands.revert.changes import Changes
lazy from dcos_etcd._commands.revert.request import Request

if TYPE_CHECKING:
    from dcos_etcd._core_types import FoundMistake, FoundOperation, Log, ObjectName

_NAMED_SECONDS = 60
"""The distance from the span up to which changes are named."""
_JOINED_SECONDS = 20
"""The distance up to which the wider command undoes changes of other keys: twice the pause that ends an operation."""
_NAMED_REVISIONS = 100
"""Both distances in a backup, which has no times."""

_MAX_CHOICES = 100
_MAX_LISTED = 5
_FLAGS = {frozenset({"created"}): ("--delete-created",), frozenset({"deleted"}): ("--deleted",)}
"""What the command for keys needs, by their actions."""

Name = tuple[str, str | None, str | None]
"""An object: its resource without the group, its namespace and its name."""


class Edges(NamedTuple):
    """What is left next to a span, the commands that undo more, and what could not be checked."""

    nearby: tuple[NearbyChanges, ...] = ()
    wider: tuple[str, ...] = ()
    unchecked: tuple[str, ...] = ()
    overwritten: frozenset[bytes] = frozenset()
    """The keys that the span has overwritten."""

    def explain(self, step: RevertStep) -> RevertStep:
        """Say if a key comes back without its last value. Somebody may have meant that value."""
        if step.action == "create" and step.key in self.overwritten and not step.detail:
            return replace(step, detail="it was also overwritten in these revisions, and gets the value from before")
        return step


def find_edges(
    span: _core.Span, steps: Sequence[RevertStep], changes: Changes, request: Request, caller: Caller
) -> Edges:
    found = span.properties()
    start, end = found["times"] or (None, None)
    bounds = _Bounds(Moment(found["first"], start), Moment(found["last"], end))
    try:
        log = changes.list_around(bounds.widen(), caller)
    except (EtcdError, OSError) as error:
        return Edges(unchecked=(getattr(error, "message", str(error)),))
    finder = _Finder(
        log, bounds._replace(backups=tuple(revision for revision, _ in log["backups"])), steps, changes, request
    )
    wider = (finder.visit_keys(), finder.visit_objects())
    return Edges(
        nearby=tuple(sorted(finder.nearby, key=lambda nearby: nearby.first_revision)),
        wider=tuple(filter(None, wider)),
        unchecked=(*log["gaps"], *log["damaged"], *finder.unchecked),
        overwritten=frozenset() if changes.only_deleted else finder.list_overwritten(),
    )


class _Bounds(NamedTuple):
    """The first and the last change of the span, and the revisions of the backups that date it."""

    first: Moment
    last: Moment
    backups: tuple[int, ...] = ()

    def widen(self) -> Window:
        first, last, _ = self
        if first.time is None or last.time is None:
            return None, None, max(first.revision - _NAMED_REVISIONS, 1), last.revision + _NAMED_REVISIONS
        return max(first.time // 1000 - _NAMED_SECONDS, 0), last.time // 1000 + _NAMED_SECONDS, None, None

    def measure(self, first: Moment, last: Moment) -> float | None:
        """Return the seconds between the span and other changes, or `None` if a restore or a backup parts them."""
        if first.time is None or last.time is None or self.first.time is None or self.last.time is None:
            start, end = min(last.revision, self.last.revision), max(first.revision, self.first.revision)
            return None if any(start <= backup < end for backup in self.backups) else 0
        before, after = self.first.time - last.time, first.time - self.last.time
        if (before > 0 and last.revision >= self.first.revision) or (
            after > 0 and first.revision <= self.last.revision
        ):
            return None
        return max(before, after, 0) / 1000


class _Finder:
    def __init__(
        self, log: Log, bounds: _Bounds, steps: Sequence[RevertStep], changes: Changes, request: Request
    ) -> None:
        self._log, self._bounds, self._changes, self._request = log, bounds, changes, request
        self._steps = steps
        self._chosen = {step.key for step in steps}
        self._new_objects = {_to_name(step) for step in steps if step.resource and step.action in ("keep", "delete")}
        self.nearby: list[NearbyChanges] = []
        self.unchecked: list[str] = []

    @cached_property
    def _folders(self) -> set[bytes]:
        return {top_folder(step.key) for step in self._steps if step.resource is None}

    def list_overwritten(self) -> frozenset[bytes]:
        members = (member for operation in self._log["operations"] for member in read_members(operation["members"]))
        first, last, _ = self._bounds
        return frozenset(
            member.key
            for member in members
            if member.is_changed and first.revision <= member.first.revision <= last.revision
        )

    def visit_keys(self) -> str | None:
        """Name the plain keys that are left, and return the wider command for them."""
        joined = []
        for operation in self._log["operations"]:
            members, is_burst = read_members(operation["members"]), operation["is_burst"]
            left = [] if operation["taken_back"] else self._name_keys(members, is_doubtful=is_burst)
            is_close = any(member.key in self._chosen or self._is_joined(member.first, member.last) for member in left)
            if is_close and not is_burst:
                joined.append(operation)
        strays = read_members(self._log["strays"])
        # A line names only a few keys, so the deletions of a queue would hide the overwrites next to them.
        self._name_keys([member for member in strays if member.is_deleted], is_doubtful=True)
        changed = [member for member in strays if member.action == "changed"]
        # The command for the close overwrites must not reach back into earlier work on the same keys.
        close = {
            member.key: member if self._is_joined(member.first, member.first) else member._replace(first=member.last)
            for member in changed
            if member.key not in self._chosen and self._is_joined(member.last, member.last)
        }
        self._name_keys([*close.values()], is_doubtful=True)
        self._name_keys([member for member in changed if member.key not in close], is_doubtful=True)
        created = [member for member in strays if member.action == "created" and member.key not in self._chosen]
        self._name_keys([member for member in created if self._is_part(member.first)])
        return self._widen_keys(joined) if joined else None

    def _is_part(self, creation: Moment) -> bool:
        """In a backup, every key of a quiet cluster was created shortly before a change."""
        if creation.time is None:
            return creation.revision >= self._bounds.first.revision - 1
        return self._is_joined(creation, creation)

    def _is_joined(self, first: Moment, last: Moment) -> bool:
        distance = self._bounds.measure(first, last)
        return distance is not None and distance <= _JOINED_SECONDS

    def _is_left(self, member: Member) -> bool:
        if member.key in self._chosen:
            has_steps = member.is_changed and member.is_deleted and member.first.revision <= self._bounds.last.revision
            is_left = member.first.revision < self._bounds.first.revision or (has_steps and self._changes.only_deleted)
        else:
            is_left = top_folder(member.key) in self._folders
        return is_left and self._bounds.measure(member.first, member.last) is not None

    def _name_keys(self, members: list[Member], *, is_doubtful: bool = False) -> list[Member]:
        """Name those of some keys whose changes are left, and return them."""
        left = [member for member in members if self._is_left(member)]
        # Of a chosen key, only the earlier change is left.
        earlier = [member._replace(is_deleted=not member.is_changed) for member in left if member.key in self._chosen]
        others = [member for member in left if member.key not in self._chosen]
        for part, remark in ((earlier, " earlier, and that is not undone"), (others, "")):
            if not part:
                continue
            keys = [member.key for member in part]
            summary = summarize(part, Counter(member.action for member in part), common_prefix(keys), remark)
            first, last = min(member.first for member in part), max(member.last for member in part)
            choice = self._choose_keys(keys)
            if remark:  # the chosen change has followed, so it is undone once more
                command = self._undo(first, max(last, self._bounds.last), *choice)
            else:
                command = self._undo(first, last, *choice, *_FLAGS.get(frozenset(member.action for member in part), ()))
            self._add(first, last, summary=summary, keys=tuple(keys), is_doubtful=is_doubtful, revert=command)
        return left

    def _choose_keys(self, keys: list[bytes]) -> list[str]:
        """Many keys are chosen by their common prefix, unless that would change what this plan restores."""
        prefix = common_prefix(keys)
        is_apart = bool(prefix) and not any(key.startswith(prefix) for key in self._chosen.difference(keys))
        return prefix_flags([prefix]) if len(keys) > _MAX_LISTED and is_apart else key_flags(keys)

    def _undo(self, first: Moment, last: Moment, *choice: str) -> str:
        # After a restore, revisions repeat. Then a time selects their timeline.
        until = to_time(last.time) if self._changes.window[1] is not None else None
        timeline = flag("--until", format_time(until)) if until else ()
        return self._request.command(format_span(first.revision, last.revision), *choice, *timeline)

    def _add(self, first: Moment, last: Moment, **fields: Any) -> None:  # noqa: ANN401 - those of NearbyChanges
        self.nearby.append(NearbyChanges(first_revision=first.revision, last_revision=last.revision, **fields))

    def _add_objects(self, names: Collection[ObjectName], verb: str, first: Moment, last: Moment, *flags: str) -> None:
        subjects = self._log["subjects"]
        listed = list_some(sorted(objects.name_object(name, subjects) for name in names), _MAX_LISTED)
        words = sorted(objects.format_found(name, subjects) for name in names)
        is_chosen = any(_format_step(step) in words for step in self._steps if step.resource)
        end = max(last, self._bounds.last) if is_chosen else last
        command = self._undo(first, end, *(part for word in words for part in flag("--object", word)), *flags)
        self._add(first, last, summary=escape_line(f"{listed} {verb}"), revert=command)

    def _widen_keys(self, operations: list[FoundOperation]) -> str:
        prefixes = {prefix for operation in operations for prefix in operation["prefixes"]}
        keys = {key for operation in operations for key in operation["keys"]}
        members = {member[0] for operation in operations for member in operation["members"]}
        own = {step.key for step in self._steps if step.resource is None and step.action != "skip"}
        first, last = self._join_revisions(operations)
        # The prefixes of an operation keep routine out only during its own revisions.
        is_one = (first, last) == (operations[0]["first_revision"], operations[0]["last_revision"])
        if not is_one and len(members | own) <= _MAX_CHOICES:
            prefixes, keys = set(), members | own
        elif len(own - members) <= _MAX_CHOICES:
            keys |= own - members
        else:
            own_prefixes, own_keys = self._changes.filter
            prefixes, keys = prefixes.union(own_prefixes), keys.union(own_keys)
        return self._command(operations, *prefix_flags(sorted(prefixes)), *key_flags(sorted(keys)))

    def visit_objects(self) -> str | None:
        """Name the Kubernetes objects that are left, and return the wider command for them."""
        steps = [step for step in self._steps if step.resource]
        chosen = set(map(_to_name, steps))
        homes = {name if resource == "namespaces" else namespace for resource, namespace, name in chosen}
        words = {_format_step(step) for step in steps if step.action in WRITES}
        self._name_created(chosen, homes)
        if steps and (self._log["is_created_cut"] or self._log["hidden"]):
            self._note_excess("too many objects were created or changed next to the chosen revisions")
        joined, last_birth = [], self._find_last_birth()
        created = {name for name, _, _ in self._log["created"]}
        for mistake in self._log["mistakes"]:
            first, last = _find_ends(mistake)
            if mistake["taken_back"] or self._bounds.measure(first, last) is None:
                continue
            if not mistake["objects"]["is_named"] and not homes.isdisjoint(mistake["objects"]["namespaces"]):
                revisions = format_span(first.revision, last.revision)
                self._note_excess(f"the operation in the revisions {revisions} has too many objects")
            if not self._name_objects(mistake, chosen, homes) or not self._is_joined(first, last):
                continue
            if first.revision <= last_birth:
                continue
            joined.append(mistake)
            extras = set(mistake["objects"]["extras"])
            # The --delete-created of another operation must not delete what this one has created.
            names = _list_objects(mistake) | (extras if deletes_created(mistake["objects"]) else extras - created)
            words |= {objects.format_found(name, self._log["subjects"]) for name in names}
        if not joined or self._is_repetition(joined, words):
            return None
        if len(words) <= _MAX_CHOICES:
            choice = [word for name in sorted(words) for word in flag("--object", name)]
        else:
            homes.update(*(mistake["objects"]["namespaces"] for mistake in joined))
            choice = [] if None in homes else [word for home in sorted(map(str, homes)) for word in flag("-n", home)]
        if any(deletes_created(mistake["objects"]) for mistake in joined):
            choice.append("--delete-created")
        return self._command(joined, *choice)

    def _note_excess(self, cause: str) -> None:
        self.unchecked.append(f"{cause}, so only the first ones were compared with the plan; 'log' shows their number")

    def _find_last_birth(self) -> int:
        """Return the last revision before the span that has created an object which is deleted from the span on.

        A wider command must begin later. Otherwise the object has no value from before, and would stay deleted.
        """
        first = self._bounds.first.revision
        deleted: set[ObjectName] = set()
        for mistake in self._log["mistakes"]:
            found = mistake["objects"]
            if mistake["last_revision"] >= first:
                deleted.update(_list_objects(mistake) if found["sort"] == "deleted" else found["dropped"])
        births = (revision for name, revision, _ in self._log["created"] if name in deleted and revision < first)
        return max(births, default=0)

    def _is_repetition(self, joined: list[FoundMistake], words: set[str]) -> bool:
        """Return whether the wider command would choose nothing that this one has not chosen."""
        given = {"/".join(filter(None, parts)) for parts in self._request.objects}
        first, last, _ = self._bounds
        return words <= given and self._join_revisions(joined) == (first.revision, last.revision)

    def _name_created(self, chosen: set[Name], homes: set[str | None]) -> None:
        """Name the new objects that the plan lacks. A wrong manifest often creates some before it changes one."""
        subjects = self._log["subjects"]
        left = {
            (tag, namespace, name): Moment(revision, time)
            for (tag, namespace, name), revision, time in self._log["created"]
            if namespace in homes
            and (subjects[tag]["resource"], namespace, name) not in chosen
            and self._is_part(Moment(revision, time))
        }
        if left:
            self._add_objects(left, "created", min(left.values()), max(left.values()), "--delete-created")

    def _name_objects(self, mistake: FoundMistake, chosen: set[Name], homes: set[str | None]) -> bool:
        """Name the objects of a mistake that are left, and return whether there are any."""
        subjects, sort = self._log["subjects"], mistake["objects"]["sort"]
        is_earlier = mistake["first_revision"] < self._bounds.first.revision

        def is_left(tag: int, namespace: str | None, name: str) -> bool:
            full_name = (subjects[tag]["resource"], namespace, name)
            if full_name not in chosen:
                return namespace in homes
            # `revert` follows a deletion back to its start by itself, but not from the object that has replaced it.
            return is_earlier and (sort == "changed" or full_name in self._new_objects)

        left = [name for name in _list_objects(mistake) if is_left(*name)]
        if left:
            verb: str = "changed or deleted" if mistake["objects"]["dropped"] else sort
            verb += " or replaced" if mistake["objects"]["is_replacement"] else ""
            self._add_objects(left, verb, *_find_ends(mistake), *["--delete-created"] * (sort == "created"))
        return bool(left)

    def _join_revisions(self, parts: Sequence[FoundOperation | FoundMistake]) -> tuple[int, int]:
        first = min(self._bounds.first.revision, *(part["first_revision"] for part in parts))
        return first, max(self._bounds.last.revision, *(part["last_revision"] for part in parts))

    def _command(self, parts: Sequence[FoundOperation | FoundMistake], *choice: str) -> str:
        words = [*choice]
        if self._request.delete_created and "--delete-created" not in words:
            words.append("--delete-created")
        # After a restore, revisions repeat. Then a time selects their timeline.
        ends = [part["at"] * 1000 for part in parts if part["at"]]
        if ends and (until := to_time(max(*ends, self._bounds.last.time or 0))):
            words += flag("--until", format_time(until))
        return self._request.command(format_span(*self._join_revisions(parts)), *words)


def _find_ends(mistake: FoundMistake) -> tuple[Moment, Moment]:
    return Moment(mistake["first_revision"], mistake["started_at"]), Moment(
        mistake["last_revision"], mistake["ended_at"]
    )


def _list_objects(mistake: FoundMistake) -> set[ObjectName]:
    found = mistake["objects"]
    return {*found["names"], *found["pending"]}


def _to_name(step: RevertStep) -> Name:
    return (step.resource or "").partition(".")[0], step.namespace, step.name


def _format_step(step: RevertStep) -> str:
    resource, _, group = (step.resource or "").partition(".")
    return objects.format_object(resource, group, step.namespace, step.name)
