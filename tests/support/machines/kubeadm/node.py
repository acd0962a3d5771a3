"""A machine with containerd, the kubelet and kubeadm.

It changes no setting of the kernel, and needs no controller of cgroups. So pods have no limits, and there is no
kube-proxy. Only the tests of StatefulSets add DNS, and a network between the pods of two nodes.
"""

from __future__ import annotations

import json
import os
import shutil
import stat
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING

from support import waiting
from support.machines.hosts import EtcdMachine, Host
from support.machines.kubeadm.images import BUSYBOX, PROGRAMS

if TYPE_CHECKING:
    from support.machines.kubeadm.cluster import KubeadmCluster

API = "api.cluster.test"
"""In the place of a load balancer, this name has the addresses of all control-plane nodes."""

ETCDCTL = "cd /etc/kubernetes/pki/etcd; etcdctl --cacert ca.crt --cert server.crt --key server.key"
"""The start of a shell command that asks the member of a node."""

DNS = "10.96.0.10"
"""The name server in the settings of each pod. Only a test that needs one starts it."""

SLOW = 900
"""Seconds for a command of kubeadm, or a recovery."""

_KUBELET_TIME = 300
"""A kubelet can pause for a minute before it asks an API server again, and need longer to exchange a pod."""

wait_until = partial(waiting.wait_until, timeout=_KUBELET_TIME)
repeat_until = partial(waiting.repeat_until, timeout=_KUBELET_TIME)

CONTAINERD = f"""\
version = 2
[plugins."io.containerd.grpc.v1.cri"]
sandbox_image = "{BUSYBOX}"
disable_apparmor = true
disable_hugetlb_controller = true
restrict_oom_score_adj = true
cni.bin_dir = "/usr/lib/cni"
[plugins."io.containerd.grpc.v1.cri".containerd.runtimes.runc]
runtime_type = "io.containerd.runc.v2"
options.BinaryName = "/usr/local/bin/runc-without-limits"
"""

# It would load a kernel module, and raise limits.
CONTAINERD_UNIT = "[Service]\nExecStartPre=\nOOMScoreAdjust=0\nLimitCORE=0\nLimitNOFILE=4096\nLimitNPROC=4096\n"

RUNC = """\
#!/bin/sh -e
# Removes the capabilities that the machine lacks, and the limits that need a controller of cgroups.
filter='walk(if type == "array" then . - ["CAP_MKNOD", "CAP_AUDIT_WRITE"] else . end)
    | del(.linux.resources.cpu, .linux.resources.memory, .linux.resources.unified, .linux.resources.hugepageLimits)'
for word; do
    case $previous in --bundle) spec=$word/config.json ;; --process) spec=$word ;; esac
    previous=$word
done
if [ -n "$spec" ]; then jq "$filter" "$spec" > "$spec.new" && mv "$spec.new" "$spec"; fi
exec runc "$@"
"""

KUBELET_UNIT = """\
[Unit]
StartLimitIntervalSec=0

[Service]
EnvironmentFile=-/var/lib/kubelet/kubeadm-flags.env
ExecStart=/usr/bin/kubelet --config=/var/lib/kubelet/config.yaml --kubeconfig=/etc/kubernetes/kubelet.conf \\
    --bootstrap-kubeconfig=/etc/kubernetes/bootstrap-kubelet.conf $KUBELET_KUBEADM_ARGS
Restart=always
RestartSec=10
"""

KERNEL_VALUES = {
    "kernel/keys/root_maxbytes": 25_000_000,
    "kernel/keys/root_maxkeys": 1_000_000,
    "kernel/panic": 10,
    "kernel/panic_on_oops": 1,
    "vm/overcommit_memory": 1,
    "vm/panic_on_oom": 0,
}
"""The kubelet starts only if it reads these. Plain files cover the real ones, inside of the machine."""


def configure_runtime(host: Host) -> None:
    host.write("/etc/containerd/config.toml", CONTAINERD)
    host.write("/etc/systemd/system/containerd.service.d/machine.conf", CONTAINERD_UNIT)
    host.write("/usr/local/bin/runc-without-limits", RUNC, 0o755)


def hide_etcd_unit(host: Host) -> None:
    """Cover the unit of Debian's etcd with the device that marks a deleted file in an overlay."""
    host.host_path("/usr/lib/systemd/system").mkdir(parents=True)
    os.mknod(host.host_path("/usr/lib/systemd/system/etcd.service"), stat.S_IFCHR)


class Node(EtcdMachine):
    unit = "etcd"
    data_dir = "/var/lib/etcd"
    metrics_url = "http://127.0.0.1:2381/metrics"

    def __init__(self, cluster: KubeadmCluster, number: int) -> None:
        super().__init__(cluster, f"10.0.0.{number}", cluster.names[number - 1])
        self.write_users("etcd")
        self.link_command()
        servers = (f"10.0.0.{one}" for one, name in enumerate(cluster.names, 1) if name.startswith("cp"))
        with self.host_path("/etc/hosts").open("a") as file:
            file.writelines(f"{address} {API}\n" for address in servers)
        configure_runtime(self)
        self.write("/etc/systemd/system/kubelet.service", KUBELET_UNIT)
        addresses = {"subnet": "10.88.0.0/16", "rangeStart": f"10.88.{number}.1", "rangeEnd": f"10.88.{number}.254"}
        bridge = {"type": "bridge", "ipam": {"type": "host-local", "routes": [{"dst": f"{DNS}/32"}], **addresses}}
        network = {"cniVersion": "1.0.0", "name": "pods", "plugins": [bridge]}
        self.write("/etc/cni/net.d/pods.conflist", json.dumps(network))
        # After the boot, `/usr` is read-only.
        for directory in ("/root/.kube", "/usr/libexec/kubernetes/kubelet-plugins/volume/exec"):
            self.host_path(directory).mkdir(parents=True)
        if self.name != "etcd":
            hide_etcd_unit(self)
        self.host_path("/root/.kube/config").symlink_to("/etc/kubernetes/admin.conf")
        programs = {f"/usr/bin/{name}": PROGRAMS / name for name in ("kubeadm", "kubectl", "kubelet")}
        self.boot(programs | {"/usr/bin/etcdctl": cluster.release.etcdctl, "/opt/images": cluster.images})
        self.run('for image in /opt/images/*.tar; do ctr --namespace k8s.io images import "$image"; done')

    def start_daemons(self) -> None:
        for name, value in KERNEL_VALUES.items():
            self.write(copy := f"/run/kernel/{name}", f"{value}\n")
            self.machine.run_checked("mount", "--bind", "--read-only", copy, f"/proc/sys/{name}")
        self.machine.path("/dev/kmsg").symlink_to("null")
        self.systemctl("start", "containerd")

    def power_on(self) -> None:
        for name in ("containerd", "netns"):
            shutil.rmtree(self.host_path(f"/run/{name}"), ignore_errors=True)
        super().power_on()

    def run(self, script: str) -> str:
        return self.machine.run_checked("bash", "-euc", script, timeout=SLOW)

    def read_log(self) -> str:
        return "".join(path.read_text() for path in self.host_path("/var/log/pods").glob("*_etcd-*/etcd/*"))

    def list_workloads(self) -> dict[str, int]:
        """Return the process of each pod of `add_workload` by its name."""
        found = {}
        for path in self.machine.path("/proc").glob("[0-9]*/environ"):
            try:
                variables = dict(one.partition("=")[::2] for one in path.read_text(errors="replace").split("\0"))
            except OSError:
                continue
            if "WORKLOAD" in variables:
                found[variables["WORKLOAD"]] = int(Path(path).parent.name)
        return found
