"""Three control-plane nodes with many changes to kubeadm's defaults are lost, and a worker survives."""

import json
import shutil

import pytest
import yaml

from kubeadm.steps import KUBERNETES, call, wait_for_health
from support.docs.documents import group_code_blocks
from support.machines.kubeadm.cluster import KubeadmCluster, describe_deployment
from support.machines.kubeadm.images import BUSYBOX
from support.machines.kubeadm.node import API, ETCDCTL, repeat_until, wait_until
from support.needs import needs
from support.paths import ROOT
from total_loss import control_plane, steps
from total_loss.control_plane import CONFIG, MANIFESTS, SECRET, write_keys
from total_loss.steps import paste

pytestmark = [needs("docker", "kubeadm", "stores"), pytest.mark.slow]

CERTIFICATES = "/etc/kubernetes/ssl"
DATA = "/var/lib/etcddisk/etcd"
*_, BUCKET_SETTINGS, STORE_SECRET, LOAD, COPY, CREATE = KUBERNETES["Back up every hour with a CronJob"]
READ_SETTINGS = "kubectl -n kube-system get configmap kubeadm-config -o jsonpath='{.data.ClusterConfiguration}'"


def create(cluster):
    """Use kubespray's certificate directory, and Cluster API's data directory."""
    for node in cluster.nodes:
        node.run(f"mkdir -p {CERTIFICATES}; ln -s {CERTIFICATES} /etc/kubernetes/pki")
    etcd = {"local": {"imageTag": f"{cluster.release.version}-0", "dataDir": DATA}}
    cluster.create(etcd, certificatesDir=CERTIFICATES)
    # Test machines skip the add-ons. This stores the settings of a cluster that has them.
    drop = "sed -i '/^skipPhases:/,+1d' kubeadm.yaml"
    paste(cluster.planes[0], f"{drop}; kubeadm init phase upload-config kubeadm --config kubeadm.yaml")


def add_static_pod(node):
    container = {"name": "sleep", "image": BUSYBOX, "env": [{"name": "WORKLOAD", "value": f"vip-{node.ip}"}]}
    pod = {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "vip"}, "spec": {"containers": [container]}}
    node.write(f"{MANIFESTS}/vip.yaml", yaml.safe_dump(pod))


def rotate_key(nodes):
    """Afterwards, the configuration of earlier backups opens no Secret."""
    for node in nodes:
        write_keys(node, "new", "old")
    rewrite = "kubectl get secrets -A -o json | kubectl replace -f -"
    read = f"{ETCDCTL} get --prefix /registry/secrets/ | grep -aoE 'aescbc:v1:[a-z]+'"
    wait_until(lambda: set(nodes[0].run(f"{rewrite} >&2; {read}").split()) == {"aescbc:v1:new"})
    for node in nodes:
        write_keys(node, "new")


def load_image(node):
    steps.bring_image(node)
    paste(node, LOAD.text)


def set_up_job(node):
    node.host_path("/opt/dcos-etcd").symlink_to(ROOT)
    paste(node, COPY.text)
    manifest = node.host_path("/root/backup-etcd.yaml")
    text = manifest.read_text().replace("# - {", "- {").replace("age1...", steps.KEY.public)
    manifest.write_text(text.replace("value: /backups/", f'value: "{steps.REPOSITORY}"'))
    node.write("/root/bucket.env", steps.fill_in(BUCKET_SETTINGS.text, steps.STORE.environment))
    paste(node, STORE_SECRET.text)
    paste(node, CREATE.text)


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


def check_joined_node(cluster, new):
    """A further control-plane node encrypts Secrets, although nobody has edited its manifest."""
    joined = control_plane.add_machine(cluster, "cp5")
    control_plane.point_endpoint(new, [joined])
    write_keys(joined, "new")
    cluster.planes.append(joined)
    cluster.join(joined, new)
    ask = f"kubectl --server https://{joined.ip}:6443"
    wait_until(lambda: new.machine.run(*ask.split(), "get", "secret", "app").returncode == 0)
    new.run(f"{ask} create secret generic joined --from-literal password={SECRET}")
    assert new.run(f"{ETCDCTL} get /registry/secrets/default/joined | grep -ac k8s:enc:aescbc:v1:new") == "1\n"


def test_the_guide_leads_from_the_cron_job_to_a_recovery(tmp_path):
    (_, drill), [recover] = KUBERNETES["Test the backups"], KUBERNETES["Restore the cluster"]
    [defrag] = group_code_blocks(ROOT / "docs/guide/maintain.md")["Defragment on a schedule"]
    with KubeadmCluster(tmp_path / "machines", ("cp1", "cp2", "cp3")) as cluster, steps.run_store(cluster):
        first = cluster.planes[0]
        cluster.create()
        cluster.run_on_each(control_plane.encrypt_by_hand, cluster.planes)
        first.run(f"kubectl create secret generic app --from-literal password={SECRET}")
        cluster.run_on_each(load_image, cluster.planes)
        set_up_job(first)
        steps.bring_keys(first)
        shutil.copytree(cluster.release.etcd.parent, first.host_path("/opt/drill"))

        assert "can be restored" in paste(first, f"export DCOS_ETCD_BINARIES=/opt/drill\n{drill.text}")

        first.run("kubectl delete secret app")
        paste(first, recover.text.replace("--ask", "--yes"))
        wait_for_health(cluster)
        first.run("kubectl get secret app")

        # The supplied job leaves a small database alone.
        paste(first, defrag.text)
        first.run(f"{ETCDCTL} compaction $({ETCDCTL} get x -w json | jq .header.revision)")
        start = "kubectl -n kube-system create job defrag --from cronjob/defrag-etcd --dry-run=client -o json"
        first.run(f"{start} | sed s/100MiB/1KiB/ | kubectl create -f -")
        first.run("kubectl -n kube-system wait --for condition=complete --timeout 3m job/defrag")
        assert first.run("kubectl -n kube-system logs job/defrag").count("defragmented") >= len(cluster.planes)


def test_the_bucket_and_the_private_key_bring_the_control_plane_back(tmp_path):
    with KubeadmCluster(tmp_path / "machines") as cluster, steps.run_store(cluster):
        first, second, _, worker = cluster.machines
        create(cluster)
        cluster.run_on_each(control_plane.encrypt_by_hand, cluster.planes)
        add_static_pod(second)
        add_application(first, worker)
        kubeconfig = first.host_path("/etc/kubernetes/admin.conf").read_text()
        token = first.run("kubectl create serviceaccount app >&2; kubectl create token app --duration 24h").strip()
        settings = first.run(READ_SETTINGS)
        # The job then runs on a node that has joined, whose manifest of etcd names other members.
        first.run("kubectl cordon cp1 cp3; kubectl taint node cp2 dedicated=plane:PreferNoSchedule")
        # A scheduler can miss the cordon for a while after its API server has restarted.
        cluster.run_on_each(load_image, cluster.planes)
        set_up_job(second)
        rotate_key(cluster.planes)
        earlier = list_jobs(second)
        first.run("""kubectl -n kube-system patch cronjob backup-etcd -p '{"spec": {"schedule": "* * * * *"}}'""")
        wait_for_backup(second, earlier)

        new = control_plane.add_machine(cluster, "cp4")
        control_plane.point_endpoint(new, [new])
        assert "All hosts are gone" in call(new, "diagnostic", "--all-members").stderr
        steps.open_backups(new)
        control_plane.configure(new)
        steps.follow(new, control_plane.FILES, control_plane.RESTORE)
        assert f"the old cluster still runs at {first.ip}" in steps.fail(new, control_plane.START)

        cluster.run_on_each(steps.destroy, cluster.planes)
        control_plane.point_endpoint(new, [worker])
        proof = control_plane.rebuild(new)

        assert "The cluster is back" in proof
        assert "new Secrets are encrypted" in proof
        new.write("/root/.kube/config", kubeconfig)
        stored = yaml.safe_load(new.run(READ_SETTINGS))
        assert stored["apiServer"]["extraArgs"] == [{"name": "encryption-provider-config", "value": CONFIG}]
        assert stored | {"apiServer": {}} == yaml.safe_load(settings)
        assert "disabled" not in settings
        assert new.run(f"readlink /etc/kubernetes/pki; ls {DATA}").split() == [CERTIFICATES, "member"]
        assert new.run("kubectl get nodes -o name").split() == ["node/cp4", "node/worker"]
        new.run("kubectl scale deployment app-worker --replicas 1")
        repeat_until(worker.list_workloads, lambda workloads: SECRET in workloads)
        repeat_until(new.list_workloads, lambda workloads: f"vip-{new.ip}" in workloads)
        new.run("kubectl wait --for condition=Ready --timeout 5m node/worker node/cp4")
        taints = "kubectl get node cp4 -o jsonpath='{.spec.taints[*].key}'"
        repeat_until(lambda: new.run(taints), lambda keys: keys == "dedicated")
        server = (
            f"--kubeconfig /dev/null --server https://{API}:6443 --certificate-authority /etc/kubernetes/pki/ca.crt"
        )
        assert "system:serviceaccount:default:app" in worker.run(f"kubectl {server} --token {token} auth whoami")
        paste(new, control_plane.TAKE_OVER.text)
        # The repository has refused the scheduled runs until now.
        new.run("kubectl -n kube-system delete jobs --all --cascade=foreground")
        wait_for_backup(new, list_jobs(new))
        assert "cp4" in paste(new, "dcos-etcdctl objects --env-file rescue.env --at now nodes")
        check_joined_node(cluster, new)
