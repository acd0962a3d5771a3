"""A control plane with kubespray's defaults and its external etcd return from a copy of the repository."""

import json
import re
import shutil

import pytest
import trustme
import yaml

from support.machines.kubeadm.cluster import KubeadmCluster
from support.needs import needs
from total_loss import control_plane, steps
from total_loss.control_plane import MANIFESTS, SECRET
from total_loss.steps import paste

pytestmark = [needs("docker", "kubeadm", "stores"), pytest.mark.slow]

SSL = "/etc/ssl/etcd/ssl"
CLIENT = {"caFile": f"{SSL}/ca.pem", "certFile": f"{SSL}/node-cp1.pem", "keyFile": f"{SSL}/node-cp1-key.pem"}
COPY = "/var/backups/etcd-copy/"


def write_certificates(host, authority, name):
    issued = authority.issue_cert(host.ip)
    host.write(f"{SSL}/ca.pem", authority.cert_pem.bytes().decode())
    host.write(f"{SSL}/{name}.pem", issued.cert_chain_pems[0].bytes().decode())
    host.write(f"{SSL}/{name}-key.pem", issued.private_key_pem.bytes().decode(), 0o600)


def set_up_member(host, authority):
    """Do what kubespray does, apart from starting etcd."""
    write_certificates(host, authority, "member")
    clients, peers = (f"https://{host.ip}:{port}" for port in (2379, 2380))
    settings = {
        "NAME": host.name,
        "DATA_DIR": "/var/lib/etcd",
        "LISTEN_CLIENT_URLS": clients,
        "ADVERTISE_CLIENT_URLS": clients,
        "LISTEN_PEER_URLS": peers,
        "INITIAL_ADVERTISE_PEER_URLS": peers,
        "INITIAL_CLUSTER": f"{host.name}={peers}",
    }
    for kind in ("", "PEER_"):
        files = {"CERT_FILE": "member.pem", "KEY_FILE": "member-key.pem", "TRUSTED_CA_FILE": "ca.pem"}
        settings |= {f"{kind}{name}": f"{SSL}/{file}" for name, file in files.items()}
        settings[f"{kind}CLIENT_CERT_AUTH"] = "true"
    host.write("/etc/default/etcd", "".join(f"ETCD_{name}={value}\n" for name, value in settings.items()))
    host.run(f"chown -R etcd {SSL}; install -d -o etcd -m 700 /var/lib/etcd")


def add_awkward_settings(node):
    """Store the node's address in a flag, and the entry that kubeadm 1.21 and older have left in upgraded clusters."""
    read = "kubectl -n kube-system get configmap kubeadm-config -o jsonpath='{.data.ClusterConfiguration}'"
    settings = yaml.safe_load(node.run(read))
    settings["scheduler"] = {"extraArgs": [{"name": "bind-address", "value": node.ip}]}
    status = {"apiVersion": "kubeadm.k8s.io/v1beta2", "kind": "ClusterStatus", "apiEndpoints": {node.name: {}}}
    data = {"ClusterConfiguration": yaml.safe_dump(settings), "ClusterStatus": yaml.safe_dump(status)}
    node.write("/root/patch.json", json.dumps({"data": data}))
    node.run("kubectl -n kube-system patch configmap kubeadm-config --type merge --patch-file /root/patch.json")


def add_lost_webhook(node):
    rule = {"apiGroups": [""], "apiVersions": ["v1"], "resources": ["secrets"], "operations": ["CREATE"]}
    hook = {"name": "secrets.example.com", "sideEffects": "None", "admissionReviewVersions": ["v1"], "rules": [rule]}
    hook |= {"timeoutSeconds": 1, "clientConfig": {"service": {"namespace": "default", "name": "lost"}}}
    kind = {"apiVersion": "admissionregistration.k8s.io/v1", "kind": "MutatingWebhookConfiguration"}
    node.write("/root/hook.json", json.dumps(kind | {"metadata": {"name": "manager"}, "webhooks": [hook]}))
    node.run("kubectl create -f /root/hook.json")


def rebuild_past_the_webhook(node, member):
    """Type the node's name in capitals, and paste the hint of the step that the webhook blocks."""
    values = steps.set_values(node, [member]).replace(f"NAME={node.name}", f"NAME={node.name.upper()}")
    steps.bring_image(node)
    output = control_plane.configure(node, [member])
    node.run("sed -i 's/kubernetesAPICall: 10m/kubernetesAPICall: 30s/' /root/kubeadm.yaml")
    for block in (control_plane.FILES, control_plane.RESTORE):
        paste(node, values + block.text)
    blocked = paste(node, f"{values}exec 2>&1\n{control_plane.START.text.strip()} || true")
    [fix] = re.findall(r"hint: save and delete it with: (.*)\. Then repeat", blocked)
    paste(node, fix)
    return output + paste(node, values + control_plane.START.text + control_plane.PROVE.text)


def back_up(node, member):
    steps.bring_keys(node)
    connection = "--cacert {caFile} --cert {certFile} --key {keyFile}".format(**CLIENT)
    paste(
        node,
        f"dcos-etcdctl backup --env-file rescue.env --recipient {steps.KEY.public} {connection} "
        f"--endpoints https://{member.ip}:2379 --include /etc/kubernetes/pki --include {MANIFESTS} --include {SSL}",
    )


def keep_copy(host):
    """Run the supplied unit once, which copies the bucket to a directory."""
    paste(host, "cd /opt/dcos-etcd/deploy; cp keep-etcd-*.env /etc; cp keep-etcd-copy.service /etc/systemd/system")
    paste(host, "mkdir -p /var/lib/node_exporter")
    steps.edit(host, "/etc/keep-etcd-original.env", steps.STORE.environment)
    steps.edit(host, "/etc/keep-etcd-copy.env", {"REPOSITORY": COPY, "DCOS_ETCD_IDENTITY": "/root/backup-key.txt"})
    paste(host, "systemctl start keep-etcd-copy || { journalctl --unit keep-etcd-copy >&2; false; }")


def test_a_copy_of_the_repository_brings_the_node_and_its_external_etcd_back(tmp_path):
    with KubeadmCluster(tmp_path / "machines", ("cp1", "etcd")) as cluster:
        (old, old_member), authority = cluster.machines, trustme.CA()
        set_up_member(old_member, authority)
        old_member.systemctl("start", "etcd")
        write_certificates(old, authority, "node-cp1")
        external = {"endpoints": [f"https://{old_member.ip}:2379"], **CLIENT}
        cluster.create({"external": external}, controlPlaneEndpoint=f"{old.ip}:6443")
        add_awkward_settings(old)
        old.run(f"kubectl create secret generic app --from-literal password={SECRET}")
        add_lost_webhook(old)
        kubeconfig = old.host_path("/etc/kubernetes/admin.conf").read_text()
        with steps.run_store(cluster):
            back_up(old, old_member)
            cluster.run_on_each(steps.destroy)
            new, member = (control_plane.add_machine(cluster, name) for name in ("cp4", "etcd"))
            steps.open_backups(member)
            keep_copy(member)

        shutil.copytree(member.host_path(COPY), new.host_path(COPY))
        steps.bring_keys(new)
        steps.bring_bundle(new)
        for host in (new, member):
            steps.edit(host, "/root/rescue.env", {"DCOS_ETCD_REPOSITORY": COPY})
        steps.follow(new, steps.INSTALL, steps.EXTRACT)
        set_up_member(member, authority)
        *_, restore, start, _ = steps.RUNBOOK["systemd"]
        steps.follow(member, restore, start, members=[member])
        output = rebuild_past_the_webhook(new, member)

        assert "clients used a lost node's own address" in output
        assert "can read 1 of the backup's 1 Secrets" in output
        new.write("/root/.kube/config", kubeconfig.replace(old.ip, new.ip))
        assert new.run("kubectl get secret app -o jsonpath='{.data.password}' | base64 -d") == SECRET
        stored = new.run(
            "kubectl -n kube-system get configmap kubeadm-config -o jsonpath='{.data.ClusterConfiguration}'"
        )
        assert f"- https://{member.ip}:2379\n" in stored
        assert (old_member.ip in stored, old.ip in stored, f"value: {new.ip}" in stored) == (False, False, True)
        assert new.run("kubectl get nodes -l node-role.kubernetes.io/control-plane -o name") == "node/cp4\n"
        assert f"controlPlaneEndpoint: {new.ip}:6443\n" in stored
        assert new.run(f"stat -c %a {CLIENT['keyFile']}") == "600\n"
