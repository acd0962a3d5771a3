"""Expands `~` in paths, and asks the core about them. All rules for paths, URLs and repositories are in the core.

The functions that ask raise `InvalidArgumentError` for a text that is most likely mistyped.
"""

import os
from pathlib import Path

from dcos_etcd import _core


def expand_path(path: str | os.PathLike[str]) -> str:
    """Return a path or URL as text, with `~` expanded."""
    return os.path.expanduser(os.fsdecode(path))  # noqa: PTH111 - `Path` removes the slash at the end


def check_quotes(source: str, path: str) -> str | None:
    """Refuse the path in a flag or a variable if it begins with a quote. Returns a warning about other quotes."""
    return _core.check_quotes(source, expand_path(path))


def clean_local_path(argument_name: str, path: str | os.PathLike[str]) -> str:
    """Return the path of a file that can't be in an object store."""
    return _core.clean_local_path(argument_name, expand_path(path))


def clean_repository_path(path: str | os.PathLike[str]) -> str:
    """Return a path or URL in the form that always means a repository."""
    return _core.clean_repository_path(expand_path(path))


def resolve_path(path: str | os.PathLike[str]) -> str:
    """Return the local path or the URL of an object that a text means. A URL with `file://` becomes a path."""
    return _core.resolve_path(expand_path(path))


def exists(path: Path) -> bool:
    """Return whether a file exists. `Path.exists` would take one that can't be read, as on a bad disk, for missing."""
    try:
        path.stat()
    except FileNotFoundError, NotADirectoryError:
        return False
    return True


def sync_dir(path: Path) -> None:
    """Sync a directory, so that a rename in it survives a power loss."""
    descriptor = os.open(path, os.O_RDONLY | os.O_DIRECTORY)
    try:
        os.fsync(descriptor)
    finally:
        os.close(descriptor)
