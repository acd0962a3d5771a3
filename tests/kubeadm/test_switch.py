"""`recover` stops and starts the static pods in order, also if it is killed or if the machines fail."""

import json

import pytest

from kubeadm.steps import MANIFESTS, PARKED, PODS, STOP, as_site, back_up, call, paste, read_marks, wait_for_health
from recover.coordinators import Coordinator, Point, kill_at
from recover.sites import BACKUP, check_error
from support.machines.kubeadm.node import ETCDCTL, wait_until

pytestmark = pytest.mark.slow

MARKS = {"--resume": {"saved"}, "--undo": {"live"}}


@pytest.fixture
def site(cluster):
    """The workstation has a backup. Afterwards the control plane must be whole."""
    first = cluster.planes[0]
    first.run(f"{ETCDCTL} put mark saved")
    back_up(cluster)
    first.run(f"{ETCDCTL} put mark live")
    yield as_site(cluster)
    wait_for_health(cluster)
    for node in cluster.planes:
        assert {path.stem for path in node.host_path(MANIFESTS).iterdir()} == PODS
        assert not node.host_path(PARKED).exists()
        node.run("rm -rf /var/lib/etcd/recovery-* /var/lib/dcos-etcd")
    # After an undo, it would not see the next changes.
    cluster.nodes[-1].systemctl("restart", "kubelet")


def list_running(node):
    return {pod for pod in PODS if node.machine.run("pgrep", "--full", f"^{pod} ").returncode == 0}


def recover(node, *words):
    done = call(node, "recover", *words, "--yes", "--json")
    assert done.returncode == 0, done.stderr
    return json.loads(done.stdout)


def wait_for_write(node):
    """An API server is starting. A plan from before its first write would promise to lose none, and rightly stop."""

    def read_revision():
        return json.loads(node.run(f"{ETCDCTL} get --write-out=json mark"))["header"]["revision"]

    revision = read_revision()
    wait_until(lambda: read_revision() > revision)


def test_the_control_plane_and_its_copies_start_after_etcd_is_proven(cluster, site):
    first, copy = cluster.planes[0], f"{MANIFESTS}/kube-apiserver.yaml.bak"
    first.run(f"cp {MANIFESTS}/kube-apiserver.yaml {copy}")

    with Coordinator(site, Point("begin"), BACKUP) as coordinator:
        wait_until(lambda: cluster.run_on_each(list_running, cluster.planes) == [PODS] * 3)
        coordinator.go_on(Point("prove"))
        during_proof = cluster.run_on_each(list_running, cluster.planes)
        done = coordinator.finish()

    first.run(f"rm {copy}")
    assert (done.returncode, during_proof) == (0, [{"etcd"}] * 3), done.stderr
    assert read_marks(cluster) == {"saved"}


@pytest.mark.parametrize("flag", MARKS)
@pytest.mark.parametrize("point", [Point("stop", 2), Point("start", 1), Point("finish", 1)], ids=str)
def test_another_node_ends_a_killed_recovery(cluster, site, point, flag):
    kill_at(site, point, BACKUP)
    if point.call == "finish":
        wait_for_write(cluster.planes[1])

    recover(cluster.planes[1], flag)

    assert read_marks(cluster) == MARKS[flag]


def test_resume_ends_an_undo_that_is_killed_at_every_step(cluster, site):
    with Coordinator(site, Point("begin"), BACKUP) as coordinator:
        assert coordinator.finish().returncode == 0
    wait_for_write(cluster.planes[0])
    for step in ("reverse", "stop", "exchange", "start", "finish"):
        kill_at(site, Point(step, 1), "--undo", "--hosts=cp1,cp2,cp3")

    report = recover(cluster.planes[2], "--resume")["report"]

    assert (report["outcome"], read_marks(cluster)) == ("undone", {"live"})


def test_a_power_failure_of_all_nodes_during_the_exchange_is_undone(cluster, site):
    kill_at(site, Point("exchange", 1), BACKUP)
    cluster.run_on_each(lambda node: node.power_off(), cluster.planes)
    cluster.run_on_each(lambda node: node.power_on(), cluster.planes)

    recover(cluster.planes[0], "--undo")

    assert read_marks(cluster) == {"live"}


def test_a_control_plane_that_was_stopped_by_hand_is_recovered(cluster, site):
    """The WAL of one member has no last index, and the manifest of another is in the wrong place at first."""
    first, second, _ = cluster.planes
    cluster.run_on_each(lambda node: paste(node, STOP), cluster.planes)
    for segment in second.host_path("/var/lib/etcd/member/wal").glob("*.wal"):
        segment.write_bytes(b"damage" * 100)
    site.workstation.host_path(BACKUP).rename(first.host_path("/root/stopped.tar.zst"))
    second.run(f"mv {PARKED}/etcd.yaml /etc/kubernetes")
    check_error(call(first, "recover", "/root/stopped.tar.zst", "--dry-run"), f"move it to {PARKED}/etcd.yaml")
    second.run(f"mv /etc/kubernetes/etcd.yaml {PARKED}")

    recover(first, "/root/stopped.tar.zst")

    assert read_marks(cluster) == {"saved"}
