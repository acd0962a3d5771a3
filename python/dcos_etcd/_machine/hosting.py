"""What an agent knows about the container next to which it runs.

The agent has no Docker socket and no API token. The coordinator describes the container in its greeting, and stops and
starts it when the agent asks.
"""

import os
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path
from typing import Literal

from dcos_etcd import _core
from dcos_etcd._base.model import model
from dcos_etcd.exceptions import RecoveryError
from dcos_etcd.models import Tls

Verb = Literal["state", "log", "stop", "start"]
TLS_FILES = ("cacert", "cert", "key")
LOOPBACK_OBSTACLE = "etcd serves clients only on the loopback of its container; add 0.0.0.0 to listen-client-urls"
"""A restart replaces the container's network, so no agent could prove the result of a repair there."""


@model
class Mount:
    """A volume that etcd sees at `path`, and the agent at `seen_at`."""

    path: str
    seen_at: str
    is_lasting: bool


@model(repr=False)
class Certificates:
    """The content of the files of a `Tls`, for a machine that can't read them."""

    cacert: str | None = None
    cert: str | None = None
    key: str | None = None
    server_name: str | None = None


@model(repr=False)
class Container:
    """The container of a member. Its variables can hold a password.

    Attributes:
        label: How messages call it.
        variables: Its `NAME=value` pairs. In a pod, those from Secrets and ConfigMaps are in the agent's environment.
        shares_network: True if the agent has the addresses of etcd.
        start: The command with which the operator starts it, like `stop` and `log`.
        obstacles: Why it can't be stopped and started safely. They lack its name, so that each is shown only once.
        mark: A random text that the API server has stored in its own etcd.
        pod_key: The end of the key under which the API server stores the pod with that text.
        certificates: The operator's client certificate.
        files: The path and the text of a configuration file that is on no volume.
    """

    kind: Literal["docker", "statefulset"]
    label: str
    image: str
    words: tuple[str, ...]
    variables: tuple[str, ...]
    directory: str
    mounts: tuple[Mount, ...]
    shares_network: bool
    start: str
    stop: str
    log: str
    obstacles: tuple[str, ...] = ()
    mark: str = ""
    pod_key: str = ""
    certificates: Certificates | None = None
    files: tuple[tuple[str, str], ...] = ()

    def hides(self, path: str | os.PathLike[str] | None) -> bool:
        """Return whether the agent lacks a file that etcd may have, because it is on no volume."""
        if not path or os.access(path, os.R_OK):
            return False
        return not any(Path(path).is_relative_to(mount.seen_at) for mount in self.mounts)


@model
class ContainerState:
    """The answer to each `Verb`.

    Attributes:
        name: `active` if etcd runs, or will be started without anybody's doing.
        is_running: True only while its process exists. A container that waits for its next start is `active` too.
        started_at: When that process began, as RFC 3339 in UTC.
        address: The address at which an agent with another network reaches it. Empty while it is stopped.
        log: The last lines of its log, if they were asked for.
    """

    name: Literal["active", "inactive", "failed"]
    text: str
    is_running: bool = False
    started_at: str = ""
    restarts: int = 0
    address: str = ""
    log: tuple[str, ...] = ()


@dataclass
class Hosting:
    """`state_dir` is the place for the journals on the member's volume."""

    container: Container
    control: Callable[[Verb], ContainerState]
    state_dir: Path | None = None


_current: Hosting | None = None


def enter(hosting: Hosting) -> None:
    """Make this process the agent of a container."""
    global _current  # noqa: PLW0603 - an agent serves one member for as long as it lives
    _current = hosting


def find() -> Hosting | None:
    return _current


def current() -> Hosting:
    if _current is None:
        raise RecoveryError("this member runs in a container; reach it with --containers or --statefulset")
    return _current


def locate(path: Path) -> Path:
    """Return the place of a journal or a lock. The agent of a container has no lasting files but the volume."""
    return _current.state_dir / path.name if _current and _current.state_dir else path


def read_certificates(tls: Tls) -> Certificates:
    paths = {name: getattr(tls, name) for name in TLS_FILES}
    texts = {name: _core.decode_text(Path(path).expanduser().read_bytes()) for name, path in paths.items() if path}
    return Certificates(**texts, server_name=tls.server_name)
