"""Lets a public function take groups of `options.py` as if it had listed each keyword itself."""

import re
from collections.abc import Callable, Mapping
from functools import cache, partial, wraps
from typing import Any, get_args
lazy import inspect
lazy from difflib import get_close_matches

from dcos_etcd._calls.options import Option
from dcos_etcd._calls.signatures import Described, list_defaults, read_signature

_PLACEHOLDER = re.compile(r"^ +\*\*options: .*\n", re.MULTILINE)


@cache
def list_options(group: type) -> dict[str, Option]:
    """Return the options of a group by their names."""
    return {name: get_args(annotation)[1] for name, annotation in group.__annotations__.items()}


def fill_defaults(group: type, **given: object) -> Any:  # noqa: ANN401 - an instance of `group`
    """Return the options of a group that are given, and the defaults of all others."""
    return {name: option.default for name, option in list_options(group).items()} | given


def select(group: type, options: Mapping[str, object]) -> Any:  # noqa: ANN401 - an instance of `group`
    """Return only the options of one group."""
    return {name: options[name] for name in list_options(group)}


def takes[**P, R](group: type) -> Callable[[Callable[P, R]], Callable[P, R]]:
    """Decorate a function with `**options: Unpack[group]`. It then gets a value for each option, and no unknown one.

    The options appear in its signature. In its documentation they replace the line `**options:`, except for those that
    it describes itself.
    """

    def decorate(function: Callable[P, R]) -> Callable[P, R]:
        code, defaults = function.__code__, fill_defaults(group)
        known = {*code.co_varnames[: code.co_argcount + code.co_kwonlyargcount], *defaults}

        @wraps(function)
        def call(*args: P.args, **kwargs: P.kwargs) -> R:
            __tracebackhide__ = True  # notebooks and pytest leave this function out of a traceback
            if unknown := [name for name in kwargs if name not in known]:
                raise _refuse(function, unknown[0], known)
            return function(*args, **(defaults | kwargs))

        call.__doc__ = function.__doc__ and _document(function.__doc__, group)
        vars(call)["_defaults"] = list_defaults(function) | defaults
        return Described(call, partial(_expand, function, group))

    return decorate


def _refuse(function: Callable[..., object], name: str, known: set[str]) -> TypeError:
    """Word the error as Python does."""
    guess = "".join(f". Did you mean {one!r}?" for one in get_close_matches(name, known, 1, 0.75))
    return TypeError(f"{function.__qualname__}() got an unexpected keyword argument {name!r}{guess}")


def _expand(function: Callable[..., object], group: type) -> inspect.Signature:
    signature = read_signature(function)
    own = [one for one in signature.parameters.values() if one.kind is not one.VAR_KEYWORD]
    shared = (
        inspect.Parameter(name, inspect.Parameter.KEYWORD_ONLY, default=option.default, annotation=kind)
        for name, (kind, option) in zip(
            group.__annotations__, map(get_args, group.__annotations__.values()), strict=True
        )
    )
    return signature.replace(parameters=[*own, *shared])


def _document(text: str, group: type) -> str:
    options = ((name, option) for name, option in list_options(group).items() if f"\n    {name}: " not in text)
    lines = "".join(f"    {name}: {_describe(option)}\n" for name, option in options)
    return _PLACEHOLDER.sub(lambda _: lines, text)


def _describe(option: Option) -> str:
    """Return the help of a flag as a sentence about an argument."""
    text = option.help.replace("--keep flag", "`keep_` argument").replace("--recipient", "--recipients")
    text = re.sub(r"--([a-z-]+)", lambda flag: f"`{flag[1].replace('-', '_')}`", text)
    return f"{text[0].upper()}{text[1:]}.{' One value, or a list.' * option.is_repeated} {option.details}".rstrip()
