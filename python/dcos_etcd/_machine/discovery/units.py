"""Reads systemd units: from `systemctl show`, or from their files if systemd can't be asked."""

import contextlib
import fnmatch
import posixpath
import re
from dataclasses import dataclass, field, replace

from dcos_etcd._base import quoting
from dcos_etcd._machine.discovery.launch import UNKNOWN, Launch
from dcos_etcd._machine.system import systemctl
from dcos_etcd.exceptions import DiscoveryError
lazy from dcos_etcd._machine.discovery.machine import Machine
lazy from dcos_etcd.models import Tls

# The first directory with a file wins.
_DIRECTORIES = (
    "/etc/systemd/system.control",
    "/run/systemd/transient",
    "/etc/systemd/system",
    "/run/systemd/system",
    "/run/systemd/generator",
    "/usr/local/lib/systemd/system",
    "/usr/lib/systemd/system",
    "/lib/systemd/system",
)
_CREDENTIALS = "/run/credentials"
_CREDENTIAL_STORES = ("/etc/credstore", "/run/credstore", "/usr/lib/credstore")
_PATTERN = "*etcd*.service"
_SHOWN_COMMAND = re.compile(r"\{ path=(.*?) ; argv\[\]=(.*?) ; (?:ignore_errors|flags)=", re.DOTALL)


@dataclass(kw_only=True)
class Unit:
    """The settings of a service, with its drop-ins applied and its specifiers replaced.

    Attributes:
        name: The full name, after aliases were followed.
        is_masked: True if the unit can't be started.
        commands: The words of each `ExecStart=`.
        variables: The values of `Environment=`.
        env_files: The patterns of `EnvironmentFile=`. A leading `-` marks an optional file.
        credentials: The values of `LoadCredential=`, which only the files show.
        values: The other settings, such as `User`.
        state: The state, such as `active`. `None` if the unit was read from its files.
        pid: The main process, or 0.
        is_stale: True if the files were changed after systemd has read them.
    """

    name: str
    is_masked: bool = False
    commands: list[list[str]] = field(default_factory=list)
    variables: dict[str, str] = field(default_factory=dict)
    env_files: list[str] = field(default_factory=list)
    credentials: list[str] = field(default_factory=list)
    values: dict[str, str] = field(default_factory=dict)
    state: str | None = None
    pid: int = 0
    is_stale: bool = False


def list_units(machine: Machine) -> list[str]:
    """Return the services with `etcd` in their names, including the enabled or loaded instances of templates."""
    names = {"etcd.service"}
    for directory in _DIRECTORIES:
        for name in machine.names(directory):
            names.update(machine.names(f"{directory}/{name}") if name.endswith(".wants") else [name])
    if machine.is_local:
        with contextlib.suppress(DiscoveryError):
            names.update(systemctl(machine.root, "list-units", "--all", "--plain", "--no-legend", _PATTERN).split())
    return sorted(name for name in fnmatch.filter(names, _PATTERN) if "@." not in name and name[0] != "-")


def read_unit(machine: Machine, name: str) -> Unit | None:
    """Return a service, or `None` if it does not exist."""
    shown = _show(machine, name)
    if not shown.get("LoadState"):
        return _read_files(machine, name)
    values = {key: lines[-1] for key, lines in shown.items()}
    if values["LoadState"] == "not-found":
        return None
    if values["LoadState"] == "masked":
        # systemd shows no settings then, although etcd may still run.
        hidden = _read_files(machine, name) or Unit(name=name)
        return replace(hidden, is_masked=True, state=values.get("ActiveState", ""))
    unit = Unit(
        name=values.get("Id") or name,
        variables=quoting.parse_assignments(_split_shown(values.get("Environment", ""))),
        values=values,
        state=values.get("ActiveState", ""),
        pid=int(pid) if (pid := values.get("MainPID", "")).isdecimal() else 0,
        is_stale=values.get("NeedDaemonReload") == "yes",
    )
    # systemd 219 uses the singular.
    for line in shown.get("EnvironmentFiles", []) + shown.get("EnvironmentFile", []):
        for path, is_optional in re.findall(r"(/.*?) \(ignore_errors=(?:(yes)|no)\)", line):
            unit.env_files.append(f"-{path}" if is_optional else path)
    in_files = Unit(name=unit.name)
    with contextlib.suppress(DiscoveryError):
        in_files = _read_files(machine, unit.name) or in_files
    unit.credentials = in_files.credentials
    # systemd 219 shows variables without quotes, and commands with their specifiers. Later ones renamed this property.
    is_verbatim = "StartLimitInterval" in values
    if is_verbatim and r"\x20" not in values.get("Environment", ""):  # escaped spaces need no guess
        unit.variables = _parse_unquoted(values.get("Environment", ""), in_files.variables)
    # `systemctl show` joins the words of a command without quotes. Only the files show where a word ends.
    exact = {" ".join(words[1:]): words[1:] for words in in_files.commands}
    for program, line in _SHOWN_COMMAND.findall("\n".join(shown.get("ExecStart", []))):
        arguments = (_specify(machine, unit, line) if is_verbatim else line).partition(" ")[2]
        guess = arguments.split(" ", 1) if re.match(r"-[a-z]*c ", arguments) else arguments.split()
        unit.commands.append([program, *exact.get(arguments, guess)])
    return unit


def to_launch(machine: Machine, unit: Unit) -> tuple[Launch, list[str]]:
    """Return how systemd starts a unit, and the obstacles in its environment files."""
    variables, obstacles = _own_variables(unit) | unit.variables, []
    files: list[str] = []
    for pattern in unit.env_files:
        names = machine.match(pattern.removeprefix("-")) or [pattern.removeprefix("-")]
        texts = {name: text for name in names if (text := machine.read(name)) is not None}
        for name, text in texts.items():
            variables |= quoting.parse_env_file(text)
            if found := re.search(r"(?m)^[ \t]*[#;].*\\\n[ \t]*(ETCD_\w+)", text):
                obstacles.append(
                    f"{machine.path(name)} has a comment that ends with a backslash, so systemd before version 254 "
                    f"ignores {found[1]} in the next line; remove the backslash or that line"
                )
        files += texts
        if not texts and not pattern.startswith("-"):
            obstacles.append(f"{unit.name} can't start without its file {pattern}; put it back")
    for word in quoting.split_words(unit.values.get("UnsetEnvironment", "")):
        name, equals, value = word.partition("=")
        if not equals or variables.get(name) == value:
            variables.pop(name, None)
    program, *arguments = unit.commands[0] if len(unit.commands) == 1 else [UNKNOWN]
    binds = [word.removeprefix("-").split(":") for word in quoting.split_words(unit.values.get("BindPaths", ""))]
    directory = unit.values.get("WorkingDirectory", "").lstrip("-!") or "/"
    launch = Launch(
        words=(program, *quoting.expand_words(arguments, variables)),
        variables=variables,
        directory=directory if directory.startswith("/") else f"/{UNKNOWN}",
        mounts={"/": unit.values.get("RootDirectory") or "/"} | {[*one, one[0]][1]: one[0] for one in binds},
        user=unit.values.get("User", ""),
        group=unit.values.get("Group", ""),
        is_dynamic_user=unit.values.get("DynamicUser", "").lower() in ("1", "yes", "true", "on"),
        files=tuple(files),
    )
    return replace(launch, mounts=launch.mounts | _find_credentials(machine, unit)), obstacles


def is_absent_credential(tls: Tls | None) -> bool:
    """Return whether a file is missing that systemd provides only while the unit runs."""
    paths = map(str, (tls.cacert, tls.cert, tls.key) if tls else ())
    return any(path.startswith(f"{_CREDENTIALS}/") and not posixpath.exists(path) for path in paths)


def _find_credentials(machine: Machine, unit: Unit) -> dict[str, str]:
    """Return the source of each file that `LoadCredential=` copies for the time in which the unit runs."""
    sources: dict[str, str] = {}
    for line in unit.credentials:
        name, _, source = line.partition(":")
        places = [source] if source.startswith("/") else [f"{store}/{source or name}" for store in _CREDENTIAL_STORES]
        for place in [one for one in places if machine.exists(one)][:1]:
            inner = f"{_CREDENTIALS}/{unit.name}/{name}"
            sources |= {f"{inner}_{file}": f"{place}/{file}" for file in machine.names(place)} or {inner: place}
    return sources


def _own_variables(unit: Unit) -> dict[str, str]:
    """Return the variables that systemd sets by itself."""
    variables = dict.fromkeys(("HOME", "USER", "LOGNAME"), UNKNOWN) if unit.values.get("User") else {}
    for kind, base in (("State", "/var/lib"), ("Runtime", "/run"), ("Configuration", "/etc")):
        if names := unit.values.get(f"{kind}Directory", "").split():
            variables[f"{kind.upper()}_DIRECTORY"] = ":".join(f"{base}/{name.partition(':')[0]}" for name in names)
    return variables | {"CREDENTIALS_DIRECTORY": f"{_CREDENTIALS}/{unit.name}"}


def _show(machine: Machine, name: str) -> dict[str, list[str]]:
    """Return the lines of each property. Without an answer, as in a container or a chroot, there are none."""
    shown: dict[str, list[str]] = {}
    with contextlib.suppress(DiscoveryError):
        for line in systemctl(machine.root, "show", name).split("\n") if machine.is_local else []:
            key, _, value = line.partition("=")
            shown.setdefault(key, []).append(value)
    return shown


def _split_shown(text: str) -> list[str]:
    r"""Split a list that `systemctl show` has quoted for a shell, where `\$` is a dollar sign."""
    return quoting.split_words(re.sub(r"(\\\\)|\\([$`])", r"\1\2", text))


def _parse_unquoted(text: str, in_files: dict[str, str]) -> dict[str, str]:
    """Parse assignments that are joined by spaces. One that the files lack ends before the next `NAME=`."""
    known = [re.escape(f"{name}={value}") for name, value in in_files.items()]
    assignment = "|".join((*known, rf"{quoting.NAME}=.*?"))
    return quoting.parse_assignments(re.findall(rf"(?:{assignment})(?= {quoting.NAME}=|$)", text))


def _read_files(machine: Machine, name: str) -> Unit | None:
    paths = (f"{directory}/{one}" for one in (name, _template(name)) for directory in _DIRECTORIES)
    targets = [one for one in map(machine.resolve, paths) if one == "/dev/null" or machine.exists(one)]
    if not targets:
        return None
    # An empty file or a link to /dev/null masks the unit. The settings are those that apply after `unmask`.
    path, text = next(((one, text) for one in targets if (text := machine.read(one))), (name, ""))
    is_alias = posixpath.dirname(path) in map(machine.resolve, _DIRECTORIES) and "@" not in name
    unit = Unit(name=posixpath.basename(path) if is_alias else name, is_masked=path != targets[0])
    for content in (text, *(machine.read(one) or "" for one in _list_drop_ins(machine, unit.name))):
        for key, value in quoting.parse_service(content):
            _apply(machine, unit, key, value)
    return unit


def _template(name: str) -> str:
    return re.sub(r"@.*\.", "@.", name)


def _list_drop_ins(machine: Machine, name: str) -> list[str]:
    """Return the drop-ins in the order of their names. `etcd-.service.d` applies to `etcd-events.service` too."""
    prefixes = [f"{name[: dash.end()]}.service" for dash in re.finditer("-", name.partition("@")[0])]
    owners = (name, _template(name), *reversed(prefixes))
    folders = [f"{directory}/{owner}.d" for directory in _DIRECTORIES for owner in owners]
    found: dict[str, str] = {}
    for folder in folders + [f"{directory}/service.d" for directory in _DIRECTORIES]:
        for file in fnmatch.filter(machine.names(folder), "[!.]*.conf"):
            found.setdefault(file, f"{folder}/{file}")
    return [found[file] for file in sorted(found)]


def _apply(machine: Machine, unit: Unit, key: str, value: str) -> None:
    """Apply one line. An empty value clears a list."""
    split = quoting.split_environment if key == "Environment" else quoting.split_words
    words = [_specify(machine, unit, word) for word in split(value)]
    text = _specify(machine, unit, value)
    if key == "Environment":
        unit.variables = unit.variables | quoting.parse_assignments(words) if value else {}
    elif key == "EnvironmentFile":
        # systemd ignores a path that is not absolute, such as one in quotes.
        unit.env_files = unit.env_files + [text] * text.startswith(("/", "-/")) if value else []
    elif key == "ExecStart":
        unit.commands = [*unit.commands, _strip_prefixes(words)] if words else []
    elif key == "LoadCredential":
        unit.credentials = [*unit.credentials, text] if value else []
    elif key in ("BindPaths", "UnsetEnvironment") and value:
        unit.values[key] = f"{unit.values.get(key, '')} {text}"
    else:
        unit.values[key] = text


def _strip_prefixes(words: list[str]) -> list[str]:
    """Remove the characters before the program. With `@`, the second word is only the name of the process."""
    program = words[0].lstrip("@-:+!")
    return [program, *words[2 if "@" in words[0].removesuffix(program) else 1 :]]


def _specify(machine: Machine, unit: Unit, text: str) -> str:
    """Replace specifiers such as `%H`."""
    stem = unit.name.removesuffix(".service")
    prefix, _, instance = stem.partition("@")
    fixed = {"%": "%", "n": unit.name, "N": stem, "p": prefix, "i": instance, "j": prefix.rpartition("-")[2]}
    fixed |= {letter.upper(): quoting.unescape(fixed[letter].replace("-", "/")) for letter in "pij"}
    fixed |= {"t": "/run", "S": "/var/lib", "C": "/var/cache", "L": "/var/log", "E": "/etc", "h": "/root", "u": "root"}
    fixed["d"] = f"{_CREDENTIALS}/{unit.name}"

    def replace(found: re.Match[str]) -> str:
        if found[1] in "Hl":
            return (machine.hostname if found[1] == "H" else machine.hostname.partition(".")[0]) or UNKNOWN
        if found[1] == "m":
            return (machine.read("/etc/machine-id") or "").strip() or UNKNOWN
        return fixed.get(found[1], UNKNOWN)

    return re.sub(r"%([%A-Za-z0-9])", replace, text)
