"""Tests under a real API server of the steps for kubeadm that need no node, from `deploy/` and the runbooks."""

import json
import shlex
from base64 import b64decode

import pytest
import yaml

from support.docs.documents import group_code_blocks
from support.kubernetes.control_plane.plane import find_program
from support.paths import ROOT

pytestmark = pytest.mark.slow

SCRIPT = ROOT / "deploy/rebuild-kubeadm.sh"
RESUME = f"touch rebuild-notes/prove.done; {SCRIPT} resume"
LOG = "the log of the pod"


@pytest.fixture
def run(plane, tmp_path):
    """Runs bash in `tmp_path`. Its kubectl ignores `$KUBECONFIG`, and has a log for each pod, as no kubelet runs."""
    kubectl = shlex.join([str(find_program("kubectl")), f"--kubeconfig={plane.kubeconfig}"])
    (tmp_path / "kubectl").write_text(
        f"""#!/bin/sh
[ "$3" = logs ] || exec {kubectl} "$@"
[ "$4" = --selector ] && job=$5 || job=$4
{kubectl} "$1" "$2" get pods --selector "job-name=${{job##*[/=]}}" --output name | sed 's/.*/{LOG}/'
"""
    )
    (tmp_path / "kubectl").chmod(0o755)
    (tmp_path / "rebuild-notes").mkdir()
    return lambda text: plane.run("bash", "-c", f"cd {tmp_path}; PATH=$PWD:$PATH\n{text}")


@pytest.fixture
def create_cron_job(plane):
    """Creates the supplied CronJob, after changes to its image and its Job."""

    def create(tag, deadline=3000, retries=2, **pod):
        cron_job = yaml.safe_load((ROOT / "deploy/backup-etcd.yaml").read_text())
        cron_job["spec"]["suspend"] = True
        job = cron_job["spec"]["jobTemplate"]["spec"]
        job |= {"activeDeadlineSeconds": deadline, "backoffLimit": retries}
        job["template"]["spec"] |= pod
        job["template"]["spec"]["containers"][0]["image"] = f"dcos-etcd:{tag}"
        plane.kubectl("create", "--filename=-", stdin=yaml.safe_dump(cron_job))

    yield create
    plane.kubectl("--namespace=kube-system", "delete", "cronjobs,jobs,secrets", "--all")


def test_resume_takes_one_backup_as_the_new_cluster(plane, create_cron_job, run):
    create_cron_job("working")

    done = run(RESUME)

    assert (done.returncode, done.stdout.splitlines()[1:], done.stderr) == (0, [LOG], "")
    [job] = plane.api.get("/apis/batch/v1/namespaces/kube-system/jobs")["items"]
    assert job["spec"]["template"]["spec"]["containers"][0]["args"][-1] == "--allow-other-cluster"


def test_resume_ends_with_the_log_of_the_first_pod_that_fails(create_cron_job, run):
    create_cron_job("failing")

    done = run(RESUME)

    assert (done.returncode, done.stdout.splitlines()[1:]) == (1, [LOG])
    assert "error: the backup has failed: Job has reached the specified backoff limit" in done.stderr


def test_resume_says_once_why_its_job_gets_no_pod(create_cron_job, run):
    create_cron_job("working", deadline=5, serviceAccountName="gone")

    done = run(RESUME)

    assert (done.returncode, done.stderr.count('serviceaccount "gone" not found')) == (1, 1), done.stderr
    assert "error: the backup has failed: Job was active longer than specified deadline" in done.stderr


def test_the_runbook_gives_the_cron_job_a_new_bucket(plane, create_cron_job, run, tmp_path):
    settings, _, switch = group_code_blocks(ROOT / "docs/guide/total-loss.md")["If the bucket is lost"]
    (tmp_path / settings.file).write_text(settings.text.replace("KEY=\n", "KEY=new\n"))
    create_cron_job("working")
    plane.kubectl(
        "-n", "kube-system", "create", "secret", "generic", "etcd-backup", "--from-literal=AWS_SESSION_TOKEN=old"
    )

    done = run(switch.text)

    assert done.returncode == 0, done.stderr
    secret = plane.api.get("/api/v1/namespaces/kube-system/secrets/etcd-backup")["data"]
    assert (b64decode(secret["AWS_SECRET_ACCESS_KEY"]), "AWS_SESSION_TOKEN" in secret) == (b"new", False)
    variables = plane.kubectl("-n", "kube-system", "set", "env", "cronjob/backup-etcd", "--list").splitlines()
    assert "DCOS_ETCD_REPOSITORY=s3://new-backups/etcd/" in variables


def test_the_wait_for_the_first_backup_ends_with_the_log_of_a_failed_job(create_cron_job, run):
    *_, first_backup = group_code_blocks(ROOT / "docs/guide/kubernetes.md")["Back up every hour with a CronJob"]
    create_cron_job("failing", retries=0)

    done = run(
        first_backup.text.replace("kubectl apply --filename backup-etcd.yaml", "true").replace("complete", "failed")
    )

    assert (done.returncode, LOG in done.stdout) == (0, True), done.stderr


@pytest.mark.parametrize(
    ("new", "endpoint", "moved", "names"),
    [
        ("10.0.0.4", "10.0.0.1:6443", "10.0.0.4:6443", "10.0.0.4 10.0.0.10 fd00::1 fd00::1:2"),
        ("10.0.0.4", "api.example:6443", "api.example:6443", "10.0.0.4 10.0.0.10 fd00::1 fd00::1:2"),
        ("fd00::4", "[fd00::1]:6443", "[fd00::4]:6443", "10.0.0.1 10.0.0.10 fd00::4 fd00::1:2"),
        ("fd00::4", "fd00::1", "fd00::4", "10.0.0.1 10.0.0.10 fd00::4 fd00::1:2"),
        ("fd00::4", "cp1:6443", "[fd00::4]:6443", "10.0.0.1 10.0.0.10 fd00::4 fd00::1:2"),
    ],
)
def test_the_address_of_a_lost_node_becomes_the_new_one(run, tmp_path, new, endpoint, moved, names):
    addresses = [{"type": "InternalIP", "address": address} for address in ("10.0.0.1", "fd00::1")]
    node = {"status": {"addresses": [*addresses, {"type": "Hostname", "address": "cp1"}]}}
    (tmp_path / "rebuild-notes/planes.json").write_text(json.dumps({"items": [node]}))
    settings = {
        "apiVersion": "kubeadm.k8s.io/v1beta4",
        "kind": "ClusterConfiguration",
        "controlPlaneEndpoint": endpoint,
    }
    settings["apiServer"] = {"certSANs": ["10.0.0.1", "10.0.0.10", "fd00::1", "fd00::1:2"]}
    (tmp_path / "kubeadm.yaml").write_text(yaml.safe_dump(settings))
    functions, _ = SCRIPT.read_text().split("\nstep=")

    done = run(
        f"{functions}\nexport NEW_ADDRESS={new}; move_endpoint; replace_addresses kubeadm.yaml $(list_old_addresses)"
    )

    assert done.returncode == 0, done.stderr
    settings = yaml.safe_load((tmp_path / "kubeadm.yaml").read_text())
    assert (settings["controlPlaneEndpoint"], settings["apiServer"]["certSANs"]) == (moved, names.split())
