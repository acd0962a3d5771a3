"""Calls to the operating system: services, users and addresses. `root` is a prefix for all paths."""

import grp
import json
import math
import os
import pwd
import re
import subprocess
import sys
import threading
from collections.abc import Generator, Iterable
from contextlib import closing, suppress
from itertools import islice
from pathlib import Path
lazy import ipaddress
lazy import socket
lazy from urllib.parse import urlsplit

from dcos_etcd._base.paths import exists
from dcos_etcd._calls.programs import run_program
from dcos_etcd.exceptions import DiscoveryError

_TIMEOUT = 30
_SEARCH_TIME = 10
"""Seconds after which a search of the journal ends with the newest matches."""
_INFO = 6
"""The priority of an ordinary line in syslog."""
_SIGNED_BYTE = re.compile(rb"\\\\|\\uffffff([0-9a-f]{2})")
"""How systemd 219 escapes a byte above 127 in JSON. The first branch skips an escaped backslash."""

RUNNING = frozenset({"active", "activating", "deactivating", "reloading", "refreshing", "maintenance"})
"""States of a unit whose program runs or will start automatically. `activating` includes the pause before a restart."""
STOPPED = frozenset({"inactive", "failed"})


def systemctl(root: Path, *words: str) -> str:
    """Run `systemctl`, and return its output.

    Raises:
        DiscoveryError: The program is missing or has failed. The text contains its message.
    """
    result = _run(root, words)
    if result.returncode != 0:
        reason = " ".join(result.stderr.split()) or f"exit status {result.returncode}"
        raise DiscoveryError(f"'systemctl {' '.join(words)}' failed: {reason}")
    return result.stdout


def unit_state(root: Path, unit: str) -> str | None:
    """Return the state of a unit, such as `active` or `failed`, or `None` if systemd does not answer."""
    try:
        state = _run(root, ("is-active", unit)).stdout.strip()
    except DiscoveryError:
        return None
    if state == "unknown":  # systemd 219 prints this for a stopped unit that it has unloaded. `show` loads it.
        state = "".join(show_unit(root, unit, "ActiveState"))
    return state if state in RUNNING | STOPPED else None


def show_unit(root: Path, unit: str, *properties: str) -> list[str]:
    """Return the words in the values of a unit's properties, or none if systemd does not answer."""
    try:
        # The status is ignored: systemd 219 prints the properties that it has, and exits with 1 if it lacks any.
        lines = _run(root, ("show", f"--property={','.join(properties)}", unit)).stdout.splitlines()
    except DiscoveryError:
        return []
    pairs = (line.partition("=") for line in lines)
    return [word for name, _, value in pairs if name in properties for word in value.split()]


def read_unit_log(unit: str, since: float, count: int, pattern: str = "") -> list[tuple[int | None, str]]:
    """Return the last lines about a unit since a Unix time, with their priorities. Those of systemd have none.

    With `pattern`, a regular expression, only matching lines count. Such a search reads the bare messages, which is
    several times faster, so every match has the priority "info". It goes as far back as it gets in `_SEARCH_TIME`.
    """
    output, timeout = ("cat", _SEARCH_TIME) if pattern else ("json", _TIMEOUT)
    entries: Iterable[tuple[int | None, str]]
    with closing(_read_journal(unit, since, output, timeout)) as lines:
        if pattern:
            messages = (line.decode(errors="replace") for line in lines)
            entries = ((_INFO, message) for message in filter(re.compile(pattern).search, messages))
        else:
            entries = filter(None, map(_parse_entry, lines))
        return list(islice(entries, count))[::-1]


def _read_journal(unit: str, since: float, output: str, timeout: float) -> Generator[bytes]:
    """Yield the lines of `journalctl`, newest first, until the timeout. A failure only ends them.

    The caller filters and counts: systemd 219 has no `--grep`, and its `--reverse --lines=N` starts N entries back.
    """
    words = (f"--unit={unit}", f"--since=@{int(since)}", f"--output={output}", "--reverse", "--all", "--no-pager")
    with (
        suppress(DiscoveryError, OSError),
        subprocess.Popen(  # noqa: S603 - the path is fixed
            [_find_program(Path("/"), "journalctl"), *words],
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.DEVNULL,
        ) as process,
    ):
        timer = threading.Timer(timeout, process.kill)
        try:
            timer.start()
            # The timeout can cut off the last line.
            yield from (line[:-1] for line in process.stdout or () if line.endswith(b"\n"))
        finally:
            timer.cancel()
            process.kill()


def _parse_entry(line: bytes) -> tuple[int | None, str] | None:
    line = _SIGNED_BYTE.sub(lambda found: bytes([int(found[1], 16)]) if found[1] else found[0], line)
    try:
        entry = json.loads(line)
        message = entry.get("MESSAGE") or ""
        # A message with control characters is a list of bytes.
        text = message if isinstance(message, str) else bytes(message).decode(errors="replace")
        return None if entry.get("_PID") == "1" else int(entry.get("PRIORITY", _INFO)), text
    except ValueError, TypeError:
        return None


def read_version(program: str, user: tuple[int, int]) -> str:
    """Return what a program prints for `--version`. Root runs it as `user`, who may be able to change the file."""
    ids = {"user": user[0], "group": user[1], "extra_groups": []} if os.geteuid() == 0 else {}
    try:
        done = run_program([program, "--version"], _TIMEOUT, env={}, cwd="/", **ids)
    except OSError, ValueError, subprocess.TimeoutExpired:
        return ""
    return str(done.stdout.decode(errors="replace"))


def can_access(path: Path, test: str, user: int, groups: list[int]) -> bool:
    """Return whether `test -r` or `test -w` succeeds for another user. The caller must be root."""
    command = ["/bin/sh", "-c", 'test "$0" "$1"', test, str(path)]
    try:
        done = run_program(command, math.inf, user=user, group=groups[0], extra_groups=groups, env={}, cwd="/")
    except OSError:
        return True  # a container may forbid the change of the user
    return done.returncode != 1


def _find_program(root: Path, name: str) -> Path:
    # The program is not searched in PATH, because PATH may contain a directory that other users can write to.
    places = (root / "usr/bin" / name, root / "bin" / name)
    program = next((place for place in places if exists(place)), None)
    if program is None:
        raise DiscoveryError(f"{places[0]} does not exist")
    return program


def _run(root: Path, words: tuple[str, ...]) -> subprocess.CompletedProcess[str]:
    program = _find_program(root, "systemctl")
    try:
        return run_program([program, *words], _TIMEOUT, encoding="utf-8", errors="surrogateescape")
    except subprocess.TimeoutExpired:
        raise DiscoveryError(f"'systemctl {' '.join(words)}' did not finish within {_TIMEOUT} s") from None
    except OSError as error:
        raise DiscoveryError(f"{program} could not be run: {error.strerror}") from None


def url_hosts(urls: Iterable[str]) -> list[str]:
    try:
        return [host for url in urls if (host := urlsplit(url).hostname)]
    except ValueError:
        return []


def list_callers(port: int) -> list[str]:
    """Return the addresses that have, or have just had, a connection to a TCP port of this machine."""
    found = set()
    for name in ("tcp", "tcp6"):
        with suppress(OSError):
            for line in Path("/proc/self/net", name).read_text().splitlines()[1:]:
                local, remote = (word.split(":") for word in line.split()[1:3])
                # The kernel prints each 32 bits of an address as a number of this machine.
                words = (int(remote[0][start : start + 8], 16) for start in range(0, len(remote[0]), 8))
                address = ipaddress.ip_address(b"".join(word.to_bytes(4, sys.byteorder) for word in words))
                if int(local[1], 16) == port and not address.is_unspecified and remote[0] != local[0]:
                    found.add(str(getattr(address, "ipv4_mapped", None) or address))
    return sorted(found)


def is_loopback(host: str) -> bool:
    try:
        return ipaddress.ip_address(host).is_loopback
    except ValueError:
        return host == "localhost"


def resolve(host: str) -> set[str]:
    """Return the addresses of a host, or none if they are unknown."""
    try:
        return {str(found[4][0]) for found in socket.getaddrinfo(host, None)}
    except OSError, ValueError:
        return set()


def is_loopback_alias(host: str) -> bool:
    """Return whether a name may lead elsewhere from other machines. Debian maps a machine's own name to 127.0.1.1."""
    return not is_loopback(host) and any(map(is_loopback, resolve(host)))


def is_local(host: str) -> bool:
    """Return whether a host leads each machine to itself, as a loopback or a wildcard address does."""
    return is_loopback(host) or host in ("0.0.0.0", "::")  # noqa: S104 - nothing listens here


def find_user(root: Path, user: str) -> tuple[int, int] | None:
    """Return the id of a user, given by name or number, and the id of its group. `None` if there is no such user."""
    if root != Path("/"):
        fields = _find_line(root / "etc/passwd", user)
        return (int(fields[2]), int(fields[3])) if fields and fields[3].isdecimal() else None
    try:
        entry = pwd.getpwuid(int(user)) if user.isdecimal() else pwd.getpwnam(user)
    except KeyError, ValueError:
        return None
    return entry.pw_uid, entry.pw_gid


def find_group(root: Path, group: str) -> int | None:
    """Return the id of a group, given by name or number. `None` if no group has this name."""
    if group.isdecimal():
        return int(group)
    if root != Path("/"):
        fields = _find_line(root / "etc/group", group)
        return int(fields[2]) if fields else None
    try:
        return grp.getgrnam(group).gr_gid
    except KeyError, ValueError:
        return None


def _find_line(path: Path, name_or_id: str) -> list[str] | None:
    try:
        return find_entry(path.read_text(encoding="utf-8", errors="surrogateescape"), name_or_id)
    except FileNotFoundError:
        return None


def find_entry(text: str, name_or_id: str) -> list[str] | None:
    """Return the fields of a user in the text of `passwd`, or of a group in that of `group`."""
    entries = ([*line.split(":"), "", "", ""] for line in text.splitlines())
    return next((one for one in entries if name_or_id in (one[0], one[2]) and one[2].isdecimal()), None)


def is_remote(url: str) -> bool:
    return any(not is_local(host) for host in url_hosts([url]))


def read_creation(path: Path) -> float:
    """Return the Unix time at which a file was created. Where that is not recorded, return that of its last change."""
    return read_birth(path) or path.stat().st_mtime


def read_birth(path: Path) -> int | None:
    """Return the Unix time at which a file was created, if it is recorded. Python does not have it on Linux."""
    with suppress(DiscoveryError, OSError, ValueError, subprocess.SubprocessError):
        words = [str(_find_program(Path("/"), "stat")), "--dereference", "--format=%W", "--", str(path)]
        return int(run_program(words, _TIMEOUT).stdout) or None
    return None


def is_refused(address: str | tuple[str, int]) -> bool:
    family = socket.AF_UNIX if isinstance(address, str) else socket.AF_INET6 if ":" in address[0] else socket.AF_INET
    with socket.socket(family) as connection, suppress(OSError):
        connection.settimeout(2)
        try:
            connection.connect(address)
        except ConnectionRefusedError, FileNotFoundError:
            return True
    return False
