"""Checks the arguments of every public function against its annotations.

Only switches are checked before a call, because any text would turn them on. The other annotations just explain a call
that has failed, so a value that works is never refused, and a call that succeeds costs almost nothing.
"""

import re
from collections.abc import Callable, Mapping
from functools import wraps

from dcos_etcd._base.notes import is_from_package
lazy from dcos_etcd._calls.mismatches import find_mismatches

_TAKE_TEXT = frozenset({"str", "StrPath", "Revisions"})
"""With one of these types beside `bool`, text is a value of its own, such as the path in `salvage`."""

_PLANNERS = {
    "backup": "plan_backup",
    "put_back": "plan_put_back",
    "replace_member": "plan_replacement",
    "revert": "plan_revert",
}
"""The functions whose preview is another function."""


def annotate(function: Callable[..., object], annotations: Mapping[str, object]) -> None:
    """Replace the annotations of a function. `wraps` would not pass on a change to `__annotations__`."""
    function.__annotate__ = lambda _format: dict(annotations)


def check_arguments[**P, R](function: Callable[P, R]) -> Callable[P, R]:
    """Return a function whose switches refuse text, and whose `TypeError` names the wrong argument."""
    switches = {name: _list_literals(hint) for name, hint in function.__annotations__.items() if _is_switch(hint)}

    @wraps(function)
    def call(*args: P.args, **kwargs: P.kwargs) -> R:
        __tracebackhide__ = True  # notebooks and pytest leave this function out of a traceback
        for name, literals in switches.items():
            _check_switch(name, kwargs.get(name), literals)
        try:
            return function(*args, **kwargs)
        except (TypeError, AttributeError) as error:
            blame_argument(error, function, args, kwargs)
            raise

    return call


def blame_argument(
    error: Exception, function: Callable[..., object], args: tuple[object, ...], kwargs: Mapping[str, object]
) -> None:
    """Raise a `TypeError` from `error` if arguments contradict their annotations. A callback keeps its own error."""
    planner = _PLANNERS.get(function.__name__)
    if planner and "dry_run" in kwargs:
        raise TypeError(f"{function.__name__}() has no argument 'dry_run'; for a preview, call {planner}()") from None
    mismatches = find_mismatches(function, args, kwargs) if is_from_package(error) else {}
    is_named = not mismatches.keys().isdisjoint(getattr(error, "_wrong_arguments", ()))
    if mismatches and not is_named:
        raise _build_error(mismatches) from error


def _build_error(reasons: Mapping[str, str]) -> TypeError:
    """The error keeps the names, so that an outer function with the same argument passes it on unchanged."""
    error = TypeError("; ".join(f"{name}: {reason}" for name, reason in reasons.items()))
    vars(error)["_wrong_arguments"] = tuple(reasons)
    return error


def _is_switch(annotation: object) -> bool:
    alternatives = re.sub(r"\[.*\]", "", str(annotation)).split(" | ")
    return annotation is bool or ("bool" in alternatives and _TAKE_TEXT.isdisjoint(alternatives))


def _list_literals(annotation: object) -> list[str]:
    """Return the texts that a switch takes by its annotation, as in `bool | Literal['missing']`."""
    return [] if annotation is bool else re.findall(r"'([\w-]+)'", str(annotation))


def _check_switch(name: str, value: object, literals: list[str]) -> None:
    if isinstance(value, str | bytes) and value not in literals:
        expected = " or ".join(map(repr, [True, False, *literals]))
        raise _build_error({name: f"expected {expected}, got {type(value).__name__}"})
