"""A cluster whose etcd runs under systemd, apart from its control plane.

The name of this file lets it run before the other tests start their shared cluster.
"""

import pytest

from kubeadm.steps import SAVE, call, paste
from support.machines.kubeadm.cluster import KubeadmCluster
from support.machines.kubeadm.node import wait_until
from support.needs import needs

pytestmark = [needs("kubeadm"), pytest.mark.slow]


def test_an_external_etcd_is_found_and_recovered(tmp_path):
    with KubeadmCluster(tmp_path, ("cp1", "worker", "etcd")) as cluster:
        (plane, worker, member), backup = cluster.machines, "/root/etcd.tar.zst"
        clients, peers = (f"http://{member.ip}:{port}" for port in (2379, 2380))
        settings = {
            "NAME": "etcd",
            "DATA_DIR": "/var/lib/etcd",
            "LISTEN_CLIENT_URLS": f"{clients},http://127.0.0.1:2379",
            "ADVERTISE_CLIENT_URLS": clients,
            "LISTEN_PEER_URLS": peers,
            "INITIAL_ADVERTISE_PEER_URLS": peers,
            "INITIAL_CLUSTER": f"etcd={peers}",
        }
        member.write("/etc/default/etcd", "".join(f"ETCD_{name}={value}\n" for name, value in settings.items()))
        member.run("install -d -o etcd -m 700 /var/lib/etcd; systemctl start etcd")
        cluster.create({"external": {"endpoints": [clients]}})
        is_kept = cluster.watch_workload(cluster.add_workload())
        paste(plane, SAVE)
        later = cluster.add_workload()

        done = call(plane, "recover", backup, "--yes")

        assert (done.returncode, plane.ip in done.stdout + done.stderr) == (0, True), done.stderr
        plane.run("pkill -KILL -x kube-apiserver")
        wait_until(lambda: later not in worker.list_workloads())
        cluster.add_workload()
        assert is_kept()
