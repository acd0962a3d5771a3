"""Test files that are slow to make: one pytest-xdist worker makes them, and all workers use them."""

from __future__ import annotations

import fcntl
import pickle
import shutil
from collections.abc import Callable
from pathlib import Path
from typing import cast


class SharedFiles:
    """A directory of named test files that several processes share. Each file is made at its first use."""

    def __init__(self, directory: Path) -> None:
        self.directory = directory
        self.directory.mkdir(exist_ok=True)
        self._results: dict[str, object] = {}

    def get_or_make[T](self, name: str, make: Callable[[Path], T]) -> T:
        """Returns the result of `make`, which runs only in the first process that asks for this name.

        Args:
            name: The name of the files.
            make: Writes the files into the directory that it gets, and returns a value that can be pickled.
        """
        if name not in self._results:
            self._results[name] = self._load_or_make(name, make)
        return cast("T", self._results[name])

    def _load_or_make[T](self, name: str, make: Callable[[Path], T]) -> T:
        directory, result = self.directory / name, self.directory / f"{name}.pickle"
        # The kernel releases the lock when the process ends, even if it is killed.
        with (self.directory / f"{name}.lock").open("w") as lock:
            fcntl.flock(lock, fcntl.LOCK_EX)
            if not result.exists():
                # A failed attempt may have left files.
                shutil.rmtree(directory, ignore_errors=True)
                directory.mkdir()
                pickled = pickle.dumps(make(directory))
                part = result.with_suffix(".part")
                part.write_bytes(pickled)
                part.rename(result)
            # The process that made the files also loads the pickle, so that all tests get the same value.
            return cast("T", pickle.loads(result.read_bytes()))  # noqa: S301 - a file of this run
