"""A command line with everything that its process inherits."""

import posixpath
from dataclasses import field

from dcos_etcd._base.model import model

UNKNOWN = "\0"
"""Stands for text that is only known at the start, such as `$(hostname)`. No real argument contains this character."""


@model
class Launch:
    """How a program is started.

    Attributes:
        words: The program and its arguments.
        variables: Its environment.
        directory: Its working directory.
        mounts: The directory of the host for each directory that is mounted into the process.
        in_container: True if the process sees only the mounted files of the host.
        image: The image of its container, if that is known.
        host_network: False if the process has its own network addresses.
        user: The name or number of its user. Empty for root, or for the user of an image.
        group: The name or number of its group. Empty for the group of the user.
        is_dynamic_user: True if systemd chooses the id of the user at each start.
        files: The files from which the settings come.
    """

    words: tuple[str, ...]
    variables: dict[str, str]
    directory: str = "/"
    mounts: dict[str, str] = field(default_factory=dict)
    in_container: bool = False
    image: str = ""
    host_network: bool = True
    user: str = ""
    group: str = ""
    is_dynamic_user: bool = False
    files: tuple[str, ...] = ()

    def absolute(self, path: str) -> str:
        """Return a path of the process as an absolute path."""
        return "/" + posixpath.normpath(posixpath.join(self.directory, path)).lstrip("/")

    def host_path(self, path: str) -> str | None:
        """Return where a file of the process is on the host, or `None` if it exists only in the container."""
        path = self.absolute(path)
        for inner in sorted(self.mounts, key=len, reverse=True):
            if f"{path}/".startswith(f"{inner.rstrip('/')}/"):
                outer = self.mounts[inner]
                below = path[len(inner) :].lstrip("/")
                return posixpath.normpath(posixpath.join(outer, below)) if outer.startswith("/") else None
        return None if self.in_container else path
