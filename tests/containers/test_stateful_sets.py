"""`--statefulset` on a real cluster of two nodes, from a workstation with only the documented RBAC rights."""

import json
import re
import shlex
from contextlib import contextmanager
from dataclasses import replace

import pytest
import yaml

from containers import steps
from support.machines.containers.set_up import PASSWORD
from support.machines.containers.stateful_sets import StatefulSet, start_cluster
from support.machines.kubeadm.node import ETCDCTL
from support.needs import needs
from support.paths import ROOT
from support.waiting import wait_until

pytestmark = [needs("docker", "kubeadm"), pytest.mark.slow]

CONTEXT = "kubernetes-admin@kubernetes"
LONG_BACK_OFF = re.compile(r"back-off [25]m")


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    with start_cluster(tmp_path_factory.mktemp("kubeadm")) as started:
        yield started


@contextmanager
def running(stateful_set):
    """Start a StatefulSet. At the end it must have the same containers and PVCs, and show no secret."""

    def look():
        # A pod that waits in back-off is recreated, and its token then has another name.
        containers = json.dumps([pod["spec"]["containers"] for pod in stateful_set.get("pods")])
        claims = [claim["metadata"]["uid"] for claim in stateful_set.get("pvc")]
        return re.sub(r"kube-api-access-\w+", "token", containers), claims

    with stateful_set:
        before = look()
        yield stateful_set
        assert look() == before
        for member, pod in zip(stateful_set.members, stateful_set.get("pods"), strict=True):
            assert "dcos-etcd/image" not in pod["metadata"].get("annotations", {})
            shown = json.dumps(pod)
            for agent in pod["spec"].get("ephemeralContainers", []):
                assert "serviceaccount" not in json.dumps(agent.get("volumeMounts"))
                logs = member.host.host_path("/var/log/pods").glob(f"*_{pod['metadata']['uid']}/{agent['name']}/*")
                shown += "".join(log.read_text(errors="replace") for log in logs)
            assert not [secret for secret in (PASSWORD, "PRIVATE KEY", steps.SAVED) if secret in shown]


@pytest.mark.parametrize("kind", ["kamaji", "chart"])
def test_recover_undo_and_recover_corrupt_data(cluster, kind):
    with running(StatefulSet(cluster, kind)) as stateful_set:
        backup = steps.back_up(stateful_set)
        steps.recover_and_undo(stateful_set, backup)
        steps.recover_from_corruption(stateful_set, backup)


def test_ordered_pods_in_back_off_are_recreated(cluster):
    with running(StatefulSet(cluster, "kamaji")) as stateful_set:
        backup = steps.back_up(stateful_set)
        for member in stateful_set.members:
            member.crash(corrupt=True)
        wait_until(lambda: all(LONG_BACK_OFF.search(json.dumps(pod)) for pod in stateful_set.get("pods")), timeout=600)
        old = {pod["metadata"]["uid"] for pod in stateful_set.get("pods")}

        stateful_set.run("recover", backup, "--yes")

        assert old.isdisjoint(pod["metadata"]["uid"] for pod in stateful_set.get("pods"))
        assert stateful_set.read() == {steps.SAVED}


def test_salvage(cluster):
    stateful_set = StatefulSet(cluster, "kamaji", replicas=1)
    stateful_set.enables_auth = False  # only the WAL is left, from which users can't be saved
    with running(stateful_set):
        steps.salvage(stateful_set)


def test_replace_a_member_and_recover_from_a_survivor(cluster):
    with running(StatefulSet(cluster, "kamaji")) as stateful_set:
        steps.replace_member(stateful_set)
        steps.recover_from_survivor(stateful_set)


@pytest.mark.parametrize(
    ("kind", "phases"), [("kamaji", steps.PHASES), ("chart", steps.PHASES[2:3])], ids=["kamaji", "chart"]
)
def test_diagnostic_says_how_to_end_a_killed_recovery(cluster, kind, phases):
    with running(StatefulSet(cluster, kind)) as stateful_set:
        backup = steps.back_up(stateful_set)
        for point, flag in phases:
            steps.kill_and_go_on(stateful_set, backup, point, flag)


def test_refuses_a_missing_image_an_active_operator_and_missing_rights(cluster):
    with running(StatefulSet(cluster, "chart", replicas=1)) as stateful_set:
        words = ["recover", steps.back_up_with_etcdctl(stateful_set)]
        steps.check_refusal(stateful_set, [*words, "--image=localhost/missing:1"], "localhost/missing:1", "--image")

        uid = stateful_set.kubectl("create", "configmap", "owner", "--output=jsonpath={.metadata.uid}")
        owner = {"apiVersion": "v1", "kind": "ConfigMap", "name": "owner", "uid": uid, "controller": True}
        stateful_set.kubectl("patch", "sts/etcd", "--patch", json.dumps({"metadata": {"ownerReferences": [owner]}}))
        steps.check_refusal(stateful_set, words, "dcos-etcd/operator-paused=true")
        stateful_set.kubectl("annotate", "sts/etcd", "dcos-etcd/operator-paused=true")
        stateful_set.run(*words, "--dry-run")

        # Only the stop of a member needs this right, so nothing before it fails by itself.
        [role] = stateful_set.get("roles")
        next(rule for rule in role["rules"] if rule["resources"] == ["pods"])["verbs"].remove("patch")
        stateful_set.apply(role)
        steps.check_refusal(stateful_set, words, "patch", "pods")


def test_recovers_in_spite_of_a_hook(cluster):
    stateful_set = StatefulSet(cluster, "chart", replicas=1)
    note = "echo Member 1 removed from cluster 2 >/bitnami/etcd/member_removal.log"
    stateful_set.container["lifecycle"] = {"preStop": {"exec": {"command": ["sh", "-c", note]}}}
    with running(stateful_set):
        assert "preStop" in stateful_set.run("recover", steps.back_up(stateful_set), "--yes", "--accept=stop-hook")

        [member] = stateful_set.members
        assert stateful_set.read() == {steps.SAVED}
        assert not member.host.host_path(f"{member.volume}/member_removal.log").exists()


def test_a_pod_that_cannot_mount_its_volume_is_skipped_with_its_event(cluster):
    with StatefulSet(cluster, "kamaji") as stateful_set:
        assert "metrics" not in stateful_set.run("defrag", "--dry-run")
        member = stateful_set.members[2]
        member.host.run(f"mv {member.volume} {member.volume}.away")
        stateful_set.kubectl("delete", "pod", member.name, "--now")

        assert "FailedMount" in stateful_set.run(
            "backup", f"{stateful_set.directory}/backup.db", f"--context={CONTEXT}"
        )
        assert "FailedMount" in stateful_set.run("diagnostic", status=1)
        advice = stateful_set.run("diagnostic", f"--without={member.name}", status=1)
        assert ("delete its PVC" in advice, "NEW_HOST" in advice) == (True, False), advice
        assert "other" in stateful_set.run("diagnostic", "--context=other", status=1)


def test_the_advice_for_files_of_root_works_as_pasted(cluster):
    with StatefulSet(cluster, "chart", replicas=1) as stateful_set:
        [member] = stateful_set.members
        stateful_set.put(steps.SAVED)
        stateful_set.kubectl("label", "namespace", stateful_set.name, "pod-security.kubernetes.io/enforce-")
        member.host.run(f"chown -R 0:1 {member.data_dir}/member")
        member.crash()

        steps.follow_advice(stateful_set, "chown")

        assert stateful_set.read() == {steps.SAVED}


def test_refuses_an_empty_dir(cluster):
    stateful_set = StatefulSet(cluster, "chart", replicas=1)
    del stateful_set.manifest["spec"]["volumeClaimTemplates"]
    stateful_set.pod["volumes"] = [{"name": "data", "emptyDir": {}}]
    try:
        stateful_set.create()
        stateful_set.kubectl("rollout", "status", "sts/etcd")
        steps.check_refusal(stateful_set, ["recover", "--from-member=etcd-0"], "emptyDir")
        assert stateful_set.get("pods")[0]["status"]["containerStatuses"][0]["restartCount"] == 0
    finally:
        stateful_set.remove()


def test_refuses_the_etcd_of_the_api_server(cluster):
    """No API server uses this member, but it stores its own objects, as such an etcd would."""
    with running(StatefulSet(cluster, "chart", replicas=1)) as stateful_set:
        namespace, etcdctl = stateful_set.name, shlex.join(stateful_set.enter(stateful_set.members[0]))
        stateful_set.run("diagnostic")  # adds the agent, which such an etcd would store at once
        for key in (f"/registry/statefulsets/{namespace}/etcd", f"/registry/pods/{namespace}/etcd-0"):
            stateful_set.admin.run(f"{ETCDCTL} get --print-value-only {key} | head --bytes=-1 | {etcdctl} put {key}")

        steps.check_refusal(stateful_set, ["recover", steps.back_up_with_etcdctl(stateful_set)], "API server")


def test_the_shipped_cron_job_backs_up_with_the_login_of_a_secret(cluster):
    with StatefulSet(cluster, "chart", replicas=1) as stateful_set:
        [member] = stateful_set.members
        stateful_set.put(steps.SAVED)
        url = f"http://etcd-0.etcd.{stateful_set.name}.svc.cluster.local:2379"
        shipped = (ROOT / "deploy/backup-statefulset.yaml").read_text().replace("http://etcd:2379", url)
        backups = member.volume.with_name("backups")
        volume, _ = stateful_set.provide_volume(replace(member, name="backups", volume=backups))
        login = ("--from-literal=ETCDCTL_USER=root", f"--from-literal=ETCDCTL_PASSWORD={PASSWORD}")
        stateful_set.kubectl("create", "secret", "generic", "etcd-backup", *login)
        stateful_set.apply(volume, *yaml.safe_load_all(shipped.replace("10Gi", "1Gi")))

        stateful_set.kubectl("create", "job", "first", "--from=cronjob/etcd-backup")

        stateful_set.kubectl("wait", "--for=condition=Complete", "--timeout=100s", "job/first")
        stateful_set.run("recover", steps.back_up(stateful_set), "--yes")
        stateful_set.kubectl("create", "job", "second", "--from=cronjob/etcd-backup")
        stateful_set.kubectl("wait", "--for=condition=Complete", "--timeout=100s", "job/second")
        assert len(list(member.host.machine.path(backups).glob("etcd/snapshots/*.tar.zst"))) == 2
