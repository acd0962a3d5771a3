"""The settings of etcd: from its configuration file, or else from its flags and variables, or else its defaults."""

import re
from typing import Any

from dcos_etcd._base.model import model
from dcos_etcd._machine.discovery.launch import UNKNOWN, Launch
from dcos_etcd._machine.discovery.machine import Machine, dig
from dcos_etcd.exceptions import DiscoveryError

PEER_URLS = "initial-advertise-peer-urls"
TRUE_WORDS = ("1", "t", "T", "true", "True", "TRUE")
DEFAULTS = {
    "name": "default",
    "listen-client-urls": "http://localhost:2379",
    "advertise-client-urls": "http://localhost:2379",
    "listen-peer-urls": "http://localhost:2380",
    PEER_URLS: "http://localhost:2380",
}

# The flags that never take the next word as their value. The others of this kind are recognized by the next flag.
_SWITCHES = re.compile(r"force-new-cluster|enable-v2|(?:peer-)?(?:auto-tls|client-cert-auth)")
_SECTIONS = {"client-transport-security": "", "peer-transport-security": "peer-"}
_IN_SECTIONS = re.compile(r"(?:peer-)?(?:(?:client-)?(?:cert|key)-file|trusted-ca-file|auto-tls|client-cert-auth)")


@model
class Settings:
    """The settings of one etcd, by the names of its flags.

    Attributes:
        values: The settings that are given.
        launch: How etcd is started.
        file: The configuration file on the host, or `None`.
        stray: The first word that is no flag. etcd does not start with one.
        shadowed: The variables for which there is a flag too.
    """

    values: dict[str, str]
    launch: Launch
    file: str | None = None
    stray: str | None = None
    shadowed: tuple[str, ...] = ()

    def __getitem__(self, name: str) -> str:
        default = f"{self['name']}.etcd" if name == "data-dir" else DEFAULTS.get(name, "")
        return self.values.get(name) or default

    def is_on(self, name: str) -> bool:
        """Return whether a switch is on."""
        return self[name] in TRUE_WORDS

    def urls(self, name: str) -> tuple[str, ...]:
        """Return the URLs of a setting."""
        return tuple(url.strip() for url in self[name].split(",") if url.strip())


def read_settings(machine: Machine, launch: Launch) -> Settings:
    """Return the settings with which etcd starts. With a configuration file, it ignores all flags and variables."""
    flags, stray = parse_flags(list(launch.words[1:]))
    variables = {name: value for name, value in launch.variables.items() if value and name.startswith("ETCD_")}
    from_variables = {name[5:].lower().replace("_", "-"): value for name, value in variables.items() if name.isupper()}
    values = from_variables | flags
    if config := values.get("config-file"):
        path = launch.host_path(config)
        document = machine.read_yaml(path) if path else None
        if document is None:
            shown = (path or config).replace(UNKNOWN, "...")
            reason = "is missing; put it back" if path else "can't be seen outside of its container; mount it there"
            raise DiscoveryError(f"etcd starts with the configuration file {shown}, which {reason}")
        return Settings(values=flatten_config(document), launch=launch, file=path, stray=stray)
    shadowed = tuple(f"ETCD_{name.upper().replace('-', '_')}" for name in flags if name in from_variables)
    return Settings(values=values, launch=launch, stray=stray, shadowed=shadowed)


def flatten_config(document: dict[str, Any]) -> dict[str, str]:
    """Convert a configuration file to the values of flags. The case of its keys does not matter to etcd."""
    document = {key.lower(): value for key, value in document.items()}
    values = {key: value for key, value in document.items() if not _IN_SECTIONS.fullmatch(key)}
    for section, prefix in _SECTIONS.items():
        if isinstance(inner := dig(document, section), dict):
            values |= {prefix + key.lower(): value for key, value in inner.items()}
    scalars = {key: value for key, value in values.items() if isinstance(value, str | int | float)}
    return {key: str(value).lower() if isinstance(value, bool) else str(value) for key, value in scalars.items()}


def parse_flags(words: list[str]) -> tuple[dict[str, str], str | None]:
    """Parse flags as Go does: with one or two dashes, and up to the first other word, which is returned too."""
    flags: dict[str, str] = {}
    while words and (found := re.fullmatch(r"--?([^-=][^=]*)(?:=(.*))?", words[0], re.DOTALL)):
        del words[0]
        name, value = found.groups()
        if value is None:
            has_value = words and not _SWITCHES.fullmatch(name) and not re.match(r"--?[a-z]", words[0])
            value = words.pop(0) if has_value else "true"
        flags[name] = value
    return flags, next(iter(words[words[:1] == ["--"] :]), None)
