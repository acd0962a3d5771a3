"""Collects the arguments for connections to a cluster: from flags, `ETCDCTL_*` variables or a DC/OS master."""

import argparse
import os
from collections.abc import Mapping
from getpass import getpass
from typing import Any

from dcos_etcd._calls.arguments import COMMAND_TIMEOUT, DIAL_TIMEOUT, to_list
from dcos_etcd.cli._etcdctl import UNSUPPORTED_VARIABLES
from dcos_etcd.cli._flags import parse_bool, parse_duration
from dcos_etcd.cli._output import UsageError, warn_about_mode
from dcos_etcd.models import Tls

# Cluster flags that can also be set by an environment variable, such as `ETCDCTL_CACERT`.
_FLAGS_WITH_VARIABLE = ("endpoints", "cacert", "cert", "key", "user", "password", "dial_timeout", "command_timeout")


def read_connection(flags: argparse.Namespace, environment: Mapping[str, str]) -> dict[str, Any]:
    """Return the keyword arguments `endpoints`, `tls`, `user` and timeouts for functions that connect to a cluster.

    A flag has priority over its environment variable. If only the password is missing, the user is asked for it.
    """
    _check_variables(environment)
    values: dict[str, Any] = {}
    for name in _FLAGS_WITH_VARIABLE:
        variable = f"ETCDCTL_{name.upper()}"
        if not hasattr(flags, name) and environment.get(variable):
            values[name] = environment[variable]
            if name.endswith("_timeout"):
                try:
                    values[name] = parse_duration(environment[variable])
                except argparse.ArgumentTypeError as error:
                    raise UsageError(f"{variable}: {error}") from None
    values |= vars(flags)
    arguments = {
        "tls": _build_tls(values),
        "user": _credentials(values.get("user"), values.get("password")),
        "dial_timeout": values.get("dial_timeout", DIAL_TIMEOUT),
        "command_timeout": values.get("command_timeout", COMMAND_TIMEOUT),
    }
    if endpoints := values.get("endpoints"):
        arguments["endpoints"] = to_list(endpoints if isinstance(endpoints, str) else ",".join(endpoints))
    return arguments


def given_connection_flags(connection_arguments: Mapping[str, Any]) -> list[str]:
    """List which of `--endpoints`, `--cacert` and `--user` are set. Environment variables count too."""
    flags = {"endpoints": "--endpoints", "tls": "--cacert", "user": "--user"}
    return [flag for name, flag in flags.items() if connection_arguments.get(name) is not None]


def _check_variables(environment: Mapping[str, str]) -> None:
    for variable, (harmless, hint) in UNSUPPORTED_VARIABLES.items():
        text = environment.get(variable, "")
        if text in ("", harmless):
            continue
        if harmless in ("true", "false"):
            try:
                if parse_bool(text) == parse_bool(harmless):
                    continue
            except ValueError as error:
                raise UsageError(f"{variable}: {error}") from None
        raise UsageError(f"{variable}={text} is not supported", f"unset it; {hint}")


def _build_tls(flag_values: Mapping[str, Any]) -> Tls | None:
    files = {name: flag_values[name] for name in ("cacert", "cert", "key", "server_name") if flag_values.get(name)}
    if "key" in files:
        warn_about_mode(files["key"])
    return Tls(**files) if files else None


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
