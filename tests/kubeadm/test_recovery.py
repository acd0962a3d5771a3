"""The emergency page on a real cluster. After each repair, the workloads show whether Kubernetes works."""

import pytest

from kubeadm.steps import EMERGENCY, call, diagnose, has_etcd, list_commands, lose_data, paste, wait_for_health
from support.machines.kubeadm.node import wait_until


@pytest.mark.slow
def test_a_lost_quorum_after_a_reboot(cluster):
    first, *lost = cluster.planes
    is_kept = cluster.watch_workload(cluster.add_workload(), rebooted=[first])
    for node in lost:
        lose_data(node)
    first.power_off()
    first.power_on()
    wait_until(lambda: has_etcd(first))

    [advised] = list_commands(diagnose(first, "--all-members")["findings"][0])
    paste(first, *EMERGENCY["The quorum is lost"])

    assert advised.startswith(f"dcos-etcdctl recover --from-member {first.ip} ")
    wait_for_health(cluster)
    cluster.add_workload()
    assert is_kept()


@pytest.mark.slow
def test_a_backup_and_its_undo(cluster):
    first = cluster.planes[0]
    is_kept = cluster.watch_workload(cluster.add_workload())
    first.run("dcos-etcdctl backup /var/backups/etcd/")
    later = cluster.add_workload()

    paste(first, *EMERGENCY["Restore from a backup"])

    cluster.wait_for_end(later)
    recovered = cluster.add_workload()
    assert is_kept()

    done = call(first, "recover", "--undo", "--yes")

    assert done.returncode == 0, done.stderr
    for node in cluster.planes:
        wait_until(lambda node=node: later in node.list_workloads() and recovered not in node.list_workloads())
    cluster.wait_for_end(recovered)
    cluster.add_workload()
    assert is_kept()


@pytest.mark.slow
def test_a_member_that_crashes_is_replaced(cluster):
    first, _, broken = cluster.planes
    is_kept = cluster.watch_workload(cluster.add_workload())
    broken.run("pkill -STOP -x etcd; truncate --size=8K /var/lib/etcd/member/snap/db; pkill -KILL -x etcd")
    wait_until(lambda: "back-off 20s" in broken.read_journal("--unit=kubelet", "--output=cat"))

    [advised] = list_commands(diagnose(broken)["findings"][0])
    paste(first, *EMERGENCY["One member is lost"])

    assert advised == "dcos-etcdctl replace-member cp3"
    wait_for_health(cluster)
    cluster.add_workload()
    assert is_kept()


@pytest.mark.slow
def test_an_undo_onto_damaged_data_ends_after_some_crashes(cluster):
    first = cluster.planes[0]
    first.run("dcos-etcdctl backup /root/crashes.db; dcos-etcdctl recover /root/crashes.db --yes")
    # The plan of the undo must see the first writes of the API servers. Otherwise it promises to lose none.
    wait_for_health(cluster)
    for node in cluster.planes:
        node.run("truncate --size=8K $(ls -d /var/lib/etcd/recovery-* | tail -1)/member/snap/db")

    done = call(first, "recover", "--undo", "--yes")
    first.run("dcos-etcdctl recover /root/crashes.db --yes")

    assert (done.returncode, "etcd has failed to start; its log says: " in done.stderr) == (1, True), done.stderr
    wait_for_health(cluster)
