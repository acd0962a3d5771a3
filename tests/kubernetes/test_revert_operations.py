"""Operations of several steps on a real control plane, and what controllers do during and after them."""

from __future__ import annotations

import json
import re

import pytest

import dcos_etcd
from dcos_etcd._commands.revert.scene import Scene
from support.kubernetes.accidents import manifests as make
from support.kubernetes.accidents.manifests import apply
from support.kubernetes.accidents.scene import WRITES, list_names, open_scene
from support.needs import needs
from support.waiting import wait_until

pytestmark = [needs("kubernetes"), pytest.mark.slow]


@pytest.fixture(scope="module")
def scene(tmp_path_factory):
    with open_scene(tmp_path_factory.mktemp("operations")) as started:
        yield started


@pytest.fixture
def plane(scene):
    return scene.plane


@pytest.mark.parametrize("tag", ["1.0", "bad"], ids=["only drops", "changes and drops"])
def test_a_helm_upgrade_that_drops_an_object(scene, plane, tmp_path, tag):
    space = f"drops-{tag.replace('.', '-')}"

    def deploy(*objects):
        (tmp_path / "templates" / "all.yaml").write_text(
            "\n---\n".join(f"# YAML\n{json.dumps(one)}" for one in objects)
        )
        scene.run("helm", "upgrade", "--install", "web", tmp_path, f"--namespace={space}")

    (tmp_path / "templates").mkdir()
    (tmp_path / "Chart.yaml").write_text("apiVersion: v2\nname: web\nversion: 1.0.0\n")
    apply(plane, make.namespace(space), make.config_map(f"{space}/theirs"))
    deploy(make.workload("Deployment", f"{space}/web"), make.config_map(f"{space}/policy"))
    plane.wait_for_rollout(space, "deployment/web")
    with scene.accident() as accident:
        deploy(make.workload("Deployment", f"{space}/web", tag=tag))
        plane.kubectl("delete", "configmap/theirs", f"--namespace={space}")

    everything, deletions = (
        json.loads(accident.log("-w", "json", *flags))["mistakes"] for flags in ([], ["--deleted"])
    )

    assert [mistake["summary"] for mistake in everything] == [mistake["summary"] for mistake in deletions]
    assert all(" --deleted" in mistake["revert"] for mistake in deletions)
    [upgrade] = (mistake for mistake in everything if mistake["manager"] == "helm")
    accident.take_back(upgrade["revert"], except_for=[f"ConfigMap {space}/theirs"])
    assert (len(everything), accident.list_differences()) == (2, [f"ConfigMap {space}/theirs is missing"])


def test_an_apply_that_prunes(scene, plane):
    flags = ("--prune", "--selector=app=web", "--namespace=prune", "--prune-allowlist=core/v1/ConfigMap")
    kept, dropped = (make.config_map(f"prune/{name}", labels={"app": "web"}) for name in ("kept", "dropped"))
    apply(plane, make.namespace("prune"), kept, dropped)
    with scene.accident() as accident:
        apply(plane, kept | {"data": {"theme": "bad"}}, flags=flags)

    assert list_names(accident.take_back(), *WRITES) == {"configmaps/kept", "configmaps/dropped"}


def test_an_object_gets_its_value_from_before_the_change_that_preceded_its_deletion(scene, plane):
    apply(plane, make.namespace("steps"), make.config_map("steps/held", finalizers=[make.FINALIZER]))
    with scene.accident() as accident:
        patch = json.dumps({"metadata": {"finalizers": None}, "data": {"theme": "gone"}})
        plane.kubectl("patch", "configmap/held", "--namespace=steps", f"--patch={patch}")
        plane.kubectl("delete", "configmap/held", "--namespace=steps")

    accident.take_back()


def test_fields_that_an_older_schema_has_pruned_come_back_with_it(scene, plane):
    def define(*names):
        definition = make.definition("pruned.example", "Store")
        spec = {"type": "object", "properties": {name: {"type": "string"} for name in names}}
        definition["spec"]["versions"][0]["schema"]["openAPIV3Schema"]["properties"] = {"spec": spec}
        apply(plane, definition)

    spaces = [f"pruned-{number}" for number in range(3)]
    define("size", "backup")
    spec = {"size": "big", "backup": "daily"}
    stores = [make.manifest("pruned.example/v1", "Store", f"{space}/orders", spec=spec) for space in spaces]
    apply(plane, *map(make.namespace, spaces), *stores)
    with scene.accident() as accident:
        define("size")
        for path in (f"/apis/pruned.example/v1/namespaces/{space}/stores/orders" for space in spaces):
            wait_until(lambda path=path: "backup" not in plane.api.get(path)["spec"])
            plane.api.send("PATCH", f"{path}/status", {"status": {"ready": True}})

    assert [step["action"] for step in accident.take_back()] == ["update"] * 4


def test_the_pull_secret_of_the_default_account(scene, plane):
    path = "/api/v1/namespaces/pull/serviceaccounts/default"
    apply(plane, make.namespace("pull"))
    plane.api.send("PATCH", path, {"imagePullSecrets": [{"name": "registry"}]})
    with scene.accident() as accident:
        plane.api.send("PATCH", path, {"imagePullSecrets": None})

    assert list_names(accident.take_back(), *WRITES) == {"serviceaccounts/default"}


def test_a_new_default_priority(scene, plane):
    with scene.accident() as accident:
        plane.kubectl("create", "priorityclass", "low", "--value=-5", "--global-default")

    assert list_names(accident.take_back(), *WRITES) == {"priorityclasses/low"}


def test_labels_for_all_namespaces_leave_a_rotated_secret_alone(scene, plane):
    apply(plane, make.namespace("rotated"), make.secret("rotated/db"))
    with scene.accident() as accident:
        plane.kubectl("label", "namespaces", "--all", "tier=bad")
        plane.kubectl("patch", "secret/db", "--namespace=rotated", '--patch={"stringData":{"password":"second"}}')

    labels, rotation = json.loads(accident.log("-w", "json"))["mistakes"]

    accident.take_back(labels["revert"], except_for=["Secret rotated/db"])
    assert (rotation["summary"], len(accident.list_differences())) == ("Secret rotated/db changed", 1)


def test_replicas_stay_if_an_autoscaler_has_taken_them_back(scene, plane):
    def scale(replicas):
        plane.api.send("PATCH", f"{path}/scale?fieldManager=kube-controller-manager", {"spec": {"replicas": replicas}})
        plane.wait_for_rollout("auto", "deployment/web")

    path = "/apis/apps/v1/namespaces/auto/deployments/web"
    apply(plane, make.namespace("auto"), make.workload("Deployment", "auto/web", replicas=1))
    scale(2)
    with scene.accident() as accident:
        apply(plane, make.workload("Deployment", "auto/web", tag="bad", replicas=1))
    scale(3)

    [update] = (step for step in accident.revert("--yes")["plan"]["steps"] if step["action"] in WRITES)

    assert [field.split()[0] for field in update["fields"]] == ["spec.template.spec.containers[app].image"]
    spec = plane.api.get(path)["spec"]
    assert (spec["replicas"], spec["template"]["spec"]["containers"][0]["image"]) == (3, "registry.example/app:1.0")


def test_the_plan_has_the_defaults_that_go_with_a_change(scene, plane):
    path = "/api/v1/namespaces/defaults/services/web"
    apply(plane, make.namespace("defaults"), make.service("defaults/web"))
    with scene.accident() as accident:
        plane.api.send("PATCH", path, {"spec": {"type": "NodePort"}})

    [update] = (step for step in accident.take_back() if step["action"] in WRITES)

    names = {field.split()[0].rpartition(".")[2] for field in update["fields"]}
    assert names == {"type", "externalTrafficPolicy", "nodePort"}


def test_a_pod_that_is_stuck_on_the_bad_revision_is_named(scene, plane):
    def read_image():
        pods = plane.api.get("/api/v1/namespaces/stuck/pods?fieldSelector=metadata.name=db-1")["items"]
        return [pod["spec"]["containers"][0]["image"] for pod in pods]

    apply(plane, make.namespace("stuck"), make.workload("StatefulSet", "stuck/db", replicas=2))
    with scene.accident() as accident:
        plane.kubectl("set", "image", "statefulset/db", "app=registry.example/app:missing", "--namespace=stuck")
        wait_until(lambda: read_image() == ["registry.example/app:missing"])

    [left] = accident.revert("--yes", status=1)["result"]["left"]

    command = re.search(r"kubectl delete pod .*", left["detail"])[0]
    assert command == "kubectl delete pod db-1 --namespace=stuck"
    scene.run("sh", "-c", command)
    accident.wait_until_undone()
    assert accident.revert("--yes")["result"]["complete"]


def test_an_open_span_warns_if_the_revision_of_the_cluster_is_unknown(scene, plane, monkeypatch):
    apply(plane, make.namespace("blind"))
    plane.kubectl("create", "configmap", "settings", "-n", "blind")
    with scene.accident() as accident:
        plane.kubectl("delete", "configmap", "settings", "-n", "blind")
    monkeypatch.setenv("PATH", scene.environment["PATH"])
    monkeypatch.setattr(Scene, "read_revision", lambda _: None)

    plan = dcos_etcd.plan_revert(
        scene.repository, revisions=f"{accident.first}-", namespace="blind", kubeconfig=plane.kubeconfig
    )

    assert [step.action for step in plan.steps] == ["create"]
    assert any("unknown whether its newest changes are recorded" in warning for warning in plan.warnings)


def test_the_backends_of_a_removed_selector_are_named(scene, plane):
    def list_backends():
        slices = plane.api.get("/apis/discovery.k8s.io/v1/namespaces/outside/endpointslices")["items"]
        return [endpoint for found in slices for endpoint in found["endpoints"] or ()]

    apply(plane, make.namespace("outside"), make.service("outside/db"), make.workload("Deployment", "outside/web"))
    plane.wait_for_rollout("outside", "deployment/web")
    with scene.accident() as accident:
        plane.kubectl("set", "selector", "service/db", "app=web", "--namespace=outside")
        wait_until(list_backends)

    [left] = accident.revert("--yes", status=1)["result"]["left"]

    scene.run("sh", "-c", re.search(r"kubectl delete .*", left["detail"])[0])
    wait_until(lambda: not list_backends())
    assert accident.revert("--yes")["result"]["complete"]


def test_objects_that_were_created_before_the_first_change_are_named(scene, plane):
    apply(plane, make.namespace("overlay"), make.workload("Deployment", "overlay/web"))
    plane.wait_for_rollout("overlay", "deployment/web")
    with scene.accident() as accident:
        apply(plane, make.config_map("overlay/debug"), make.workload("Deployment", "overlay/web", tag="dev"))

    plan = json.loads(scene.run_advice(accident.find_command(), "--dry-run", "-w", "json").stdout)["plan"]

    assert any(re.fullmatch("ConfigMap overlay/debug.* created", nearby["summary"]) for nearby in plan["nearby"])


def test_the_wider_command_does_not_reach_back_to_the_creation_of_a_deleted_object(scene, plane):
    apply(plane, make.namespace("young"), make.config_map("young/edited"))
    plane.kubectl("label", "configmap/edited", "team=a", "--namespace=young")
    plane.kubectl("create", "configmap", "new", "--namespace=young")
    with scene.accident() as accident:
        plane.kubectl("delete", "configmap/new", "--namespace=young")

    plan = accident.revert("--dry-run", "--namespace=young")["plan"]

    assert any("young/edited changed" in nearby["summary"] for nearby in plan["nearby"])
    assert plan["wider"] == []


def test_a_deleted_object_comes_back_after_its_replacement_is_undone(scene, plane):
    apply(plane, make.namespace("twice"), make.config_map("twice/settings"))
    with scene.accident() as deletion:
        plane.kubectl("delete", "configmap/settings", "--namespace=twice")
    with scene.accident() as creation:
        plane.kubectl("create", "configmap", "settings", "--namespace=twice")
    with scene.accident():
        result = creation.revert("--delete-created", "--namespace=twice", "--yes")["result"]

    assert any("twice/settings deleted" in nearby["summary"] for nearby in result["nearby"])
    assert deletion.revert("--namespace=twice", "--yes")["result"]["complete"]
    deletion.wait_until_undone()


def test_the_wider_command_does_not_delete_the_new_object_of_another_operation(scene, plane):
    apply(plane, make.namespace("shared"), make.config_map("shared/notes"))
    with scene.accident() as accident:
        plane.kubectl("create", "quota", "none", "--hard=pods=0", "--namespace=shared", "--field-manager=pipeline")
        plane.kubectl("label", "configmap/notes", "team=a", "--namespace=shared")
        plane.kubectl("create", "configmap", "fresh", "--namespace=shared")

    [wider] = accident.revert("resourcequotas", "--delete-created", "--dry-run")["plan"]["wider"]

    steps = json.loads(scene.run_advice(wider, "--dry-run", "-w", "json").stdout)["plan"]["steps"]
    assert list_names(steps, *WRITES) == {"resourcequotas/none", "configmaps/notes"}


def test_an_operation_with_too_many_objects_to_compare_is_called_unchecked(scene, plane):
    apply(plane, make.namespace("large"))
    for number in range(1001):
        plane.api.send("POST", "/api/v1/namespaces/large/configmaps", make.config_map(f"large/map-{number}"))
    plane.kubectl("create", "secret", "generic", "last", "--namespace=large")
    with scene.accident() as accident:
        plane.kubectl("delete", "--raw=/api/v1/namespaces/large/configmaps")
        plane.kubectl("delete", "secret/last", "--namespace=large")

    plan = accident.revert("configmaps", "--dry-run", "--namespace=large")["plan"]

    assert any("has too many objects" in cause for cause in plan["unchecked"])
