"""What the tests of kubeadm share: edits by hand, new machines, and the steps of the runbook."""

import base64
import re

import yaml

from support.machines.kubeadm.node import API, Node, wait_until
from total_loss import steps

MANIFESTS = "/etc/kubernetes/manifests"
API_SERVER = f"{MANIFESTS}/kube-apiserver.yaml"
FOLDER = "/etc/kubernetes/enc"
CONFIG = f"{FOLDER}/enc.yaml"
SECRET = "only-in-the-secret"
VERSION, IMPORT, CONFIGURE, FILES, RESTORE, START, PROVE, TAKE_OVER = steps.RUNBOOK["kubeadm"]

# A test machine has no registry or default route, is slow, and fails kubeadm's checks of the kernel.
REGISTRATION = """\
  imagePullPolicy: Never
  ignorePreflightErrors: [SystemVerification, NumCPU, FileContent--proc-sys-net-ipv4-ip_forward]
  kubeletExtraArgs: [{{name: node-ip, value: {ip}}}]
timeouts: {{controlPlaneComponentHealthCheck: 10m, kubeletHealthCheck: 10m, kubernetesAPICall: 10m}}
"""


def write_keys(node, *names):
    keys = [{"name": name, "secret": base64.b64encode(name.encode().ljust(32)).decode()} for name in names]
    resources = [{"resources": ["secrets"], "providers": [{"aescbc": {"keys": keys}}, {"identity": {}}]}]
    config = {"apiVersion": "apiserver.config.k8s.io/v1", "kind": "EncryptionConfiguration", "resources": resources}
    node.write(CONFIG, yaml.safe_dump(config), 0o600)


def replace_api_server(node, manifest):
    """Write the manifest, and wait until the process that it describes answers."""
    command = " ".join(manifest["spec"]["containers"][0]["command"])
    node.write("/root/edited.yaml", yaml.safe_dump(manifest))
    node.run(f"mv /root/edited.yaml {API_SERVER}; pkill -KILL -x kube-apiserver; systemctl restart kubelet")
    wait_until(lambda: command in node.machine.run("pgrep", "-ax", "kube-apiserver").stdout)
    ask = f"--kubeconfig=/etc/kubernetes/admin.conf --server=https://{node.ip}:6443 get --raw=/livez"
    wait_until(lambda: node.machine.run("kubectl", *ask.split()).returncode == 0)


def read_api_server(node):
    return yaml.safe_load(node.host_path(API_SERVER).read_text())


def encrypt_by_hand(node):
    """Turn on encryption as the documentation of Kubernetes does, so that kubeadm's settings don't show it."""
    write_keys(node, "old")
    manifest = read_api_server(node)
    [container] = manifest["spec"]["containers"]
    flag = "--encryption-provider-config"
    container["command"] += [f"{flag}={CONFIG}", f"{flag}-automatic-reload=true"]
    container["volumeMounts"].append({"name": "enc", "mountPath": FOLDER, "readOnly": True})
    manifest["spec"]["volumes"].append({"name": "enc", "hostPath": {"path": FOLDER, "type": "DirectoryOrCreate"}})
    replace_api_server(node, manifest)


def add_machine(cluster, name):
    """Boot a fresh machine with the next address."""
    cluster.names = (*cluster.names, name)
    new = Node(cluster, len(cluster.names))
    cluster.machines.append(new)
    new.host_path("/root/.kube/config").unlink()
    return new


def point_endpoint(node, clients):
    for client in clients:
        hosts = client.host_path("/etc/hosts")
        hosts.write_text(re.sub(rf".* {API}\n", "", hosts.read_text()) + f"{node.ip} {API}\n")


def configure(node, members=()):
    output = steps.follow(node, CONFIGURE, members=members)
    with node.host_path("/root/kubeadm.yaml").open("a") as file:
        file.write(REGISTRATION.format(ip=node.ip))
    return output


def rebuild(node, members=()):
    """Follow all steps, and return their output."""
    steps.bring_image(node)
    assert "kubernetesVersion: v1." in steps.follow(node, VERSION, IMPORT)
    return configure(node, members) + steps.follow(node, FILES, RESTORE, START, PROVE, members=members)
