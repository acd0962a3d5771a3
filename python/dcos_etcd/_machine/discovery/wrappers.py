"""Follows a command line through shells, scripts and Docker to etcd."""

import posixpath
import re
from dataclasses import replace
from itertools import dropwhile

from dcos_etcd._base.quoting import parse_assignments
from dcos_etcd._machine.discovery.launch import UNKNOWN, Launch
lazy from dcos_etcd._machine.discovery.machine import Machine
lazy from dcos_etcd._machine.discovery.shell import read_script

_MAX_DEPTH = 5
_SHELLS = ("sh", "bash", "dash")
_PATH = ("/usr/local/sbin", "/usr/local/bin", "/usr/sbin", "/usr/bin", "/sbin", "/bin")
# The flags of `docker run` and `podman run` that have no value. `--detach` is missing, because the unit would not
# control the container.
_SWITCHES = re.compile(r"-[it]+|--(?:rm|init|interactive|tty|privileged|read-only|replace|oom-kill-disable)")
_SHORT_FLAGS = {"-e": "--env", "-v": "--volume", "-u": "--user", "-w": "--workdir", "--net": "--network"}


def is_etcd(program: str) -> bool:
    """Return whether a program has a name like `etcd` or `etcd-v3.5.9`."""
    return re.fullmatch(r"etcd(?:[-_.]?v?[0-9][0-9.]*)?", posixpath.basename(program)) is not None


def find_etcd(machine: Machine, start: Launch) -> Launch | None:
    """Return how etcd is started in the end, or `None` if an unknown program or script is in the way."""
    launch: Launch | None = start
    for _ in range(_MAX_DEPTH):
        if launch is None or not launch.words:
            return None
        program, *arguments = launch.words
        name = posixpath.basename(program)
        if name in _SHELLS:
            launch = _enter_shell(machine, launch)
        elif name in ("docker", "podman"):
            launch = _enter_container(machine, launch) if arguments[:1] == ["run"] else None
        elif name == "env":
            words = tuple(dropwhile(lambda word: parse_assignments([word]), arguments))
            added = parse_assignments(arguments[: len(arguments) - len(words)])
            launch = replace(launch, words=words, variables=launch.variables | added)
        elif name in ("nice", "ionice"):
            launch = replace(launch, words=tuple(dropwhile(re.compile(r"-.*|\d+").fullmatch, arguments)))
        elif script := _find_script(machine, launch):
            launch = _enter_script(machine, script, arguments, launch)
        else:
            return launch if is_etcd(program) else None
    return None


def _find_script(machine: Machine, launch: Launch) -> str | None:
    program = launch.words[0]
    for place in [program] if "/" in program else [f"{directory}/{program}" for directory in _PATH]:
        path = launch.host_path(place)
        if path and (start := machine.read_bytes(path, 2)):
            return path if start == b"#!" else None
    return None


def _enter_shell(machine: Machine, launch: Launch) -> Launch | None:
    option, *rest = launch.words[1:] or [""]
    if re.fullmatch(r"-[eux]*c[eux]*", option) and rest:
        return read_script(rest[0], rest[2:], launch)
    script = launch.host_path(option)
    return _enter_script(machine, script, rest, launch) if script else None


def _enter_script(machine: Machine, path: str, arguments: list[str], launch: Launch) -> Launch | None:
    text = machine.read(path) or ""
    if text.startswith("#!") and not re.match(rf"#!.*[/ ](?:{'|'.join(_SHELLS)})\b", text):
        return None
    return read_script(text, arguments, replace(launch, files=(*launch.files, path)))


def _enter_container(machine: Machine, launch: Launch) -> Launch | None:
    flags: dict[str, list[str]] = {}
    words = list(launch.words[2:])
    while words and words[0].startswith("-"):
        name, equals, value = words.pop(0).partition("=")
        if re.fullmatch(r"-[it]*d[it]*|--detach", name):
            return None
        if not _SWITCHES.fullmatch(name):
            flags.setdefault(_SHORT_FLAGS.get(name, name), []).append(value if equals or not words else words.pop(0))
    if not words:
        return None
    last = {name: values[-1] for name, values in flags.items()}
    image, *command = words
    if "--entrypoint" in last:
        command.insert(0, last["--entrypoint"])
    elif not command and re.search(r"(?:coreos|etcd-development)/etcd\b", image):
        command = ["etcd"]
    files = [launch.absolute(path) for path in flags.get("--env-file", [])]
    # Docker takes each line literally, with its quotes. A name alone passes on the variable.
    lines = [line.lstrip() for path in files for line in (machine.read(path) or "").lstrip("\ufeff").splitlines()]
    assignments = (
        f"{line}={launch.variables[line]}" if line in launch.variables else line
        for line in lines + flags.get("--env", [])
    )
    user, _, group = last.get("--user", "").partition(":")
    return Launch(
        words=tuple(command),
        variables=parse_assignments(assignments),
        directory=last.get("--workdir", "/"),
        mounts=_read_mounts(flags),
        in_container=True,
        host_network=last.get("--network") == "host",
        user=user,
        group=group,
        files=tuple(dict.fromkeys((*launch.files, *files))),
    )


def _read_mounts(flags: dict[str, list[str]]) -> dict[str, str]:
    pairs = [volume.split(":")[:2] for volume in flags.get("--volume", []) if ":" in volume]
    for mount in flags.get("--mount", []):
        parts = parse_assignments(mount.split(","))
        target = parts.get("target") or parts.get("destination") or parts.get("dst", UNKNOWN)
        pairs.append([parts.get("source") or parts.get("src", ""), target])
    return {posixpath.normpath(inner): outer for outer, inner in pairs}
