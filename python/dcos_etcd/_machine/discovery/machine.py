"""The files of a machine, which may be mounted below a prefix."""

import contextlib
import errno
import glob
import os
import posixpath
import stat
from pathlib import Path
from typing import Any
lazy import socket

from dcos_etcd import _core
from dcos_etcd._base.model import model
from dcos_etcd.exceptions import DiscoveryError, InvalidArgumentError

_MAX_BYTES = 1 << 20
_MAX_LINKS = 40


@model(kw_only=False)
class Machine:
    """Reads files by the absolute paths that they have on the machine. A missing file is no error, others are."""

    root: Path

    @property
    def is_local(self) -> bool:
        """True if the files belong to the running system."""
        return self.root == Path("/")

    @property
    def hostname(self) -> str:
        """The name of the machine. Empty if it is unknown."""
        if self.is_local:
            return socket.gethostname()
        lines = map(str.strip, (self.read("/etc/hostname") or "").splitlines())
        return next((line for line in lines if line and not line.startswith("#")), "")

    def path(self, name: str) -> Path:
        """Return the path under which this process finds a file. Absolute links don't lead out of `root`."""
        return self.root / (name if self.is_local else self.resolve(name)).lstrip("/")

    def resolve(self, name: str) -> str:
        """Follow all links in a path."""
        done, rest, links = "/", name.split("/"), 0
        while rest:
            place = posixpath.normpath(posixpath.join(done, rest.pop(0)))
            try:
                target = os.readlink(self.root / place.lstrip("/"))  # noqa: PTH115 - the text is needed
            except OSError, ValueError:
                done = place
                continue
            links += 1
            if links > _MAX_LINKS:
                raise unreadable(name, OSError(errno.ELOOP, os.strerror(errno.ELOOP)))
            done, rest = "/" if target.startswith("/") else done, target.split("/") + rest
        return done

    def exists(self, name: str) -> bool:
        """Return whether a file is known to exist. It is not if its directory is closed to this user."""
        return self.path(name).exists()

    def is_closed(self, name: str) -> bool:
        """Return whether a directory exists, but this user can't look into it."""
        return self.exists(name) and not os.access(self.path(name), os.R_OK | os.X_OK, effective_ids=True)

    def names(self, directory: str) -> list[str]:
        """Return the sorted names in a directory."""
        try:
            return sorted(path.name for path in self.path(directory).iterdir())
        except FileNotFoundError, NotADirectoryError:
            return []
        except OSError as error:
            raise unreadable(self.path(directory), error) from None

    def match(self, pattern: str) -> list[str]:
        """Return the sorted paths that match a pattern of the shell."""
        names = [] if "\0" in pattern else glob.glob(pattern.lstrip("/"), root_dir=self.root)  # noqa: PTH207
        return sorted(f"/{name}" for name in names)

    def read_bytes(self, name: str, limit: int) -> bytes | None:
        """Return the start of a regular file, or `None` if there is none."""
        path = self.path(name)
        try:
            if not stat.S_ISREG(path.stat().st_mode):
                return None
            with path.open("rb") as file:
                return file.read(limit)
        except FileNotFoundError, NotADirectoryError, ValueError:
            return None
        except OSError as error:
            raise unreadable(path, error) from None

    def read(self, name: str) -> str | None:
        """Return the text of a regular file with its line ends unchanged, or `None` if there is none."""
        content = self._read_whole(name)
        return None if content is None else content.decode(errors="surrogateescape")

    def read_yaml(self, name: str) -> dict[str, Any] | None:
        """Return the first document of a YAML file, which is all that etcd and the kubelet read."""
        content = self._read_whole(name)
        if content is None:
            return None
        try:
            document, *_ = _core.parse_yaml(_core.decode_text(content)) or [{}]
        except InvalidArgumentError as error:
            raise DiscoveryError(f"{self.path(name)} is not valid YAML: {error}; correct the file") from None
        if not isinstance(document, dict):
            raise DiscoveryError(f"{self.path(name)} has no lines like 'name: value'; correct the file")
        return document

    def owner(self, data_dir: Path) -> tuple[int, int] | None:
        """Return the owner of a member's data, or else of its data directory."""
        for path in (data_dir / "member", data_dir):
            with contextlib.suppress(OSError, ValueError):
                status = path.stat()
                return status.st_uid, status.st_gid
        return None

    def _read_whole(self, name: str) -> bytes | None:
        content = self.read_bytes(name, _MAX_BYTES + 1)
        if content is not None and len(content) > _MAX_BYTES:
            raise DiscoveryError(f"{self.path(name)} is larger than 1 MiB, which is too much for settings")
        return content


def unreadable(path: str | os.PathLike[str], error: OSError) -> DiscoveryError:
    """Create the error for a file that is needed, but can't be read."""
    advice = "; run the command as root" if isinstance(error, PermissionError) and os.geteuid() != 0 else ""
    return DiscoveryError(f"{os.fspath(path)} can't be read: {error.strerror}{advice}")


def dig(document: object, *keys: str) -> Any:  # noqa: ANN401 - any value of YAML
    """Return a value in nested mappings, or `None` if one of them is missing or is something else."""
    for key in keys:
        document = document.get(key) if isinstance(document, dict) else None
    return document


def dig_list(document: object, *keys: str) -> list[Any]:
    """Return a list in nested mappings. It is empty if the value is missing or is something else."""
    value = dig(document, *keys)
    return value if isinstance(value, list) else []
