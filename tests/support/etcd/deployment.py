"""Runs a `Setup` in sandboxes, and checks what `diagnostic` reports there."""

from __future__ import annotations

import json
import re
import sys
from dataclasses import dataclass
from pathlib import Path
from subprocess import CompletedProcess, Popen

import trustme

from dcos_etcd.testing import EtcdBinaries
from support.command_line import has_crashed
from support.etcd.setups import MANIFEST, Setup
from support.sandboxes import Network, Sandbox, address_of
from support.waiting import repeat_until

POD_LOGS = "/var/log/pods/kube-system_etcd-node_0/etcd"
WITH_POD_LOG = '"$@" 2>&1 | sed -u "s/^/$(date -u +%FT%T.%NZ) stderr F /" >> "$0"'

REPAIR = re.compile(
    r"(dcos-etcdctl |snapshot |k0s |')(recover|replace-member|restore|salvage)\b|member remove|etcd leave"
    r"|\b(mv|rm) [^\n&]*/var/lib|\baside\b|\brestore (a|the|from)\b",
    re.IGNORECASE,
)
"""A command or a sentence that gives up data. Moving a manifest only stops a pod."""

PROHIBITION = re.compile(r"[Dd]o not [a-z ]+\.")

DATA_FINDINGS = {"alarm-corrupt", "data-dir-damaged", "data-dir-missing", "database-deleted", "key-space-mismatch"}


@dataclass
class Report:
    """The result of a diagnosis. After an error, it has no findings."""

    done: CompletedProcess[str]

    def __post_init__(self) -> None:
        assert not has_crashed(self.done.stderr), self.done.stderr
        document = json.loads(self.done.stdout or "{}")
        self.status, self.healthy = self.done.returncode, document.get("healthy")
        findings = document.get("findings", [])
        self.ids = {finding["id"] for finding in findings}
        self.advice = "\n".join([*(finding["advice"] for finding in findings), self.done.stderr])
        lines = ("{severity} {id}: {message}\n{evidence}\n{advice}".format(**finding) for finding in findings)
        self.text = "\n".join([f"status {self.status}", *lines, self.done.stderr])

    def check_keeps_data(self) -> None:
        assert not self.ids & DATA_FINDINGS, f"intact data is blamed: {self.text}"
        assert not REPAIR.search(PROHIBITION.sub("", self.advice)), f"intact data is given up: {self.text}"

    def check_healthy(self) -> None:
        self.check_keeps_data()
        assert (self.healthy, self.status) == (True, 0), f"false alarm: {self.text}"


def diagnose(sandbox: Sandbox, *flags: str) -> Report:
    return Report(sandbox.run(sys.executable, "-m", "dcos_etcd", "diagnostic", "--json", *flags))


class Deployment:
    """The members of a setup, which must be the first sandboxes of their network."""

    def __init__(self, setup: Setup, network: Network, binaries: EtcdBinaries) -> None:
        self.setup, self.network, self.binaries = setup, network, binaries
        addresses = [address_of(number) for number in range(setup.size)]
        names = [setup.name.format(number=number, ip=ip) for number, ip in enumerate(addresses)]
        self._hosts = {setup.host.format(name=name): ip for name, ip in zip(names, addresses, strict=True)}
        authority = trustme.CA()
        certificate = authority.issue_cert("127.0.0.1", "localhost", *addresses, *self._hosts)
        self._pki = {
            "ca.crt": authority.cert_pem.bytes().decode(),
            "server.crt": certificate.cert_chain_pems[0].bytes().decode(),
            "server.key": certificate.private_key_pem.bytes().decode(),
        }
        files = {"cacert": "ca.crt", "cert": "server.crt", "key": "server.key"} if setup.pki else {}
        self.tls = {name: f"{setup.pki}/{file}" for name, file in files.items()}
        self.members = [self._add(name) for name in names]
        for member in self.members:
            member.mount(self.volume(member), setup.volume)

    def volume(self, member: Sandbox) -> Path:
        return self.network.directory / member.name

    def add_visitor(self) -> Sandbox:
        """Starts a container that shares only the volume and the certificates with the first member."""
        visitor = self._add("visitor")
        visitor.mount(self.volume(self.members[0]), self.setup.volume)
        return visitor

    def url(self, host: str) -> str:
        return f"{'https' if self.tls else 'http'}://{host}:2379"

    def access_flags(self, host: str = "127.0.0.1") -> list[str]:
        return [f"--endpoints={self.url(host)}", *(f"--{name}={path}" for name, path in self.tls.items())]

    def start_all(self) -> None:
        for member in self.members:
            self.start(member, self.setup)
        for member in self.members:
            self.put(member)

    def put(self, member: Sandbox) -> None:
        """Waits until a write through this member succeeds."""
        command = (self.binaries.etcdctl, *self.access_flags(), "put", "/key", "value")
        # After a refused connection, etcdctl would pause for a second.
        repeat_until(lambda: read_log(member), lambda log: "ready to serve client" in log)
        repeat_until(lambda: member.run(*command), lambda done: done.returncode == 0)

    def start(self, member: Sandbox, setup: Setup) -> Popen[bytes] | None:
        """Writes the settings, and starts etcd. Returns its process, unless that is the first one of a container."""
        entry = "{name}=" + self.setup.settings.get("initial-advertise-peer-urls", "")
        cluster = ",".join(entry.format(**self._fields(other)) for other in self.members)
        fields = self._fields(member) | {"cluster": cluster}
        flags = [f"--{name}={value.format(**fields)}" for name, value in setup.flags.items()]
        variables = {
            f"ETCD_{name.upper().replace('-', '_')}": value.format(**fields) for name, value in setup.variables.items()
        }
        assignments = list(map("=".join, variables.items()))
        for path, text in setup.files.items():
            member.write(path, text.format(**fields, variables="\n".join(assignments)))
        command = ("env", *assignments, self.binaries.etcd, *flags)
        if setup.runs_as == "service":
            return member.spawn(*command)
        if setup.runs_as == "static pod":
            member.write(MANIFEST, make_manifest(flags, variables, setup.pki))
            log = f"{POD_LOGS}/{len(list_pod_logs(member))}.log"
            member.write(log, "")
            return member.spawn("sh", "-c", WITH_POD_LOG, log, *command)
        member.variables |= variables
        member.become(*command)
        return None

    def _fields(self, member: Sandbox) -> dict[str, str]:
        return {
            "name": member.name,
            "host": self.setup.host.format(name=member.name),
            "ip": member.address,
            "pki": self.setup.pki,
            "cert": self._pki["server.crt"],
            "key": self._pki["server.key"],
            "etcd": str(self.binaries.etcd),
        }

    def _add(self, name: str) -> Sandbox:
        sandbox = self.network.add(name, self._hosts)
        if self.tls:
            for file, text in self._pki.items():
                sandbox.write(f"{self.setup.pki}/{file}", text)
        return sandbox


def make_manifest(flags: list[str], variables: dict[str, str], pki: str) -> str:
    paths = {"data": "/var/lib", "certs": pki}
    container = {
        "name": "etcd",
        "command": ["etcd", *flags],
        "workingDir": "/var/lib",
        "env": [{"name": name, "value": value} for name, value in variables.items()],
        "volumeMounts": [{"name": name, "mountPath": path} for name, path in paths.items()],
    }
    volumes = [{"name": name, "hostPath": {"path": path}} for name, path in paths.items()]
    spec = {"hostNetwork": True, "containers": [container], "volumes": volumes}
    return json.dumps({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "etcd"}, "spec": spec})


def list_pod_logs(member: Sandbox) -> list[Path]:
    return sorted(member.path(POD_LOGS).glob("*.log"))


def read_log(member: Sandbox) -> str:
    """Returns what etcd has printed since its last start."""
    return re.sub(r"(?m)^\S+ stderr F ", "", [member.log, *list_pod_logs(member)][-1].read_text())
