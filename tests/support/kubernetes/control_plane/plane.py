"""Starts etcd, kube-apiserver and kube-controller-manager, and runs their clients."""

from __future__ import annotations

import base64
import json
import os
import secrets
import subprocess
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import Self

import yaml

import dcos_etcd
from dcos_etcd._servers.processes import ReservedPort, spawn_process
from dcos_etcd.testing import Certificates, Cluster
from support.command_line import cluster_flags
from support.etcd.releases import find_etcd
from support.kubernetes.control_plane.api import Api, Object
from support.kubernetes.control_plane.node import Node
from support.needs import check_declared
from support.paths import ROOT
from support.waiting import wait_until

ENCRYPTED = {"secrets": "aescbc", "controllerrevisions.apps": "aesgcm", "licenses.shop.example": "secretbox"}
"""The encrypted resources, each with its provider."""

NOT_LISTED = {"componentstatuses", "events.events.k8s.io"}
"""Resources without keys of their own. For the first, the API server would connect to ports of other programs."""


def find_program(name: str) -> Path:
    """Returns the path of kube-apiserver, kube-controller-manager, kubectl, helm or k9s."""
    path = Path(os.environ.get("DCOS_ETCD_TEST_KUBERNETES", ROOT / "target/kubernetes/bin"), name)
    assert path.exists(), f"{path} is missing: run `make target/kubernetes`, or set DCOS_ETCD_TEST_KUBERNETES"
    return path


def make_encryption_config() -> str:
    """Returns a configuration whose keys have the same name and different secrets."""
    resources = []
    for resource, provider in ENCRYPTED.items():
        key = {"name": "key1", "secret": base64.b64encode(secrets.token_bytes(32)).decode()}
        resources.append({"resources": [resource], "providers": [{provider: {"keys": [key]}}, {"identity": {}}]})
    config = {"apiVersion": "apiserver.config.k8s.io/v1", "kind": "EncryptionConfiguration", "resources": resources}
    return "# These keys protect only test data.\n" + yaml.safe_dump(config, sort_keys=False)


class ControlPlane:
    """A control plane with one node. Use it with `with`.

    Attributes:
        etcd: Its etcd, without TLS.
        api: A client with all rights.
        cbor: Whether the API server stores custom resources as CBOR instead of JSON, from its next start.
    """

    def __init__(self, directory: Path, *, cbor: bool = True) -> None:
        check_declared("kubernetes")
        self.directory, self.cbor = directory, cbor
        self.kubeconfig = directory / "kubeconfig"
        self.encryption_config = directory / "encryption.yaml"
        self.etcd = Cluster(1, binaries=find_etcd("3.5"), directory=directory / "etcd")
        self._tls = Certificates.create(directory / "tls")
        self._port = ReservedPort()
        self._processes: dict[str, subprocess.Popen[bytes]] = {}
        self._cleanup = ExitStack()

        url, token = f"https://127.0.0.1:{self._port.number}", secrets.token_hex()
        self.api = Api(url, self._tls.ca, token, "shop-operator")
        self._node = Node(Api(url, self._tls.ca, token, "kubelet"))
        self.encryption_config.write_text(make_encryption_config())
        (directory / "tokens.csv").write_text(f"{token},admin,admin,system:masters\n")
        kubeconfig = {
            "apiVersion": "v1",
            "kind": "Config",
            "clusters": [{"name": "plane", "cluster": {"server": url, "certificate-authority": str(self._tls.ca)}}],
            "users": [{"name": "plane", "user": {"token": token}}],
            "contexts": [{"name": "plane", "context": {"cluster": "plane", "user": "plane"}}],
            "current-context": "plane",
        }
        self.kubeconfig.touch(0o600)
        self.kubeconfig.write_text(yaml.safe_dump(kubeconfig))

    def __enter__(self) -> Self:
        with ExitStack() as stack:
            stack.callback(self._port.release_port)
            stack.enter_context(self.etcd)
            stack.callback(self._node.stop)
            stack.callback(self._kill, "kube-controller-manager", "kube-apiserver")
            self._start_api_server()
            self._start_controllers()
            self._node.start()
            self._cleanup = stack.pop_all()
        return self

    def __exit__(self, *_exception: object) -> None:
        self._cleanup.close()

    def _start(self, program: str, flags: dict[str, object], is_ready: Callable[[], bool]) -> None:
        log = self.directory / f"{program}.log"
        command = [str(find_program(program)), *(f"--{name}={value}" for name, value in flags.items())]
        process = self._processes[program] = spawn_process(command, log)
        wait_until(lambda: process.poll() is not None or is_ready())
        assert process.poll() is None, log.read_text()[-3000:]

    def _kill(self, *programs: str) -> None:
        # After SIGTERM, the API server would wait a minute for its watches.
        for program in programs:
            if process := self._processes.pop(program, None):
                process.kill()
                process.wait()

    def _start_api_server(self) -> None:
        flags = {
            "bind-address": "127.0.0.1",
            "advertise-address": "127.0.0.1",
            "secure-port": self._port.number,
            "endpoint-reconciler-type": "none",  # an endpoint must not have a loopback address
            "etcd-servers": self.etcd.endpoints[0],
            "tls-cert-file": self._tls.server_cert,
            "tls-private-key-file": self._tls.server_key,
            "token-auth-file": self.directory / "tokens.csv",
            "authorization-mode": "RBAC",
            "service-cluster-ip-range": "10.96.0.0/16",
            "service-account-issuer": "https://kubernetes.default.svc",
            "service-account-key-file": self._tls.client_cert,
            "service-account-signing-key-file": self._tls.client_key,
            "encryption-provider-config": self.encryption_config,
            # Without the lease of its identity, an idle API server writes nothing.
            "feature-gates": f"APIServerIdentity=false,CBORServingAndStorage={self.cbor}",
        }
        self._start("kube-apiserver", flags, lambda: self.api.has("/readyz"))

    def _start_controllers(self) -> None:
        flags = {
            "kubeconfig": self.kubeconfig,
            "secure-port": 0,
            "leader-elect": "false",
            "controllers": "*,-node-lifecycle-controller",  # the node sends no heartbeats
            "kube-api-qps": 500,
            "kube-api-burst": 500,
            "pvclaimbinder-sync-period": "1s",
            "flex-volume-plugin-dir": self.directory / "plugins",
            "root-ca-file": self._tls.ca,
            "service-account-private-key-file": self._tls.client_key,
        }
        account = "/api/v1/namespaces/default/serviceaccounts/default"
        self._start("kube-controller-manager", flags, lambda: self.api.has(account))

    @contextmanager
    def without_controllers(self) -> Iterator[None]:
        """Ends the controller manager, and starts a new one after the `with` block."""
        self._kill("kube-controller-manager")
        try:
            yield
        finally:
            self._start_controllers()

    def restart(self) -> None:
        """Starts Kubernetes again, so that it uses a changed `encryption_config` or `cbor`."""
        with self.stopped():
            pass

    @contextmanager
    def stopped(self) -> Iterator[None]:
        """Leaves only etcd running during the `with` block."""
        with self.without_controllers():
            self._kill("kube-apiserver")
            yield
            self._start_api_server()

    @property
    def flags(self) -> list[str]:
        """The flags with which `dcos-etcdctl` reaches etcd."""
        return cluster_flags(self.etcd.access)

    @property
    def environment(self) -> dict[str, str]:
        """All variables for kubectl, helm or a shell. With them, no file of the developer is read or written."""
        return {
            "PATH": f"{find_program('kubectl').parent}{os.pathsep}{os.environ['PATH']}",
            "HOME": str(self.directory),
            "KUBECONFIG": str(self.kubeconfig),
        }

    def run(self, *command: str | Path, stdin: str = "") -> subprocess.CompletedProcess[str]:
        """Runs a program such as kubectl, helm or sh, which may fail."""
        return subprocess.run(
            command, input=stdin, env=self.environment, capture_output=True, encoding="utf-8", timeout=120, check=False
        )

    def kubectl(self, *arguments: str | Path, stdin: str = "") -> str:
        """Runs kubectl, which must succeed, and returns its stdout."""
        done = self.run("kubectl", *arguments, stdin=stdin)
        assert done.returncode == 0, done.stderr
        return done.stdout

    def dump(self, namespace: str | None = None) -> list[Object]:
        """Returns `kubectl get -o json` of all objects, or of those in a namespace."""
        scope = ["--namespaced"] if namespace else []
        resources = set(self.kubectl("api-resources", "--verbs=list", "--output=name", *scope).split()) - NOT_LISTED
        flags = [f"--namespace={namespace}" if namespace else "--all-namespaces", "--show-managed-fields"]
        return json.loads(self.kubectl("get", ",".join(sorted(resources)), "--output=json", *flags))["items"]

    def read_revision(self) -> int:
        return self.etcd.etcdctl_json("get", "none")["header"]["revision"]

    def freeze(self) -> tuple[int, list[Object]]:
        """Returns a revision, and the `dump` of exactly this revision."""
        with self.without_controllers():
            for _ in range(5):
                revision, objects = self.read_revision(), self.dump()
                if self.read_revision() == revision:
                    return revision, objects
        raise AssertionError("the objects keep changing")

    def backup(self, path: Path) -> Path:
        dcos_etcd.backup(path, **self.etcd.access)
        return path

    def create_namespace(self, name: str) -> None:
        """Creates a namespace, and waits until it accepts pods."""
        self.api.send("POST", "/api/v1/namespaces", {"metadata": {"name": name, "labels": {"team": "sales"}}})
        wait_until(lambda: self.api.has(f"/api/v1/namespaces/{name}/serviceaccounts/default"))

    def delete_namespace(self, name: str) -> None:
        """Deletes a namespace, and waits until it is gone. This takes at least five seconds."""
        self.kubectl("delete", "namespace", name, "--timeout=100s")

    def wait_for_rollout(self, namespace: str, workload: str) -> None:
        """Waits until all pods of a workload, such as `deployment/web`, are new and ready."""
        self.kubectl("rollout", "status", workload, f"--namespace={namespace}", "--timeout=60s")
