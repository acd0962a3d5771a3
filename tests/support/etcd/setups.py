"""The ways in which other projects run etcd, after their public files.

A row keeps the URLs, the use of TLS, and the way in which etcd gets its settings. Volumes are mounted below /var/lib.
In a text, `{name}`, `{host}` and `{ip}` are those of the member, and `{cluster}` lists all members.
"""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import Literal

VOLUME = "/var/lib/volume"
MANIFEST = "/etc/kubernetes/manifests/etcd.yaml"
UNIT = "/etc/systemd/system/etcd.service"


@dataclass(frozen=True, kw_only=True)
class Setup:
    """One way to run etcd.

    Attributes:
        flags: The settings on the command line.
        variables: The settings in `ETCD_*` variables, by the names of their flags.
        files: Other files of a member. `{variables}` has a line for each variable, and `{etcd}` is the binary.
        pki: The directory of the certificates, if clients need TLS.
        is_exposed: False if etcd listens for clients only on loopback.
    """

    runs_as: Literal["container", "service", "static pod"] = "container"
    size: int = 1
    name: str = "etcd{number}"
    host: str = "{name}"
    volume: str = VOLUME
    flags: dict[str, str] = field(default_factory=dict)
    variables: dict[str, str] = field(default_factory=dict)
    files: dict[str, str] = field(default_factory=dict)
    pki: str = ""
    is_exposed: bool = True

    @property
    def settings(self) -> dict[str, str]:
        return self.variables | self.flags

    @property
    def data_dir(self) -> str:
        return self.settings["data-dir"]


def clients(scheme: str, listening: str, advertised: str) -> dict[str, str]:
    def urls(hosts: str) -> str:
        return ",".join(f"{scheme}://{host}:2379" for host in hosts.split())

    return {"listen-client-urls": urls(listening), "advertise-client-urls": urls(advertised)}


def peers(scheme: str, listening: str, advertised: str) -> dict[str, str]:
    return {
        "name": "{name}",
        "listen-peer-urls": f"{scheme}://{listening}:2380",
        "initial-advertise-peer-urls": f"{scheme}://{advertised}:2380",
        "initial-cluster": "{cluster}",
    }


ANY = "0.0.0.0"  # noqa: S104 - in a network without a route out
ON_VOLUME, BELOW_VOLUME = {"data-dir": VOLUME}, {"data-dir": f"{VOLUME}/data"}
CLIENT_TLS = {
    "cert-file": "{pki}/server.crt",
    "key-file": "{pki}/server.key",
    "trusted-ca-file": "{pki}/ca.crt",
    "client-cert-auth": "true",
}
TLS = CLIENT_TLS | {f"peer-{name}": value for name, value in CLIENT_TLS.items()}
KUBERNETES = (
    {"data-dir": "/var/lib/etcd"} | clients("https", "127.0.0.1 {ip}", "{ip}") | peers("https", "{ip}", "{ip}") | TLS
)

SETUPS = {
    "milvus": Setup(
        flags=ON_VOLUME | clients("http", ANY, "127.0.0.1"),
        variables={
            "auto-compaction-mode": "revision",
            "auto-compaction-retention": "1000",
            "quota-backend-bytes": str(4 << 30),
        },
    ),
    "apisix": Setup(name="etcd", variables=BELOW_VOLUME | clients("http", ANY, "{host}")),
    "etcd-docker": Setup(flags=ON_VOLUME | clients("http", ANY, ANY) | peers("http", ANY, ANY)),
    "bitnami": Setup(
        size=3,
        name="etcd-{number}",
        host="{name}.etcd-headless.default.svc.cluster.local",
        variables=BELOW_VOLUME | clients("http", ANY, "{host}") | peers("http", ANY, "{host}"),
    ),
    "kamaji": Setup(
        size=3,
        name="etcd-{number}",
        host="{name}.etcd.kamaji-system.svc.cluster.local",
        pki="/etc/etcd/pki",
        flags=ON_VOLUME | clients("https", ANY, "{host}") | peers("https", ANY, "{host}") | TLS,
    ),
    "patroni": Setup(size=3, flags=ON_VOLUME, variables=clients("http", ANY, "{ip}") | peers("http", ANY, "{host}")),
    "debian": Setup(
        runs_as="service",
        volume="/var/lib/etcd",
        is_exposed=False,
        variables={"name": "{name}", "data-dir": "/var/lib/etcd/default"},
        files={UNIT: "[Service]\nEnvironment=ETCD_NAME=%H ETCD_DATA_DIR=/var/lib/etcd/default\nExecStart={etcd}\n"},
    ),
    "centos": Setup(
        runs_as="service",
        volume="/var/lib/etcd",
        is_exposed=False,
        variables={"name": "default", "data-dir": "/var/lib/etcd/default.etcd"}
        | clients("http", "localhost", "localhost"),
        files={
            UNIT: "[Service]\nEnvironmentFile=-/etc/etcd/etcd.conf\n"
            'ExecStart=/bin/bash -c "GOMAXPROCS=$(nproc) {etcd}"\n',
            "/etc/etcd/etcd.conf": "{variables}",
        },
    ),
    "kubespray": Setup(
        runs_as="service",
        size=3,
        volume="/var/lib/etcd",
        pki="/etc/ssl/etcd/ssl",
        variables=KUBERNETES,
        files={UNIT: "[Service]\nEnvironmentFile=/etc/etcd.env\nExecStart={etcd}\n", "/etc/etcd.env": "{variables}"},
    ),
    "kubeadm": Setup(
        runs_as="static pod",
        volume="/var/lib/etcd",
        pki="/etc/kubernetes/pki/etcd",
        flags=KUBERNETES | {"listen-metrics-urls": "http://127.0.0.1:2381"},
    ),
    "k0s": Setup(
        runs_as="service",
        size=3,
        volume="/var/lib/k0s/etcd",
        pki="/var/lib/k0s/pki/etcd",
        is_exposed=False,
        flags=KUBERNETES | {"data-dir": "/var/lib/k0s/etcd"} | clients("https", "127.0.0.1", "127.0.0.1"),
        files={
            "/var/lib/k0s/pki/apiserver-etcd-client.crt": "{cert}",
            "/var/lib/k0s/pki/apiserver-etcd-client.key": "{key}",
        },
    ),
    "dcos": Setup(
        runs_as="service",
        size=3,
        name="etcd-{ip}",
        volume="/var/lib/dcos/etcd",
        flags={"data-dir": "/var/lib/dcos/etcd/default.etcd", "peer-auto-tls": "true"}
        | clients("http", "{ip} localhost", "{ip} localhost")
        | peers("https", "{ip}", "{ip}"),
        files={
            "/etc/passwd": "root:x:0:0::/root:/bin/sh\ndcos_etcd:x:0:0::/:/bin/false\n",
            "/opt/mesosphere/bin/detect_ip": "#!/bin/sh\necho {ip}\n",
            "/opt/mesosphere/etc/expanded.config.json": '{{"dcos_variant": "open", "num_masters": "3"}}',
            "/var/lib/dcos/etcd/initial-nodes": "{cluster}",
            "/var/lib/dcos/etcd/initial-state": "new",
        },
    ),
}
