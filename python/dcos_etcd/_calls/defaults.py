"""Gives a call of a public function its settings, and takes the arguments that it omits from them."""

import os
import re
from collections.abc import Callable, Generator, Iterable, Mapping
from contextlib import contextmanager
from typing import Any, NoReturn

from dcos_etcd._base.output.commands import USER_FLAGS, using
from dcos_etcd._base.settings import SETTINGS, VISIT, Settings, find_settings, setting, using_settings
from dcos_etcd._base.variables import IDENTITY, refuse
from dcos_etcd._calls.arguments import to_list
from dcos_etcd._calls.signatures import list_defaults, list_positionals
lazy from dcos_etcd._calls import etcdctl_variables

_PATHS = ("path", "paths", "a", "b", "destination", "repository")
_DEFAULT_ENDPOINT = re.compile(r"(http://)?(127\.0\.0\.1|localhost):2379/?")


@contextmanager
def applying_settings(
    function: Callable[..., object], args: tuple[object, ...], kwargs: Mapping[str, object], *, is_inner: bool
) -> Generator[tuple[Any, Any]]:
    """Yield the positional arguments and the keywords for a call, which has the settings of its paths during the block.

    A call from this package has passed all that it needs, and keeps the settings of its own caller.
    """
    positionals = list_positionals(function)
    if positionals[:1] == ("paths",):
        args = (*map(_to_list, args[:1]), *args[1:])
        kwargs = {name: _to_list(value) if name == "paths" else value for name, value in kwargs.items()}
    given = {**dict(zip(positionals, args, strict=False)), **kwargs}
    paths = {name: one if isinstance(one := given.get(name), list | tuple) else [one] for name in _PATHS}
    held = [found for group in paths.values() for found in map(find_settings, group) if found is not None]
    if is_inner and not getattr(given.get("path"), "_is_repository", False):
        with using_settings(held[0] if held else SETTINGS.get()):
            yield args, dict(kwargs)
        return
    settings = held[0] if held else Settings()
    if "destination" in positionals:
        settings = (find_settings(given.get("destination")) or Settings()).without_outer_store()
    names = {*positionals, *list_defaults(function)}
    # A backup reports a fault when it is saved, unless that is unsafe.
    for one in () if "include" in names else held:
        one.check()
    omitted = {name for name in names if name not in given or (name == "identity" and given[name] is None)}
    found = {} if "include" not in omitted or given.get("no_encryption") else {"include": settings.list_includes()}
    if "identity" in omitted and given.get("from_member") is None:
        keys = [path for one in held or [settings] for path in one.identity or one.list_key_files(IDENTITY)]
        found |= {"identity": list(dict.fromkeys(keys))} if keys else {}
    if "user" in names:
        found |= _read_connection(settings, given, omitted)
    flags = USER_FLAGS.get()._replace(env_files=settings.files or USER_FLAGS.get().env_files)
    # The commands in results and errors name the files. A call from a callback sees the store as it is now.
    with (
        using_settings(settings),
        using(flags),
        setting(VISIT, None),
    ):
        yield args, {**kwargs, **found}


def _to_list(paths: object) -> object:
    """A generator can be read only once, and the settings of its paths are needed before the call."""
    return list(paths) if isinstance(paths, Iterable) and not isinstance(paths, str | bytes | os.PathLike) else paths


def read_access(settings: Settings) -> dict[str, Any]:
    """Return the arguments of a connection that the files have. The environment can be meant for another cluster."""
    values = etcdctl_variables.read_values(settings.of_files)
    access: dict[str, Any] = {name: values[name] for name in ("dial_timeout", "command_timeout") if name in values}
    access["endpoints"] = to_list(values.get("endpoints", ""))
    access |= {"tls": etcdctl_variables.build_tls(values), "user": etcdctl_variables.build_user(values, _ask_nobody)}
    access["user"] = access["user"] and _Login(access["user"])
    return {name: value for name, value in access.items() if value}


class _Login(tuple[str, str]):
    """Name and password. A notebook stores what it shows, so it does not get the password."""

    __slots__ = ()

    def __repr__(self) -> str:
        return f"({self[0]!r}, <hidden>)"


def _read_connection(settings: Settings, given: Mapping[str, object], omitted: set[str]) -> dict[str, Any]:
    if given.get("containers") is not None or given.get("statefulset") is not None:
        omitted = omitted - {"endpoints", "tls"}
    if given.get("b") is not None:
        omitted = omitted - {"endpoints"}
    found = {name: value for name, value in read_access(settings).items() if name in omitted} if settings.files else {}
    named = to_list(os.environ.get("ETCDCTL_ENDPOINTS", ""))
    if "endpoints" in omitted - found.keys() and not all(map(_DEFAULT_ENDPOINT.fullmatch, named)):
        raise refuse(
            "this call has no endpoints, and ETCDCTL_ENDPOINTS names others than the default, so it could reach the "
            "wrong cluster",
            "pass endpoints=, or use a Repository whose env_file has them; Python does not read that variable",
        )
    return found


def _ask_nobody(user: str) -> NoReturn:
    raise refuse(f"env_file has no password for the user {user!r}", "add ETCDCTL_PASSWORD to it")
