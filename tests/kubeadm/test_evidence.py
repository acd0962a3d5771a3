"""The kubelet and the container runtime are part of what is known about a member."""

import json
import re
import sys

import pytest

from kubeadm.steps import (
    EMERGENCY,
    MANIFESTS,
    call,
    diagnose,
    has_etcd,
    list_commands,
    lose_data,
    paste,
    wait_for_health,
)
from recover.following import list_unconditional
from recover.sites import check_error
from support.machines.hosts import as_operator
from support.machines.kubeadm.node import ETCDCTL, SLOW, repeat_until, wait_until

pytestmark = pytest.mark.slow

CONFIG = "/var/lib/kubelet/config.yaml"

FAULTS = {
    "runtime-down": ("systemctl stop containerd", "true", "the unit containerd is inactive"),
    "kubelet-down": (
        f"echo 'maxPods: -1' >> {CONFIG}; systemctl restart kubelet",
        f"sed -i /maxPods/d {CONFIG}",
        "must not be a negative number",
    ),
}


@pytest.mark.parametrize("fault", FAULTS)
def test_a_node_that_can_run_no_pod_is_named_and_refused(cluster, fault):
    (first, _, node), (cause, repair, evidence) = cluster.planes, FAULTS[fault]
    first.run(f"dcos-etcdctl backup /root/{fault}.db")
    node.run(cause)
    while_serving = diagnose(node)
    node.run("pkill -x etcd")
    wait_until(lambda: not has_etcd(node))

    finding = diagnose(node)["findings"][0]
    plans = [call(first, *words, "--yes") for words in (["replace-member", "cp3"], ["recover", f"/root/{fault}.db"])]
    node.run(f"{repair}; {list_commands(finding)[0]}")

    wait_for_health(cluster)
    assert (while_serving["healthy"], while_serving["findings"][0]["id"]) == (True, fault)
    assert (finding["id"], evidence in finding["evidence"]) == (fault, True)
    for done in plans:
        assert (done.returncode, evidence in done.stderr, "nothing was changed" in done.stderr) == (1, True, True)


@pytest.mark.parametrize(("lost", "advised"), [("member/wal", ["dcos-etcdctl replace-member cp1"]), ("member", [])])
def test_the_first_node_is_not_taken_for_the_only_one(cluster, lost, advised):
    """Its settings list no other member."""
    first, second, _ = cluster.planes
    lose_data(first, lost)

    advice = diagnose(first)["findings"][0]["advice"]
    second.run("dcos-etcdctl replace-member cp1 --yes")

    wait_for_health(cluster)
    assert list_unconditional(advice) == advised


def start_empty(first):
    """Restart the first node without data. On a node that was just set up, this would be no sign of a loss."""
    first.run("touch --date '1 hour ago' /etc/kubernetes/admin.conf")
    first.run("pkill -STOP -x etcd; rm -r /var/lib/etcd/member; pkill -KILL -x etcd; systemctl restart kubelet")
    wait_until(first.has_leader)


def test_no_member_joins_a_first_node_that_has_started_empty(cluster):
    first, second, third = cluster.planes
    lose_data(second)
    start_empty(first)

    own, advice = diagnose(first)["findings"], diagnose(second, "--all-members")["findings"][0]["advice"]
    third.run("dcos-etcdctl recover --from-member cp3 --hosts cp1,cp2,cp3 --yes")

    wait_for_health(cluster)
    assert "started-empty" in [one["id"] for one in own]
    assert not [command for command in list_unconditional(advice) if "replace-member" in command]


def test_a_first_node_that_has_started_empty_is_replaced_and_not_recovered_alone(cluster):
    """After a recovery, the settings of this node give other ids. With the same ones, the leader would mend it."""
    first, second, third = cluster.planes
    first.run("dcos-etcdctl backup /root/empty.db; dcos-etcdctl recover /root/empty.db --yes")
    start_empty(first)

    refusal = call(first, "recover", "/root/empty.db", "--yes", "--hosts=cp1")
    cluster.run_on_each(lambda node: node.run("ip link set eth0 down"), (second, third))
    plan = call(first, "recover", "/root/empty.db", "--hosts=cp1", "--dry-run")
    cluster.run_on_each(lambda node: node.run("ip link set eth0 up"), (second, third))
    wait_until(lambda: second.has_leader() and third.has_leader())
    first.run(f"{ETCDCTL} put mark alone")
    kept = call(second, "replace-member", "cp1", "--yes")
    second.run("dcos-etcdctl replace-member cp1 --yes --drop-writes")

    check_error(kept, "cp1 has writes that the others lack")
    wait_for_health(cluster)
    check_error(refusal, "cp2", "cp3")
    assert sorted(re.findall(r"the backup also lists (\w+)", plan.stderr)) == ["cp2", "cp3"], plan.stdout + plan.stderr


RESUMING_DIAGNOSTIC = """
import os, signal, sys
from dcos_etcd._machine import kubelet
from dcos_etcd.cli import main

def resume(seconds, pause=kubelet.pause):
    kubelet.pause = pause
    os.kill(pid, signal.SIGCONT)
    print("the kubelet was resumed", file=sys.stderr)

pid, kubelet.pause = int(sys.argv.pop()), resume
kubelet._POD_TIME *= 10  # for a busy machine
sys.exit(main())
"""
"""Runs the command line. Its last argument is the pid of a frozen kubelet, which resumes once etcd is waited for."""


def test_a_kubelet_that_has_just_started_gets_the_time_to_start_etcd(cluster):
    node = cluster.planes[2]
    node.run("systemctl stop kubelet; pkill -KILL -x etcd")
    wait_until(lambda: not has_etcd(node))
    try:
        # The frozen runtime keeps the new kubelet from starting etcd until the kubelet is frozen too.
        node.run("pkill -STOP -x containerd; systemctl start kubelet")
        node.run("until pkill -STOP -x kubelet; do sleep 0.05; done; pkill -CONT -x containerd")
        pid = node.run("systemctl show --property=MainPID --value kubelet").strip()
        assert int(pid) > 0

        done = node.machine.run(sys.executable, "-c", RESUMING_DIAGNOSTIC, "diagnostic", "--json", pid, timeout=SLOW)
    finally:
        node.run("pkill -CONT -x 'containerd|kubelet'")

    wait_for_health(cluster)
    assert "the kubelet was resumed" in done.stderr, done.stdout
    findings = json.loads(done.stdout)["findings"]
    assert [command for finding in findings for command in list_commands(finding) if "kubelet" in command] == []


def test_a_member_that_is_still_ending_is_started_and_not_replaced(cluster):
    node = cluster.planes[1]
    paste(node, *EMERGENCY["What differs on your platform"])

    commands = list_unconditional(diagnose(node)["findings"][0]["advice"])
    node.run(commands[0])

    wait_for_health(cluster)
    assert commands == ["mv /etc/kubernetes/stopped/etcd.yaml /etc/kubernetes/manifests && systemctl restart kubelet"]


def test_an_undo_is_refused_while_a_node_can_run_no_pod(cluster):
    first, _, node = cluster.planes
    first.run("dcos-etcdctl backup /root/undone.db; dcos-etcdctl recover /root/undone.db --yes")
    node.run("systemctl stop containerd")

    done = call(first, "recover", "--undo", "--yes")
    node.run("systemctl start containerd")

    assert (done.returncode, "the unit containerd is inactive" in done.stderr) == (1, True), done.stderr
    assert "nothing was changed" in done.stderr
    wait_for_health(cluster)


def test_a_first_node_that_was_restored_alone_is_a_split(cluster):
    """As in many tutorials, which have one node."""
    first = cluster.planes[0]
    first.run("dcos-etcdctl backup /root/alone.db")
    lose_data(first)
    peers = f"--name cp1 --initial-cluster cp1=https://{first.ip}:2380"
    first.run(f"dcos-etcdctl restore /root/alone.db --data-dir /var/lib/etcd --replace {peers}")
    first.run("mv /etc/kubernetes/stopped/etcd.yaml /etc/kubernetes/manifests; systemctl restart kubelet")
    wait_until(first.has_leader)

    repeat_until(lambda: diagnose(first), lambda report: not report["healthy"])
    finding = diagnose(first, "--all-members")["findings"][0]
    replace = f"{list_commands(finding)[-1]} --yes"
    refused = first.machine.run("sh", "-c", replace, timeout=SLOW)
    first.run(f"{replace} --accept revision-not-raised")
    assert "controller manager and scheduler of each node, and then all kubelets" in refused.stderr
    for node in cluster.planes:
        node.run("pkill -KILL -x 'kube-(apiserver|controller|scheduler)' || true")
    for node in cluster.nodes:
        node.run("systemctl restart kubelet")

    wait_for_health(cluster)
    cluster.add_workload()  # the controllers and kubelets have seen the revisions of the first node
    assert (finding["id"], "replace-member cp1" in finding["advice"]) == ("own-cluster", True)


@pytest.mark.parametrize(
    ("name", "found"), [("etcd/peer", "certificate-expired"), ("apiserver-etcd-client", "client-certificate-expired")]
)
def test_an_expired_certificate_is_renewed_by_kubeadm(cluster, name, found):
    node, expired = cluster.planes[2], "-not_before 20200101000000Z -not_after 20210101000000Z"
    sign = f"openssl x509 -in {name}.crt -CA etcd/ca.crt -CAkey etcd/ca.key {expired} -out /tmp/old.crt"
    node.run(f"cd /etc/kubernetes/pki; {sign}; cp /tmp/old.crt {name}.crt")

    [command] = list_commands(next(one for one in diagnose(node)["findings"] if one["id"] == found))
    node.run(command)

    assert (command.startswith("kubeadm certs renew"), diagnose(node)["findings"]) == (True, [])


def test_an_invalid_manifest_is_the_first_finding(cluster):
    node, manifest = cluster.planes[2], f"{MANIFESTS}/etcd.yaml"
    node.run(f"cp {manifest} /root/etcd.yaml; sed -i 's/^    - --name=cp3/&\\n\\t- --debug/' {manifest}; pkill -x etcd")

    finding = repeat_until(lambda: diagnose(node), lambda report: not report["healthy"])["findings"][0]
    node.run(f"cp /root/etcd.yaml {manifest}; systemctl restart kubelet")

    wait_for_health(cluster)
    assert (finding["id"], "is not valid YAML" in finding["evidence"]) == ("settings-unreadable", True)


def test_a_copy_of_the_manifest_is_named(cluster):
    """The kubelet exchanges the pod, so the diagnosis meets an etcd that serves, ends or starts."""
    node = cluster.planes[2]
    node.run(f"cp {MANIFESTS}/etcd.yaml {MANIFESTS}/etcd.yaml.bak")

    findings = diagnose(node)["findings"]
    node.run("; ".join(list_commands(next(one for one in findings if one["id"] == "several-manifests"))))

    wait_for_health(cluster)
    assert "replace-member" not in " ".join(list_unconditional(findings[0]["advice"])), findings
    assert node.host_path("/etc/kubernetes/etcd.yaml.bak").exists()


def test_the_peer_certificate_of_another_node_is_named(cluster):
    (first, second, _), files = (
        cluster.planes,
        ("/etc/kubernetes/pki/etcd/peer.crt", "/etc/kubernetes/pki/etcd/peer.key"),
    )
    for path in files:
        first.write(path, second.host_path(path).read_text(), 0o600)
    first.run("pkill -KILL -x etcd; systemctl restart kubelet")
    wait_until(lambda: has_etcd(first))

    finding = diagnose(first)["findings"][0]
    [command] = re.findall("'(kubeadm init .*?)'", finding["advice"])
    first.run(f"rm {' '.join(files)}; {command} --config /root/kubeadm.yaml")

    wait_for_health(cluster)
    assert (finding["id"], first.ip in finding["evidence"]) == ("peer-certificate-unfit", True)


def test_a_stopped_kubelet_is_an_obstacle(cluster):
    node = cluster.planes[1]
    node.run("dcos-etcdctl backup /root/obstacle.db; systemctl stop kubelet")

    done = call(node, "recover", "/root/obstacle.db", "--yes")
    node.run("systemctl start kubelet")

    wait_for_health(cluster)
    check_error(done, "the kubelet is inactive", "systemctl start kubelet")


def test_other_users_are_told_what_they_cannot_read(cluster):
    for words in (("backup", "never.tar.gz"), ("diagnostic",)):
        done = cluster.planes[0].machine.run(*as_operator("dcos-etcdctl", *words))

        assert done.returncode == 1
        assert f"{MANIFESTS} can't be read: Permission denied; run the command as root" in done.stderr
