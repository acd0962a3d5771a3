"""Deletes what killed drills have left."""

from __future__ import annotations

import os
import shutil
import tempfile
from contextlib import suppress
from pathlib import Path

from dcos_etcd._base import clock

DIRECTORY_PREFIX = "dcos-etcd-drill-"


_MAX_TEST_SECONDS = 24 * 3600
"""The age in seconds after which the directory of a test restore counts as left over from a killed test."""


def delete_leftovers() -> None:
    """Delete the directories that killed test restores have left. They are large, and their keys are not encrypted."""
    for directory in Path(tempfile.gettempdir()).glob(f"{DIRECTORY_PREFIX}*"):
        with suppress(OSError):
            found = directory.lstat()
            if found.st_uid == os.getuid() and clock.unix_time() - found.st_mtime > _MAX_TEST_SECONDS:
                shutil.rmtree(directory)
