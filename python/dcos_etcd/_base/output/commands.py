"""Commands that a user can paste into a shell. A `Command` is a value, and only `str` turns it into text.

The command line knows flags that the advised commands need too, such as the certificates. It puts them into
`USER_FLAGS`, and a command says with a `Need` which of them it takes. A function that gets endpoints and advises
commands adds the flags of `ClusterAccess.to_flags`.
"""

import os
import re
from collections.abc import Callable, Iterable, Mapping
from contextvars import ContextVar
from enum import Enum
from functools import partial
from pathlib import Path
from typing import NamedTuple

from dcos_etcd import _core
from dcos_etcd._base.settings import setting

PROGRAM = "dcos-etcdctl"
REBUILD_HINT = 'If no member is left, follow "All hosts are gone" in the manual (docs/guide/total-loss.md)'


def quote(word: str | os.PathLike[str]) -> str:
    """Return a text or a path as one word of bash."""
    return _core.shell_word(os.fspath(word))


class Need(Enum):
    """Stands for flags of the user among the arguments of a command."""

    SOURCE = "source"
    """The path of the backup, and the flags that are needed to read it."""
    ENV_FILES = "env_files"
    CLUSTER = "cluster"
    """The endpoints, the certificates and the user, as flags."""
    MEMBERS = "members"
    """The flags with which `recover` reaches the members."""
    ENDPOINTS = "endpoints"
    """A variable before the program. etcdctl refuses the flag if the user's shell sets the variable."""
    LOGIN = "login"
    """Variables with the certificates and the user."""


class UserFlags(NamedTuple):
    """The flags that advised commands repeat. A password is never one of them, because the commands ask for it.

    Attributes:
        login: The certificates and the user, by the names of their flags. A switch has the value `True`.
        tunnel: The flags that reach etcd instead of the endpoints and the login.
        etcdctl: The words that run etcdctl where it reaches etcd, instead of the program and its variables.
        answer: The flag with which the user has a plan carried out.
    """

    path: str = "PATH"
    identities: tuple[str, ...] = ()
    env_files: tuple[str, ...] = ()
    endpoints: str = ""
    login: Mapping[str, str | bool] = {}
    members: tuple[str, ...] = ()
    tunnel: tuple[str, ...] = ()
    etcdctl: tuple[str, ...] = ()
    answer: str = "--yes"

    def with_user(self, name: str) -> UserFlags:
        """Return the flags with which each command logs in as this user."""
        members = (*(word for word in self.members if not word.startswith("--user=")), f"--user={name}")
        return self._replace(login={**self.login, "user": name}, members=members)


USER_FLAGS = ContextVar("USER_FLAGS", default=UserFlags())  # noqa: B039 - it is never changed


using = partial(setting, USER_FLAGS)


def with_flags[T, R](flags: UserFlags, work: Callable[[T], R]) -> Callable[[T], R]:
    """Return a function whose advice has these flags, even if it runs later or on another thread."""
    return using(flags)(work)


class Command:
    """A program with its arguments, which are not quoted. `endpoint` replaces the endpoints of the user."""

    def __init__(self, program: str, *arguments: str | Need, endpoint: str | None = None) -> None:
        self._words, self._endpoint = (program, *arguments), endpoint

    def without_connection(self) -> tuple[str, ...]:
        """Return the words for another connection, or nothing if the command does not take the user's endpoints."""
        if Need.CLUSTER not in self._words and Need.ENDPOINTS not in self._words:
            return ()
        return tuple(word for word in self._words if isinstance(word, str))

    def __str__(self) -> str:
        """Add the user's flags, and quote each word."""
        user = USER_FLAGS.get()
        variables: dict[str, str | bool] = {}
        if Need.ENDPOINTS in self._words:
            variables["endpoints"] = self._endpoint or user.endpoints
        if Need.LOGIN in self._words:
            # This flag has no variable.
            variables |= {name: value for name, value in user.login.items() if name != "server-name"}
        assignments = (
            f"ETCDCTL_{name.upper().replace('-', '_')}={'true' if value is True else quote(value)}"
            for name, value in variables.items()
            if value
        )
        words = [word for one in self._words for word in ([one] if isinstance(one, str) else _expand(one, user))]
        if user.etcdctl and words[0] == "etcdctl":
            return " ".join(map(quote, [*user.etcdctl, *words[1:]]))
        return " ".join([*assignments, *map(quote, words)])


def _expand(need: Need, user: UserFlags) -> list[str]:
    env_files = [word for path in user.env_files for word in flag("--env-file", path)]
    cluster = {"endpoints": user.endpoints, **user.login}
    direct = [word for name, value in cluster.items() if value for word in flag(f"--{name}", value)]
    return {
        Need.SOURCE: [path_word(user.path), *env_files, *identity_flags(user.identities)],
        Need.ENV_FILES: env_files,
        Need.CLUSTER: [*user.tunnel] or direct,
        Need.MEMBERS: [*user.members],
    }.get(need, [])


def flag(name: str, value: object) -> list[str]:
    """Return the words of a flag with its value, which can begin with a dash. `True` gives a switch."""
    text = str(value)
    return [name] if value is True else [f"{name}={text}"] if text.startswith("-") else [name, text]


def hosts_flag(hosts: Iterable[str]) -> list[str]:
    """Return `--hosts`, unless the flags for `Need.MEMBERS` name the members already."""
    return ["--hosts", ",".join(hosts)] if name_members_option() == "hosts" else []


def name_members_option() -> str:
    """Return the name of the option with which the user chooses the members."""
    return next((name for name in ("containers", "statefulset") if f"--{name}" in USER_FLAGS.get().members), "hosts")


def path_word(path: str) -> str:
    """Return a path that can't be taken for a flag."""
    return f"./{path}" if path.startswith("-") else path


def identity_flags(paths: Iterable[str]) -> list[str]:
    """Return `--identity` for each file. A pipe can't be read again, so it gets a placeholder."""
    named = (one if Path(one).is_file() and not one.startswith("/dev/") else "KEY_FILE" for one in paths)
    return [word for one in named for word in flag("--identity", one)]


DIAGNOSE = Command(PROGRAM, "diagnostic", "--all-members", Need.MEMBERS)


def etcdctl(*words: str, endpoint: str | None = None) -> Command:
    return Command("etcdctl", *words, Need.ENDPOINTS, Need.LOGIN, endpoint=endpoint)


def is_plain(text: str) -> bool:
    """Return whether a name or a URL can stand in a command. It comes from the cluster, and may look like a flag."""
    return bool(re.fullmatch(r"[\w.:/\[\]%@][\w.:/\[\]%@-]*", text, re.ASCII))
