"""Tests that `log` names Kubernetes objects, and finds the start of a deletion."""

import pytest

import dcos_etcd
from dcos_etcd import _core
from dcos_etcd.testing import make_snapshot
from support.command_line import call_main
from support.kubernetes.values import config_map, json_value, protobuf_value

pytestmark = pytest.mark.filterwarnings("ignore::dcos_etcd.SnapshotWarning")

NOW = "2026-01-01T00:00:00Z"


def test_names_objects_and_prints_a_revert_for_each_mistake(stored):
    done = call_main("log", stored.repository, "--encryption-config", stored.encryption_config)

    assert "Deployment shop/web changed" in done.stdout
    assert "namespace shop-test deleted with 51 objects" in done.stdout
    assert "password" not in done.stdout
    start, config = stored.moments["secret"].revision, f"--encryption-config {stored.encryption_config}"
    assert '"Deployment shop/web, Secret shop/db changed"' in done.stdout
    # The recording begins just before a policy and a quota are created.
    assert [line.strip() for line in done.stdout.splitlines() if line.startswith("  dcos-etcdctl")][1:] == [
        f"dcos-etcdctl revert {stored.repository} --revisions 477-{start} -n shop {config}",
        f"dcos-etcdctl revert {stored.repository} --revisions {start + 1}-651 --deleted -n shop-test {config}",
        f"dcos-etcdctl revert {stored.repository} --revisions 652 {config}",
    ]


def test_changes_of_a_status_are_no_mistake(stored):
    found = dcos_etcd.log(stored.repository, revisions=(478, stored.moments["image"].revision))

    assert any("Deployment shop/web changed" in group.summary for group in found.groups)
    assert found.mistakes == ()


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
    ("between", "spans"),
    [
        ({}, ["6-9"]),
        (config_map("new"), ["6-10"]),
        ({"/other": ["a pause"] * 101}, ["6-7", "109-110"]),
    ],
    ids=["at once", "after a new object", "after a pause"],
)
def test_a_namespace_comes_back_with_the_objects_deleted_just_before(between, spans, prefix, tmp_path):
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

    assert [one.revert for one in found.mistakes] == [
        f"dcos-etcdctl revert {path} --revisions {span} --deleted -n shop" for span in spans[-1 if prefix else 0 :]
    ]
    assert found.undo == f"{found.mistakes[-1].revert} --yes"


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

    assert " --revisions 3 --deleted -n shop --etcd-prefix /clusters/prod.example.com --yes" in found.undo


def test_many_kinds_and_namespaces_are_one_mistake_whatever_the_limit(tmp_path):
    objects = {
        f"/registry/{kind.lower()}s/team{number}/web": json_value("v1", kind, "web", f"team{number}")
        for number in range(30)
        for kind in ("ConfigMap", "Secret")
    }

    found = log_of(tmp_path, *objects.items(), *((key, None) for key in objects))

    assert [(one.summary, one.deleted, one.revert.split()[3:]) for one in found.mistakes] == [
        ("30 ConfigMaps, 30 Secrets deleted in 30 namespaces", 60, ["--revisions", "62-121", "--deleted"])
    ]


def test_mistakes_above_the_limit_are_counted(tmp_path):
    pause, objects = [("/other", "x")] * 101, config_map("a") | config_map("b") | config_map("c")
    path = log_of(tmp_path, *objects.items(), *(one for key in objects for one in [*pause, (key, None)])).path

    found = dcos_etcd.log(path, deleted=True, limit=1)

    assert (len(found.mistakes), found.hidden_mistakes) == (1, 2)
    assert "commands of 2 more mistakes" in str(found)


@pytest.mark.parametrize(("manager", "is_mistake"), [("endpointslice-controller.k8s.io", False), ("staff", True)])
def test_a_slice_is_judged_by_its_last_value(tmp_path, manager, is_mistake):
    key, labels = "/registry/endpointslices/shop/db", {"endpointslice.kubernetes.io/managed-by": manager}
    value = json_value("discovery.k8s.io/v1", "EndpointSlice", "db", "shop", metadata={"labels": labels})

    assert bool(log_of(tmp_path, (key, value), (key, None)).mistakes) == is_mistake


def test_a_claim_that_is_being_deleted_is_urgent(tmp_path):
    key = "/registry/persistentvolumeclaims/shop/orders"
    values = (
        json_value("v1", "PersistentVolumeClaim", "orders", "shop", metadata=more)
        for more in ({}, {"deletionTimestamp": NOW})
    )

    [mistake] = log_of(tmp_path, *((key, value) for value in values)).mistakes

    assert mistake.summary == "still being deleted: PersistentVolumeClaim shop/orders"
    assert mistake.note.startswith("URGENT")
