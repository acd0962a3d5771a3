"""Returns objects of a real control plane to their state in a backup, after etcd has compacted their history."""

import json

import pytest

from support.kubernetes.accidents import manifests as make
from support.kubernetes.accidents.manifests import apply
from support.kubernetes.accidents.scene import WRITES, list_names, open_scene
from support.kubernetes.control_plane import fill_namespace
from support.kubernetes.control_plane.samples import FILES
from support.needs import needs

pytestmark = needs("kubernetes")


@pytest.fixture(scope="module")
def scene(tmp_path_factory):
    with open_scene(tmp_path_factory.mktemp("nightly")) as started:
        started.plane.kubectl("create", "--filename", FILES / "cluster.yaml")
        started.plane.kubectl("wait", "customresourcedefinitions", "--all", "--for=condition=Established")
        yield started


def compact(plane):
    plane.etcd.etcdctl("compact", str(plane.read_revision()))


def run(scene, backup, *selectors):
    return scene.run("dcos-etcdctl", "revert", backup, *selectors, *scene.flags, "--yes", "-w", "json")


def revert(scene, backup, *selectors):
    return json.loads(run(scene, backup, *selectors).stdout)["plan"]["steps"]


def test_overwritten_objects_return_and_new_ones_stay(scene, tmp_path):
    plane = scene.plane

    def deploy(text):
        maps = (make.config_map(f"web/{name}", text) for name in ("dns", "dns-custom"))
        apply(plane, *maps, make.secret("web/login", text), make.workload("Deployment", "web/app", tag=text))
        plane.wait_for_rollout("web", "deployment/app")

    plane.create_namespace("web")
    deploy("good")
    with scene.accident() as accident:
        backup = plane.backup(tmp_path / "nightly.db")
        plane.kubectl("delete", "secret/login", "--namespace=web")
        deploy("bad")
        plane.kubectl("label", "namespace/web", "stage=new")
        apply(plane, make.config_map("web/later"))
    compact(plane)

    plane.kubectl("delete", "configmap/dns", "--namespace=web")
    assert list_names(revert(scene, backup, "-n", "web", "--deleted"), *WRITES) == {"configmaps/dns"}
    assert list_names(revert(scene, backup, "--object=cm/web/dns")) == {"configmaps/dns"}
    steps = revert(scene, backup, "-n", "web")

    assert list_names(steps, *WRITES) == {"configmaps/dns-custom", "secrets/login", "deployments/app", "namespaces/web"}
    assert list_names(steps, "keep") == {"configmaps/later"}
    assert list_names(revert(scene, backup, "--object=cm/web/later", "--delete-created"), *WRITES) == {
        "configmaps/later"
    }
    accident.wait_until_undone()


def test_a_deleted_namespace_returns_and_an_intact_one_is_not_written(scene, tmp_path):
    fill_namespace(scene.plane, "shop")
    with scene.accident() as accident:
        backup = scene.plane.backup(tmp_path / "nightly.db")
        assert list_names(revert(scene, backup, "-n", "shop"), *WRITES, "keep") == set()
        scene.plane.delete_namespace("shop")
    compact(scene.plane)

    revert(scene, backup, "-n", "shop")

    accident.wait_until_undone(
        except_for=["CSIStorageCapacity shop/ssd", "Job shop/import", "Job shop/migrate", "Lease shop/shop-operator"]
    )
    assert list_names(revert(scene, backup, "-n", "shop"), *WRITES) == set()


def test_a_definition_that_is_chosen_by_its_kind_brings_its_resources(scene, tmp_path):
    plane, name = scene.plane, "gates.nightly.example"
    apply(plane, make.definition("nightly.example", "Gate"))
    plane.kubectl("wait", f"crd/{name}", "--for=condition=Established")
    apply(plane, make.manifest("nightly.example/v1", "Gate", "default/east"))
    backup = plane.backup(tmp_path / "nightly.db")
    plane.kubectl("delete", "crd", name)

    revert(scene, backup, "crd", name)

    assert "east" in plane.kubectl("get", name, "--namespace=default")


@pytest.mark.slow
def test_says_what_the_choice_does_not_cover(scene, tmp_path):
    plane = scene.plane
    plane.create_namespace("chart")
    apply(plane, make.config_map("chart/kept"), make.config_map("chart/lost"))
    backup = plane.backup(tmp_path / "nightly.db")
    plane.kubectl("delete", "configmap/lost", "--namespace=chart")
    apply(plane, make.secret("chart/sh.helm.release.v1.app.v2"))

    keys = [f"--exact-key=/registry/configmaps/chart/{name}" for name in ("kept", "lost")]
    assert list_names(revert(scene, backup, "--deleted", *keys), *WRITES) == {"configmaps/lost"}
    assert "--prefix /registry/ --dry-run" in run(scene, backup, "-n", "chart").stderr
    assert "has typo;" in run(scene, backup, "cm", "kept", "typo", "-n", "chart", "--delete-created").stderr
