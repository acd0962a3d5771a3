"""Turns the values of etcdctl's flags and `ETCDCTL_*` variables into the arguments of a connection."""

from collections.abc import Callable, Container, Mapping
from typing import Any

from dcos_etcd._base.paths import check_quotes
from dcos_etcd._base.variables import refuse
from dcos_etcd._calls.quantities import parse_bool, parse_duration
from dcos_etcd.models import Tls

UNSUPPORTED_VARIABLES = {
    "ETCDCTL_DISCOVERY_SRV": ("", "give the members with --endpoints"),
    "ETCDCTL_DISCOVERY_SRV_NAME": ("", "give the members with --endpoints"),
    "ETCDCTL_API": ("3", "only version 3 of the etcd API is supported"),
}
"""Environment variables of etcdctl that this program does not support. It has no flags for them either.

Each variable has one accepted value, and a hint for all other values. If the program ignored a variable, it could
connect to the wrong servers or skip a check that the user expects.
"""

FILES = ("cacert", "cert", "key")


def _parse_timeout(text: str) -> float:
    if not (seconds := parse_duration(text)):
        raise ValueError(f"{text!r} is too short; it must be more than 0")
    return seconds


_PARSERS: dict[str, Callable[[str], object]] = {
    **dict.fromkeys(("endpoints", *FILES, "user", "password"), str),
    **dict.fromkeys(("dial_timeout", "command_timeout"), _parse_timeout),
    **dict.fromkeys(("insecure_skip_tls_verify", "insecure_transport"), parse_bool),
}


def read_values(environment: Mapping[str, str], given: Container[str] = ()) -> dict[str, Any]:
    """Return the value of each variable by the name of its flag, except for the flags that are `given`."""
    for variable, (harmless, hint) in UNSUPPORTED_VARIABLES.items():
        if (text := environment.get(variable, "")) not in ("", harmless):
            raise refuse(f"{variable}={text} is not supported", f"unset it; {hint}")
    values: dict[str, Any] = {}
    for name, parse in _PARSERS.items():
        variable = f"ETCDCTL_{name.upper()}"
        if name not in given and (text := environment.get(variable, "")):
            if name in FILES:
                check_quotes(variable, text)
            try:
                values[name] = parse(text)
            except ValueError as error:
                raise refuse(f"{variable}: {error}") from None
    return values


def build_tls(values: Mapping[str, Any]) -> Tls | None:
    given = {name: values[name] for name in (*FILES, "server_name", "insecure_skip_tls_verify") if values.get(name)}
    return Tls(**given) if given or not values.get("insecure_transport", True) else None


def build_user(values: Mapping[str, Any], ask: Callable[[str], str]) -> tuple[str, str] | None:
    """Return the user name and the password. `ask` gets the name if only the password is missing."""
    user, password = values.get("user"), values.get("password")
    if not user:
        if password:
            raise refuse("--password needs --user")
        return None
    if password:
        return user, password
    name, colon, password = user.partition(":")
    return name, password if colon else ask(name)
