"""The kubeadm guide and the manifests in `deploy/`, as they are printed."""

import platform
import re
import shutil

import pytest

import dcos_etcd
from kubeadm.steps import (
    CHECK,
    KUBERNETES,
    RESTORE,
    RESTORE_NODE,
    SAVE,
    START,
    STOP,
    call,
    paste,
    read_marks,
    wait_for_health,
)
from support.machines.kubeadm.images import BUSYBOX
from support.machines.kubeadm.node import ETCDCTL, wait_until
from support.needs import needs
from support.paths import IMAGE, ROOT

pytestmark = [needs("docker"), pytest.mark.slow]


def test_a_backup_has_the_objects(cluster):
    first = cluster.planes[0]
    first.run(f"kubectl create deployment web --replicas=0 --image={BUSYBOX}")

    paste(first, SAVE)

    found = call(first, "objects", "/root/etcd.tar.zst", "deployment", "web", "-n", "default", "-o", "yaml")
    assert f"image: {BUSYBOX}" in found.stdout


def test_the_job_backs_up_and_the_recorder_records(cluster):
    *_, load, copy, create = KUBERNETES["Back up every hour with a CronJob"]
    record = KUBERNETES["Record all changes"]
    first, version = cluster.planes[0], dcos_etcd.__version__
    for node in cluster.planes:
        shutil.copy(IMAGE, node.host_path(f"/dcos-etcd-{version}-image-{platform.machine()}.tar"))
        paste(node, load)
    shutil.copytree(ROOT / "deploy", first.host_path("/opt/dcos-etcd/deploy"))

    paste(first, copy)
    paste(first, create)
    for block in record:
        paste(first, block)

    [home] = (node for node in cluster.planes if is_recording(node))
    wait_until(lambda: list(home.host_path("/var/backups/etcd/changes").rglob("*.*")))
    first.run("kubectl create configmap recorded")
    wait_until(lambda: "default/recorded created" in call(home, "log", "/var/backups/etcd/").stdout)
    first.run("kubectl delete --filename backup-etcd.yaml --filename record-etcd.yaml")


def is_recording(node):
    return node.machine.run("pgrep", "--full", "dcos_etcd record").returncode == 0


def test_a_restore_by_hand_takes_a_backup_or_the_database_of_a_survivor(cluster):
    first = cluster.planes[0]
    save, export = RESTORE["Save the data of a survivor"]

    def restore_all(path):
        cluster.copy_to_all(path)
        for node in cluster.planes:
            text = RESTORE_NODE.text.replace("--name cp1", f"--name {node.name}")
            node.run(text.replace("/root/etcd.tar.zst", f"{path} --discard-old"))
        cluster.run_on_each(lambda node: paste(node, START), cluster.planes)
        wait_for_health(cluster)
        paste(first, CHECK)
        return read_marks(cluster)

    # Other tests leave the data of timelines with higher revisions, which would need a larger bump.
    cluster.run_on_each(lambda node: node.run("rm -rf /var/lib/etcd/recovery-* /var/lib/dcos-etcd"), cluster.planes)
    first.run(f"rm -f /root/etcd.tar.zst; {ETCDCTL} put mark saved")
    paste(first, save)
    first.run(f"{ETCDCTL} put mark live")
    cluster.run_on_each(lambda node: paste(node, STOP), cluster.planes)
    assert restore_all("/root/etcd.tar.zst") == {"saved"}

    first.run(f"{ETCDCTL} put mark survived")
    cluster.run_on_each(lambda node: paste(node, STOP), cluster.planes)
    paste(first, export)
    assert restore_all("/root/etcd.db") == {"survived"}
    cluster.add_workload()


def test_a_node_that_was_reset_joins_again(cluster):
    first, _, lost = cluster.planes
    look_up, remove, delete = KUBERNETES["Replace a lost control-plane node"]
    # Without an API server, `kubeadm reset` leaves its member in the list.
    lost.run("mv /etc/kubernetes/admin.conf /root/; kubeadm reset --force")

    for done in (call(lost, "diagnostic"), call(first, "replace-member", "cp3", "--yes")):
        assert (done.returncode, "'kubeadm join'" in done.stderr) == (1, True), done.stderr
        assert "dcos-etcdctl recover" not in done.stdout + done.stderr

    member_id = re.search(r"(\w+), started, cp3", paste(first, look_up))[1]
    first.run(look_up.text + remove.text.replace("MEMBER_ID", member_id))
    # The machines have no route from which kubeadm could take an address.
    printed = first.run(delete.text.replace("--upload-certs", "--upload-certs --config /root/kubeadm.yaml"))
    assert "kubeadm join" in printed
    cluster.join(lost, first)
    wait_for_health(cluster)
    cluster.add_workload()
