"""The files `initial-nodes` and `initial-state`, which the start script of a DC/OS master reads at every start.

Without data, the state `new` starts an empty cluster, and `existing` can't. So the state is `existing` whenever the
master may be without data; `dcos_etcd.dcos._restore` has the details.

A file is replaced with a rename, so a reader never sees an incomplete file. The etcd user owns the directory of the
files, and root owns its parents. So the etcd user can replace the files, but not the directory itself. `_core` reads
and writes the files without following links of the etcd user. The renames and deletions here are safe with ordinary
paths, because they never follow a link at the end of a path.
"""

from collections.abc import Iterable
from pathlib import Path

from dcos_etcd._base.paths import sync_dir
from dcos_etcd._machine.dcos.start_file import StartFile


def put_back(files: Iterable[StartFile]) -> None:
    for file in files:
        if StartFile.read(file.path) != file:
            file.write()


def stage_file(target_path: Path, content: str, owner: tuple[int, int] | None) -> None:
    """Write a temporary file next to `target_path`. Renaming it to `target_path` later works even on a full disk."""
    discard_staged(target_path)
    StartFile(path=_staged_path(target_path), content=content, owner=owner).write()


def commit_file(target_path: Path) -> None:
    """Rename the temporary file to `target_path`, and replace an existing file."""
    _staged_path(target_path).replace(target_path)
    sync_dir(target_path.parent)


def discard_staged(target_path: Path) -> None:
    _staged_path(target_path).unlink(missing_ok=True)


def _staged_path(target_path: Path) -> Path:
    """Return the path of the temporary file. The name is fixed, so killed restores leave at most one file."""
    return target_path.with_name(f".{target_path.name}.restore")
