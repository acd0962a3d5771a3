"""Collects the arguments for connections to a cluster: from flags, `ETCDCTL_*` variables or a DC/OS master."""

import argparse
import os
from collections.abc import Mapping
from contextlib import suppress
from pathlib import Path
from typing import Any
lazy from getpass import getpass

from dcos_etcd import _core
from dcos_etcd._base.output.commands import UserFlags
from dcos_etcd._calls.arguments import COMMAND_TIMEOUT, DIAL_TIMEOUT, to_list
from dcos_etcd._calls.etcdctl_variables import FILES, build_tls, build_user, read_values
from dcos_etcd.cli._output import UsageError, as_usage_error, print_warning, warn_about_mode
from dcos_etcd.cli._parsing.etcdctl import LOGIN_HINT
from dcos_etcd.cli._parsing.paths import review_path
from dcos_etcd.models import Tls


def read_connection(flags: argparse.Namespace, environment: Mapping[str, str]) -> dict[str, Any]:
    """Return the keyword arguments `endpoints`, `tls`, `user` and timeouts for functions that connect to a cluster.

    A flag has priority over its environment variable. If only the password is missing, the user is asked for it.
    """
    values = _read_values(flags, environment)
    arguments = {
        "tls": _build_tls(values),
        "user": _credentials(values),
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
    return _credentials(values)


def given_connection_flags(connection_arguments: Mapping[str, Any]) -> list[str]:
    """List which of `--endpoints`, `--cacert` and `--user` are set. Environment variables count too."""
    flags = {"endpoints": "--endpoints", "tls": "--cacert", "user": "--user"}
    return [flag for name, flag in flags.items() if connection_arguments.get(name) is not None]


def _read_values(flags: argparse.Namespace, environment: Mapping[str, str]) -> dict[str, Any]:
    """Return the values of the flags, and those of the variables for the cluster flags that are not given."""
    # A cluster that needs the token denies the requests, so it is safe to go on.
    if environment.get("ETCDCTL_AUTH_JWT_TOKEN"):
        print_warning(
            "setting-ignored", f"ETCDCTL_AUTH_JWT_TOKEN is ignored; if the cluster has authentication, {LOGIN_HINT}"
        )
    with as_usage_error():
        values = read_values(environment, vars(flags))
    for name in values.keys() & FILES:
        review_path(f"ETCDCTL_{name.upper()}", values[name])
    return values | vars(flags)


def _build_tls(values: Mapping[str, Any]) -> Tls | None:
    if values.get("key") and _has_private_key(values["key"]):
        warn_about_mode(values["key"])
    if values.get("insecure_skip_tls_verify"):
        risk = "whoever can redirect the connection gets the password, and can forge the data"
        print_warning(
            "setting-doubtful", f"--insecure-skip-tls-verify: the servers' certificates are not checked; {risk}"
        )
    return build_tls(values)


def _has_private_key(path: str) -> bool:
    """Return whether a regular file contains a PEM key. A pipe is not opened, because it can be read only once."""
    with suppress(OSError):
        if Path(path).is_file():
            with Path(path).open("rb") as file:
                return "PRIVATE KEY-----" in _core.decode_text(file.read(1 << 20))
    return False


def _credentials(values: Mapping[str, Any]) -> tuple[str, str] | None:
    """Return the user name and the password. A missing password is asked for on the terminal."""
    with as_usage_error():
        return build_user(values, _ask_password)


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
