"""Accidents from public reports, which the printed commands must take back, or name as left."""

import json

import pytest

from support.kubernetes.accidents import manifests as make
from support.kubernetes.accidents.manifests import apply
from support.kubernetes.accidents.scene import open_scene
from support.needs import needs
from support.waiting import wait_until

pytestmark = [needs("kubernetes"), pytest.mark.slow]


@pytest.fixture(scope="module")
def scene(tmp_path_factory):
    with open_scene(tmp_path_factory.mktemp("reports")) as started:
        yield started


@pytest.fixture
def plane(scene):
    return scene.plane


def run_all(accident):
    for mistake in json.loads(accident.log("-w", "json"))["mistakes"]:
        accident.scene.run_advice(mistake["revert"], "--yes")


def own(plane, manifest, owner_path):
    owner = plane.api.get(owner_path)
    reference = {key: owner[key] for key in ("apiVersion", "kind")} | {"blockOwnerDeletion": True}
    manifest["metadata"]["ownerReferences"] = [reference | {key: owner["metadata"][key] for key in ("name", "uid")}]
    plane.kubectl("create", "--filename=-", stdin=json.dumps(manifest))


def test_all_accounts_and_secrets(scene, plane):
    account = make.manifest("v1", "ServiceAccount", "keys/app")
    apply(
        plane, make.namespace("keys"), account, make.secret("keys/db"), make.secret("keys/fixed") | {"immutable": True}
    )
    with scene.accident() as accident:
        plane.kubectl("delete", "serviceaccounts,secrets", "--all", "--namespace=keys")

    accident.take_back()


def test_a_cascade_in_the_foreground(scene, plane):
    apply(plane, make.namespace("waves"), make.workload("Deployment", "waves/web"), make.config_map("waves/web"))
    with scene.accident() as accident:
        for kind in ("deployment", "configmap"):
            plane.kubectl("delete", kind, "web", "--namespace=waves", "--cascade=foreground")

    accident.take_back()


def test_a_forced_apply_of_another_manager(scene, plane):
    mine = ("--server-side", "--field-manager=flux")
    apply(plane, make.namespace("forced"), make.config_map("forced/web"), flags=mine)
    with scene.accident() as accident:
        theirs = ("--server-side", "--field-manager=intern", "--force-conflicts")
        apply(plane, make.config_map("forced/web", "bad"), flags=theirs)

    accident.take_back()

    apply(plane, make.config_map("forced/web", "dark"), flags=mine)


def test_pruned_namespaces_and_volumes(scene, plane):
    apply(plane, make.namespace("pruned-a"), make.namespace("pruned-b"), make.volume("pruned", "pruned"))
    apply(plane, make.claim("pruned-a/data", "pruned"), make.secret("pruned-b/db"))
    with scene.accident() as accident:
        plane.kubectl("delete", "namespace/pruned-a", "namespace/pruned-b", "persistentvolume/pruned")

    run_all(accident)

    accident.wait_until_undone()


def test_a_namespace_that_hangs_on_its_own_api(scene, plane):
    backend = {"service": {"namespace": "hangs", "name": "api"}, "insecureSkipTLSVerify": True}
    spec = {"group": "hangs.example", "version": "v1", "groupPriorityMinimum": 1, "versionPriority": 1, **backend}
    apply(plane, make.namespace("hangs"), make.service("hangs/api"), make.secret("hangs/db"))
    api = make.manifest("apiregistration.k8s.io/v1", "APIService", "v1.hangs.example", spec=spec)
    first = scene.recorder.read_last_revision() + 1
    plane.kubectl("create", "--filename=-", stdin=json.dumps(api))
    plane.kubectl("delete", "namespace", "hangs", "--wait=false")
    wait_until(lambda: "DiscoveryFailed" in json.dumps(plane.api.get("/api/v1/namespaces/hangs")))
    wait_until(lambda: not plane.api.has("/api/v1/namespaces/hangs/secrets/db"))

    words = (f"--revisions={first}-", "--deleted", "--namespace=hangs", "--yes", *scene.flags)
    try:
        scene.run("dcos-etcdctl", "revert", scene.repository, *words)
    finally:
        plane.kubectl("delete", "apiservice", "v1.hangs.example")

    assert plane.api.get("/api/v1/namespaces/hangs")["spec"]["finalizers"] == ["kubernetes"]
    assert all(plane.api.has(f"/api/v1/namespaces/hangs/{one}") for one in ("serviceaccounts/default", "secrets/db"))


def test_a_new_storage_version_is_named_and_kept(scene, plane):
    definition = make.definition("moved.example", "Store")
    [old] = definition["spec"]["versions"]
    apply(plane, definition)
    with scene.accident() as accident:
        definition["spec"]["versions"] = [old | {"storage": False}, old | {"name": "v2"}]
        apply(plane, definition)

    [left] = accident.revert("--yes", status=1)["result"]["left"]

    assert "Keep the object as it is" in left["detail"]


def test_deleted_nodes(scene, plane):
    taint = {"key": "gpu", "effect": "NoSchedule"}
    apply(plane, *(make.manifest("v1", "Node", name, spec={"taints": [taint]}) for name in ("gpu-1", "gpu-2")))
    with scene.accident() as accident:
        plane.kubectl("delete", "nodes", "gpu-1", "gpu-2")

    run_all(accident)

    assert all(taint in plane.api.get(f"/api/v1/nodes/{name}")["spec"]["taints"] for name in ("gpu-1", "gpu-2"))


def test_a_resource_whose_owner_is_gone_warns_of_its_operator(scene, plane):
    folder = "/apis/cloud.example/v1"
    apply(plane, *(make.definition("cloud.example", kind, "Cluster") for kind in ("Composite", "Bucket")))
    apply(plane, make.manifest("cloud.example/v1", "Composite", "shop"))
    bucket = make.manifest("cloud.example/v1", "Bucket", "shop", {"finalizers": ["cloud.example/delete"]})
    own(plane, bucket, f"{folder}/composites/shop")
    with scene.accident() as accident:
        plane.kubectl("delete", "composites.cloud.example", "shop")
        wait_until(lambda: "deletionTimestamp" in plane.api.get(f"{folder}/buckets/shop")["metadata"])

    [left] = accident.revert("--yes", "--timeout=2s", status=1)["result"]["left"]

    assert plane.api.has(f"{folder}/composites/shop")
    assert (left["name"], "its operator may destroy the resources that it manages" in left["detail"]) == ("shop", True)
