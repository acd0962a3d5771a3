"""Runs the steps of the emergency guide and the Kubernetes guide on simulated machines."""

from __future__ import annotations

import re
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from conftest import find_etcd
from dcos.namespaces import find_obstacle
from documents import ROOT, CodeBlock, group_code_blocks
from etcd_machines import EtcdMachine, EtcdMachines, Manager
from waiting import wait_until

GUIDE = ROOT / "docs" / "guide"
EMERGENCY = group_code_blocks(GUIDE / "emergency.md")
KUBERNETES = group_code_blocks(GUIDE / "kubernetes.md")

[FIRST_STEP] = EMERGENCY["etcd is down: what now?"]
EXPORTS = "\n".join(re.findall(r"^export .*", FIRST_STEP.text, re.MULTILINE)) + "\n"
KUBERNETES_EXPORTS = """
export ETCDCTL_ENDPOINTS=https://127.0.0.1:2379 ETCDCTL_CACERT=/etc/kubernetes/pki/etcd/ca.crt
export ETCDCTL_CERT=/etc/kubernetes/pki/etcd/server.crt ETCDCTL_KEY=/etc/kubernetes/pki/etcd/server.key
"""

BACKUP = "/root/etcd.tar.zst"


@pytest.fixture
def make_machines(tmp_path: Path) -> Iterator[Callable[..., EtcdMachines]]:
    if reason := find_obstacle(tmp_path / "probe"):
        pytest.skip(f"can't simulate machines: {reason}")
    started: list[EtcdMachines] = []

    def start_machines(manager: Manager = "systemd", prefix: str = "m") -> EtcdMachines:
        started.append(EtcdMachines(tmp_path / "machines", 3, find_etcd("3.6"), manager, prefix))
        return started[-1]

    yield start_machines
    for machines in started:
        machines.close()


@pytest.fixture
def cluster(make_machines: Callable[..., EtcdMachines]) -> EtcdMachines:
    """Three running members with one key."""
    machines = make_machines()
    machines.run("systemctl start etcd")
    machines.wait_until_ready()
    machines.machines[0].run(f"{EXPORTS} etcdctl put /app/owner alice")
    read_on_each_machine(machines, EXPORTS, "/app/owner")
    return machines


def run_step(machines: EtcdMachines, block: CodeBlock, exports: str = EXPORTS, backup: str = BACKUP) -> None:
    """Runs a code block on the machines that the comment in its first line names."""
    text = block.text.replace(BACKUP, backup)
    target = text.partition("\n")[0]
    if ", and changed on " in target:
        machines.call_on_each(lambda machine: machine.run(exports + adapt_command(machine, text)))
    elif target.endswith(" with data"):
        machines.run(exports + text, [one for one in machines.machines if one.path("/var/lib/etcd/member").exists()])
    elif target.startswith("# on every "):
        machines.run(exports + text)
    else:
        named = [machine for machine in machines.machines if target == f"# on {machine.name}"]
        (named or machines.machines)[0].run(exports + text)


def adapt_command(machine: EtcdMachine, text: str) -> str:
    """Replaces the name of the first machine in a command by that of another machine."""
    return re.sub(r"--name \w+", f"--name {machine.name}", text)


def copy_to_all_machines(machines: EtcdMachines, path: str) -> None:
    content = machines.machines[0].path(path).read_bytes()
    for machine in machines.machines:
        machine.path(path).write_bytes(content)


def restore_all_machines(machines: EtcdMachines, backup: str = BACKUP) -> None:
    for block in EMERGENCY["Restore from a backup"]:
        run_step(machines, block, backup=backup)


def read_on_each_machine(machines: EtcdMachines, exports: str, key: str) -> None:
    """Checks that each member has the key. A member applies all earlier writes before it answers a read."""
    for machine in machines.machines:
        assert "alice" in machine.run(f"{exports} ETCDCTL_ENDPOINTS=https://{machine.ip}:2379 etcdctl get {key}")


def check_cluster(machines: EtcdMachines, exports: str = EXPORTS, key: str = "/app/owner") -> None:
    """Checks that each member has the key, and waits until the cluster is healthy."""
    machines.wait_until_ready()
    read_on_each_machine(machines, exports, key)
    diagnose = f"{exports} dcos-etcdctl diagnostic || true"
    wait_until(lambda: machines.machines[0].run(diagnose).startswith("healthy\n"))


def test_first_step_of_the_emergency_guide(cluster: EtcdMachines) -> None:
    run_step(cluster, FIRST_STEP)


def test_replace_a_lost_member(cluster: EtcdMachines) -> None:
    lost = cluster.machines[2]
    lost.run("systemctl stop etcd; truncate -s 1000 /var/lib/etcd/member/snap/db")

    for block in EMERGENCY["One member is lost"]:
        run_step(cluster, block)

    check_cluster(cluster)


def test_restore_after_quorum_loss(cluster: EtcdMachines) -> None:
    for lost in cluster.machines[1:]:
        lost.run("systemctl stop etcd; rm -rf /var/lib/etcd")

    for block in EMERGENCY["The quorum is lost"]:
        run_step(cluster, block)
    copy_to_all_machines(cluster, BACKUP)
    restore_all_machines(cluster)

    check_cluster(cluster)


def test_restore_after_loss_of_all_data(cluster: EtcdMachines) -> None:
    cluster.machines[0].run(f"{EXPORTS} dcos-etcdctl backup {BACKUP}")
    cluster.run("systemctl stop etcd; rm -rf /var/lib/etcd")

    copy_to_all_machines(cluster, BACKUP)
    restore_all_machines(cluster)

    check_cluster(cluster)


def test_restore_without_a_backup(cluster: EtcdMachines) -> None:
    for lost in cluster.machines[1:]:
        lost.run("systemctl stop etcd; rm -rf /var/lib/etcd")

    for block in EMERGENCY["There is no backup"]:
        run_step(cluster, block)
    copy_to_all_machines(cluster, "/root/etcd.db")
    restore_all_machines(cluster, "/root/etcd.db --skip-hash-check")

    check_cluster(cluster)


def test_back_up_and_restore_kubernetes(make_machines: Callable[..., EtcdMachines]) -> None:
    machines = make_machines("kubelet", "cp")
    machines.wait_until_ready()
    first = machines.machines[0]
    key = "/registry/deployments/default/web"
    first.run(f"{KUBERNETES_EXPORTS} etcdctl put {key} alice")

    [backup] = KUBERNETES["Take a backup"]
    run_step(machines, backup, "")
    copy_to_all_machines(machines, BACKUP)
    first.run(f"{KUBERNETES_EXPORTS} etcdctl del {key}")
    *steps, diagnostic = KUBERNETES["Restore the cluster"]
    for block in steps:
        run_step(machines, block, "")
    machines.wait_until_ready()
    run_step(machines, diagnostic, "")

    check_cluster(machines, KUBERNETES_EXPORTS, key)

    [find] = KUBERNETES["Find an object in a backup"]
    run_step(machines, find, "")
    first.run(f"{KUBERNETES_EXPORTS} etcdctl del {key}")
    [put_back] = KUBERNETES["Bring back a deleted object"]
    run_step(machines, put_back, "")
    first.run(put_back.text.replace("--dry-run", "--yes"))

    check_cluster(machines, KUBERNETES_EXPORTS, key)
