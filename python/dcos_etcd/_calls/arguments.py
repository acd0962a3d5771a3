"""Checks the arguments that several functions share, and converts them for the Rust core."""

import math
import operator
import os
import re
from collections.abc import Callable, Iterable, Mapping
from datetime import timedelta
from pathlib import Path
from typing import Any, Self, TypeAlias, TypeGuard, cast
lazy import numbers

from dcos_etcd import _core
from dcos_etcd._base.output.commands import USER_FLAGS, UserFlags
from dcos_etcd._base.output.options import option
from dcos_etcd._base.paths import expand_path, resolve_path
from dcos_etcd._base.settings import SETTINGS, find_settings
from dcos_etcd._calls.quantities import MAX_SECONDS, parse_duration, parse_integer, parse_rate
from dcos_etcd.exceptions import InvalidArgumentError
from dcos_etcd.models import Progress, Tls

StrPath: TypeAlias = str | os.PathLike[str]
IdentityFiles: TypeAlias = StrPath | Iterable[StrPath] | None
ProgressArgument: TypeAlias = bool | Callable[[Progress], object] | None
Duration: TypeAlias = float | timedelta | str
Rate: TypeAlias = int | str | None


DEFAULT_ENDPOINTS = ("http://127.0.0.1:2379",)
PING_SCHEMES = ("https://", "http://")
DIAL_TIMEOUT = 2.0
COMMAND_TIMEOUT = 5.0
STALL_TIMEOUT = 30.0

Key: TypeAlias = bytes | bytearray | memoryview | str
_KEY_TYPES = (bytes, bytearray, memoryview, str)


class ClusterAccess:
    """Checked endpoints, credentials and timeouts for a cluster. Its `repr` must not show the password."""

    def __init__(
        self,
        endpoints: str | Iterable[str],
        tls: Tls | None,
        user: tuple[str, str] | None,
        dial_timeout: Duration,
        command_timeout: Duration,
    ) -> None:
        self.endpoints = to_list(endpoints)
        self.tls = _expand_tls(tls)
        self.user = check_pair("user", user, str, '("name", "password")')
        check_text("endpoints", self.endpoints)
        check_text("user", user)
        self.dial_timeout = to_seconds("dial_timeout", dial_timeout)
        self.command_timeout = to_seconds("command_timeout", command_timeout)

    @classmethod
    def read(cls, endpoints: str | Iterable[str], options: Mapping[str, Any]) -> Self:
        """Check the endpoints of a public function, and its options of the group `Connection`."""
        return cls(endpoints, options["tls"], options["user"], options["dial_timeout"], options["command_timeout"])

    def to_flags(self) -> UserFlags:
        """Return the flags with which advised commands reach this cluster, whatever the variables of their shell say.

        Flags that the command line has set keep their spelling.
        """
        given, is_python = USER_FLAGS.get(), _core.names_arguments()
        if given.tunnel:  # its sockets and certificates end with this command
            return given
        names = ("cacert", "cert", "key", "server_name", "insecure_skip_tls_verify")
        login = {name.replace("_", "-"): getattr(self.tls, name, None) for name in names}
        # The user of a command can be from ETCDCTL_USER. Repeating its name would override the password in it.
        login["user"] = user = self.user[0] if self.user and is_python else None
        # A command without any endpoints finds the same cluster again. A Python function reads no variables.
        is_found_again = tuple(self.endpoints) == DEFAULT_ENDPOINTS and not is_python
        return given._replace(
            endpoints=given.endpoints or ("" if is_found_again else ",".join(self.endpoints)),
            login={name: value for name, value in login.items() if value} | dict(given.login),
            members=given.members or ((f"--user={user}",) if user else ()),
        )


def _expand_tls(tls: Tls | None) -> Tls | None:
    """Check a `Tls`, and expand `~` in its paths."""
    if tls is None:
        return None
    if not isinstance(tls, Tls):
        raise InvalidArgumentError(f"tls: {type(tls).__name__} is not a dcos_etcd.Tls; write Tls(cacert=...)")
    is_insecure = tls.insecure_skip_tls_verify
    if not isinstance(is_insecure, bool):
        raise InvalidArgumentError(f"tls: insecure_skip_tls_verify is {is_insecure!r}; give True or False")
    cacert, cert, key = (path and os.path.expanduser(path) for path in (tls.cacert, tls.cert, tls.key))  # noqa: PTH111
    return Tls(cacert=cacert, cert=cert, key=key, server_name=tls.server_name, insecure_skip_tls_verify=is_insecure)


def core_path(path_or_url: StrPath) -> str:
    """Convert the path or URL of a snapshot or repository to the text that a task of the core parses."""
    return (find_settings(path_or_url) or SETTINGS.get()).hold(expand_path(path_or_url))


def core_store(repository: StrPath | _core.Store) -> str | _core.Store:
    """Like `core_path`, for a task that can be a step of a job."""
    return repository if isinstance(repository, _core.Store) else core_path(repository)


def list_identities(identity: IdentityFiles) -> list[str]:
    """Return the paths of the files with private keys, as they were written."""
    paths = [identity] if isinstance(identity, (str, bytes, os.PathLike)) else identity or []
    return [os.path.expanduser(os.fsdecode(path)) for path in paths]  # noqa: PTH111 - keeps the spelling


def read_identities(identity: IdentityFiles | _core.Identities) -> _core.Identities:
    """Read the private keys in one or several files. Keys that were already read are returned unchanged.

    A pipe can be read only once. So a function that needs the keys several times passes the result on as `identity`.
    """
    if isinstance(identity, _core.Identities):
        return identity
    return _core.read_identities(list_identities(identity))


def list_includes(include: StrPath | Iterable[StrPath]) -> list[str]:
    """Return absolute paths, so that a service saves the same files after a change of the working directory."""
    # An empty path stays empty, and is reported. It must not mean the working directory.
    return [path and str(Path(path).absolute()) for path in list_identities(include)]


def as_local_path(path_or_url: StrPath) -> Path | None:
    """Return the path of a local snapshot, or None if the snapshot is in an object store."""
    text = resolve_path(path_or_url)
    return None if _core.is_object_url(text) else Path(text)


def is_repository(path: StrPath) -> bool:
    """Return whether the commands take a path or URL as a repository."""
    return _core.is_repository(core_path(path))


def to_list(items: str | Iterable[str]) -> list[str]:
    """Split text at its commas, or return the items of an iterable as a list."""
    if isinstance(items, str):
        return [part for part in map(str.strip, items.split(",")) if part]
    return list(items)


def to_names(argument: str, given: str | Iterable[str] | None) -> tuple[str, ...]:
    """Return one or several names. An empty list is refused, because it would choose everything."""
    if given is None:
        return ()
    names = (given,) if isinstance(given, str) else tuple(given)
    if not names or not all(names):
        raise InvalidArgumentError(f"{option(argument)} needs one or more names, and none may be empty")
    return names


def parse_argument[T](argument_name: str, parse: Callable[[str], T], text: str) -> T:
    """Parse text as the command line does, or raise `InvalidArgumentError` with the name of the argument."""
    try:
        return parse(text)
    except ValueError as error:
        raise InvalidArgumentError(f"{argument_name}: {error}") from None


def to_seconds(argument_name: str, duration: object, *, allow_zero: bool = False) -> float:
    """Return a duration in seconds, at most `MAX_SECONDS`, or raise `InvalidArgumentError`."""
    if isinstance(duration, str):
        seconds = parse_argument(argument_name, parse_duration, duration)
    elif isinstance(duration, timedelta):
        seconds = duration.total_seconds()
    elif isinstance(duration, int) and not isinstance(duration, bool):
        seconds = max(-MAX_SECONDS, min(duration, MAX_SECONDS))  # a huge integer has no `float`
    elif not isinstance(duration, bool) and isinstance(duration, numbers.Real):
        seconds = float(duration)
    else:
        raise InvalidArgumentError(
            f'{argument_name}: {duration!r} is neither a number of seconds, nor a timedelta, nor text such as "2h"'
        )
    if not (math.isfinite(seconds) and (seconds > 0 or (allow_zero and seconds == 0))):
        raise InvalidArgumentError(f"{argument_name}: {seconds:g} s is not valid; it must be finite and greater than 0")
    return float(min(seconds, MAX_SECONDS))


def to_rate(max_rate: Rate) -> int | None:
    """Return the argument `max_rate` in bytes per second."""
    if isinstance(max_rate, str):
        return parse_argument("max_rate", parse_rate, max_rate)
    return None if max_rate is None else check_integer("max_rate", max_rate, minimum=1, bits=64)


def check_pair(argument_name: str, value: object, kind: type, example: str) -> tuple[Any, Any] | None:
    """Return a tuple or list of two values as a tuple. The value is not printed, because it can be a secret."""
    match value:
        case None:
            return None
        case (first, second) if isinstance(first, kind) and isinstance(second, kind):
            return first, second
        case _:
            raise InvalidArgumentError(f"{argument_name}: two values are needed; write {argument_name}={example}")


def check_text(argument_name: str, value: object) -> None:
    """Refuse a text, or a list of texts, that the core can't take. It is not printed, because it can be a secret."""
    texts = cast("Iterable[object]", value) if isinstance(value, (list, tuple)) else [value]
    if any(isinstance(text, str) and re.search("[\ud800-\udfff]", text) for text in texts):
        raise InvalidArgumentError(f"{argument_name}: the text is not valid UTF-8; check the encoding of its source")


def has_key_type(value: object) -> TypeGuard[Key]:
    """Return whether the value is `bytes`, `str` or another type that a single key can have."""
    return isinstance(value, _KEY_TYPES)


def encode_key(argument_name: str, key: object) -> bytes:
    """Convert a key to bytes; text is encoded as UTF-8. Error messages contain `argument_name`.

    An integer is rejected, because `bytes(5)` would return five NUL bytes.
    """
    if not has_key_type(key):
        raise InvalidArgumentError(f"{argument_name}: {type(key).__name__} is neither bytes nor str")
    if not isinstance(key, str):
        return bytes(key)
    try:
        return key.encode()
    except UnicodeEncodeError as error:
        raise InvalidArgumentError(
            f"{argument_name}: {key!r} can't be encoded as UTF-8: {error.reason} at position {error.start}"
        ) from None


def encode_keys(argument_name: str, keys: Key | Iterable[Key]) -> list[bytes]:
    """Convert a key, or an iterable of keys, to a list of bytes."""
    if has_key_type(keys):
        return [encode_key(argument_name, keys)]
    if not isinstance(keys, Iterable):
        raise InvalidArgumentError(
            f"{argument_name}: {type(keys).__name__} is neither bytes nor str, nor a list of them"
        )
    return [encode_key(argument_name, value) for value in keys]


def encode_prefixes(prefix: Key | Iterable[Key]) -> list[bytes]:
    """Convert one or several prefixes to a sorted list, without those that begin with another one."""
    disjoint: list[bytes] = []
    for one in sorted(encode_keys("prefix", prefix)):
        if not disjoint or not one.startswith(disjoint[-1]):
            disjoint.append(one)
    if not disjoint:
        raise InvalidArgumentError('prefix: the list is empty; pass "" for all keys')
    return disjoint


def encode_filter(
    prefix: Key | Iterable[Key] | None, exact_key: Key | Iterable[Key] | None
) -> tuple[list[bytes], list[bytes]]:
    """Return the prefixes and the whole keys that are chosen. Without both arguments, all keys are."""
    if exact_key is None:
        return encode_prefixes(b"" if prefix is None else prefix), []
    keys = encode_keys("exact_key", exact_key)
    if not all(keys) or (not keys and prefix is None):
        raise InvalidArgumentError(f"{option('exact_key')} is empty; name a key, or omit it to choose all keys")
    return [] if prefix is None else encode_prefixes(prefix), keys


def check_revision(revision: object, argument_name: str = "revision") -> int:
    """Check a revision. 0 is rejected: etcd uses it for the newest revision, but this package uses `None`."""
    return check_integer(argument_name, revision, minimum=1)


def check_integer(argument_name: str, value: object, *, minimum: int = 0, bits: int = 63) -> int:
    """Check that a value is an integer from `minimum` to 2^`bits` - 1, and return it. It can be text."""
    if isinstance(value, str):
        value = parse_argument(argument_name, parse_integer, value)
    if isinstance(value, bool):
        raise InvalidArgumentError(f"{argument_name}: {value} is not an integer")
    try:
        number = operator.index(value)  # type: ignore[arg-type]
    except TypeError:
        raise InvalidArgumentError(f"{argument_name}: {type(value).__name__} is not an integer") from None
    if not minimum <= number < 1 << bits:
        # Python refuses to print an integer with thousands of digits.
        shown = number if abs(number) < 1 << 256 else "the number"
        raise InvalidArgumentError(f"{argument_name}: {shown} is not between {minimum} and 2^{bits} - 1")
    return number


def check_salvage(salvage: bool | StrPath) -> bool | str:  # noqa: FBT001 - the value of an argument
    """Return the argument `salvage` for the core: a switch, or the path of a backup."""
    return salvage if isinstance(salvage, bool) else core_path(salvage)
