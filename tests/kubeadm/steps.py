"""Runs the blocks of the guides, and the commands that the product prints, on real nodes."""

import json
import re
from types import SimpleNamespace

from recover.sites import BACKUP
from support.docs.documents import group_code_blocks
from support.docs.runbook import read_runbook
from support.machines.kubeadm.node import ETCDCTL, SLOW, Node, repeat_until, wait_until
from support.paths import ROOT

EMERGENCY, KUBERNETES, RESTORE = (
    group_code_blocks(ROOT / f"docs/guide/{name}.md") for name in ("emergency", "kubernetes", "restore")
)
SAVE, _, STOP, RESTORE_NODE, START, CHECK = read_runbook("kubeadm")

MANIFESTS, PARKED = "/etc/kubernetes/manifests", "/etc/kubernetes/stopped"

PODS = {"etcd", "kube-apiserver", "kube-controller-manager", "kube-scheduler"}


def as_site(cluster):
    """Return what the helpers of `tests/recover` need."""
    return SimpleNamespace(members=cluster.planes, workstation=cluster.workstation, power_on=Node.power_on)


def back_up(cluster):
    """Write `BACKUP` to the workstation."""
    first = cluster.planes[0]
    first.run(f"dcos-etcdctl backup {BACKUP}; chown admin: {BACKUP}")
    first.host_path(BACKUP).rename(cluster.workstation.host_path(BACKUP))


def read_marks(cluster):
    """Return the values that the members have for the key `mark`."""
    return {node.run(f"{ETCDCTL} get --print-value-only mark").strip() for node in cluster.planes}


def paste(node, *blocks):
    """Run the blocks that have commands. The members of the emergency page are called m1 to m3."""
    return "".join(node.run(re.sub(r"\bm(\d)\b", r"cp\1", block.text)) for block in blocks if block.is_remote)


def call(node, *words):
    return node.machine.run("dcos-etcdctl", *words, timeout=SLOW)


def diagnose(node, *flags):
    return json.loads(call(node, "diagnostic", "--json", *flags).stdout)


def wait_for_health(cluster):
    for node in cluster.planes:
        repeat_until(lambda node=node: diagnose(node), lambda report: report["healthy"])
        wait_until(lambda node=node: node.machine.run("kubectl", "get", "--raw=/readyz").returncode == 0)


def list_commands(finding):
    return [line.strip() for line in finding["advice"].splitlines() if line.startswith("  ")]


def has_etcd(node):
    return node.machine.run("pgrep", "-x", "etcd").returncode == 0


def lose_data(node, path="member"):
    [stop] = EMERGENCY["What differs on your platform"]
    paste(node, stop)
    wait_until(lambda: not has_etcd(node))
    node.run(f"rm -r /var/lib/etcd/{path}")
