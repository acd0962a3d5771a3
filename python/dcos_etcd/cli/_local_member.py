"""Connects a command to the etcd of this machine, if the user names no cluster and the default endpoint is silent."""

import os
from contextlib import suppress
from pathlib import Path
from typing import Any

from dcos_etcd import _core
from dcos_etcd._base.output.commands import quote
from dcos_etcd._calls.arguments import DEFAULT_ENDPOINTS, ClusterAccess
from dcos_etcd._calls.tasks import run_raw
from dcos_etcd.cli._output import IS_QUIET, print_stderr, print_warning
from dcos_etcd.exceptions import DiscoveryError, EtcdError
from dcos_etcd.models import MemberSetup, Tls
lazy from dcos_etcd._cluster.diagnose.member import find_member
lazy from dcos_etcd._machine.discovery import machine, managers, pods
lazy from dcos_etcd._machine.discovery.api import discover_member
lazy from dcos_etcd._machine.discovery.container import FROM_VARIABLES
lazy from dcos_etcd._machine.discovery.machine import Machine
lazy from dcos_etcd._machine.platforms.registry import find_platform

_DEFAULT = DEFAULT_ENDPOINTS[0]
_WAY_ON = "or give --endpoints, --cacert, --cert and --key"


def complete_connection(connection: dict[str, Any], *, must_find: bool = True) -> dict[str, Any]:
    """Add the endpoint and the certificates of this machine's member to the result of `read_connection`.

    Nothing is added if endpoints are given, if the default endpoint answers, or if there is no member. With flags for
    TLS, no member is searched, and the default endpoint uses TLS, as in etcdctl.

    Args:
        connection: The arguments from flags and variables.
        must_find: If false, settings that can't be read cause only a warning, and the default endpoint is used.

    Raises:
        DiscoveryError: The settings or the certificates of the member can't be read.
    """
    if "endpoints" in connection or _answers(_DEFAULT, connection):
        return connection
    if connection["tls"] is not None:
        return connection | {"endpoints": [_DEFAULT.replace("http:", "https:")]}
    try:
        setup = discover_member()
        _check_url(setup)
    except DiscoveryError as error:
        message = f"{_DEFAULT} does not answer, and {error.message}, {_WAY_ON}"
        # The default endpoint would make a node that was reset look like a cluster that is down.
        if (must_find and not error.is_absent) or (error.is_absent and pods.is_reset(Machine(Path("/")))):
            raise DiscoveryError(message) from None
        if error.is_absent:
            return connection | (_find_external() or _find_proxy(connection))
        print_warning("setting-doubtful", message)
        return connection
    if setup.tls is None and _to_address(setup.client_url) == _DEFAULT:
        return connection | (_find_external() if find_platform(setup).may_be_unused else {})
    _check_files(setup)
    _print_note(setup.source, [setup.client_url], setup.tls)
    if setup.others:
        others = " and in ".join(setup.others)
        print_warning("setting-doubtful", f"there is also an etcd in {others}; for it, give --endpoints")
    return connection | {"endpoints": [setup.client_url], "tls": setup.tls}


def warn_about_retired_unit(connection: dict[str, Any]) -> None:
    """Warn before a command saves the data of a disabled unit. The argument is a result of `read_connection`."""
    # The discovery is slow, and only an enabled unit with another name can be a successor.
    enabled = {path.name for path in Path("/etc/systemd/system").glob("*.wants/*etcd*.service")}
    if "endpoints" in connection or not enabled - {"etcd.service"}:
        return
    with suppress(DiscoveryError, OSError):
        if (setup := discover_member()).successor:
            print_warning(
                "setting-doubtful",
                f"this command uses the etcd of {setup.unit}, which is disabled and may have been retired; for the "
                f"data of {setup.successor}, give --endpoints",
            )


def find_examined(
    given: dict[str, Any], completed: dict[str, Any], data_dir: str | None, unit: str | None
) -> MemberSetup | DiscoveryError | None:
    """Return the member that a diagnosis examines, or the reason why its settings can't be read.

    It is that of `data_dir` or `unit`, of this container, or the one that `complete_connection` has chosen.
    """
    if unit:
        return discover_member(unit=unit)
    if not data_dir and ("endpoints" in given or given["tls"] is not None):
        return None
    try:
        setup = find_member(data_dir)
    except DiscoveryError as error:
        if data_dir:
            raise
        return None if error.is_absent else error
    if data_dir or is_chosen(setup, completed):
        return setup
    return setup if find_platform(setup).is_found_by_variables and not _is_outside(setup, given) else None


def is_chosen(setup: MemberSetup, connection: dict[str, Any]) -> bool:
    """Return whether the first endpoint of a connection is that of a member."""
    return _to_address(setup.client_url) == _to_address(connection.get("endpoints", DEFAULT_ENDPOINTS)[0])


def _is_outside(setup: MemberSetup, connection: dict[str, Any]) -> bool:
    """Return whether this shell only has the variables of a container, whose port is published at the default one."""
    if not setup.source.startswith(FROM_VARIABLES) or not _answers(_DEFAULT, connection):
        return False
    with suppress(EtcdError, OSError):  # its URL and its certificates may be usable only in the container
        return not _answers(setup.client_url, connection, setup.tls)
    return True


def _to_address(url: str) -> str:
    return url.replace("//localhost:", "//127.0.0.1:")


def _find_external() -> dict[str, Any]:
    """Return the connection that the API server of this machine has to an etcd on other machines, if there is one."""
    try:
        found = pods.find_external(machine.Machine(Path("/")))
    except DiscoveryError:
        return {}
    if found is None:
        return {}
    source, endpoints, tls = found
    _print_note(source, endpoints, tls)
    return {"endpoints": endpoints, "tls": tls}


def _find_proxy(connection: dict[str, Any]) -> dict[str, Any]:
    """Return the connection that a Kubernetes server without etcd forwards to other servers. Other machines have none.

    Raises:
        DiscoveryError: This is such a server, and no etcd answers. Going on would report a cluster that is down.
    """
    server = managers.find_non_member(machine.Machine(Path("/")))
    if server is None:
        return {}
    with suppress(EtcdError, OSError):
        if (proxy := server.proxy) and _answers(proxy.client_url, connection, proxy.tls):
            _print_note(f"other servers ({server.reason})", [proxy.client_url], proxy.tls)
            return {"endpoints": [proxy.client_url], "tls": proxy.tls}
    raise DiscoveryError(f"{server.reason}; for an etcd elsewhere, run the command there, {_WAY_ON}", is_absent=True)


def _print_note(source: str, endpoints: list[str], tls: Tls | None) -> None:
    if not IS_QUIET.get():
        flags = {"endpoints": ",".join(endpoints)} | _tls_flags(tls)
        words = " ".join(f"--{name} {quote(value)}" for name, value in flags.items())
        print_stderr("note", f"found etcd in {source}; using {words}")


def _answers(endpoint: str, connection: dict[str, Any], tls: Tls | None = None) -> bool:
    """Return whether an etcd answers at an endpoint, even if it only asks for a user."""
    access = ClusterAccess([endpoint], tls, None, connection["dial_timeout"], connection["command_timeout"])
    return run_raw(_core.request_status(access=access))["answers"]


def _tls_flags(tls: Tls | None) -> dict[str, str]:
    values = {name: getattr(tls, name, None) for name in ("cacert", "cert", "key", "server_name")}
    return {name.replace("_", "-"): os.fspath(value) for name, value in values.items() if value}


def _check_url(setup: MemberSetup) -> None:
    if not setup.client_url.startswith(("http://", "https://", "unix:///", "unixs:///")):
        raise DiscoveryError(
            f"the etcd of {setup.source} listens at {setup.client_url}, which this program can't use; add {_DEFAULT} "
            "to its listen-client-urls"
        )


def _check_files(setup: MemberSetup) -> None:
    """Check the certificates. The error of the connection would name flags that the user has not given."""
    paths = [path for name, path in _tls_flags(setup.tls).items() if name != "server-name"]
    try:
        for path in paths:
            Path(path).open("rb").close()
    except OSError as error:
        repair = "run the command as root" if isinstance(error, PermissionError) else "put the file back"
        raise DiscoveryError(
            f"the etcd of {setup.source} needs {error.filename}, which can't be read: {error.strerror}; {repair}, "
            f"{_WAY_ON}"
        ) from None
