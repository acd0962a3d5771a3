"""A kubectl that notes each of its processes."""

from __future__ import annotations

import shlex
from pathlib import Path


class CountedKubectl:
    """Creates a directory for `PATH`. Its `kubectl` notes its process id, and then becomes `program`."""

    def __init__(self, directory: Path, program: Path) -> None:
        self.directory = directory
        self._pids = directory / "pids"
        directory.mkdir()
        self._pids.touch()
        real, pids = shlex.quote(str(program)), shlex.quote(str(self._pids))
        script = directory / "kubectl"
        script.write_text(f'#!/bin/sh\necho $$ >>{pids}\nexec {real} "$@"\n')
        script.chmod(0o755)

    def take_pids(self) -> list[int]:
        """Returns the processes that have started since the last call."""
        pids = [int(line) for line in self._pids.read_text().split()]
        self._pids.write_text("")
        return pids
