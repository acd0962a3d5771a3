"""Tests that `log` names Kubernetes objects, and finds the start of a deletion."""

import shlex

import pytest

import dcos_etcd
from dcos_etcd import _core
from dcos_etcd.testing import make_snapshot
from support.command_line import call_main
from support.kubernetes.values import config_map, json_value

pytestmark = pytest.mark.filterwarnings("ignore::dcos_etcd.SnapshotWarning")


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
