"""The variables with which the scripts of Bitnami's image start etcd. They differ from those of the container."""

import re
from contextlib import suppress
from dataclasses import replace
from pathlib import Path

from dcos_etcd._machine.data_dir import is_missing
from dcos_etcd._machine.discovery.launch import Launch
from dcos_etcd._machine.discovery.settings import DEFAULTS

_DATA_DIR = "/bitnami/etcd/data"
_CONFIG = "/opt/bitnami/etcd/conf/etcd.yaml"
_FROM_FILE = re.compile(
    r"(ETCD_(?:ROOT_PASSWORD|DISASTER_RECOVERY|NAME|INITIAL_CLUSTER|\w+_URLS|(?:CERT|KEY|TRUSTED_CA)_FILE|"
    r"(?:PEER_)?AUTO_TLS|CLIENT_CERT_AUTH))_FILE"
)
"""A variable that names a file with the value of another one."""
_FOR_CONFIG = re.compile(r"ETCD_CFG_(?:CLIENT_(?!CERT_AUTH))?(\w+)")
_FOR_SCRIPTS = ("ETCD_ROOT_PASSWORD", "ETCD_DISASTER_RECOVERY", "ETCD_INITIAL_CLUSTER")


def is_image(launch: Launch) -> bool:
    """A pod shows neither the command nor the variables of its image."""
    has_scripts = any(word.startswith("/opt/bitnami/") for word in launch.words)
    has_volume = any(path.startswith("/bitnami/etcd") for path in launch.mounts)
    return has_scripts or "BITNAMI_DEBUG" in launch.variables or (has_volume and not launch.words)


def read_files(launch: Launch) -> dict[str, str]:
    """Return the variables, with the content of each `NAME_FILE` as `NAME`. A file that can't be read is skipped."""
    variables = dict(launch.variables)
    for name, file in launch.variables.items():
        if (found := _FROM_FILE.fullmatch(name)) and file and (path := launch.host_path(file)):
            with suppress(OSError):
                variables[found[1]] = Path(path).read_text(errors="replace").rstrip("\n")
                del variables[name]
    return variables


def prepare(launch: Launch) -> Launch:
    """Return the launch with variables that give etcd the same settings as the scripts do."""
    variables = read_files(launch)
    config = launch.host_path(_CONFIG)
    if config and not is_missing(Path(config)):
        return replace(launch, variables={"ETCD_CONFIG_FILE": _CONFIG} | variables)
    matches = ((_FOR_CONFIG.fullmatch(name), value) for name, value in variables.items() if value)
    if written := {f"ETCD_{found[1]}": value for found, value in matches if found}:
        # The scripts write these to a configuration file, and etcd then ignores its variables.
        kept = {
            name: value for name, value in variables.items() if name in _FOR_SCRIPTS or not name.startswith("ETCD_")
        }
        name = written.get("ETCD_NAME", DEFAULTS["name"])
        defaults = {"ETCD_DATA_DIR": f"{name}.etcd", "ETCD_LISTEN_CLIENT_URLS": DEFAULTS["listen-client-urls"]}
        return replace(launch, variables=defaults | written | kept)
    # The scripts overwrite ETCD_DATA_DIR. Only its data shows an image that just has the same volume.
    given = variables.get("ETCD_DATA_DIR", _DATA_DIR)
    data_dir = given if _has_member(launch, given) and not _has_member(launch, _DATA_DIR) else _DATA_DIR
    defaults = {"ETCD_LISTEN_CLIENT_URLS": "http://0.0.0.0:2379"}
    return replace(launch, variables=defaults | variables | {"ETCD_DATA_DIR": data_dir})


def _has_member(launch: Launch, data_dir: str) -> bool:
    path = launch.host_path(f"{data_dir}/member")
    return path is not None and not is_missing(Path(path))
