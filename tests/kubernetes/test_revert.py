"""Plays accidents on a real control plane. Each must be taken back by the one command that `log` prints."""

from __future__ import annotations

import asyncio
import base64
import json
import re
from collections.abc import Iterator

import pytest

import dcos_etcd
from dcos_etcd import aio
from dcos_etcd._servers.processes import ReservedPort
from support.etcd.gateway import connect
from support.kubernetes.accidents import manifests as make
from support.kubernetes.accidents.manifests import apply
from support.kubernetes.accidents.scene import WRITES, Scene, list_names, open_scene
from support.kubernetes.control_plane import ControlPlane, fill_namespace
from support.kubernetes.control_plane.samples import FILES
from support.needs import needs
from support.waiting import wait_until

pytestmark = [needs("kubernetes"), pytest.mark.slow]


@pytest.fixture(scope="module")
def scene(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Scene]:
    with open_scene(tmp_path_factory.mktemp("accidents")) as started:
        started.plane.kubectl("create", "--filename", FILES / "cluster.yaml")
        started.plane.kubectl("wait", "customresourcedefinitions", "--all", "--for=condition=Established")
        yield started


@pytest.fixture
def plane(scene: Scene) -> ControlPlane:
    """Takes the place of the shared control plane, because some accidents hit the whole cluster."""
    return scene.plane


def wait_until_gone(plane: ControlPlane, *paths: str) -> None:
    wait_until(lambda: not any(map(plane.api.has, paths)))


def test_a_namespace_with_objects_of_most_kinds(scene, plane) -> None:
    # A driver writes the first one again, and the second one has finished.
    skipped = ["CSIStorageCapacity shop/ssd", "Job shop/migrate"]
    fill_namespace(plane, "shop")
    with scene.accident() as accident:
        plane.delete_namespace("shop")
    command = accident.find_command()

    assert re.findall(r"^  (dcos-etcdctl .*)", accident.log(), re.MULTILINE) == [command]
    assert accident.find_command("--deleted") == command
    steps = accident.take_back(command, except_for=skipped)

    assert {"csistoragecapacities/ssd", "jobs/migrate"} <= list_names(steps, "skip")
    assert accident.list_differences() == [f"{name} is missing" for name in skipped]


@pytest.mark.parametrize("side", ["client", "server"])
def test_a_namespace_with_a_claim_and_the_next_apply(scene, plane, side) -> None:
    flags = (f"--server-side={side == 'server'}",)

    def make_file(tag: str, **labels: str):
        web = make.workload("Deployment", f"{side}/web", tag=tag, claim="orders")
        web["metadata"]["labels"] = {"app": "web", **labels}
        return [make.namespace(side), make.claim(f"{side}/orders", side), web, make.service(f"{side}/web")]

    apply(plane, make.volume(f"{side}-orders", side), *make_file("1.0", tier="front"), flags=flags)
    apply(plane, make.volume(f"{side}-empty", side))
    plane.kubectl("scale", "deployment/web", "--replicas=5", f"--namespace={side}")
    plane.wait_for_rollout(side, "deployment/web")
    with scene.accident() as accident:
        plane.delete_namespace(side)

    accident.take_back()

    with scene.expect_no_writes():
        apply(plane, *make_file("1.0", tier="front"), flags=flags)
    # The file still owns its fields, and no others.
    apply(plane, *make_file("2.0"), flags=flags)
    web = plane.api.get(f"/apis/apps/v1/namespaces/{side}/deployments/web")
    assert (web["spec"]["replicas"], web["metadata"]["labels"]) == (5, {"app": "web"})


def test_ten_namespaces_of_which_one_is_stuck(scene, plane) -> None:
    names = [f"team-{number}" for number in range(10)]
    contents = [one(f"{name}/app") for name in names for one in (make.config_map, make.secret, make.service)]
    held = make.config_map("team-0/held", finalizers=[make.FINALIZER])
    apply(plane, *map(make.namespace, names), *contents, held, make.workload("Deployment", "team-0/operator"))
    with scene.accident() as accident:
        plane.kubectl("delete", "namespaces", *names, "--wait=false")
        wait_until_gone(plane, *(f"/api/v1/namespaces/{name}" for name in names[1:]))
        wait_until(lambda: make.FINALIZER in str(plane.api.get("/api/v1/namespaces/team-0")["status"]))

    steps = accident.take_back()

    assert list_names(steps, "rescue") == {"namespaces/team-0", "configmaps/held"}


def test_helm_uninstall(scene, plane) -> None:
    def helm(*arguments) -> str:
        return scene.run("helm", *arguments, "--namespace=helm").stdout

    def read_history() -> list[str]:
        return [one["status"] for one in json.loads(helm("history", "proxy", "--output=json"))]

    plane.create_namespace("helm")
    helm("install", "proxy", make.CHART, "--set=tag=1")
    helm("upgrade", "proxy", make.CHART, "--set=tag=2")
    plane.wait_for_rollout("helm", "deployment/proxy")
    with scene.accident() as accident:
        helm("uninstall", "proxy")
        wait_until(lambda: not plane.api.get("/api/v1/namespaces/helm/pods")["items"])

    accident.take_back()

    assert read_history() == ["superseded", "deployed"]
    helm("upgrade", "proxy", make.CHART, "--set=tag=3")
    assert read_history() == ["superseded", "superseded", "deployed"]
    plane.wait_for_rollout("helm", "deployment/proxy")
    helm("uninstall", "proxy")  # the chart has objects without a namespace, so a cluster can have it only once


@pytest.mark.parametrize(("name", "count"), [("few", 2), ("many", 24)])
def test_two_definitions_with_objects_in_several_namespaces(scene, plane, name, count) -> None:
    group, spaces = f"{name}.example", [f"{name}-{number}" for number in range(count)]
    kinds = ("Certificate", "Issuer")
    apply(plane, *(make.definition(group, kind) for kind in kinds), *map(make.namespace, spaces))
    objects = [make.manifest(f"{group}/v1", kind, f"{one}/web", spec={"host": one}) for one in spaces for kind in kinds]
    apply(plane, *objects)
    with scene.accident() as accident:
        plane.kubectl("delete", "customresourcedefinitions", f"certificates.{group}", f"issuers.{group}")

    steps = accident.take_back()

    assert sum(step["action"] == "create" for step in steps) == 2 + 2 * count


def test_delete_of_the_file_of_an_operator(scene, plane, request) -> None:
    """The webhook does not answer, as if its pod had not started yet. So it must come back after the Ingress."""
    port = ReservedPort()
    request.addfinalizer(port.release_port)
    backend = {"service": {"name": "operator", "port": {"number": 80}}}
    first = [make.namespace("metrics"), make.definition("metrics.example", "Scraper")]
    rest = [
        *make.access("metrics/operator", make.rule("pods", "list")),
        *(one(f"metrics/board-{number}") for number in range(5) for one in (make.config_map, make.secret)),
        make.workload("Deployment", "metrics/operator"),
        make.service("metrics/operator", selector={"app": "operator"}),
        make.manifest("networking.k8s.io/v1", "Ingress", "metrics/boards", spec={"defaultBackend": backend}),
        make.manifest("metrics.example/v1", "Scraper", "metrics/main", spec={"secret": "board-0"}),
        make.config_map("kube-system/metrics"),
        make.webhook("metrics", "ingresses", {"url": f"https://127.0.0.1:{port.number}/"}),
    ]
    apply(plane, *first)
    apply(plane, *rest)
    with scene.accident() as accident:
        plane.kubectl("delete", "--filename=-", "--ignore-not-found", stdin=make.format_file(*first, *rest))

    accident.take_back()

    # An operator that finds its resource without the Secret would make a new password.
    keys = (b"/registry/secrets/metrics/board-0", b"/registry/metrics.example/scrapers/metrics/main")
    [secret], [scraper] = map(connect(plane.etcd).range, keys)
    assert secret.create_revision < scraper.create_revision


def test_a_claim_and_a_volume_in_use(scene, plane) -> None:
    paths = ("/api/v1/namespaces/used/persistentvolumeclaims/orders", "/api/v1/persistentvolumes/used-images")
    storage = [make.volume("used-orders", "orders", "Delete"), make.volume("used-images", "images", "Delete")]
    claims = [make.claim(f"used/{name}", name) for name in ("orders", "images")]
    apply(plane, make.namespace("used"), *storage, *claims, make.workload("Deployment", "used/web", claim="orders"))
    uids = [plane.api.get(path)["metadata"]["uid"] for path in paths]
    with scene.accident() as accident:
        plane.kubectl("delete", "pvc/orders", "pv/used-images", "--namespace=used", "--wait=false")
    command = accident.find_command("--deleted")

    assert "urgent" in scene.run_advice(command, "--dry-run").stdout.lower()
    steps = accident.take_back(command)

    assert list_names(steps, *WRITES) == {"persistentvolumeclaims/orders", "persistentvolumes/used-images"}
    assert [plane.api.get(path)["metadata"]["uid"] for path in paths] == uids


def test_a_stateful_set_that_takes_its_claims_along(scene, plane) -> None:
    spec = {
        "replicas": 2,
        "persistentVolumeClaimRetentionPolicy": {"whenDeleted": "Delete"},
        "volumeClaimTemplates": [{"metadata": {"name": "data"}, "spec": make.claim_spec("logs")}],
    }
    claims = [f"/api/v1/namespaces/logs/persistentvolumeclaims/data-db-{number}" for number in range(2)]
    volumes = [make.volume(f"logs-{number}", "logs") for number in range(4)]
    apply(plane, make.namespace("logs"), *volumes, make.workload("StatefulSet", "logs/db", **spec))
    for path in claims:
        wait_until(lambda path=path: plane.api.get(path)["status"]["phase"] == "Bound")
        wait_until(lambda path=path: "ownerReferences" in plane.api.get(path)["metadata"])
    with scene.accident() as accident:
        plane.kubectl("delete", "statefulset/db", "--namespace=logs")
        wait_until_gone(plane, *claims)

    steps = accident.take_back()

    expected = {"statefulsets/db", "persistentvolumeclaims/data-db-0", "persistentvolumeclaims/data-db-1"}
    assert list_names(steps, "create") == expected


def test_a_custom_resource_and_a_service_with_a_written_slice(scene, plane) -> None:
    caches = [make.manifest("shop.example/v1", "Cache", f"owners/{name}", spec={"engine": "disk"}) for name in "ab"]
    apply(plane, make.namespace("owners"), *caches)
    # This ends only when the garbage collector has discovered the kind.
    plane.kubectl("delete", "cache/b", "--namespace=owners", "--cascade=foreground")
    uid = plane.api.get("/apis/shop.example/v1/namespaces/owners/caches/a")["metadata"]["uid"]
    owners = [{"apiVersion": "shop.example/v1", "kind": "Cache", "name": "a", "uid": uid, "controller": True}]
    dependents = [one("owners/a", ownerReferences=owners) for one in (make.config_map, make.secret)]
    labels = {"labels": {"kubernetes.io/service-name": "db"}}
    addresses = {"addressType": "IPv4", "endpoints": [{"addresses": ["198.51.100.7"]}], "ports": [{"port": 80}]}
    written = make.manifest("discovery.k8s.io/v1", "EndpointSlice", "owners/db", labels, **addresses)
    plane.kubectl("create", "--filename=-", stdin=make.format_file(*dependents, make.service("owners/db"), written))
    with scene.accident() as accident:
        plane.kubectl("delete", "cache/a", "service/db", "endpointslice/db", "--namespace=owners", "--ignore-not-found")
        wait_until_gone(plane, "/api/v1/namespaces/owners/configmaps/a", "/api/v1/namespaces/owners/secrets/a")

    steps = accident.take_back()

    assert list_names(steps, "create") == {"caches/a", "configmaps/a", "secrets/a", "services/db", "endpointslices/db"}


def test_a_bad_apply(scene, plane) -> None:
    def make_file(tag: str, password: str, **spec):
        deployments = (make.workload("Deployment", f"apply/app-{number}", tag=tag, **spec) for number in range(11))
        return [*deployments, make.config_map("apply/app", f"theme-{tag}"), make.secret("apply/app", password)]

    passwords = ("right-password", "wrong-password")
    good = make_file("1.0", passwords[0])
    apply(plane, make.namespace("apply"), *good)
    with scene.accident() as accident:
        apply(plane, *make_file("bad", passwords[1], minReadySeconds=0, revisionHistoryLimit=3))
    command = accident.find_command()

    with scene.expect_no_writes():
        text, document = (scene.run_advice(command, "--dry-run", *flags) for flags in ([], ["-w", "json"]))
    assert json.loads(document.stdout)["result"] is None
    for shown in (text.stdout + text.stderr, document.stdout + document.stderr):
        assert re.search(r"containers\[app\]\.image.*app:bad.*app:1\.0", shown, re.DOTALL)
        assert "data.password" in shown
        assert [one for one in passwords if one in shown or base64.b64encode(one.encode()).decode() in shown] == []
    steps = accident.take_back(command)

    assert [step["action"] for step in steps if step["action"] in WRITES] == ["update"] * 13
    with scene.expect_no_writes():
        apply(plane, *good)


def test_all_cluster_role_bindings(scene, plane) -> None:
    with scene.accident() as accident:
        deleted = plane.kubectl("delete", "clusterrolebindings", "--all", "--wait=false").splitlines()

    steps = accident.take_back()

    assert len(list_names(steps, "create")) == len(deleted) > 40


def test_edits_of_several_kinds_are_one_mistake(scene, plane) -> None:
    held = make.config_map("edits/held", finalizers=[make.FINALIZER])
    apply(plane, make.namespace("edits"), held, make.workload("Deployment", "edits/web"), make.service("edits/web"))
    with scene.accident() as accident:
        for command in (
            "scale deployment/web --replicas=0",
            'patch service/web --patch={"spec":{"type":"NodePort"}}',
            'patch configmap/held --patch={"metadata":{"finalizers":null}}',
            "cordon worker-1",
        ):
            plane.kubectl("--namespace=edits", *command.split())

    steps = accident.take_back()

    assert list_names(steps, "update") == {"deployments/web", "services/web", "configmaps/held", "nodes/worker-1"}


def test_a_job_that_its_cron_job_has_cleaned_up_is_no_mistake(scene, plane) -> None:
    pod = {"restartPolicy": "Never", "containers": [{"name": "app", "image": "registry.example/app:1.0"}]}
    spec = {"schedule": "@hourly", "suspend": True, "successfulJobsHistoryLimit": 1}
    spec["jobTemplate"] = {"spec": {"template": {"spec": pod}}}
    first = "/apis/batch/v1/namespaces/cron/jobs/report-1"
    apply(plane, make.namespace("cron"), make.manifest("batch/v1", "CronJob", "cron/report", spec=spec))
    plane.kubectl("create", "job", "report-1", "--from=cronjob/report", "--namespace=cron")
    wait_until(lambda: "completionTime" in plane.api.get(first)["status"])
    with scene.accident() as accident:
        plane.kubectl("create", "job", "report-2", "--from=cronjob/report", "--namespace=cron")
        wait_until_gone(plane, first)

    log = json.loads(accident.log("-w", "json"))

    assert (log["mistakes"], log["undo"]) == ([], None)
    with scene.expect_no_writes():
        accident.revert("--yes")


def test_a_later_change_is_a_conflict_and_stays(scene, plane) -> None:
    paths = [f"later/{name}" for name in ("changed", "replaced", "untouched")]
    apply(plane, make.namespace("later"), *map(make.config_map, paths))
    with scene.accident() as accident:
        apply(plane, make.config_map(paths[0], "bad"), make.config_map(paths[2], "bad"))
        plane.kubectl("delete", "configmap/replaced", "--namespace=later")
    apply(plane, make.config_map(paths[0], "newer"), make.config_map(paths[1], "newer"))

    report = accident.revert("--yes", status=1)

    assert list_names(report["plan"]["steps"], "conflict") == {"configmaps/changed", "configmaps/replaced"}
    assert (report["result"]["complete"], list_names(report["result"]["done"])) == (False, {"configmaps/untouched"})
    listed = plane.api.get("/api/v1/namespaces/later/configmaps")["items"]
    assert [one["data"].get("theme") for one in listed] == ["newer", None, "newer", "light"]


def test_created_objects_are_deleted_only_on_request(scene, plane) -> None:
    apply(plane, make.namespace("created"), make.config_map("created/old"))
    with scene.accident() as accident:
        apply(plane, make.config_map("created/old", "bad"), make.workload("Deployment", "created/new"))

    kept = accident.revert("--yes")
    assert list_names(kept["plan"]["steps"], "keep") == {"deployments/new"}
    assert accident.list_differences() == ["Deployment created/new is new"]

    deleted = accident.revert("--yes", "--delete-created")
    assert list_names(deleted["result"]["done"]) == {"deployments/new"}
    accident.wait_until_undone()
    wait_until(lambda: not plane.api.get("/api/v1/namespaces/created/pods")["items"])


def test_kinds_names_and_a_namespace_choose_a_part(scene, plane) -> None:
    objects = [one(f"part-{space}/{name}") for space in "ab" for name in "xy" for one in (make.config_map, make.secret)]
    apply(plane, make.namespace("part-a"), make.namespace("part-b"), *objects)
    with scene.accident() as accident:
        plane.kubectl("delete", "--filename=-", stdin=make.format_file(*objects))

    accident.revert("secret", "x", "-n", "part-a", "--yes")
    accident.revert("cm,secrets", "-n", "part-b", "--yes")

    missing = ["ConfigMap part-a/x", "ConfigMap part-a/y", "Secret part-a/y"]
    assert accident.list_differences() == [f"{name} is missing" for name in missing]


def test_a_single_backup_is_enough(scene, plane, tmp_path) -> None:
    apply(plane, make.namespace("backup"), make.secret("backup/db"), make.workload("Deployment", "backup/web"))
    with scene.accident() as accident:
        plane.kubectl("delete", "secret/db", "deployment/web", "--namespace=backup")
    backup = plane.backup(tmp_path / "etcd.tar.zst")

    log = scene.run("dcos-etcdctl", "log", backup, f"--revisions={accident.first}-", "-w", "json", *scene.flags)

    [mistake] = json.loads(log.stdout)["mistakes"]
    assert str(backup) in mistake["revert"]
    accident.take_back(mistake["revert"])


def test_the_field_undo_acts_at_once(scene, plane) -> None:
    apply(plane, make.namespace("undo"), make.secret("undo/db"), make.config_map("undo/web"))
    with scene.accident() as accident:
        plane.kubectl("delete", "secret/db", "configmap/web", "--namespace=undo")

    commands = [group["undo"] for group in json.loads(accident.log("-w", "json"))["groups"] if group["undo"]]

    for command in commands:
        scene.run_advice(command)
    assert accident.list_differences() == []


@pytest.mark.parametrize("style", ["blocking", "aio"])
def test_python_has_the_plan_as_a_value(scene, plane, monkeypatch, style) -> None:
    apply(plane, make.namespace(style), make.secret(f"{style}/db"))
    with scene.accident() as accident:
        plane.kubectl("delete", "secret/db", f"--namespace={style}")
    for name in ("PATH", "HOME"):
        monkeypatch.setenv(name, scene.environment[name])
    options = {
        "revisions": (accident.first, accident.last),
        "namespace": style,
        "kubeconfig": plane.kubeconfig,
        "encryption_config": plane.encryption_config,
        **plane.etcd.access,
    }

    with scene.expect_no_writes():
        if style == "aio":
            plan = asyncio.run(aio.plan_revert(scene.repository, **options))
        else:
            plan = dcos_etcd.plan_revert(scene.repository, **options)
    assert [(step.action, step.resource, step.name) for step in plan.steps] == [("create", "secrets", "db")]
    result = asyncio.run(aio.apply(plan)) if style == "aio" else plan.apply()

    assert result.complete
    assert accident.list_differences() == []


def test_more_objects_need_no_more_kubectl_processes(scene, plane) -> None:
    def count_processes(space: str, objects: int) -> int:
        plane.create_namespace(space)
        path = f"/api/v1/namespaces/{space}/secrets"
        for number in range(objects):
            plane.api.send("POST", path, make.secret(f"{space}/db-{number}"))
        with scene.accident() as accident:
            plane.api.send("DELETE", path)
        scene.kubectl.take_pids()
        assert len(accident.revert("--yes")["result"]["done"]) == objects
        return len(scene.kubectl.take_pids())

    assert count_processes("one", 1) == count_processes("hundred", 100) > 0


def test_a_bad_helm_upgrade(scene, plane) -> None:
    def helm(*arguments) -> str:
        return scene.run("helm", *arguments, "--namespace=upgrade").stdout

    def read_history() -> list[str]:
        return [one["status"] for one in json.loads(helm("history", "proxy", "--output=json"))]

    plane.create_namespace("upgrade")
    helm("install", "proxy", make.CHART, "--set=tag=1")
    plane.wait_for_rollout("upgrade", "deployment/proxy")
    with scene.accident() as accident:
        helm("upgrade", "proxy", make.CHART, "--set=tag=2")
    command = accident.find_command()

    scene.run_advice(command.replace(" --delete-created", ""), "--yes", status=1)
    assert read_history() == ["superseded", "deployed"]
    accident.take_back(command)

    assert read_history() == ["deployed"]
    helm("upgrade", "proxy", make.CHART, "--set=tag=3")


def test_a_stateful_set_that_was_scaled_down_gets_its_volume(scene, plane) -> None:
    spec = {
        "persistentVolumeClaimRetentionPolicy": {"whenScaled": "Delete"},
        "volumeClaimTemplates": [{"metadata": {"name": "data"}, "spec": make.claim_spec("scaled")}],
    }
    claim = "/api/v1/namespaces/scaled/persistentvolumeclaims/data-db-0"
    volumes = [make.volume(f"scaled-{number}", "scaled") for number in range(2)]
    apply(plane, make.namespace("scaled"), *volumes, make.workload("StatefulSet", "scaled/db", **spec))
    wait_until(lambda: plane.api.has(claim) and plane.api.get(claim)["status"]["phase"] == "Bound")
    volume = plane.api.get(claim)["spec"]["volumeName"]
    with scene.accident() as accident:
        plane.kubectl("scale", "statefulset/db", "--namespace=scaled", "--replicas=0")
        wait_until_gone(plane, claim)

    scene.run_advice(json.loads(accident.log("-w", "json"))["mistakes"][0]["revert"], "--yes")

    plane.wait_for_rollout("scaled", "statefulset/db")
    found = plane.api.get(claim)
    assert (found["spec"]["volumeName"], found["metadata"].get("ownerReferences")) == (volume, None)


def test_a_volume_that_was_saved_by_its_policy_keeps_it(scene, plane) -> None:
    def set_policy(policy) -> None:
        plane.api.send("PATCH", "/api/v1/persistentvolumes/saved", {"spec": {"persistentVolumeReclaimPolicy": policy}})

    apply(plane, make.volume("saved", "saved"))
    set_policy("Delete")
    with scene.accident() as accident:
        set_policy("Retain")

    assert list_names(accident.revert("--yes")["plan"]["steps"], "keep") == {"persistentvolumes/saved"}
    assert plane.api.get("/api/v1/persistentvolumes/saved")["spec"]["persistentVolumeReclaimPolicy"] == "Retain"


def test_changes_without_a_clear_owner_are_taken_back(scene, plane) -> None:
    def write(ingress, values) -> None:
        spec = {"podSelector": {}, "policyTypes": ["Ingress"], **ingress}
        policy = make.manifest("networking.k8s.io/v1", "NetworkPolicy", "unowned/closed", spec=spec)
        for one in (policy, make.manifest("v1", "Secret", "unowned/db", stringData=values)):
            plane.kubectl("apply", "--server-side", "--filename=-", stdin=json.dumps(one))

    apply(plane, make.namespace("unowned"), make.config_map("unowned/noted"))
    write({}, {"a": "1"})
    with scene.accident() as accident:
        plane.kubectl("annotate", "configmap/noted", "--namespace=unowned", "allow=all")
        write({"ingress": [{}]}, {"a": "1", "b": "2"})
        plane.kubectl("patch", "clusterrolebinding/system:kube-dns", "--type=merge", '--patch={"subjects": null}')

    assert len(list_names(accident.take_back(), "update")) == 4
