"""Tests that `log` names Kubernetes objects, and finds the start of a deletion."""

import shlex

import pytest

import dcos_etcd
from dcos_etcd import _core
from dcos_etcd.testing import make_snapshot
from support.command_line import call_main
from support.kubernetes.values import config_map, json_value, protobuf_value

pytestmark = pytest.mark.filterwarnings("ignore::dcos_etcd.SnapshotWarning")

NOW = "2026-01-01T00:00:00Z"


def test_names_objects_and_advises_manifests(stored):
    done = call_main("log", stored.repository, "--encryption-config", stored.encryption_config)

    assert "Deployment shop/web changed" in done.stdout
    assert "namespace shop-test deleted with 51 objects" in done.stdout
    assert "password" not in done.stdout
    command, _, consumer = done.stdout.splitlines()[-1].partition(" | ")
    assert consumer == "kubectl create -f -"
    assert f"-n shop-test --revision {stored.moments['secret'].revision} " in command
    manifests = call_main(*shlex.split(command)[1:])
    assert (manifests.returncode, "kind: Deployment" in manifests.stdout) == (0, True), manifests.stderr


def test_finds_a_start_before_the_span(stored):
    whole = dcos_etcd.log(stored.repository, deleted=True)
    [teardown] = (group for group in whole.groups if group.undo)

    for span in ({"since": teardown.ended_at}, {"revisions": teardown.last_revision}):
        assert dcos_etcd.log(stored.repository, deleted=True, **span).undo == whole.undo


def test_other_data_below_registry_is_put_back(tmp_path):
    make_snapshot(path := tmp_path / "a.db", {"/registry/pods/a/b": ["text", None]})

    assert dcos_etcd.log(path).undo.startswith("dcos-etcdctl put-back ")


@pytest.mark.parametrize("prefix", [None, "/registry/namespaces/"])
@pytest.mark.parametrize(
    ("between", "names"),
    [
        ({}, ["a", "b", "c"]),
        (config_map("new"), ["c", "new"]),
        ({"/other": ["a pause"] * 101}, ["c"]),
    ],
    ids=["at once", "after a new object", "after a pause"],
)
def test_a_namespace_comes_back_with_the_objects_deleted_just_before(between, names, prefix, tmp_path):
    def namespace(**metadata):
        return json_value("v1", "Namespace", "shop", metadata=metadata)

    key, objects = "/registry/namespaces/shop", config_map("a") | config_map("b") | config_map("c")
    changes = [
        (key, namespace()),
        *objects.items(),
        *((one, None) for one in list(objects)[:2]),
        *((one, value) for one, values in between.items() for value in (values if one == "/other" else [values])),
        (key, namespace(deletionTimestamp="2026-01-01T00:00:00Z")),
        (key, None),
    ]
    _core.make_snapshot(
        path := str(tmp_path / "a.db"), [(one.encode(), text and text.encode()) for one, text in changes]
    )

    found = dcos_etcd.log(path, deleted=True, prefix=prefix)

    printed = call_main(*shlex.split(found.undo.partition(" | ")[0])[1:], "-o", "name").stdout
    assert printed.split() == ["namespace/shop", *(f"configmap/{name}" for name in names)]
    assert found.groups[-1].note == (
        None if between else "it includes 2 objects deleted just before, unlike --revision 7"
    )


def log_of(tmp_path, *changes):
    encoded = [(key.encode(), value.encode() if isinstance(value, str) else value) for key, value in changes]
    _core.make_snapshot(path := str(tmp_path / "a.db"), encoded)
    return dcos_etcd.log(path, deleted=True)


@pytest.mark.parametrize(
    ("folder", "kind", "owner", "has_undo"),
    [
        ("persistentvolumeclaims", "PersistentVolumeClaim", ("apps/v1", "StatefulSet"), True),
        ("persistentvolumeclaims", "PersistentVolumeClaim", ("v1", "Pod"), False),
        ("pods", "Pod", ("apps/v1", "StatefulSet"), False),
        ("secrets", "Secret", ("apps/v1", "Deployment"), True),
    ],
)
def test_a_deletion_has_a_command_where_the_object_has_a_manifest(folder, kind, owner, has_undo, tmp_path):
    def value(**metadata):
        owners = [{"apiVersion": owner[0], "kind": owner[1], "name": "db", "controller": True}]
        return json_value("v1", kind, "db-0", "shop", metadata={"ownerReferences": owners, **metadata})

    key, namespace = (
        f"/registry/{folder}/shop/db-0",
        ("/registry/namespaces/shop", json_value("v1", "Namespace", "shop")),
    )
    found = log_of(tmp_path, namespace, (key, value()), (key, value(deletionTimestamp=NOW)), (key, None))

    with dcos_etcd.open(found.path, revision=3) as snapshot:
        left_out = snapshot.kubernetes().manifests(namespace="shop").left_out
    assert (bool(found.undo), not left_out) == (has_undo, has_undo)


def test_routes_of_openshift_are_deleted_with_their_namespace(tmp_path):
    namespace, route = "/kubernetes.io/namespaces/shop", "/openshift.io/routes/shop/web"

    found = log_of(
        tmp_path,
        (namespace, json_value("v1", "Namespace", "shop")),
        (route, json_value("route.openshift.io/v1", "Route", "web", "shop")),
        (namespace, json_value("v1", "Namespace", "shop", metadata={"deletionTimestamp": NOW})),
        (route, None),
        (namespace, None),
    )

    assert [group.summary for group in found.groups] == ["namespace shop deleted with 1 object"]


def test_a_root_with_a_dot_is_no_api_group(tmp_path):
    key = "/clusters/prod.example.com/secrets/shop/db"

    found = log_of(tmp_path, (key, protobuf_value("v1", "Secret", "db", "shop")), (key, None))

    assert " secrets db -n shop --revision 2 --etcd-prefix /clusters/prod.example.com --manifests" in found.undo
