"""The kubeconfig with the secret. A file that has anything else in it is never replaced or removed.

Over plain HTTP, programs in Go send no token, but they do send the fields for impersonation. So the secret stands there
too. In the URL it would become the name of kubectl's cache directory, and appear in error messages.
"""

import errno
import fcntl
import os
import re
import stat
from collections.abc import Generator
from contextlib import contextmanager, suppress
from pathlib import Path

from dcos_etcd.exceptions import InvalidArgumentError
from dcos_etcd.kubernetes._warnings import warn

USER = "dcos-etcd-reader"
SECRET_HEADER = "Impersonate-Extra-Secret"  # noqa: S105 - only the name

# The layout is that in which kubectl writes the file again.
_TEMPLATE = f"""\
apiVersion: v1
clusters:
- cluster:
    server: URL
  name: dcos-etcd-backup
contexts:
- context:
    cluster: dcos-etcd-backup
    user: {USER}
  name: dcos-etcd-backup
current-context: dcos-etcd-backup
kind: Config
users:
- name: {USER}
  user:
    as: {USER}
    as-user-extra:
      secret:
      - TOKEN
    token: TOKEN
"""
_OURS = re.compile(re.escape(_TEMPLATE).replace("URL", r"http://127\.0\.0\.1:\d+").replace("TOKEN", "[0-9a-f]{64}"))
# The lines that `kubectl config set-context --current --namespace` adds.
_ADDED = re.compile(r"^(?:    namespace: .*|preferences: \{\})\n", re.MULTILINE)
_MAX_SIZE = 4096


def check(path: Path) -> None:
    """Raise the error of `written` early, if the path is taken or its directory is missing."""
    path.parent.stat()
    with _leftover(path):
        pass


@contextmanager
def written(path: Path, url: str, token: str) -> Generator[None]:
    """Create the file, and remove it after the `with` block. Its lock shows other servers that it is in use."""
    with _leftover(path) as exists:
        if exists:
            path.unlink()
    descriptor = os.open(path, os.O_RDWR | os.O_CREAT | os.O_EXCL, 0o600)
    is_complete = False
    try:
        if os.fstat(descriptor).st_mode & (stat.S_IRWXG | stat.S_IRWXO):
            raise InvalidArgumentError(
                f"the file system of {path} can't hide the kubeconfig from other users; choose another directory"
            )
        with suppress(OSError):  # some file systems have no locks
            fcntl.flock(descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)
        try:
            with open(descriptor, "w", encoding="ascii", closefd=False) as file:
                file.write(_TEMPLATE.replace("URL", url).replace("TOKEN", token))
        except OSError as error:
            raise OSError(error.errno, error.strerror, str(path)) from None
        is_complete = True
        yield
    finally:
        try:
            if is_complete:
                _remove(path, token)
            else:
                path.unlink(missing_ok=True)
        finally:
            os.close(descriptor)


@contextmanager
def _leftover(path: Path) -> Generator[bool]:
    """Yield true if a killed server has left the file, and false if there is none. Refuse every other file."""
    try:
        descriptor = _open(path)
    except FileNotFoundError:
        yield False
        return
    try:
        if descriptor is None or not _is_ours(_read(descriptor)):
            raise InvalidArgumentError(
                f"{path} exists, and is not a kubeconfig as 'serve' writes it, so it is not replaced; "
                "choose the name of a new file"
            )
        try:
            fcntl.flock(descriptor, fcntl.LOCK_SH | fcntl.LOCK_NB)
        except OSError as error:
            if error.errno == errno.EWOULDBLOCK:
                message = f"{path} belongs to a 'serve' that is still running; stop it, or choose another file"
                raise InvalidArgumentError(message) from None
        yield True
    finally:
        if descriptor is not None:
            os.close(descriptor)


def _remove(path: Path, token: str) -> None:
    try:
        descriptor = _open(path)
    except FileNotFoundError:
        return
    text = ""
    if descriptor is not None:
        text = _read(descriptor)
        os.close(descriptor)
    if token in text and _is_ours(text):
        path.unlink(missing_ok=True)
    else:
        warn(f"{path} is not removed, because another program has changed it; the secret in it no longer works")


def _open(path: Path) -> int | None:
    """Open a regular file of this user. Return `None` for anything else, such as a link or a device."""
    status = path.lstat()
    if not stat.S_ISREG(status.st_mode) or status.st_uid != os.geteuid():
        return None
    return os.open(path, os.O_RDONLY | os.O_NOFOLLOW | os.O_NONBLOCK)


def _read(descriptor: int) -> str:
    content = os.read(descriptor, _MAX_SIZE)
    return content.decode(errors="replace") if len(content) < _MAX_SIZE else ""


def _is_ours(text: str) -> bool:
    return _OURS.fullmatch(_ADDED.sub("", text)) is not None
