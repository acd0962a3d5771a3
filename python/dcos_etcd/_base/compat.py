"""The names of earlier releases. Each works as before, and most warn with today's name.

`docs/upgrading.md` lists them for users, and `tests/public_api.txt` records them. The methods `archive` and
`archive_in_background`, and the arguments `prefixes` and `exclude_prefixes`, stand at their code: they issue no
warning, and type checkers accept them.
"""

import sys
from abc import ABCMeta
from collections.abc import Callable
from functools import wraps
from importlib import import_module
from opcode import opname
from types import FrameType, ModuleType
from typing import Any, NamedTuple, Protocol, TypeVar, cast

from dcos_etcd._base.notes import warn_caller

Function = TypeVar("Function", bound=Callable[..., Any])
Arguments = dict[str, Any]

CLASSES = {
    "dcos_etcd.exceptions": {
        "BootstrapError": "InitialClusterError",
        "BrokenStreamError": "SnapshotTransferError",
        "DataDirNotEmptyError": "RestoreDestinationNotEmptyError",
        "Defect": "DataDefect",
        "EndpointUnavailableError": "NoEndpointAvailableError",
        "NoSpaceError": "NoDiskSpaceError",
        "RestoreUnprovenError": "RestoredDataError",
        "StorageVersionError": "UnsupportedStorageVersionError",
    },
    "dcos_etcd.models": {
        "Conflict": "PutBackConflict",
        "Handover": "DataDirMoveHooks",
        "Health": "EndpointHealth",
        "Inspection": "DataDirInspection",
        "KeyCounts": "ComparedKeyCounts",
        "KeyFigure": "KeyWithValueSize",
        "Manifest": "BackupManifest",
        "PlannedChange": "PlannedKeyChange",
        "PlannedMember": "Member",
        "PutBackCounts": "PutBackPlanCounts",
        "ResponseHeader": "MemberListHeader",
        "RevisionSpan": "RevisionRangeStats",
        "Rewritten": "RewrittenDatabase",
        "Skipped": "SkippedEndpoint",
        "StateDifference": "ClusterStateDifference",
        "Stats": "SnapshotStats",
        "Status": "SnapshotStatus",
        "Unanswered": "UnansweredWrites",
    },
    "dcos_etcd.reader": {"SnapshotView": "SnapshotAtRevision"},
}
"""Renamed classes by module. The package `dcos_etcd` has all of them too."""

MEMBERS = {
    "Comparison": {"complete": "has_all_different_keys"},
    "DataDirInspection": {"known_members": "members_at_start", "mended_at_start": "repaired_at_start"},
    "KeyWithValueSize": {"figure": "value_bytes"},
    "KeyWithVersionCount": {"figure": "versions"},
    "PutBackReport": {"detached": "lost_lease", "done": "completed_changes", "settled": "already_correct"},
    "PutBackStoppedError": {"done": "completed_changes", "planned": "planned_changes"},
    "Releases": {"choose": "choose_for_test"},
    "Snapshot": {"at": "at_revision"},
}
"""Renamed attributes and methods by class."""

PARAMETERS: dict[str, dict[str, str | None]] = {
    "backup": {"compression": "kind"},
    "diagnose": {"expect": "expected_members"},
    "restore": {
        "carry_over": "copy_entries",
        "clear_alarms": None,
        "handover": "move_hooks",
    },
    "ClusterFactory.__init__": {
        "binaries": "_binaries",
        "defaults": "_defaults",
        "directory": "_directory",
        "made": "_created",
        "releases": "_releases",
    },
    "DataDirInspection.__init__": {"mended_at_start": "repaired_at_start"},
    "PutBackPlan.apply": {"plan": "self"},
    "PutBackReport.__init__": {"detached": "lost_lease", "settled": "already_correct"},
    "Releases.choose_for_test": {"wanted": "wanted_versions"},
    "RestoredFactory.__init__": {"clusters": "_clusters"},
    "SnapshotFactory.__init__": {"directory": "_directory"},
    "SnapshotStats.plot": {"most": "max_prefix_bars"},
}
"""Renamed keyword arguments by function. `None` stands for an option that is always on."""

ALIASES = {"plan_put_back": {"snapshot": "path"}, "put_back": {"snapshot": "path"}}
"""Released names of positional arguments, by function. They issue no warning."""

COMMANDS = {"archive": "record"}
"""Renamed commands. They issue no warning."""

SWITCHES = {"restore": ("--clear-alarms",)}
"""Flags by command whose effect is always on."""

JSON_KEYS = {
    "verify": {"sound": "valid", "status.total_key": "totalKey", "status.total_size": "totalSize"},
    "put-back": {"summary.detached": "lost_lease", "summary.settled": "already_correct"},
    "diagnostic": {"local.mended_at_start": "repaired_at_start", "local.total_key": "totalKey"},
}
"""Renamed JSON keys by command, with the path to them. The old key stands next to the new one."""


class Handover(Protocol):
    """The hooks of a restore, with the old names of their methods."""

    def before(self) -> object:
        """Called like `DataDirMoveHooks.on_before_move`."""

    def after(self) -> object:
        """Called like `DataDirMoveHooks.on_after_move`."""


class _KeyFigureFields(NamedTuple):
    key: bytes
    figure: int


class KeyFigure(_KeyFigureFields, metaclass=ABCMeta):
    """A key and a number. `KeyWithValueSize` and `KeyWithVersionCount` count as subclasses."""

    __slots__ = ()


class LenientMembers(list[str]):
    """Expected members. If the cluster has none of them, this is a finding and no error."""


class _MoveHooks:
    def __init__(self, handover: Handover) -> None:
        self.on_before_move, self.on_after_move = handover.before, handover.after


def add_old_names(module_name: str) -> None:
    """Add the old names to a module and its classes. Call this at the end of the module."""
    module = sys.modules[module_name]
    if module_name in CLASSES:
        module.__class__ = _Module
    for name, value in vars(module).items():
        if isinstance(value, type) and value.__module__.startswith((module_name, "dcos_etcd._servers.")):
            _add_old_members(name, value)


def _add_old_members(name: str, cls: type) -> None:
    for old, new in MEMBERS.get(name, {}).items():
        setattr(cls, old, _OldMember(f"{name}.{old}", new))
    for owner, _, method in (function.partition(".") for function in PARAMETERS):
        if owner == name and method in vars(cls):
            setattr(cls, method, accept_old_parameters(vars(cls)[method], f"{name}.{method}"))
    if name in MEMBERS:
        setattr(cls, "__dir__", _list_members)  # noqa: B010 - type checkers reject an assignment to a method
    if "figure" in MEMBERS.get(name, {}):
        KeyFigure.register(cls)


def _list_members(instance: object) -> list[str]:
    """Return the names of an object without the old ones, for `dir` and so for completion in notebooks."""
    old = {name for cls in type(instance).__mro__ for name, value in vars(cls).items() if isinstance(value, _OldMember)}
    return [name for name in object.__dir__(instance) if name not in old]


class _OldMember:
    """An attribute that reads and writes the attribute with today's name."""

    def __init__(self, old: str, new: str) -> None:
        self._old, self._new = old, new

    def __get__(self, instance: object, owner: type) -> object:
        # Tools that list the members of a class get no warning.
        if instance is None:
            return getattr(owner, self._new, self)
        _warn(self._old, f"use {self._new}")
        return getattr(instance, self._new)

    def __set__(self, instance: object, value: object) -> None:
        _warn(self._old, f"use {self._new}")
        setattr(instance, self._new, value)


class _Module(ModuleType):
    """A module with old classes."""

    @property
    def __all__(self) -> list[str]:
        return extend_star_import(self.__name__, vars(self)["__all__"], sys._getframe(1))

    def __getattr__(self, name: str) -> object:
        return get_old_class(self.__name__, name, sys._getframe(1))


def extend_star_import(module_name: str, names: list[str], caller: FrameType) -> list[str]:
    """Return the `__all__` of a module. It has the old classes only for `import *`, so that no tool offers them."""
    return [*names, *_old_classes(module_name)] if _is_star_import(caller) else names


def get_old_class(module_name: str, name: str, caller: FrameType) -> object:
    """Return the class with an old name. `import *` gets no warning, because it imports unused names too."""
    if name not in (classes := _old_classes(module_name)):
        raise AttributeError(f"module {module_name!r} has no attribute {name!r}")
    home, new = classes[name]
    if not _is_star_import(caller):
        _warn(f"{module_name}.{name}", f"use {new}")
    today = getattr(import_module(home), new)
    return {"Handover": Handover, "KeyFigure": KeyFigure}.get(name, today)


def _old_classes(module_name: str) -> dict[str, tuple[str, str]]:
    homes = [home for home in CLASSES if module_name in (home, "dcos_etcd")]
    return {old: (home, new) for home in homes for old, new in CLASSES[home].items()}


def _is_star_import(frame: FrameType) -> bool:
    # Since Python 3.12, `import *` is an intrinsic function. No other one reads attributes of a module.
    return opname[frame.f_code.co_code[frame.f_lasti]] in ("IMPORT_STAR", "CALL_INTRINSIC_1")


def accept_old_parameters(function: Function, name: str | None = None) -> Function:
    """Return a function that also accepts the old keyword arguments of `function`."""
    name = name or function.__qualname__
    renamed, aliases = PARAMETERS.get(name, {}), ALIASES.get(name, {})
    if not renamed and not aliases:
        return function

    @wraps(function)
    def call(*args: object, **kwargs: object) -> object:
        __tracebackhide__ = True  # notebooks and pytest leave this function out of a traceback
        for old in [old for old in kwargs if old in renamed]:
            _replace_argument(name, kwargs, old, renamed[old])
        for old in [old for old in kwargs if old in aliases]:
            if aliases[old] in kwargs:
                raise TypeError(f"{name}() got {old} and {aliases[old]}, which are the same argument")
            kwargs[aliases[old]] = kwargs.pop(old)
        return function(*args, **kwargs)

    return cast("Function", call)


def _replace_argument(function: str, arguments: Arguments, old: str, new: str | None) -> None:
    value, subject = arguments.pop(old), f"the argument {old} of {function}"
    if new is None:
        _warn(subject, "omit it, because a restore always removes alarms")
        return
    is_named = new != "self" and not new.startswith("_")
    _warn(subject, f"use {new}" if is_named else "pass it by position")
    if new in arguments:
        raise TypeError(f"{function}() got {old} and {new}, which are the same argument")
    if old == "compression":
        value = {"gzip": "tar.gz", "zstd": "tar.zst"}.get(value, value)
    elif old == "expect":
        value = LenientMembers(value.split(",") if isinstance(value, str) else value)
    elif old == "handover" and value is not None:
        value = _MoveHooks(value)
    arguments[new] = value


def add_old_keys(command: str, document: dict[str, Any]) -> dict[str, Any]:
    """Add the old keys to a JSON document of a command, and return the document."""
    for path, new in JSON_KEYS[command].items():
        parent, _, old = path.rpartition(".")
        if fields := document.get(parent) if parent else document:
            fields[old] = fields[new]
    return document


def _warn(subject: str, advice: str) -> None:
    warn_caller(f"{subject} is deprecated: {advice}", DeprecationWarning)
