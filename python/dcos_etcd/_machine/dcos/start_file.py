"""Reads and replaces `initial-nodes` and `initial-state`, the files that etcd's start script reads at every start.

A file is replaced with a rename, so a reader never sees an incomplete file. If a restore fails, the original files are
written back.

The etcd user owns the directory of the files, and the root user owns its parents. So the etcd user can replace the
files, but not the directory itself. `_core` reads and writes the files without following links of the etcd user. The
renames and deletions in this module are safe with ordinary paths, because they never follow a link at the end of a
path.
"""

from __future__ import annotations

from dataclasses import dataclass
from pathlib import Path

from dcos_etcd import _core
from dcos_etcd._machine.system import sync_dir
from dcos_etcd.exceptions import DcosError

_DEFAULT_MODE = 0o644


@dataclass(frozen=True, slots=True)
class SavedFile:
    """The original content, permissions and owner of a file. The content is `None` if the file did not exist."""

    path: Path
    content: bytes | None
    mode: int = _DEFAULT_MODE
    owner: tuple[int, int] | None = None

    @classmethod
    def read(cls, path: Path) -> SavedFile:
        """Read the content, permissions and owner of a file."""
        try:
            content, mode, owner = _core.read_small_file(str(path))
        except FileNotFoundError:
            return cls(path, None)
        except OSError as error:
            raise DcosError(f"{path}: {error.strerror}; remove it, and restore again") from None
        return cls(path, content, mode, owner)

    def restore(self) -> None:
        """Write the saved content, mode and owner to the file again, or delete the file if it did not exist."""
        if self.content is not None:
            _core.replace_file(str(self.path), self.content, mode=self.mode, owner=self.owner)
        else:
            self.path.unlink(missing_ok=True)
            sync_dir(self.path.parent)


def stage_file(target_path: Path, content: bytes, *, mode: int, owner: tuple[int, int] | None) -> None:
    """Write a temporary file next to `target_path`. Renaming it to `target_path` later works even on a full disk."""
    discard_staged(target_path)
    _core.replace_file(str(_staged_path(target_path)), content, mode=mode, owner=owner)


def commit_file(target_path: Path) -> None:
    """Rename the temporary file to `target_path`, and replace an existing file."""
    _staged_path(target_path).replace(target_path)
    sync_dir(target_path.parent)


def discard_staged(target_path: Path) -> None:
    _staged_path(target_path).unlink(missing_ok=True)


def _staged_path(target_path: Path) -> Path:
    """Return the path of the temporary file. The name is fixed, so killed restores leave at most one file."""
    return target_path.with_name(f".{target_path.name}.restore")
