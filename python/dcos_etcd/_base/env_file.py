"""Reads settings files, which have the format of systemd's `EnvironmentFile=`, and finds what they would lose.

No message quotes a value or a whole line, because it can be a secret.
"""

import re
from collections.abc import Iterator, Sequence
from difflib import get_close_matches
from pathlib import Path

from dcos_etcd import _core
from dcos_etcd._base import quoting
from dcos_etcd._base.paths import check_quotes, clean_local_path
from dcos_etcd._base.variables import (
    IDENTITY,
    INCLUDE,
    OWN_VARIABLES,
    PREFIX,
    RECIPIENTS,
    RECIPIENTS_FILE,
    REPOSITORY,
    Fault,
    find_meant,
    refuse,
)

_MAX_SIZE = 64 << 10
_TOKENS = ("AWS_SESSION_TOKEN", "AWS_SECURITY_TOKEN", "AWS_TOKEN")
_ENDPOINTS = ("AWS_ENDPOINT_URL", "AWS_ENDPOINT_URL_S3", "AWS_ENDPOINT")
_ONE_SETTING = (_ENDPOINTS, (RECIPIENTS, RECIPIENTS_FILE))
"""If a file has one of these names, the others in the environment would beat it or add to it, so they are removed."""

_OF_S3 = (*_ENDPOINTS, "AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY", "AWS_REGION", "AWS_PROFILE")
_SHORT_NAME = "REPOSITORY"
"""`deploy/backup-etcd.env` uses it for the variable `REPOSITORY`."""

_OF_ETCDCTL = tuple(f"ETCDCTL_{name}" for name in ("ENDPOINTS", "CACERT", "CERT", "KEY", "USER", "PASSWORD"))
_HAS_PATH = re.compile(rf"{REPOSITORY}|{INCLUDE}|{IDENTITY}|ETCDCTL_(CACERT|CERT|KEY)|TMPDIR|\w+_(FILE|DIR|BUNDLE)")


def read_env_files(paths: Sequence[str], source: str) -> tuple[dict[str, str | None], list[Fault], list[str]]:
    """Return the variables, the faults and the warnings. A later file wins. `source` is the flag or the argument."""
    variables: dict[str, str | None] = {}
    faults: list[Fault] = []
    doubts: list[str] = []
    for path in paths:
        doubts += filter(None, [check_quotes(source, path)])
        file = _File(clean_local_path(source, path), source)
        if _differ(variables.get(REPOSITORY), file.variables.get(REPOSITORY)):
            hint = (
                "give one file for each run; to check several repositories, pass their paths or their folder to 'check'"
            )
            raise refuse(f"{source}: {path} names another repository than an earlier file", hint)
        if "AWS_ACCESS_KEY_ID" in file.variables:
            variables |= dict.fromkeys(_TOKENS)  # they belong to the key that is replaced
        variables |= file.variables
        faults += file.faults
        doubts += file.doubts
    for names in _ONE_SETTING:
        if any(map(variables.get, names)):
            variables = dict.fromkeys(names) | variables
    return variables, faults, doubts


class _File:
    """The variables of one file, the lines that would lose a setting, and the warnings about others."""

    def __init__(self, path: str, source: str) -> None:
        self.variables: dict[str, str] = {}
        self.faults: list[Fault] = []
        self.doubts: list[str] = []
        lines = list(_read_lines(path, source))
        self._names = {name for _, name, _, _ in lines}
        for place, name, value, has_remark in lines:
            self._add(place, REPOSITORY if name == _SHORT_NAME else name, value, has_remark=has_remark)

    def _add(self, place: str, name: str, value: str, *, has_remark: bool) -> None:
        if name == "Environment":
            fault = f"{place} is ignored", "remove Environment= and the quotes after it"
            inner = re.findall(rf"({quoting.NAME})=(\S*)", value)
            self.faults += [Fault(self._find_meant(*one) or one[0], *fault) for one in inner] or [Fault(name, *fault)]
            return
        if (meant := self._find_meant(name, value)) not in (None, name):
            names = f"{RECIPIENTS} or {RECIPIENTS_FILE}" if meant == RECIPIENTS else meant
            self.faults.append(Fault(meant or "", f"{place}: the variable {name} is unknown", f"rename it to {names}"))
            return
        if has_remark and _HAS_PATH.fullmatch(name):
            cause = f"{place}: as in systemd, the text after # is part of {name}"
            self.faults.append(Fault(name, cause, "give the remark a line of its own, or quote a path with #"))
        elif has_remark:
            self.doubts.append(f"{place}: as in systemd, the text after # is part of {name}; move it or quote it")
        earlier = self.variables.get(name, "").strip()
        if name in OWN_VARIABLES and (_differ(earlier, value) or (earlier and not value.strip())):
            separator = "':'" if name in (IDENTITY, RECIPIENTS_FILE) else "commas"
            hint = "keep one of them" if name == REPOSITORY else f"write one line, with {separator} between the values"
            self.faults.append(Fault(name, f"{place} sets {name} again, so an earlier line is ignored", hint))
        self.variables[name] = value

    def _find_meant(self, name: str, value: str) -> str | None:
        """Return the variable that a name most likely stands for. A file can have those of other programs too."""
        if meant := find_meant(name, value):
            return meant
        word = name.upper()
        if word in ("REPO", "IDENTITY_FILE"):
            return REPOSITORY if word == "REPO" else IDENTITY
        if word.startswith(("ETCDCTL_", "ETCD_ENDPOINT")):
            # Installers also set the names that etcdctl had for version 2, beside the right ones.
            return next((one for one in get_close_matches(word, _OF_ETCDCTL, 1, 0.87) if one not in self._names), None)
        if word.startswith("AWS_"):
            # The names of other services differ by more than a slip does.
            slips = (one for one in get_close_matches(word, _OF_S3, 1, 0.9) if abs(len(one) - len(word)) <= 1)
            return next((one for one in slips if one not in self._names and "_URL_" not in word), None)
        short = re.sub(r"^(DCOS_?)?(ETCD_)?", "", word)
        close = get_close_matches(short, [one.removeprefix(PREFIX) for one in (REPOSITORY, INCLUDE, IDENTITY)], 1, 0.85)
        return PREFIX + close[0] if close else None


def _differ(earlier: str | None, later: str | None) -> bool:
    return len({text.strip().rstrip("/") for text in (earlier, later) if text}) > 1


def _read_lines(path: str, source: str) -> Iterator[tuple[str, str, str, bool]]:
    """Yield the place, the name and the value of each line, and whether a shell would see a remark in it."""
    for line in quoting.scan_env_file(_read_text(path, source)):
        place = f"{source}: line {line.number} of {path}"
        name = re.sub(r"^export\s+", "", line.name.lstrip())
        if line.value is None or "\0" in line.value or not re.fullmatch(quoting.NAME, name):
            raise refuse(f"{place} is not NAME=value", "correct the line, put # before it, or save it as UTF-8")
        if "\ufffd" in line.value:
            raise refuse(f"{place} is not UTF-8", "save the file as UTF-8")
        if line.is_open:
            raise refuse(f"{place} opens a quote that is never closed", "close it at the end of the value")
        yield place, name, line.value, line.has_remark


def _read_text(path: str, source: str) -> str:
    try:
        with Path(path).open("rb") as file:
            content = file.read(_MAX_SIZE + 1)
    except OSError as error:
        hint = "run the command as its owner, for example with sudo" if isinstance(error, PermissionError) else None
        raise refuse(f"{source}: cannot read {path}: {error.strerror}", hint) from None
    if len(content) > _MAX_SIZE:
        raise refuse(f"{source}: {path} is larger than {_MAX_SIZE >> 10} KiB", "give a file of NAME=value lines")
    return _core.decode_text(content)
