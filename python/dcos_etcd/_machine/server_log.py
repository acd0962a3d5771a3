"""Finds the reason why etcd does not start in its log."""

import json
import os
import re
from collections import Counter
from collections.abc import Iterable
from contextlib import suppress
from pathlib import Path

from dcos_etcd._machine.system import read_unit_log

_PODS = Path("/var/log/pods")
_MAX_LINES, _MAX_BYTES, _MAX_LENGTH = 1000, 1 << 20, 400
_SHOWN_WARNINGS = 3

_WARNING, _ERROR, _MANAGER, _FATAL = 1, 2, 3, 4
_RANKS = {"fatal": _FATAL, "panic": _FATAL, "C": _FATAL, "error": _ERROR, "E": _ERROR, "warn": _WARNING, "W": _WARNING}
_PRIORITY_RANKS = {2: _FATAL, 3: _ERROR, 4: _WARNING}
"""The ranks for the priorities of syslog, which etcd 3.4 passes to the journal."""
_CONSOLE_LINE = re.compile(r"\d{4}-\S+\t(\w+)\t(?:[a-z]+\t)?\S+:\d+\t([^\t]*)(?:\t(\{.*\}))?")
"""A line of `--log-format=console`: the time, the level, the place, the message and its fields."""
_MANAGER_LINE = re.compile(r"process exited|timed out|OOM killer|oom-kill|Dependency failed|Failed to (?!start)")
"""A line of systemd that says why a unit has ended."""
_START_LINE = "starting (local )?member"
"""etcd logs `restarting` if it has a WAL, and else `starting`."""
_DIRECTORY = re.compile(r'(?:"(?:data|wal)-dir": ?"|(?:data|WAL) dir = )(/[^"]*)')
"""etcd logs its directories when it starts, and since 3.5 also when it stops."""
_DATA_ERRORS = re.compile(
    # raft
    r"out of range \[(lastIndex|\d+, \d+\])|out of range \[(committed|prevApplied)|conflict with committed entry|"
    r"missing log entry|need non-empty snapshot|unexpected committed entry index|should <= appliedi|"
    r"unexpected leader snapshot|should > appliedi|removed all voters|"
    # The WAL and the snapshots
    r"crc mismatch|wal: (file not found|snapshot|slice bounds|max entry size|conflicting)|"
    r"failed to (find database snapshot|recover v3 backend)|recovering backend from snapshot|database file .* missing|"
    # bbolt
    r"freepages: |page \d+ already freed|invalid (page type|freelist page|database)|[Pp]age expected to be|"
    r"unexpected type/flags|checksum error|"
    # The keys
    r"unexpected smaller revision|(failed to|cannot) unmarshal (mvccpb|event|lease)|failed to find revision pair|"
    r"range cannot find rev|store\.keyindex: "
)
"""The errors that only bad data causes. etcd also panics about settings, versions and the machine."""
_TEXT_LINE = re.compile(r"\S+ \S+ ([CEW]) \| (.*)")
"""A line of etcd 3.4."""
_FATAL_LINE = re.compile(
    r"panic: |fatal error: |flag provided but not defined|invalid value |(.*: )?Failed at step |time=\S+ level=fatal "
)
_HARMLESS = re.compile(
    r"deprecated|insecure|permission \"drw|simple token|single port|cancel|stopped|closed|EOF|first record",
    re.IGNORECASE,
)


def find_unit_cause(unit: str, since: float) -> str | None:
    """Return the last of the gravest lines that the etcd of a unit has logged since a Unix time."""
    return _choose_cause([_parse_entry(priority, line) for priority, line in read_unit_log(unit, since, _MAX_LINES)])


def find_pod_cause(since: float) -> str | None:
    """Do the same for the static pod of etcd."""
    return find_output_cause(_read_pod(since))


def find_output_cause(lines: Iterable[str]) -> str | None:
    """Do the same for the output of a container."""
    return _choose_cause([_parse(line, 0) for line in lines])


def _choose_cause(parsed: list[tuple[int, str]]) -> str | None:
    # What came before a start that succeeded is no cause, and neither are the runs before the last failure.
    start = max((number for number, (_, text) in enumerate(parsed) if "ready to serve client" in text), default=0)
    end = max((number for number, (rank, _) in enumerate(parsed) if rank >= _MANAGER), default=0)
    starts = (number for number, (rank, text) in enumerate(parsed[:end]) if not rank and text.startswith("Starting "))
    start = max(start, max(starts, default=0))
    ranked = [(rank, number, text) for number, (rank, text) in enumerate(parsed[start:]) if rank]
    # The panic of Go repeats the message of etcd without its error.
    fatal = [text for rank, _, text in ranked if rank == _FATAL][-2:]
    if fatal and fatal[-1].startswith("panic: ") and fatal[0].startswith(fatal[-1].removeprefix("panic: ")):
        return f"panic: {fatal[0]}"[:_MAX_LENGTH]
    if ranked and max(ranked)[0] > _WARNING:
        return max(ranked)[2][:_MAX_LENGTH]
    # etcd warns about many consequences of one cause, so the last warning says little.
    frequent = Counter(text for *_, text in ranked).most_common(_SHOWN_WARNINGS)
    return "; ".join(text[:_MAX_LENGTH] for text, _ in frequent) or None


def has_begun_anew(unit: str, member_id: str, since: float, created: float | None = None) -> bool:
    """Return whether etcd has created the data of a member that had run before. A replaced member has a new id.

    `created` is the Unix time at which the data in place was created. A later start without data was in another
    directory, or without the volume, and has been corrected.
    """
    count = _count_new_starts(unit, member_id, since)
    if count and created is not None:
        count -= _count_new_starts(unit, member_id, max(since, created))
    return count > 0


def has_created(unit: str, member_id: str, born: float) -> bool:
    """Return whether etcd has created the data that appeared at a Unix time. With a copy, it would have restarted."""
    return any(_list_starts(unit, member_id, born))


def _count_new_starts(unit: str, member_id: str, since: float) -> int:
    """Count the starts without data that have followed another start since a Unix time."""
    return sum(_list_starts(unit, member_id, since)[1:])


def _list_starts(unit: str, member_id: str, since: float) -> list[bool]:
    """Return for each start since a Unix time whether it was without data."""
    lines = (line for _, line in read_unit_log(unit, since, _MAX_LINES, _START_LINE))
    return ["restarting" not in line for line in lines if member_id in line]


def has_rejected_peers(unit: str, since: float) -> bool:
    """Return whether etcd has rejected a peer of another cluster since a Unix time."""
    return bool(read_unit_log(unit, since, 1, "request cluster ID mismatch"))


def list_unit_directories(unit: str) -> list[Path]:
    """Return the data and WAL directories that the etcd of a unit has logged, the last one first."""
    # A member that is restarted again and again logs its new directory each time.
    return _find_directories([line for _, line in read_unit_log(unit, 0, 100 * _MAX_LINES, _DIRECTORY.pattern)])


def list_pod_directories() -> list[Path]:
    """Do the same for the static pod of etcd. kubeadm mounts a directory at the path that it has on the host."""
    return _find_directories(_read_pod(0))


def _find_directories(lines: list[str]) -> list[Path]:
    return [*map(Path, dict.fromkeys(path for line in reversed(lines) for path in _DIRECTORY.findall(line)))]


def is_crash(line: str | None, last_index: int = 0) -> bool:
    """Return whether a line is a known error of storage or raft about the data whose raft log ends at `last_index`."""
    if line is None or not _DATA_ERRORS.search(line):
        return False
    # After a start in a wrong, empty directory, the error stays in the log when the right data is back.
    crashed_at = re.search(r"lastIndex\((\d+)\)", line)
    return crashed_at is None or int(crashed_at[1]) >= last_index


def is_hash_mismatch(line: str | None) -> bool:
    """Return whether etcd has failed its initial check. That ends the member which starts, whichever one is corrupt."""
    return line is not None and "found data inconsistency" in line


def list_pod_logs(since: float) -> list[Path]:
    """Return the logs of etcd's pod that have changed since a Unix time, oldest first. Each start has its own."""
    found = []
    for path in _PODS.glob("kube-system_etcd-*/etcd/*.log"):
        with suppress(OSError):  # the kubelet deletes old ones
            found.append((path.stat().st_mtime, path))
    return [path for changed, path in sorted(found) if changed >= since]


def _read_pod(since: float) -> list[str]:
    """Return the last lines of the two newest containers."""
    lines: list[str] = []
    for path in list_pod_logs(since)[-2:]:
        with suppress(OSError), path.open("rb") as file:
            file.seek(max(os.fstat(file.fileno()).st_size - _MAX_BYTES, 0))
            lines += map(_unwrap, file.read().decode(errors="replace").splitlines())
    return lines[-_MAX_LINES:]


def _unwrap(line: str) -> str:
    """A runtime writes `TIME STREAM TAG TEXT`, except Docker, which writes JSON."""
    with suppress(ValueError, RecursionError, TypeError, KeyError):
        return str(json.loads(line)["log"]).rstrip("\n")
    return line.split(" ", 3)[-1]


def _parse_entry(priority: int | None, line: str) -> tuple[int, str]:
    if priority is None:
        return (_MANAGER, f"systemd: {line}") if _MANAGER_LINE.search(line) else (0, line)
    return _parse(line, _PRIORITY_RANKS.get(priority, 0))


def _parse(line: str, rank: int) -> tuple[int, str]:
    """Return how grave a line is, and its message. Of two warnings, the one about a certificate names a cause."""
    rank, text = _FATAL if _FATAL_LINE.match(line) else rank, line
    if found := _TEXT_LINE.match(line):
        rank, text = _RANKS[found[1]], found[2]
    with suppress(ValueError, RecursionError, AttributeError):
        console = _CONSOLE_LINE.match(line)
        fields = (
            json.loads(console[3] or "{}") | {"level": console[1], "msg": console[2]} if console else json.loads(line)
        )
        text = ": ".join(str(fields[name]) for name in ("msg", "error") if fields.get(name))
        rank = _RANKS.get(str(fields.get("level")), 0)
    if text.startswith(("failed to verify flags", "error verifying flags")):  # etcd ends after this warning
        rank = _FATAL
    if rank in (_WARNING, _ERROR):
        rank = 0 if _HARMLESS.search(text) else _ERROR if re.search("x509|tls:", text) else rank
    return rank, text
