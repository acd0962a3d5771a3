"""Lets the owner of a directory replace files in it while root restores a member there.

    python attack.py DIRECTORY TRAP PART_OF_PATH RESTORE

RESTORE is Python code that can use `dcos_etcd`. It runs once for each system call that looks up a path with the text
PART_OF_PATH in DIRECTORY. Before this system call, the owner replaces a part of the path by TRAP, which is one of:

* `link`: a link to a directory of root
* `directory of root`: this directory itself
* `own directory`: an empty directory of the owner

The program fails if a restore changes the trap, or gives a file of root to the owner. Otherwise it prints the exit
status of each restore. The restores run in forks of this program, because a start of Python takes much longer.
"""

from __future__ import annotations

import ctypes
import os
import re
import shutil
import subprocess
import sys
from collections import Counter
from pathlib import Path
from typing import NamedTuple

from tracer import AT_FDCWD, RENAME_EXCHANGE, StoppedCall, start_traced_process, trace_process

import dcos_etcd._commands.backup
import dcos_etcd._commands.restore
import dcos_etcd.dcos

RANDOM = re.compile("[0-9a-f]{16}")
"""The random part of a temporary name."""

SECRET = b"secret"


class Point(NamedTuple):
    """A system call with its paths, and how often it has been made. Its place among all calls differs between runs."""

    call: str
    time: int


class RestoreAttack:
    """A restore by root into a directory of another user, who replaces a file before a system call."""

    def __init__(self, directory: Path, trap_kind: str, restore_code: str) -> None:
        self.directory = directory
        self.trap_kind = trap_kind
        self.restore_code = restore_code
        self.owner = (directory.stat().st_uid, directory.stat().st_gid)
        self.trap = directory / "trap"
        self.original = directory.with_name("original")
        subprocess.run(["cp", "-a", directory, self.original], check=True)

    def choose_points(self, part_of_path: str) -> list[Point]:
        """Returns the points to attack.

        If the same system call uses the same path several times, only the first and the last time are attacked.
        """
        # A restore looks at the directories beside its destination, so the trap changes the calls.
        target = self._set_trap()
        all_points, status = self._restore(attacked_point=None)
        shutil.rmtree(target, ignore_errors=True)
        assert status == 0
        # The user may replace the destination by an own directory. The restore then uses this directory.
        start = f"{self.directory}/{'.' if self.trap_kind == 'own directory' else ''}"
        counts = Counter(
            RANDOM.sub("", call)
            for call in all_points
            if start in call and part_of_path in call and str(self.trap) not in call
        )
        return [Point(call, time) for call, count in counts.items() for time in sorted({1, count})]

    def attack_at(self, point: Point) -> int:
        """Attacks a restore at one point, checks the files of root, and returns the exit status."""
        shutil.rmtree(self.directory)
        subprocess.run(["cp", "-a", self.original, self.directory], check=True)
        target = self._set_trap()
        before = read_tree_by_inode(target)
        _, status = self._restore(point)
        after = {**read_tree_by_inode(target), **read_tree_by_inode(self.directory)}
        if self.trap_kind == "own directory":  # root may delete an empty directory of the user
            after = {**before, **after}
        shutil.rmtree(target, ignore_errors=True)
        assert {inode: after.get(inode) for inode in before} == before, point
        assert [owner for owner, _, content in after.values() if content == SECRET and owner != 0] == [], point
        return status

    def _restore(self, attacked_point: Point | None) -> tuple[list[str], int]:
        counts = Counter[str]()

        def attack(_number: int, call: StoppedCall) -> None:
            counts[text := RANDOM.sub("", " ".join([call.name, *call.get_paths()]))] += 1
            if (text, counts[text]) == attacked_point:
                self._replace_as_owner(call.get_paths())

        process = start_traced_process(lambda: exec(self.restore_code, {"dcos_etcd": dcos_etcd}))  # noqa: S102
        return trace_process(process, str(self.directory), StoppedCall.can_others_change_path, attack)

    def _replace_as_owner(self, paths: list[str]) -> None:
        """Swaps the trap and the innermost part of the paths that the owner can rename."""
        victims = [
            part for path in map(Path, paths) for part in (path, *path.parents) if self.directory in part.parents
        ]
        if pid := os.fork():
            assert os.waitpid(pid, 0)[1] == 0
            return
        os.setgroups([])
        os.setgid(self.owner[1])
        os.setuid(self.owner[0])
        for victim in victims:
            if ctypes.CDLL(None).renameat2(AT_FDCWD, bytes(self.trap), AT_FDCWD, bytes(victim), RENAME_EXCHANGE) == 0:
                break
        os._exit(0)

    def _set_trap(self) -> Path:
        """Creates the trap, and returns the directory that the restore must not change."""
        if self.trap_kind == "own directory":
            self.trap.mkdir()
            os.chown(self.trap, *self.owner)
            return self.trap
        target = self.trap
        if self.trap_kind == "link":
            target = self.directory.with_name("only-root")
            self.trap.symlink_to(target)
            os.lchown(self.trap, *self.owner)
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


def main(directory: str, trap_kind: str, part_of_path: str, restore_code: str) -> None:
    attack = RestoreAttack(Path(directory), trap_kind, restore_code)
    print(*map(attack.attack_at, attack.choose_points(part_of_path)))  # noqa: T201 - the result


if __name__ == "__main__":
    main(*sys.argv[1:])
