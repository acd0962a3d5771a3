"""A node returns under its old name from a backup without manifests, and wrong rebuilds fail on the way."""

import json
from dataclasses import replace

import pytest
import trustme

from support.machines.kubeadm.cluster import KubeadmCluster
from support.needs import needs
from total_loss import control_plane, steps
from total_loss.control_plane import CONFIGURE, FILES, FOLDER, PROVE, RESTORE, SECRET, START
from total_loss.steps import fail, follow, paste

pytestmark = [needs("docker", "kubeadm", "stores"), pytest.mark.slow]


@pytest.fixture(scope="module")
def node(tmp_path_factory):
    """A new node after the first step. The tests follow each other on it."""
    with KubeadmCluster(tmp_path_factory.mktemp("proof") / "machines", ("cp1",)) as cluster, steps.run_store(cluster):
        [old] = cluster.machines
        cluster.create()
        control_plane.encrypt_by_hand(old)
        old.run(f"kubectl create secret generic app --from-literal password={SECRET}")
        steps.bring_keys(old)
        included = f"--include /etc/kubernetes/pki --include {FOLDER}"
        paste(old, f"dcos-etcdctl backup --env-file rescue.env --recipient {steps.KEY.public} {included}")
        steps.destroy(old)
        new = control_plane.add_machine(cluster, "cp1")
        control_plane.point_endpoint(new, [new])
        steps.open_backups(new)
        assert "NOT SAVED" in control_plane.configure(new)
        yield new


def test_a_step_needs_the_one_before_it(node):
    assert "the step 'restore' has not succeeded" in fail(node, START)


def test_another_time_in_a_new_shell_is_refused(node):
    earlier = replace(FILES, text=f"export RESTORE_AT=1h\n{FILES.text}")

    assert "RESTORE_AT=now, and this shell has" in fail(node, earlier)


def test_the_folder_of_a_mounted_log_file_is_created(node):
    volume = {"name": "log", "hostPath": {"path": "/var/log/audit-of-api/audit.log", "type": "FileOrCreate"}}
    pod = {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "log"}, "spec": {"volumes": [volume]}}
    node.write("/root/saved/etc/kubernetes/manifests/log.yaml", json.dumps(pod))
    follow(node, FILES)
    node.run("rm -r /root/saved/etc/kubernetes/manifests /etc/kubernetes/manifests/log.yaml")

    assert node.host_path("/var/log/audit-of-api").is_dir()


def test_a_missing_ca_is_not_replaced(node):
    paste(node, "mv saved/etc/kubernetes/pki/ca.key .")
    output = fail(node, FILES)
    paste(node, "mv ca.key saved/etc/kubernetes/pki")

    assert "the saved files lack /etc/kubernetes/pki/ca.key" in output


def test_a_missing_file_of_the_api_server_is_named(node):
    follow(node, FILES, RESTORE)
    node.run(f"rm {FOLDER}/enc.yaml")

    assert f"needs {FOLDER}/enc.yaml for --encryption-provider-config" in fail(node, START)


def test_an_empty_cluster_with_the_old_ca_fails_the_proof(node):
    follow(node, FILES, RESTORE)
    node.run("rm -r /var/lib/etcd")
    follow(node, START)

    assert "FAILED: this is not the data of the backup" in fail(node, PROVE)
    for step in (CONFIGURE, FILES, RESTORE):
        assert "kubeadm has already set up this node" in fail(node, step)


def test_a_backup_without_manifests_rebuilds_with_its_encryption(node):
    node.run("kubeadm reset --force")

    output = follow(node, FILES, RESTORE, START, PROVE)

    assert "can read 1 of the backup's 1 Secrets" in output
    assert "new Secrets are encrypted" in output
    assert node.run("kubectl --kubeconfig /etc/kubernetes/admin.conf get nodes -o name") == "node/cp1\n"


def test_the_start_can_be_repeated(node):
    assert "The cluster is back" in follow(node, START, PROVE)


def test_another_ca_fails_the_proof(node):
    noted = node.host_path("/root/rebuild-notes/ca.crt")
    old = noted.read_bytes()
    noted.write_bytes(trustme.CA().cert_pem.bytes())
    output = fail(node, PROVE)
    noted.write_bytes(old)

    assert "FAILED: the API server has no certificate of the old CA" in output


def test_an_api_server_without_encryption_fails_the_proof(node):
    manifest = control_plane.read_api_server(node)
    [container] = manifest["spec"]["containers"]
    container["command"] = [word for word in container["command"] if "encryption" not in word] + ["--v=1"]
    control_plane.replace_api_server(node, manifest)

    output = fail(node, PROVE)

    assert "FAILED: the API server can't read the Secrets" in output
    assert "FAILED: new Secrets are stored in plain text" in output
