"""The common ways to start etcd with systemd: their units, and the files with their settings."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass, field

UNIT = "/etc/systemd/system/etcd.service"
INSTALL = "[Install]\nWantedBy=multi-user.target\n"


def format_variables(settings: dict[str, str]) -> str:
    return "".join(f'ETCD_{name.upper().replace("-", "_")}="{value}"\n' for name, value in settings.items())


def format_flags(settings: dict[str, str]) -> str:
    flags = " \\\n".join(f"  --{name}={value}" for name, value in settings.items())
    return f"[Service]\nType=notify\nUser=etcd\nExecStart=/usr/bin/etcd \\\n{flags}\nRestart=on-failure\n{INSTALL}"


def format_yaml(settings: dict[str, str]) -> str:
    names = ("cert-file", "key-file", "trusted-ca-file", "client-cert-auth")
    lines = [f"{name}: {value}" for name, value in settings.items() if name.removeprefix("peer-") not in names]
    for side, prefix in (("client", ""), ("peer", "peer-")):
        lines += [f"{side}-transport-security:", *(f"  {name}: {settings[prefix + name]}" for name in names)]
    return "\n".join([*lines, ""])


@dataclass(frozen=True)
class Layout:
    """A set-up. `file` has the settings, and `{name}` in it is the member. A packaged etcd is that of Debian."""

    file: str
    format: Callable[[dict[str, str]], str] = format_variables
    others: dict[str, str] = field(default_factory=dict)
    settings: dict[str, str | None] = field(default_factory=dict)
    data_dir: str = "/var/lib/etcd"
    is_packaged: bool = False
    has_host_names: bool = False

    def make_files(self, settings: dict[str, str]) -> dict[str, str]:
        return {self.file.format(name=settings["name"]): self.format(settings), **self.others}


PLAIN_UNIT = f"""\
[Service]
Environment=DAEMON_ARGS=
EnvironmentFile=-/etc/default/%p
Type=notify
User=etcd
ExecStart=/usr/bin/etcd $DAEMON_ARGS
Restart=always
RestartSec=1
{INSTALL}"""

KUBESPRAY_UNIT = f"""\
[Service]
Type=notify
User=etcd
EnvironmentFile=/etc/%p.env
ExecStart=/usr/bin/etcd
NotifyAccess=all
Restart=always
RestartSec=10s
{INSTALL}"""

RHEL_UNIT = f"""\
[Service]
Type=notify
User=etcd
WorkingDirectory=/var/lib/etcd
ExecStart=/bin/bash -c "GOMAXPROCS=1 /usr/bin/etcd"
Restart=on-failure
{INSTALL}"""

RHEL_DROP_IN = """\
[Service]
ExecStart=
ExecStart=/usr/bin/etcd --config-file %E/etcd/%H.conf.yml
StateDirectory=etcd
StateDirectoryMode=0700
ProtectSystem=strict
ProtectHome=yes
PrivateTmp=yes
NoNewPrivileges=yes
UMask=0077
"""

LAYOUTS = {
    "systemd": Layout("/etc/default/etcd", others={UNIT: PLAIN_UNIT}),
    "debian": Layout("/etc/default/etcd", data_dir="/var/lib/etcd/default", is_packaged=True),
    "kubespray": Layout(
        "/etc/etcd.env",
        others={UNIT: KUBESPRAY_UNIT},
        settings={"feature-gates": "InitialCorruptCheck=true"},
    ),
    "hardway": Layout(UNIT, format_flags),
    "rhel": Layout(
        "/etc/etcd/{name}.conf.yml",
        format_yaml,
        others={UNIT: RHEL_UNIT, f"{UNIT}.d/local.conf": RHEL_DROP_IN},
        # The configuration file has no key for it.
        settings={"unsafe-no-fsync": None},
        has_host_names=True,
    ),
}
