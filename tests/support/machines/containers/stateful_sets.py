"""A kubeadm cluster of two nodes whose pods reach each other by name, and StatefulSets on it."""

from __future__ import annotations

import json
import secrets
import shutil
import sys
from contextlib import contextmanager
from pathlib import Path
from string import Template
from typing import TYPE_CHECKING, Any

import yaml

from dcos_etcd._servers.processes import spawn_process
from support.machines.bed import STAND_INS
from support.machines.containers.images import write_images
from support.machines.containers.set_up import PASSWORD, SET_UPS, Member, SetUp
from support.machines.kubeadm.cluster import KubeadmCluster
from support.machines.kubeadm.images import PROGRAMS
from support.machines.kubeadm.node import DNS

if TYPE_CHECKING:
    from collections.abc import Iterator

KUBECTL = "/usr/local/bin/kubectl"

# A node can't forward packets, so the bridge of its pods joins the network of the machines. Without a hardware address
# of its own, the bridge would change it with each pod.
BRIDGE = """
ip link add cni0 address "$(ip -json link show eth0 | jq -r '.[0].address')" type bridge
ip address flush dev eth0
ip link set eth0 master cni0
ip address add {ip}/24 dev cni0
ip address add 10.88.0.{number}/16 dev cni0
ip link set cni0 up
"""


@contextmanager
def start_cluster(directory: Path) -> Iterator[KubeadmCluster]:
    with KubeadmCluster(directory, ("cp1", "worker")) as cluster:
        for number, node in enumerate(cluster.nodes, 1):
            node.run(BRIDGE.format(ip=node.ip, number=number))
        for image in write_images(cluster.images):
            load_image(cluster, image)
        cluster.create()
        assert cluster.workstation
        shutil.copy(PROGRAMS / "kubectl", cluster.workstation.host_path(KUBECTL))
        with _serve_names(cluster):
            yield cluster


def load_image(cluster: KubeadmCluster, image: Path) -> None:
    """Import an archive of `cluster.images` on all nodes."""
    cluster.run_on_each(lambda node: node.run(f"ctr --namespace k8s.io images import /opt/images/{image.name}"))


@contextmanager
def _serve_names(cluster: KubeadmCluster) -> Iterator[None]:
    """Run the name server in the network of the first node, but with the files of all nodes."""
    gateway = cluster.nodes[0]
    gateway.run(f"ip address add {DNS}/32 dev lo")
    words = ["/usr/bin/nsenter", f"--target={gateway.machine.pid}", "--net", sys.executable, "-IS"]
    words += [str(STAND_INS / "pod_names.py"), DNS, *(str(node.directory) for node in cluster.nodes)]
    server = spawn_process(words, cluster.directory / "names.log")
    try:
        yield
    finally:
        server.kill()
        server.wait()


class StatefulSet(SetUp):
    """The StatefulSet `kamaji` or `chart` in a new namespace. Its pods alternate between the nodes.

    A test can change `manifest`, or its parts `pod` and `container`, before the start.
    """

    client = KUBECTL

    def __init__(self, cluster: KubeadmCluster, kind: str, replicas: int = 3) -> None:
        assert cluster.workstation
        super().__init__(cluster.workstation, f"{kind}-{secrets.token_hex(2)}")
        self.admin, self.has_tls = cluster.planes[0], kind == "kamaji"
        self.enables_auth = self.has_tls  # the start script of `chart` does this itself
        for number in range(replicas):
            pod, node = f"etcd-{number}", cluster.nodes[number % len(cluster.nodes)]
            volume = Path(self.directory, pod)
            self.members.append(Member(pod, pod, node, volume, volume if kind == "kamaji" else volume / "data"))

        domain, scheme = f"etcd.{self.name}.svc.cluster.local", "https" if self.has_tls else "http"
        peers = ",".join(f"{member.name}={scheme}://{member.name}.{domain}:2380" for member in self.members)
        template = Template((SET_UPS / f"{kind}.yaml").read_text())
        self.manifest = yaml.safe_load(template.safe_substitute(DOMAIN=domain, MEMBERS=peers))
        self.manifest["spec"]["replicas"] = replicas
        self.pod = self.manifest["spec"]["template"]["spec"]
        [self.container] = self.pod["containers"]

        self.flags = ["--statefulset", f"{self.name}/etcd"]
        self.variables = [f"KUBECONFIG={self.directory}/kubeconfig"]
        if self.has_tls:
            names = [f"{member.name}.{domain}" for member in self.members]
            self.write_certificates([*cluster.nodes, self.workstation], names)
            files = {"cacert": "pki/ca.crt", "cert": "root.crt", "key": "root.key"}
            tls = [f"--{flag}={self.directory}/{path}" for flag, path in files.items()]
            self.flags += tls
            self.login = ["--endpoints=https://127.0.0.1:2379", *tls]
        else:
            self.login = [f"--user=root:{PASSWORD}"]

    def kubectl(self, *words: str) -> str:
        """Run kubectl as the administrator of the cluster."""
        flags = ("--kubeconfig=/etc/kubernetes/admin.conf", f"--namespace={self.name}")
        return self.admin.machine.run_checked("kubectl", *flags, *words)

    def get(self, kinds: str) -> list[dict[str, Any]]:
        return list(json.loads(self.kubectl("get", kinds, "--output=json"))["items"])

    def apply(self, *objects: object) -> None:
        self.admin.write(path := f"{self.directory}/objects.yaml", yaml.safe_dump_all(objects))
        self.kubectl("apply", "--validate=false", f"--filename={path}")

    def create(self) -> None:
        """Create all objects, without waiting for the pods."""
        self.kubectl("create", "namespace", self.name)
        if self.has_tls:
            self.kubectl("create", "secret", "generic", "pki", f"--from-file={self.directory}/pki")
        else:
            self.kubectl("create", "secret", "generic", "login", f"--from-literal=password={PASSWORD}")
            self.kubectl("label", "namespace", self.name, "pod-security.kubernetes.io/enforce=restricted")
        volumes = [part for member in self.members for part in self.provide_volume(member)]
        self.apply(*volumes, *yaml.safe_load_all((SET_UPS / "rights.yaml").read_text()), self.manifest)
        self._write_kubeconfig()

    def start(self) -> None:
        self.create()
        self.read()
        if self.enables_auth:
            self.etcdctl(self.members[0], "user", "add", "root", "--no-password")
            self.etcdctl(self.members[0], "auth", "enable")
        self.kubectl("wait", "--for=condition=Ready", "--timeout=100s", "pods", "--all")

    def provide_volume(self, member: Member) -> list[dict[str, object]]:
        """Create a folder, and return its PV and PVC. The PVC names the PV, so that it is bound at once."""
        member.host.host_path(str(member.volume)).mkdir(parents=True)
        name, size, modes = f"{self.name}-{member.name}", {"storage": "1Gi"}, ["ReadWriteOnce"]
        on_node = {"key": "kubernetes.io/hostname", "operator": "In", "values": [member.host.name]}
        volume = {
            "accessModes": modes,
            "capacity": size,
            "local": {"path": str(member.volume)},
            "nodeAffinity": {"required": {"nodeSelectorTerms": [{"matchExpressions": [on_node]}]}},
        }
        claim = {"accessModes": modes, "resources": {"requests": size}, "volumeName": name}
        claim_name = f"data-{member.name}"
        return [
            {"apiVersion": "v1", "kind": "PersistentVolume", "metadata": {"name": name}, "spec": volume},
            {"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": {"name": claim_name}, "spec": claim},
        ]

    def _write_kubeconfig(self) -> None:
        config = yaml.safe_load(self.admin.host_path("/etc/kubernetes/admin.conf").read_text())
        config["clusters"][0]["cluster"]["server"] = f"https://{self.admin.ip}:6443"
        config["users"][0]["user"] = {"token": self.kubectl("create", "token", "operator", "--duration=12h").strip()}
        self.workstation.write(f"{self.directory}/kubeconfig", yaml.safe_dump(config), 0o600)

    def remove(self) -> None:
        self.kubectl("delete", "statefulsets,pods", "--all", "--grace-period=1", "--wait=false")

    def describe(self) -> str:
        parts = [self.kubectl("get", "pods,events")]
        for member in self.members:
            for log in sorted(member.host.host_path("/var/log/pods").glob(f"{self.name}_{member.name}_*/*/*.log")):
                parts += [f"{member.name}, {log.parent.name}/{log.name}:", *log.read_text().splitlines()[-10:]]
        return "\n".join(parts)
