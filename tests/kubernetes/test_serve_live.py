"""Runs kubectl, helm and k9s with `serve`, and compares the results with those from a real API server."""

from __future__ import annotations

import fcntl
import os
import pty
import re
import select
import struct
import subprocess
import termios
from datetime import UTC, datetime, timedelta

import pytest

from dcos_etcd.kubernetes import Resource
from dcos_etcd.kubernetes._columns import cells
from support.kubernetes.control_plane.plane import NOT_LISTED
from support.kubernetes.served import TABLE, serve_file
from support.waiting import TIMEOUT, wait_until

pytestmark = pytest.mark.slow

AGE = re.compile(r"(?<![\w.-])(?:\d+[ydhms]){1,2}(?![\w.-])")


@pytest.fixture(scope="module")
def client(plane, tmp_path_factory):
    """Serves a backup. The real cluster keeps the same state meanwhile."""
    with plane.without_controllers():
        backup = plane.backup(tmp_path_factory.mktemp("serve") / "backup.tar.zst")
        with serve_file(backup, plane.encryption_config) as served:
            yield served
        assert not served.server.kubeconfig.exists()


@pytest.fixture(scope="module")
def run(plane, client):
    """Runs a command with the backup."""

    # With the flag, a missing file is an error. With the variable, clients would connect to localhost:8080.
    def start(program, *words, **options):
        return plane.run(program, f"--kubeconfig={client.server.kubeconfig}", *words, **options)

    return start


@pytest.fixture(scope="module")
def compare(plane, run):
    """Asserts that a command prints the same for the backup and for the cluster, apart from ages."""

    def check(*words, order=list):
        ours, real = run(*words), plane.run(*words)
        assert (ours.returncode, real.returncode, "Warning" in ours.stderr) == (0, 0, False), ours.stderr + real.stderr
        lines = [[" ".join(line.split()) for line in AGE.sub("AGE", one.stdout).splitlines()] for one in (ours, real)]
        assert order(lines[0]) == order(lines[1])
        return ours.stdout

    return check


def list_resources(plane):
    return sorted(set(plane.kubectl("api-resources", "--verbs=list", "--output=name").split()) - NOT_LISTED)


def test_tables_of_all_kinds_are_those_of_the_api_server(plane, compare):
    names = ",".join(list_resources(plane))

    # The API server sorts the table of FlowSchemas by their precedence.
    assert "deployment.apps/web-canary" in compare("kubectl", "get", names, "-A", "-o", "wide", order=sorted)
    compare("kubectl", "get", names, "-n", "shop", order=sorted)


def test_descriptions_are_those_of_the_api_server(compare):
    kinds = ["deploy/web", "sts/db", "ds/logs", "job/migrate", "cj/invoices", "pod/db-0", "svc/web", "ing/web"]
    kinds += ["cm/settings", "secret/db", "pvc/uploads", "pv/shop-db", "hpa/web-canary", "ns/shop", "node/worker-1"]
    kinds += ["cache/sessions", "sa/web", "pdb/web", "netpol/internal"]

    assert "ScalingReplicaSet" in compare("kubectl", "describe", "-n", "shop", *kinds)


@pytest.mark.parametrize(
    "command",
    [
        "get all -n shop --show-labels",
        "get deploy,secrets,caches.v1alpha1.shop.example,events.events.k8s.io -n shop -o yaml --show-managed-fields",
        "get events.events.k8s.io -n shop -o wide",
        "get pods -A -l app,tier!=front --field-selector status.phase=Running --chunk-size 1",
        "get services -n shop --sort-by .spec.clusterIP",
        "rollout history statefulset/db -n shop",
    ],
)
def test_kubectl_prints_the_same(compare, command):
    assert compare("kubectl", *command.split())


def test_discovery_has_the_resources_of_the_api_server(plane, run):
    def parse(text):
        return {tuple(line.split()) for line in text.splitlines() if not line.startswith("componentstatuses")}

    command = ("api-resources", "--verbs=list", "--no-headers")

    assert parse(plane.kubectl(*command)) - parse(run("kubectl", *command).stdout) == set()


def test_kubectl_explains_what_is_refused(run):
    settings = '{"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "settings"}, "data": {"a": "b"}}'
    for command, message in {
        "delete pod shell": "nothing can be changed",
        "apply -f -": "nothing can be changed",
        "logs shell": "no logs",
        "exec shell -- true": "no container is running",
    }.items():
        failed = run("kubectl", "-n", "shop", *command.split(), stdin=settings)
        assert (failed.returncode, message in failed.stderr) == (1, True), failed.stderr

    assert run("kubectl", "auth", "can-i", "list", "secrets").stdout == "yes\n"
    assert run("kubectl", "auth", "can-i", "delete", "pods").stdout.startswith("no - this is a read-only view")
    assert "Server Version: v1.34.0+dcos-etcd" in run("kubectl", "version").stdout


def test_kubectl_keeps_the_secret_out_of_its_cache_and_may_choose_a_namespace(plane, client, run):
    assert run("kubectl", "config", "set-context", "--current", "--namespace=shop").returncode == 0
    watched = run("kubectl", "get", "services", "--watch", "--output=name", "--request-timeout=1s")
    assert watched.stdout.split() == ["service/db", "service/payments", "service/web"]

    cached = list((plane.directory / ".kube").rglob("*"))
    assert any(path.name == f"127.0.0.1_{client.port}" for path in cached)
    texts = [*map(str, cached), *(path.read_text(errors="replace") for path in cached if path.is_file())]
    assert not any(client.server.token in text for text in [*texts, run("kubectl", "cluster-info").stdout])


def test_helm_reads_its_releases(compare):
    assert "banner-1.2.0" in compare("helm", "list", "--all-namespaces")
    assert "text: Sale" in compare("helm", "get", "values", "banner", "--namespace=shop")


def test_k9s_shows_pods_and_custom_resources(plane, client, tmp_path):
    (tmp_path / "config.yaml").write_text("k9s:\n  skipLatestRevCheck: true\n")
    variables = {"K9S_CONFIG_DIR": str(tmp_path), "TERM": "xterm"}
    command = ["k9s", "--namespace=shop", "--command=pods", "--splashless", f"--logFile={tmp_path / 'log'}"]
    command.append(f"--kubeconfig={client.server.kubeconfig}")
    controller, terminal = pty.openpty()
    fcntl.ioctl(terminal, termios.TIOCSWINSZ, struct.pack("HHHH", 50, 200, 0, 0))
    screen = bytearray()

    def shows(*words):
        while select.select([controller], [], [], 0)[0]:
            screen.extend(os.read(controller, 1 << 16))
        return all(word in screen for word in words)

    # k9s opens /dev/tty, so the terminal must control its session.
    streams = dict.fromkeys(("stdin", "stdout", "stderr"), terminal)
    with subprocess.Popen(["setsid", "--ctty", *command], env=plane.environment | variables, **streams) as process:
        try:
            wait_until(lambda: shows(b"db-0", b"Completed"))
            os.write(controller, b":caches\r")
            wait_until(lambda: shows(b"ENGINE", b"sessions"))
        finally:
            process.kill()
            process.wait(TIMEOUT)
            os.close(controller)
            os.close(terminal)


def state(name, **fields):
    return {"name": name, "image": "a", "imageID": "a", "ready": False, "restartCount": 0, **fields}


def ended(code, **fields):
    return {"terminated": {"exitCode": code, **fields}}


def conditions(*names):
    return [{"type": name, "status": "True"} for name in names]


RUNNING = {"state": {"running": {}}, "ready": True, "started": True}
CRASHING = {
    "state": {"waiting": {"reason": "CrashLoopBackOff"}},
    "restartCount": 4,
    "lastState": ended(1, finishedAt="2020-01-01T00:00:00Z"),
}
INITIALIZED = [state("setup", state=ended(0), restartCount=3), state("sidecar", **RUNNING, restartCount=1)]
DONE = state("a", state=ended(0, reason="Completed"))

POD_STATES = [
    {"phase": "Failed", "reason": "Evicted"},
    {"conditions": [{"type": "PodScheduled", "status": "False", "reason": "SchedulingGated"}]},
    {"initContainerStatuses": [state("setup", **CRASHING)]},
    {"initContainerStatuses": [state("setup", state=ended(1, signal=9))]},
    {"initContainerStatuses": [INITIALIZED[0], state("sidecar", state={"waiting": {"reason": "PodInitializing"}})]},
    {"initContainerStatuses": INITIALIZED, "containerStatuses": [state("a", **RUNNING), state("b", **CRASHING)]},
    {
        "conditions": conditions("Initialized", "shop.example/gate"),
        "initContainerStatuses": [INITIALIZED[0], state("sidecar", **CRASHING)],
        "containerStatuses": [state("a", **RUNNING)],
    },
    {"containerStatuses": [DONE, state("b", **RUNNING)]},
    {"containerStatuses": [DONE, state("b", **RUNNING)], "conditions": conditions("Ready")},
    {"containerStatuses": [DONE, state("b", state=ended(137, reason="OOMKilled"))]},
    {"containerStatuses": [state("a", state=ended(3))]},
]

CORE, APIS = "/api/v1/namespaces/shop", "/apis/{}/namespaces/shop/{}".format
BALANCER = {"loadBalancer": {"ingress": [{"hostname": "shop.example"}, {"ip": "192.0.2.1"}]}}
AVERAGE = {"metric": {"name": "orders"}, "target": {"type": "AverageValue", "averageValue": "500m"}}
MEMORY = {"type": "Resource", "resource": {"name": "memory", "target": AVERAGE["target"]}}
SCALER = APIS("autoscaling/v2", "horizontalpodautoscalers/web-canary")
CHANGES = [
    ("/api/v1/namespaces/default/services/kubernetes", {"spec": {"type": "LoadBalancer"}}),
    (
        "/api/v1/namespaces/default/services/kubernetes",
        {"spec": {"type": "LoadBalancer", "externalIPs": ["192.0.2.9"]}},
    ),
    (f"{CORE}/services/payments", {"spec": {"type": "ExternalName", "externalName": "shop.example"}}),
    (f"{CORE}/endpoints/payments", {"subsets": [{"addresses": [{"ip": f"192.0.2.{n}"} for n in range(1, 6)]}]}),
    (f"{CORE}/resourcequotas/limits/status", {"status": {"hard": {"limits.cpu": "2", "requests.cpu": "1"}}}),
    ("/api/v1/nodes/worker-1", {"metadata": {"labels": {"node-role.kubernetes.io/b": "", "kubernetes.io/role": "a"}}}),
    ("/api/v1/nodes/worker-1", {"spec": {"unschedulable": True}}),
    ("/api/v1/nodes/worker-1/status", {"status": {"conditions": [{"type": "Ready", "status": "Unknown"}]}}),
    (APIS("batch/v1", "jobs/import/status"), {"status": {"conditions": conditions("FailureTarget")}}),
    (APIS("batch/v1", "cronjobs/invoices/status"), {"status": {"lastScheduleTime": "2020-01-01T00:00:00Z"}}),
    (APIS("networking.k8s.io/v1", "ingresses/web/status"), {"status": BALANCER}),
    (
        APIS("networking.k8s.io/v1", "ingresses/web"),
        {"spec": {"rules": [{"host": one} for one in "abcde"], "tls": [{}]}},
    ),
    (
        SCALER,
        {"spec": {"metrics": [{"type": "Pods", "pods": AVERAGE}, {"type": "External", "external": AVERAGE}, MEMORY]}},
    ),
    (SCALER, {"spec": {"metrics": [MEMORY]}}),
    (
        "/apis/storage.k8s.io/v1/storageclasses/ssd",
        {"metadata": {"annotations": {"storageclass.kubernetes.io/is-default-class": "true"}}},
    ),
]


def check_cells(plane, path, change):
    """Compares the cells of a changed object. In a dry run, the API server computes them and stores nothing."""
    started = datetime.now(UTC)
    [row] = plane.api.send("PATCH", f"{path}?dryRun=All&includeObject=Object", change, Accept=TABLE)["rows"]
    found, seconds = row["object"], int((datetime.now(UTC) - started).total_seconds())
    group, _, version = found["apiVersion"].rpartition("/")
    resource = Resource(group=group, version=version, kind=found["kind"], plural="", namespaced=True, prefix=b"")

    assert row["cells"] in [cells(resource, found, started + timedelta(seconds=n)) for n in range(seconds + 2)]


@pytest.mark.parametrize(("path", "change"), CHANGES)
def test_cells_of_rare_states_are_those_of_the_api_server(plane, path, change):
    check_cells(plane, path, change)


def test_cells_of_troubled_pods_are_those_of_the_api_server(plane):
    """Changes the cluster, so it comes last."""
    core = "/api/v1/namespaces/troubled"
    plane.api.send("POST", "/api/v1/namespaces", {"metadata": {"name": "troubled"}})
    plane.api.send("POST", f"{core}/serviceaccounts", {"metadata": {"name": "pod"}})
    spec = {
        "serviceAccountName": "pod",
        "readinessGates": [{"conditionType": "shop.example/gate"}],
        "initContainers": [
            {"name": "setup", "image": "a"},
            {"name": "sidecar", "image": "a", "restartPolicy": "Always"},
        ],
        "containers": [{"name": name, "image": "a"} for name in "ab"],
    }
    plane.api.send("POST", f"{core}/pods", {"metadata": {"name": "pod"}, "spec": spec})
    wait_until(lambda: plane.api.get(f"{core}/pods/pod")["status"]["phase"] == "Running")

    for status in POD_STATES:
        check_cells(
            plane, f"{core}/pods/pod/status", {"status": {"containerStatuses": None, "conditions": None} | status}
        )
