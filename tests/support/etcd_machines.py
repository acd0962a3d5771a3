"""Simulated machines with one etcd member each, for tests of the steps in the documentation.

A machine is a set of Linux namespaces, which need root. The addresses are 10.0.0.1, 10.0.0.2 and so on.
"""

from __future__ import annotations

import os
import sys
from collections.abc import Iterable
from pathlib import Path
from typing import Literal

import trustme

from dcos.machines.hosts import OWNER, EtcdMachine, MachineGroup
from support.diagnosing import run_until_accepted
from support.etcd_releases import find_etcd

PROGRAMS = Path(__file__).with_name("etcd_machine")

PKI = {"systemd": "/etc/etcd/pki", "kubelet": "/etc/kubernetes/pki/etcd"}
"""Directory of the certificates for each program that starts etcd."""

PRIVATE_PATHS = (
    "/etc/default",
    "/etc/etcd",
    "/etc/group",
    "/etc/kubernetes",
    "/etc/nsswitch.conf",
    "/etc/passwd",
    "/opt/etcd",
    "/run/etcd",
    "/var/lib/etcd",
    "/var/lib/root",
)
"""Paths that each machine has its own copy of."""

HOME = "/var/lib/root"
"""Home directory, because the machines share `/root` with the host."""

Manager = Literal["systemd", "kubelet"]


class ManagedMachine(EtcdMachine):
    """A simulated machine on which systemd or a kubelet starts etcd."""

    log = "/run/etcd/log"
    metrics_url = "http://127.0.0.1:2381/metrics"

    def __init__(self, cluster: ManagedMachines, number: int) -> None:
        name = cluster.names[number]
        super().__init__(cluster.directory / name, f"10.0.0.{number}", name)
        self._cluster = cluster
        self._pki = PKI[cluster.manager]
        for directory in ("/etc/default", "/run/etcd", HOME):
            self.host_path(directory).mkdir(parents=True)
        if cluster.manager == "systemd":
            self.host_path("/var/lib/etcd").mkdir(mode=0o700)
            os.chown(self.host_path("/var/lib/etcd"), OWNER, OWNER)
        self.write_users("etcd")
        self.write("/opt/etcd/bin/dcos-etcdctl", f'#!/bin/sh\nexec {sys.executable} -m dcos_etcd "$@"\n', 0o755)
        self._write_certificates()
        self._write_settings()
        programs = (cluster.release.etcd, cluster.release.etcdctl, *PROGRAMS.iterdir())
        binds = {f"/opt/etcd/bin/{path.name}": path for path in programs}
        self.boot(cluster.switch, PRIVATE_PATHS, binds, PATH="/opt/etcd/bin:/usr/sbin:/usr/bin:/sbin:/bin", HOME=HOME)
        if cluster.manager == "kubelet":
            self.run("setsid kubelet </dev/null >/dev/null 2>&1 &")

    def run(self, script: str) -> str:
        """Runs shell commands with `bash -e`, and repeats them after temporary errors of etcd."""
        return run_until_accepted(lambda: self.machine.run("bash", "-euc", script.replace("/root/", f"{HOME}/")))

    def _write_certificates(self) -> None:
        server = self._cluster.authority.issue_cert("localhost", "127.0.0.1", self.ip)
        self.write(f"{self._pki}/ca.crt", self._cluster.authority.cert_pem.bytes().decode())
        for name in ("server", "client"):
            self.write(f"{self._pki}/{name}.crt", server.cert_chain_pems[0].bytes().decode())
            # The user etcd reads the key.
            self.write(f"{self._pki}/{name}.key", server.private_key_pem.bytes().decode())

    def _write_settings(self) -> None:
        settings = {
            "name": self.name,
            "data-dir": "/var/lib/etcd",
            "listen-client-urls": f"https://127.0.0.1:2379,https://{self.ip}:2379",
            "advertise-client-urls": f"https://{self.ip}:2379",
            "listen-peer-urls": f"https://{self.ip}:2380",
            "initial-advertise-peer-urls": f"https://{self.ip}:2380",
            "listen-metrics-urls": "http://127.0.0.1:2381",
            "initial-cluster": ",".join(
                f"{name}=https://10.0.0.{number}:2380" for number, name in self._cluster.names.items()
            ),
            "initial-cluster-state": "new",
            "log-level": "info",  # `stop-etcd` reads the log
            # Without this setting, a cluster rejects new members in its first five seconds.
            "strict-reconfig-check": "false",
            "unsafe-no-fsync": "true",
        }
        for kind in ("", "peer-"):
            settings |= {
                f"{kind}cert-file": f"{self._pki}/server.crt",
                f"{kind}key-file": f"{self._pki}/server.key",
                f"{kind}trusted-ca-file": f"{self._pki}/ca.crt",
                f"{kind}client-cert-auth": "true",
            }
        if self._cluster.manager == "systemd":
            lines = [f'ETCD_{name.upper().replace("-", "_")}="{value}"\n' for name, value in settings.items()]
            self.write("/etc/default/etcd", "".join(lines))
        else:
            flags = [f"    - --{name}={value}\n" for name, value in settings.items()]
            self.write(
                "/etc/kubernetes/manifests/etcd.yaml",
                "".join(["spec:\n  containers:\n  - command:\n    - etcd\n", *flags]),
            )


class ManagedMachines(MachineGroup[ManagedMachine]):
    """A cluster of three simulated machines.

    Args:
        directory: Directory for the files of the machines.
        manager: The program that starts etcd.
        prefix: Start of the member names; a number follows.
    """

    def __init__(self, directory: Path, manager: Manager, prefix: str) -> None:
        self.release = find_etcd("3.6")
        self.manager = manager
        self.names = {number: f"{prefix}{number}" for number in (1, 2, 3)}
        self.authority = trustme.CA()
        super().__init__(directory, len(self.names), lambda number: ManagedMachine(self, number))

    def run(self, script: str, machines: Iterable[ManagedMachine] | None = None) -> None:
        """Runs shell commands on several machines in parallel."""
        self.run_on_each(lambda machine: machine.run(script), machines)
