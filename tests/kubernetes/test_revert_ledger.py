"""Accidents after which `revert` could call a cluster whole that is not, or could do harm. Each way on is followed."""

from __future__ import annotations

import json
import re
import sys

import pytest
import yaml

from dcos_etcd._servers.processes import ReservedPort
from support.kubernetes.accidents import manifests as make
from support.kubernetes.accidents.manifests import apply
from support.kubernetes.accidents.scene import list_names, open_scene
from support.needs import needs
from support.waiting import wait_until

pytestmark = [needs("kubernetes"), pytest.mark.slow]


@pytest.fixture(scope="module")
def scene(tmp_path_factory):
    with open_scene(tmp_path_factory.mktemp("ledger")) as started:
        yield started


@pytest.fixture
def plane(scene):
    return scene.plane


def run(scene, command, *flags, status=0):
    return json.loads(scene.run_advice(command, "--yes", "-w", "json", *flags, status=status).stdout)


def follow(scene, step):
    """Runs the command at the end of a step."""
    command = re.search(r": ((kubectl|dcos-etcdctl) .*)", step["detail"])[1]
    scene.run("sh", "-c", command.replace("dcos-etcdctl revert", "dcos-etcdctl revert --yes"))


def list_states(report):
    return {
        f"{step['resource'].partition('.')[0]}/{step['name']}": step["state"] for step in report["result"]["ledger"]
    }


def test_written_endpoints_that_a_selector_has_emptied(scene, plane):
    subsets = [{"addresses": [{"ip": "192.0.2.7"}], "ports": [{"port": 80}]}]
    apply(
        plane, make.namespace("db"), make.service("db/db"), make.manifest("v1", "Endpoints", "db/db", subsets=subsets)
    )
    with scene.accident() as accident:
        plane.kubectl("patch", "service/db", "--namespace=db", '--patch={"spec":{"selector":{"env":"prod"}}}')
        wait_until(lambda: "subsets" not in plane.api.get("/api/v1/namespaces/db/endpoints/db"))

    assert list_names(accident.take_back(), "update") == {"services/db", "endpoints/db"}


def test_taints_are_told_apart_by_their_keys(scene, plane):
    def write(manager, *keys):
        patch = json.dumps({"spec": {"taints": [{"key": key, "effect": "PreferNoSchedule"} for key in keys]}})
        plane.kubectl("patch", "node/worker-1", "--type=merge", f"--field-manager={manager}", f"--patch={patch}")

    def read():
        return [one["key"] for one in plane.api.get("/api/v1/nodes/worker-1")["spec"].get("taints", [])]

    write("kube-controller-manager", "gpu")
    with scene.accident() as accident:
        plane.kubectl("taint", "node", "worker-1", "gpu-")
    command = accident.find_command()
    write("kube-controller-manager", "node.kubernetes.io/memory-pressure")

    run(scene, command)

    assert read() == ["gpu", "node.kubernetes.io/memory-pressure"]
    write("kubectl")


def test_a_paused_deployment_is_not_back_without_its_pods(scene, plane):
    apply(plane, make.namespace("paused"), make.workload("Deployment", "paused/web"))
    plane.kubectl("rollout", "pause", "deployment/web", "--namespace=paused")
    with scene.accident() as accident:
        plane.kubectl("delete", "deployment/web", "--namespace=paused")
        wait_until(lambda: not plane.api.get("/api/v1/namespaces/paused/pods")["items"])
    command = accident.find_command()

    left = run(scene, command, status=1)["result"]["left"]

    assert {step["resource"] for step in left} == {"deployments.apps"}
    follow(scene, left[0])
    plane.wait_for_rollout("paused", "deployment/web")


def test_pods_are_seen_before_they_count(scene, plane):
    apply(plane, make.namespace("seen"), make.workload("Deployment", "seen/web"))
    with scene.accident() as accident:
        plane.kubectl("delete", "deployment/web", "--namespace=seen")
        wait_until(lambda: not plane.api.get("/api/v1/namespaces/seen/pods")["items"])

    with plane.without_controllers():
        without = accident.revert("--yes", "--timeout=1s", status=1)
    with_controllers = accident.revert("--yes")

    assert sorted(list_states(without).values()) == ["not-back"] * 3
    assert sorted(list_states(with_controllers).values()) == ["back", "renewed", "renewed"]


def test_an_orphan_gets_its_owner_again(scene, plane):
    apply(plane, make.namespace("orphans"), make.config_map("orphans/owner"))
    uid = plane.api.get("/api/v1/namespaces/orphans/configmaps/owner")["metadata"]["uid"]
    owners = [{"apiVersion": "v1", "kind": "ConfigMap", "name": "owner", "uid": uid}]
    plane.kubectl("create", "--filename=-", stdin=json.dumps(make.secret("orphans/db", ownerReferences=owners)))
    with scene.accident() as accident:
        plane.kubectl("delete", "configmap/owner", "--namespace=orphans", "--cascade=orphan")

    assert list_names(accident.take_back(), "create", "link") == {"configmaps/owner", "secrets/db"}


def test_a_status_is_named_and_a_finished_run_stays_out(scene, plane):
    apply(plane, make.namespace("runs"), make.definition("runs.example", "Run"))
    for name, status in (("old", {"completionTime": "2025-03-01T00:00:00Z"}), ("ready", {"readyToUse": True})):
        apply(plane, make.manifest("runs.example/v1", "Run", f"runs/{name}", spec={"pipeline": "deploy"}))
        plane.api.send("PATCH", f"/apis/runs.example/v1/namespaces/runs/runs/{name}/status", {"status": status})
    with scene.accident() as accident:
        plane.kubectl("delete", "runs.runs.example", "--all", "--namespace=runs")

    created, skipped = accident.revert("--yes")["plan"]["steps"]

    assert (created["name"], "without its status" in created["detail"]) == ("ready", True)
    assert (skipped["name"], skipped["action"], "by its name" in skipped["detail"]) == ("old", "skip", True)
    assert list_names(accident.revert("runs/old", "--yes")["result"]["done"]) == {"runs/old"}


@pytest.mark.parametrize("is_served", [True, False])
def test_objects_that_are_stored_in_an_older_version(scene, plane, is_served):
    space = f"stored-{is_served}".lower()
    definition = make.definition(group := f"{space}.example", "Store")
    [old] = definition["spec"]["versions"]
    apply(plane, make.namespace(space), definition)
    apply(plane, *(make.manifest(f"{group}/v1", "Store", f"{space}/{name}", spec={"size": 1}) for name in "ab"))
    definition["spec"]["versions"] = [old | {"storage": False, "served": is_served}, old | {"name": "v2"}]
    plane.kubectl("apply", "--filename=-", stdin=json.dumps(definition))
    folder = f"/apis/{group}/v2/namespaces/{space}/stores"
    wait_until(lambda: plane.api.has(f"{folder}/a") and plane.api.has(f"/apis/{group}/v1") == is_served)
    with scene.accident() as accident:
        plane.api.send("PATCH", f"{folder}/a", {"spec": {"size": 2}})
        plane.api.send("DELETE", f"{folder}/b")

    accident.revert("--yes")

    assert accident.list_differences() == []


def test_nothing_deletes_a_claim(scene, plane):
    storage = make.manifest(
        "storage.k8s.io/v1", "StorageClass", "grows", provisioner="a.example/b", allowVolumeExpansion=True
    )
    volumes = [make.volume(f"grows-{number}", "grows", "Delete") for number in range(2)]
    apply(plane, make.namespace("grows"), storage, *volumes, make.claim("grows/data", "grows"))
    with scene.accident() as accident:
        patch = '--patch={"spec":{"resources":{"requests":{"storage":"1Ti"}}}}'
        plane.kubectl("patch", "pvc/data", "--namespace=grows", patch)
        apply(plane, make.claim("grows/new", "grows"))

    report = run(scene, accident.find_command(), "--delete-created", status=1)

    states = list_states(report)
    assert (states["persistentvolumeclaims/data"], states["persistentvolumeclaims/new"]) == ("not-back", "left-alone")
    assert "delete" not in report["result"]["left"][0]["detail"]
    assert len(plane.api.get("/api/v1/namespaces/grows/persistentvolumeclaims")["items"]) == 2


def test_a_taken_node_port(scene, plane):
    spec = {"type": "NodePort", "ports": [{"port": 80, "nodePort": 30777}]}
    apply(plane, make.namespace("ports"), make.service("ports/old", **spec))
    with scene.accident() as accident:
        plane.kubectl("delete", "service/old", "--namespace=ports")
    command = accident.find_command()
    apply(plane, make.service("ports/new", **spec))

    [left] = run(scene, command, status=1)["result"]["left"]

    assert "The Service ports/new has it now. With --new-addresses" in left["detail"]
    assert list_states(run(scene, command, "--new-addresses")) == {"services/old": "back"}


def test_a_replaced_object_gets_its_old_content(scene, plane):
    apply(plane, make.namespace("replaced"), make.config_map("replaced/web"))
    with scene.accident() as accident:
        plane.kubectl("replace", "--force", "--filename=-", stdin=json.dumps(make.config_map("replaced/web", "bad")))

    accident.take_back()


def test_the_ways_on_touch_only_their_objects(scene, plane):
    def pin(path, value):
        return make.config_map(path, value) | {"immutable": True}

    def read_values():
        items = json.loads(plane.kubectl("get", "configmaps", "--namespace=ways", "--output=json"))["items"]
        return {one["metadata"]["name"]: one["data"] for one in items if "." not in one["metadata"]["name"]}

    apply(plane, make.namespace("ways"), *map(make.config_map, ("ways/fixed", "ways/later", "ways/theirs")))
    before = read_values()
    with scene.accident() as accident:
        apply(plane, pin("ways/fixed", "bad"), make.config_map("ways/later", "bad"))
    with scene.accident():
        apply(plane, make.config_map("ways/later", "worse"), theirs := make.config_map("ways/theirs", "new"))

    left = accident.revert("--yes", status=1)["result"]["left"]
    for step in left:
        follow(scene, step)

    assert list_names(left) == {"configmaps/fixed", "configmaps/later"}
    assert read_values() == before | {"theirs": theirs["data"]}
    assert accident.revert("--yes")["result"]["complete"]


def test_a_pod_keeps_only_a_node_that_its_author_has_chosen(scene, plane):
    def read_node(name):
        return plane.kubectl("get", f"pod/{name}", "--namespace=pinned", "--output=jsonpath={.spec.nodeName}")

    spec = {"containers": [{"name": "c", "image": "none"}], "automountServiceAccountToken": False}
    apply(plane, make.namespace("pinned"))
    wait_until(lambda: "default" in plane.kubectl("get", "serviceaccounts", "--namespace=pinned"))
    apply(plane, make.manifest("v1", "Pod", "pinned/free", spec=spec | {"schedulerName": "none"}))
    node = wait_until(lambda: read_node("free"))
    apply(plane, make.manifest("v1", "Pod", "pinned/chosen", spec=spec | {"nodeName": node}))
    with scene.accident() as accident:
        plane.kubectl("delete", "pods", "--all", "--namespace=pinned")

    accident.revert("--yes")

    pods = json.loads(plane.kubectl("get", "pods", "--namespace=pinned", "--show-managed-fields", "--output=json"))
    assert {one["metadata"]["name"]: "f:nodeName" in json.dumps(one) for one in pods["items"]} == {
        "chosen": True,
        "free": False,
    }
    assert read_node("chosen") == node


def test_nothing_deletes_a_custom_resource(scene, plane):
    def read_database():
        return json.loads(plane.kubectl("get", "databases.disks.example/db", "--namespace=disks", "--output=json"))

    definition = make.definition("disks.example", "Database")
    size = {"type": "integer", "x-kubernetes-validations": [{"rule": "self >= oldSelf"}]}
    definition["spec"]["versions"][0]["schema"]["openAPIV3Schema"]["properties"] = {"size": size}
    apply(plane, make.namespace("disks"), definition)
    apply(plane, make.manifest("disks.example/v1", "Database", "disks/db", size=10))
    with scene.accident() as accident:
        apply(plane, make.manifest("disks.example/v1", "Database", "disks/db", size=100))
    before = read_database()

    [left] = accident.revert("--yes", status=1)["result"]["left"]

    assert left["detail"].endswith("Keep the object as it is: replacing it could destroy its data")
    assert before["size"] == 100
    assert read_database() == before


@pytest.fixture
def silent():
    """The address of a webhook that does not answer."""
    port = ReservedPort()
    yield {"url": f"https://127.0.0.1:{port.number}/"}
    port.release_port()


def test_a_changed_webhook_comes_first(scene, plane, silent):
    webhook = make.webhook("hooks", "configmaps", silent)
    [hook] = webhook["webhooks"]
    hook["failurePolicy"], hook["rules"][0]["operations"] = "Ignore", ["UPDATE"]
    apply(plane, make.namespace("hooks"), make.config_map("hooks/web"), webhook)
    with scene.accident() as accident:
        hook["failurePolicy"] = "Fail"
        apply(plane, make.config_map("hooks/web", "bad"), webhook)

    accident.take_back()


def test_a_silent_webhook_can_be_suspended(scene, plane, silent):
    apply(plane, make.namespace("silent"), make.service("silent/hook"))
    apply(plane, make.webhook("silent", "services", silent))
    with scene.accident() as accident:
        plane.kubectl("delete", "service/hook", "--namespace=silent")

    [left] = accident.revert("--yes", "--timeout=1s", status=1)["result"]["left"]
    follow(scene, left)

    assert list_names(accident.revert("--yes")["result"]["done"]) == {"services/hook"}


def test_a_new_webhook_policy_and_quota(scene, plane, silent):
    rules = [
        make.webhook("default", "secrets", silent),
        make.manifest("networking.k8s.io/v1", "NetworkPolicy", "default/deny", spec={"podSelector": {}}),
        make.manifest("v1", "ResourceQuota", "default/none", spec={"hard": {"pods": 0}}),
    ]
    # The namespace is older than the span, so that its rules are not part of its set-up.
    with scene.accident() as accident:
        apply(plane, *rules)

    assert len(list_names(accident.take_back(), "delete")) == 3


def test_a_second_run_by_time_does_not_repeat_the_mistake(scene, plane):
    apply(plane, make.namespace("fleet"), make.workload("Deployment", "fleet/web", replicas=2))
    with scene.accident() as accident:
        plane.kubectl("scale", "deployment/web", "--namespace=fleet", "--replicas=0")
    accident.take_back()
    scene.recorder.wait_for(plane.read_revision())

    command = ["dcos-etcdctl", "revert", scene.repository, f"--revisions={accident.last + 1}-", "-n", "fleet", "--yes"]
    second = scene.run(*command, *scene.flags)

    assert "of an earlier revert" in second.stderr
    assert accident.list_differences() == []
    assert "was undone at" in accident.log()


def test_the_fields_of_a_heartbeat_are_no_conflict(scene, plane):
    def beat(numbers):
        for number in numbers:
            plane.api.send("PATCH", path, {"data": {"time": str(number)}})

    path = "/api/v1/namespaces/beats/configmaps/state"
    apply(plane, make.namespace("beats"), make.config_map("beats/state"))
    beat(range(12))
    with scene.accident() as accident:
        plane.kubectl("patch", "configmap/state", "--namespace=beats", '--patch={"data":{"theme":"bad"}}')
        beat([12])
    beat([13])

    accident.revert("--yes")

    assert plane.api.get(path)["data"] == {"theme": "light", "time": "13"}


def test_deleted_rights_come_back_through_etcd(scene, plane, tmp_path):
    everything = {"apiGroups": ["*"], "resources": ["*"], "verbs": ["*"]}
    apply(plane, make.namespace("admin"), *make.access("admin/admin", everything))
    config = yaml.safe_load(plane.kubeconfig.read_text())
    config["users"][0]["user"]["token"] = plane.kubectl("create", "token", "admin", "--namespace=admin").strip()
    (kubeconfig := tmp_path / "kubeconfig").write_text(yaml.safe_dump(config))
    with scene.accident() as accident:
        plane.kubectl("delete", "clusterrolebinding/admin")

    refused = scene.run(*accident.command("--yes", f"--kubeconfig={kubeconfig}"), status=2)
    scene.run_advice(re.search(r"dcos-etcdctl put-back .*", refused.stderr)[0], "--yes")

    assert accident.list_differences() == []


LOGIN = """\
import json, sys
print("Your code:", file=sys.stderr, flush=True)
status = {"token": sys.stdin.readline().strip()}
print(json.dumps({"apiVersion": "client.authentication.k8s.io/v1", "kind": "ExecCredential", "status": status}))
"""

TERMINAL = """\
import os, pty, sys
def read(terminal):
    text = os.read(terminal, 4096)
    if b"Your code:" in text:
        os.write(terminal, os.environ["CODE"].encode() + b"\\n")
    return text
sys.exit(os.waitstatus_to_exitcode(pty.spawn(sys.argv[1:], read)))
"""


def test_a_login_can_ask_the_user(scene, plane, tmp_path):
    config = yaml.safe_load(plane.kubeconfig.read_text())
    token = config["users"][0]["user"].pop("token")
    login = {"command": sys.executable, "args": ["-c", LOGIN], "interactiveMode": "Always"}
    config["users"][0]["user"]["exec"] = {"apiVersion": "client.authentication.k8s.io/v1", **login}
    (kubeconfig := tmp_path / "kubeconfig").write_text(yaml.safe_dump(config))
    apply(plane, make.config_map("default/login"))
    with scene.accident() as accident:
        plane.kubectl("delete", "configmap/login", "--namespace=default")

    scene.run(sys.executable, "-c", TERMINAL, *accident.command("--yes", f"--kubeconfig={kubeconfig}"), CODE=token)

    assert accident.list_differences() == []
