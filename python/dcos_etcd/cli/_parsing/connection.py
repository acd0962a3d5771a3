"""Collects the arguments for connections to a cluster: from flags, `ETCDCTL_*` variables or a DC/OS master."""

import argparse
import os
from collections.abc import Mapping
from contextlib import suppress
from getpass import getpass
from pathlib import Path
from typing import Any

from dcos_etcd import _core
from dcos_etcd._base.output.commands import UserFlags
from dcos_etcd._calls.arguments import COMMAND_TIMEOUT, DIAL_TIMEOUT, to_list
from dcos_etcd.cli._output import UsageError, print_warning, warn_about_mode
from dcos_etcd.cli._parsing.etcdctl import LOGIN_HINT, UNSUPPORTED_VARIABLES
from dcos_etcd.cli._parsing.paths import review_path
from dcos_etcd.cli._parsing.shared import parse_bool, parse_duration
from dcos_etcd.models import Tls

# Cluster flags that can also be set by an environment variable, such as `ETCDCTL_CACERT`.
_FLAGS_WITH_VARIABLE = ("endpoints", "cacert", "cert", "key", "user", "password", "dial_timeout", "command_timeout")
_SWITCHES = ("insecure_skip_tls_verify", "insecure_transport")


def read_connection(flags: argparse.Namespace, environment: Mapping[str, str]) -> dict[str, Any]:
    """Return the keyword arguments `endpoints`, `tls`, `user` and timeouts for functions that connect to a cluster.

    A flag has priority over its environment variable. If only the password is missing, the user is asked for it.
    """
    values = _read_values(flags, environment)
    arguments = {
        "tls": _build_tls(values),
        "user": _credentials(values.get("user"), values.get("password")),
        "dial_timeout": values.get("dial_timeout", DIAL_TIMEOUT),
        "command_timeout": values.get("command_timeout", COMMAND_TIMEOUT),
    }
    return arguments | {"endpoints": _list_endpoints(values)} if values.get("endpoints") else arguments


def read_endpoints(flags: argparse.Namespace, environment: Mapping[str, str]) -> tuple[list[str], Tls | None]:
    """Return only the arguments `endpoints` and `tls` of `read_connection`. The endpoints must be given."""
    values = _read_values(flags, environment)
    return _list_endpoints(values), _build_tls(values)


def _list_endpoints(values: Mapping[str, Any]) -> list[str]:
    endpoints = values["endpoints"]
    return to_list(endpoints if isinstance(endpoints, str) else ",".join(endpoints))


def read_user(flags: argparse.Namespace, environment: Mapping[str, str]) -> tuple[str, str] | None:
    """Return only the argument `user` of `read_connection`."""
    values = _read_values(flags, environment)
    return _credentials(values.get("user"), values.get("password"))


def given_connection_flags(connection_arguments: Mapping[str, Any]) -> list[str]:
    """List which of `--endpoints`, `--cacert` and `--user` are set. Environment variables count too."""
    flags = {"endpoints": "--endpoints", "tls": "--cacert", "user": "--user"}
    return [flag for name, flag in flags.items() if connection_arguments.get(name) is not None]


def _read_values(flags: argparse.Namespace, environment: Mapping[str, str]) -> dict[str, Any]:
    """Return the values of the flags, and those of the variables for the cluster flags that are not given."""
    for variable, (harmless, hint) in UNSUPPORTED_VARIABLES.items():
        if (text := environment.get(variable, "")) not in ("", harmless):
            raise UsageError(f"{variable}={text} is not supported", f"unset it; {hint}")
    # A cluster that needs the token denies the requests, so it is safe to go on.
    if environment.get("ETCDCTL_AUTH_JWT_TOKEN"):
        print_warning(
            "setting-ignored", f"ETCDCTL_AUTH_JWT_TOKEN is ignored; if the cluster has authentication, {LOGIN_HINT}"
        )
    values: dict[str, Any] = {}
    for name in (*_FLAGS_WITH_VARIABLE, *_SWITCHES):
        variable = f"ETCDCTL_{name.upper()}"
        if not hasattr(flags, name) and environment.get(variable):
            parse = parse_bool if name in _SWITCHES else parse_duration if name.endswith("_timeout") else str
            if name in ("cacert", "cert", "key"):
                review_path(variable, environment[variable])
            try:
                values[name] = parse(environment[variable])
            except (argparse.ArgumentTypeError, ValueError) as error:
                raise UsageError(f"{variable}: {error}") from None
    return values | vars(flags)


def _build_tls(values: Mapping[str, Any]) -> Tls | None:
    names = ("cacert", "cert", "key", "server_name", "insecure_skip_tls_verify")
    given = {name: values[name] for name in names if values.get(name)}
    if "key" in given and _has_private_key(given["key"]):
        warn_about_mode(given["key"])
    if "insecure_skip_tls_verify" in given:
        risk = "whoever can redirect the connection gets the password, and can forge the data"
        print_warning(
            "setting-doubtful", f"--insecure-skip-tls-verify: the servers' certificates are not checked; {risk}"
        )
    return Tls(**given) if given or not values.get("insecure_transport", True) else None


def _has_private_key(path: str) -> bool:
    """Return whether a regular file contains a PEM key. A pipe is not opened, because it can be read only once."""
    with suppress(OSError):
        if Path(path).is_file():
            with Path(path).open("rb") as file:
                return "PRIVATE KEY-----" in _core.decode_text(file.read(1 << 20))
    return False


def _credentials(user: str | None, password: str | None) -> tuple[str, str] | None:
    """Return the user name and the password. A missing password is asked for on the terminal."""
    if not user:
        if password:
            raise UsageError("--password needs --user")
        return None
    if password:
        return user, password
    name, colon, password = user.partition(":")
    return name, password if colon else _ask_password(name)


def _ask_password(user_name: str) -> str:
    try:
        terminal = os.open("/dev/tty", os.O_RDWR | os.O_NOCTTY)
    except OSError:
        raise UsageError(
            f"no password for user {user_name!r}, and no terminal to ask for it", "set ETCDCTL_PASSWORD"
        ) from None
    os.close(terminal)
    return getpass(f"Password for {user_name}: ")


def read_user_flags(flags: argparse.Namespace, found: Mapping[str, Any] | None = None) -> UserFlags:
    """Return the flags that advised commands repeat. `found` is a connection that was discovered on this machine."""

    def given(name: str) -> Any:  # noqa: ANN401 - the value of any flag
        return getattr(flags, name, None)

    login = {name: getattr(found["tls"], name, None) if found else given(name) for name in ("cacert", "cert", "key")}
    login |= {"server-name": given("server_name"), "insecure-skip-tls-verify": given("insecure_skip_tls_verify")}
    login["user"] = user = (given("user") or "").partition(":")[0]
    return UserFlags(
        path=given("path") or "PATH",
        identities=tuple(given("identity") or ()),
        env_files=tuple(dict.fromkeys(flags.env_files)),
        endpoints=",".join(found.get("endpoints", ()) if found else given("endpoints") or ()),
        login={name: value if value is True else os.fspath(value) for name, value in login.items() if value},
        answer="--ask" if given("ask") else "--yes",
        # `recover` finds the certificates on the members.
        members=(*([f"--user={user}"] if user else ()), *(("--unit", unit) if (unit := given("unit")) else ())),
    )
