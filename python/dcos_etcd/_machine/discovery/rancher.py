"""Reads the settings of a server of k3s or RKE2, and decides whether it runs etcd."""

import os
from contextlib import suppress
from typing import NamedTuple

from dcos_etcd._base.model import model
from dcos_etcd._machine.discovery import units
from dcos_etcd._machine.discovery.machine import Machine
from dcos_etcd._machine.discovery.settings import TRUE_WORDS, flatten_config, parse_flags
from dcos_etcd.exceptions import DiscoveryError

UNITS = {"k3s": "k3s.service", "rke2": "rke2-server.service"}
TITLES = {"k3s": "k3s", "rke2": "RKE2"}

_SHORT_FLAGS = {"c": "config", "d": "data-dir", "s": "server"}
_VARIABLES = {
    "cluster-init": "CLUSTER_INIT",
    "data-dir": "DATA_DIR",
    "datastore-endpoint": "DATASTORE_ENDPOINT",
    "server": "URL",
}
_ETCD_TRACES = ("db/etcd/config", "db/etcd*/member", "db/snapshots/*")
"""What only an etcd leaves behind. A server writes `tls/etcd` and `db/etcd/name` with any datastore."""


class _Setting(NamedTuple):
    name: str
    value: str
    place: str


@model(kw_only=False)
class Server:
    """The settings of a server, of which a later one wins. `config` is the path of its main file."""

    kind: str
    config: str
    settings: tuple[_Setting, ...]

    def __getitem__(self, name: str) -> str:
        return next((setting.value for setting in reversed(self.settings) if setting.name == name), "")

    @property
    def home(self) -> str:
        """The directory `server`."""
        return f"{self['data-dir'] or f'/var/lib/rancher/{self.kind}'}/server"

    @property
    def is_forwarding(self) -> bool:
        """True if its port 2379 leads to the etcd of other servers."""
        return self["disable-etcd"] in TRUE_WORDS and bool(self["server"])

    def locate(self, name: str) -> str:
        """Return the places of a setting, but not its value, which can contain a password."""
        return " and ".join(setting.place for setting in self.settings if setting.name == name and setting.value)


def default_config(kind: str) -> str:
    return f"/etc/rancher/{kind}/config.yaml"


def read_server(machine: Machine, kind: str) -> Server:
    """A flag wins over the last file, and that over a variable. Only `K3S_CONFIG_FILE` wins over its flag."""
    flags: dict[str, str] = {}
    variables: dict[str, str] = {}
    with suppress(DiscoveryError):
        if unit := units.read_unit(machine, UNITS[kind]):
            launch = units.to_launch(machine, unit)[0]
            variables = launch.variables
            flags = _spell_out(parse_flags([word for word in launch.words[1:] if word != "server"])[0])
    settings = [
        _Setting(name, variables[variable], f"{variable} in the environment of {UNITS[kind]}")
        for name, suffix in _VARIABLES.items()
        if (variable := f"{kind.upper()}_{suffix}") in variables
    ]
    config = variables.get(f"{kind.upper()}_CONFIG_FILE") or flags.get("config") or default_config(kind)
    drop_ins = [path for path in machine.match(f"{config}.d/*") if path.lower().endswith((".yaml", ".yml"))]
    for path in (config, *drop_ins):
        if os.access(machine.path(path), os.R_OK, effective_ids=True):
            values = _spell_out(flatten_config(machine.read_yaml(path) or {}))
            settings += [_Setting(name, value, f"'{name}:' in {path}") for name, value in values.items()]
    settings += [_Setting(name, value, f"--{name} in {UNITS[kind]}") for name, value in flags.items()]
    return Server(kind, config, tuple(settings))


def explain_no_etcd(machine: Machine, server: Server) -> str | None:
    """Return why a server runs no etcd, or `None` if it does or should. This follows `assignManagedDriver` of k3s."""
    if server["disable-etcd"] in TRUE_WORDS:
        return f"it has {server.locate('disable-etcd')}"
    if machine.exists(f"{server.home}/db/etcd/member/wal"):
        return None
    if server["datastore-endpoint"]:
        return f"it uses an external datastore, set by {server.locate('datastore-endpoint')}"
    wants_etcd = server.kind == "rke2" or server["cluster-init"] in TRUE_WORDS or server["server"]
    # Without these settings, a server that has lost its etcd data starts with an empty SQLite database.
    had_etcd = any(machine.match(f"{server.home}/{trace}") for trace in _ETCD_TRACES)
    sqlite = f"{server.home}/db/state.db"
    if wants_etcd or had_etcd or not machine.exists(sqlite):
        return None
    return f"it keeps its data in SQLite, in {machine.path(sqlite)}"


def _spell_out(values: dict[str, str]) -> dict[str, str]:
    return {_SHORT_FLAGS.get(name, name): value for name, value in values.items()}
