"""Finds processes by the name of their program."""

import os
import re
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple

_STATIC_POD = re.compile(rb"/pods/[0-9a-f]{32}/")
"""A mount of the kubelet. The UID of a static pod is a hash, and that of any other pod has dashes."""


class Process(NamedTuple):
    """A process in the network of this machine, as those of the control plane are."""

    pid: int
    words: list[str]
    is_static: bool


def list_processes(*programs: str) -> Iterator[Process]:
    """Return the processes of these programs. `is_static` is true for those in a static pod."""
    for folder in Path("/proc").glob("[0-9]*"):
        with suppress(OSError):
            words = os.fsdecode((folder / "cmdline").read_bytes()).split("\0")
            if Path(words[0]).name in programs and (folder / "ns/net").samefile("/proc/self/ns/net"):
                yield Process(int(folder.name), words, _is_static(folder))


def _is_static(process: Path) -> bool:
    # A process outside of a container sees the mounts of all pods.
    is_contained = not (process / "root").samefile("/")
    return is_contained and bool(_STATIC_POD.search((process / "mountinfo").read_bytes()))
