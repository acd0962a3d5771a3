"""Describes the arguments of every public function, and checks calls against their annotations.

Only switches are checked before a call, because any text would turn them on. The other annotations just explain a call
that has failed, so a value that works is never refused, and a call that succeeds costs almost nothing. No annotation is
evaluated before it is needed, because that would load the modules that it names.
"""

from annotationlib import Format, annotations_to_string
from collections.abc import Callable, Mapping
from functools import update_wrapper, wraps
lazy import inspect

from dcos_etcd._base.notes import is_from_package
lazy from dcos_etcd._calls.mismatches import find_mismatches, list_texts

_PLANNERS = {
    "backup": "plan_backup",
    "put_back": "plan_put_back",
    "replace_member": "plan_replacement",
    "revert": "plan_revert",
}
"""The functions whose preview is another function."""


class Described[**P, R]:
    """A function with a signature other than that of its code. `describe` is called only if somebody asks for it."""

    def __init__(self, function: Callable[P, R], describe: Callable[[], inspect.Signature]) -> None:
        update_wrapper(self, function)
        self._function, self._describe, self.__annotate__ = function, describe, self._list_annotations

    def __call__(self, /, *args: P.args, **kwargs: P.kwargs) -> R:
        __tracebackhide__ = True
        return self._function(*args, **kwargs)

    @property
    def __signature__(self) -> inspect.Signature:
        return self._describe()

    def _list_annotations(self, form: int, /) -> Mapping[str, object]:
        signature = self._describe()
        found = {name: one.annotation for name, one in signature.parameters.items() if one.annotation is not one.empty}
        found["return"] = signature.return_annotation
        return annotations_to_string(found) if form == Format.STRING else found


def read_signature(function: Callable[..., object]) -> inspect.Signature:
    """Return the signature of a function, even if it names a class of a package that is optional."""
    return inspect.signature(function, annotation_format=Format.FORWARDREF)


def list_defaults(function: Callable[..., object]) -> dict[str, object]:
    """Return the default of each keyword of a function, without the time that a signature takes."""
    if (known := getattr(function, "_defaults", None)) is not None:
        return dict(known)
    return dict(_find_source(function).__kwdefaults__ or {})


def list_positionals(function: Callable[..., object]) -> tuple[str, ...]:
    """Return the names of the positional parameters of a function."""
    code = _find_source(function).__code__
    return code.co_varnames[: code.co_argcount]


def _find_source(function: Callable[..., object]) -> Callable[..., object]:
    """Return the function whose definition has the parameters. `_like` names it for one that is derived from it."""
    inner = getattr(function, "_like", None) or getattr(function, "__wrapped__", None)
    return function if inner is None else _find_source(inner)


def check_arguments[**P, R](function: Callable[P, R]) -> Callable[P, R]:
    """Return a function whose switches refuse text, and whose `TypeError` names the wrong argument."""
    switches = [name for name, default in list_defaults(function).items() if isinstance(default, bool)]

    @wraps(function)
    def call(*args: P.args, **kwargs: P.kwargs) -> R:
        __tracebackhide__ = True  # notebooks and pytest leave this function out of a traceback
        for name in switches:
            if isinstance(value := kwargs.get(name), str | bytes):
                _check_text(function, name, value)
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


def _check_text(function: Callable[..., object], name: str, value: str | bytes) -> None:
    """Some switches take text too, such as the path in `salvage`."""
    texts = list_texts(read_signature(function).parameters[name].annotation)
    if texts is not None and value not in texts:
        expected = " or ".join(map(repr, [True, False, *texts]))
        raise _build_error({name: f"expected {expected}, got {type(value).__name__}"})
