"""Lets the owner of a directory replace files in it while root restores a member there.

    python attack.py USER DIRECTORY PATH...

The command runs as USER, who owns DIRECTORY. It replaces the innermost file or directory of PATH that this user can
rename by the file or directory `trap` in DIRECTORY.
"""

from __future__ import annotations

import ctypes
import os
import re
import shlex
import shutil
import sys
from pathlib import Path
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from collections.abc import Callable

    from kill_points import TracedCommand

TRAP = "trap"

RANDOM = re.compile("[0-9a-f]{16}")
"""The random part of a temporary name."""

AT_FDCWD = -100
RENAME_EXCHANGE = 2

SECRET = b"secret"


class RestoreAttack:
    """A restore by root into a directory of another user, who replaces a file before a system call.

    Args:
        restore: The restore.
        directory: The directory of the other user, as this process sees it.
        user: The id of the other user.
        reset: Creates the content of the directory before each restore.
    """

    def __init__(self, restore: TracedCommand, directory: Path, user: int, reset: Callable[[], object]) -> None:
        self.restore = restore
        self.directory = directory
        self.user = user
        self.reset = reset

    def run(self, trap: str, part_of_path: str = "") -> list[int]:
        """Runs the restore once for each way in which it uses a path in the directory. Returns the exit statuses.

        If the same system call uses the same path several times, only the first and the last time are tested.

        Args:
            trap: `link` is a link to a directory of root, `directory of root` is this directory itself, and
                `own directory` is an empty directory of the user.
            part_of_path: Only the paths that contain this text are attacked.
        """
        self.reset()
        report, errors = self.restore.run("--run-at", "0", "")
        assert report["status"] == 0, errors
        # The user may replace the destination by an own directory. The restore then uses this directory.
        start = f"{self.restore.directory}/{'.' if trap == 'own directory' else ''}"
        points = [
            (n, RANDOM.sub("", point))
            for n, point in enumerate(report["points"], 1)
            if start in point and part_of_path in point
        ]
        last = {point: n for n, point in points}
        first = {point: n for n, point in reversed(points)}
        return [self._attack_at(n, trap) for n in sorted({*first.values(), *last.values()})]

    def _attack_at(self, number: int, trap: str) -> int:
        self.reset()
        target = self._set_trap(trap)
        before = read_tree_by_inode(target)
        command = [sys.executable, "-I", "-S", __file__, str(self.user), str(self.restore.directory)]
        report, _ = self.restore.run("--run-at", str(number), shlex.join(command))
        after = {**read_tree_by_inode(target), **read_tree_by_inode(self.directory)}
        if trap == "own directory":  # root may delete an empty directory of the user
            after = {**before, **after}
        shutil.rmtree(target, ignore_errors=True)
        point = report["points"][number - 1 : number]
        assert {inode: after.get(inode) for inode in before} == before, point
        assert [owner for owner, _, content in after.values() if content == SECRET and owner != 0] == [], point
        return int(report["status"])

    def _set_trap(self, trap: str) -> Path:
        """Creates the trap, and returns the directory that the restore must not change."""
        path = self.directory / TRAP
        if trap == "own directory":
            path.mkdir()
            os.chown(path, self.user, self.user)
            return path
        target = path
        if trap == "link":
            target = self.directory.parent / "only-root"
            path.symlink_to(Path(self.restore.directory).parent / target.name)
            os.lchown(path, self.user, self.user)
        # These are the names that a restore uses.
        for below in ("client", "member/snap", "member/wal", "restore-in-progress/member"):
            (target / below).mkdir(parents=True)
            (target / below / "secret").write_bytes(SECRET)
            (target / below / "secret").chmod(0o600)
        return target


def read_tree_by_inode(directory: Path) -> dict[tuple[int, int], tuple[int, int, object]]:
    """Returns the owner, the mode and the content of all files in a directory tree. Links are not followed."""
    found = {}
    for top, names, files in os.walk(directory):
        for path in (Path(top), *(Path(top, name) for name in files)):
            status = path.lstat()
            content: object = sorted([*names, *files])
            if path != Path(top):
                content = path.read_bytes() if path.is_file() and status.st_size == len(SECRET) else None
            found[status.st_dev, status.st_ino] = (status.st_uid, status.st_mode, content)
    return found


def main() -> None:
    user, directory, *paths = sys.argv[1:]
    os.setgroups([])
    os.setgid(int(user))
    os.setuid(int(user))
    trap = f"{directory}/{TRAP}"
    libc = ctypes.CDLL(None)
    for path in map(Path, paths):
        for victim in (path, *path.parents):
            if str(victim).startswith(f"{directory}/") and (
                libc.renameat2(AT_FDCWD, trap.encode(), AT_FDCWD, str(victim).encode(), RENAME_EXCHANGE) == 0
            ):
                return


if __name__ == "__main__":
    main()
