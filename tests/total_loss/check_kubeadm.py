"""The only control-plane node of a cluster with encrypted Secrets is lost, and a worker survives."""

import base64
import json

import yaml

from kubeadm.steps import KUBERNETES, call
from support.machines.kubeadm.cluster import KubeadmCluster, describe, describe_deployment
from support.machines.kubeadm.node import API, ETCDCTL, Node, repeat_until, wait_until
from support.paths import ROOT
from total_loss import steps
from total_loss.steps import paste

FOLDER = "/etc/kubernetes/enc"
API_SERVER = {
    "extraArgs": [
        {"name": "encryption-provider-config", "value": f"{FOLDER}/enc.yaml"},
        {"name": "encryption-provider-config-automatic-reload", "value": "true"},
    ],
    "extraVolumes": [{"name": "enc", "hostPath": FOLDER, "mountPath": FOLDER, "readOnly": True}],
}
SECRET = "only-in-the-secret"


def write_keys(node, *names):
    keys = [{"name": name, "secret": base64.b64encode(name.encode().ljust(32)).decode()} for name in names]
    resources = [{"resources": ["secrets"], "providers": [{"aescbc": {"keys": keys}}]}]
    config = {"apiVersion": "apiserver.config.k8s.io/v1", "kind": "EncryptionConfiguration", "resources": resources}
    node.write(f"{FOLDER}/enc.yaml", yaml.safe_dump(config), 0o600)


def rotate_key(node):
    """Afterwards, the configuration of earlier backups opens no Secret."""
    write_keys(node, "new", "old")
    rewrite = "kubectl get secrets -A -o json | kubectl replace -f -"
    read = f"{ETCDCTL} get --prefix /registry/secrets/"
    wait_until(lambda: ":v1:old:" not in node.run(f"{rewrite}; {read}"))
    write_keys(node, "new")


def set_up_job(node):
    load, copy, create = KUBERNETES["Back up every hour with a CronJob"]
    steps.bring_image(node)
    node.host_path("/opt/dcos-etcd").symlink_to(ROOT)
    paste(node, load.text + copy.text)
    manifest = node.host_path("/root/backup-etcd.yaml")
    text = manifest.read_text().replace("# - {", "- {").replace("age1...", steps.KEY.public)
    manifest.write_text(text.replace("value: /backups/", f'value: "{steps.REPOSITORY}"'))
    values = " ".join(f"--from-literal={name}={value}" for name, value in steps.STORE.environment.items())
    node.run(f"kubectl -n kube-system create secret generic etcd-backup {values}")
    paste(node, create.text)


def list_jobs(node):
    return set(node.run("kubectl -n kube-system get jobs -o name").split())


def wait_for_backup(node, earlier):
    """Wait for the first scheduled Job after the `earlier` ones. No pod may fail on this node."""
    job = min(wait_until(lambda: list_jobs(node) - earlier))
    node.run(f"kubectl -n kube-system wait --for condition=complete --timeout 5m {job}")
    assert not node.run(f"kubectl get pods -A -o name --field-selector status.phase=Failed,spec.nodeName={node.name}")


def add_application(node, worker):
    """Create a Deployment without pods. `list_workloads` shows its process under the value of its Secret."""
    deployment = describe_deployment("app", worker)
    deployment["spec"]["replicas"] = 0
    [container] = deployment["spec"]["template"]["spec"]["containers"]
    container["env"] = [{"name": "WORKLOAD", "valueFrom": {"secretKeyRef": {"name": "app", "key": "password"}}}]
    node.write("/root/app.json", json.dumps(deployment))
    node.run(f"kubectl create secret generic app --from-literal password={SECRET}; kubectl create -f /root/app.json")


def replace_node(cluster):
    old, worker = cluster.machines
    steps.destroy(old)
    cluster.names = ("lost", "worker", "cp4")
    new = Node(cluster, 3)
    cluster.machines.append(new)
    new.host_path("/root/.kube/config").unlink()
    hosts = worker.host_path("/etc/hosts")
    hosts.write_text(hosts.read_text().replace(f"{old.ip} {API}", f"{new.ip} {API}"))
    return new


def rebuild(node):
    *prepare, start = steps.RUNBOOK["kubeadm"]
    steps.bring_image(node)
    steps.open_backups(node)
    for block in prepare:
        paste(node, block.text.replace("10.0.0.4", node.ip))
    # A test machine has no registry or default route, and fails kubeadm's checks of the kernel.
    file = node.host_path("/root/kubeadm.yaml")
    *saved, init = yaml.safe_load_all(file.read_text())
    init |= describe(node, "InitConfiguration")
    del init["nodeRegistration"]["taints"]
    file.write_text(yaml.safe_dump_all([*saved, init]))
    paste(node, start.text)


def test_the_bucket_and_the_private_key_bring_the_control_plane_back(tmp_path):
    with KubeadmCluster(tmp_path / "machines", ("cp1", "worker")) as cluster, steps.run_store(cluster):
        old, worker = cluster.machines
        write_keys(old, "old")
        cluster.create(api_server=API_SERVER)
        add_application(old, worker)
        kubeconfig = old.host_path("/etc/kubernetes/admin.conf").read_text()
        token = old.run("kubectl create serviceaccount app >&2; kubectl create token app --duration 24h").strip()
        set_up_job(old)
        rotate_key(old)
        earlier = list_jobs(old)
        old.run("""kubectl -n kube-system patch cronjob backup-etcd -p '{"spec": {"schedule": "* * * * *"}}'""")
        wait_for_backup(old, earlier)

        new = replace_node(cluster)
        assert "All hosts are gone" in call(new, "diagnostic", "--all-members").stderr
        rebuild(new)

        new.write("/root/.kube/config", kubeconfig)
        restored = list_jobs(new)
        new.run("kubectl scale deployment app-worker --replicas 1")
        repeat_until(worker.list_workloads, lambda workloads: SECRET in workloads)
        new.run("kubectl wait --for condition=Ready --timeout 5m node/worker node/cp4")
        server = (
            f"--kubeconfig /dev/null --server https://{API}:6443 --certificate-authority /etc/kubernetes/pki/ca.crt"
        )
        assert "system:serviceaccount:default:app" in worker.run(f"kubectl {server} --token {token} auth whoami")
        wait_for_backup(new, restored)
        assert "cp4" in paste(new, "dcos-etcdctl objects --env-file rescue.env --at now nodes")
