"""Finds the reason why etcd does not start in its log."""

from __future__ import annotations

import json
import os
import re
from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING

from dcos_etcd._machine.system import read_unit_log

if TYPE_CHECKING:
    from dcos_etcd.models import MemberSetup

_PODS = Path("/var/log/pods")
_MAX_LINES, _MAX_BYTES, _MAX_LENGTH = 1000, 1 << 20, 400

_RANKS = {"fatal": 3, "panic": 3, "C": 3, "error": 2, "E": 2, "warn": 1, "W": 1}
_PRIORITY_RANKS = {2: 3, 3: 2, 4: 1}
"""The ranks for the priorities of syslog, which etcd 3.4 passes to the journal."""
_TEXT_LINE = re.compile(r"\S+ \S+ ([CEW]) \| (.*)")
"""A line of etcd 3.4."""
_FATAL_LINE = re.compile(r"panic: |flag provided but not defined|invalid value |.*: Failed at step ")
_HARMLESS = re.compile(
    r"deprecated|insecure|permission \"drw|simple token|single port|cancel|stopped|closed|EOF|first record",
    re.IGNORECASE,
)


def find_cause(setup: MemberSetup, since: float) -> str | None:
    """Return the last of the gravest lines that etcd has logged since a Unix time."""
    if setup.manifest:
        parsed = [_parse(line, 0) for line in _read_pod(since)]
    else:
        lines = read_unit_log(setup.unit or "", since, _MAX_LINES)
        parsed = [_parse(line, _PRIORITY_RANKS.get(priority, 0)) for priority, line in lines]
    # What came before a start that succeeded is no cause.
    start = max((number for number, (_, text) in enumerate(parsed) if "ready to serve client" in text), default=0)
    ranked = [(rank, number, text) for number, (rank, text) in enumerate(parsed[start:]) if rank]
    return max(ranked)[2][:_MAX_LENGTH] if ranked else None


def _read_pod(since: float) -> list[str]:
    """Return the last lines of the two newest containers. A line is `TIME STREAM TAG TEXT`."""
    lines: list[str] = []
    with suppress(OSError):
        files = sorted((path.stat().st_mtime, path) for path in _PODS.glob("kube-system_etcd-*/etcd/*.log"))
        for path in [path for changed, path in files[-2:] if changed >= since]:
            with path.open("rb") as file:
                file.seek(max(os.fstat(file.fileno()).st_size - _MAX_BYTES, 0))
                lines += [line.split(" ", 3)[-1] for line in file.read().decode(errors="replace").splitlines()]
    return lines[-_MAX_LINES:]


def _parse(line: str, rank: int) -> tuple[int, str]:
    """Return how grave a line is, and its message. Of two warnings, the one about a certificate names a cause."""
    rank, text = 3 if _FATAL_LINE.match(line) else rank, line
    if found := _TEXT_LINE.match(line):
        rank, text = _RANKS[found[1]], found[2]
    with suppress(ValueError, RecursionError, AttributeError):
        fields = json.loads(line)
        text = ": ".join(str(fields[name]) for name in ("msg", "error") if fields.get(name))
        rank = _RANKS.get(str(fields.get("level")), 0)
    if text.startswith(("failed to verify flags", "error verifying flags")):  # etcd ends after this warning
        rank = 3
    if rank in (1, 2):
        rank = 0 if _HARMLESS.search(text) else 2 if re.search("x509|tls:", text) else rank
    return rank, text
