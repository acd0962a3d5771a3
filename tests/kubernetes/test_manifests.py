"""Tests `objects --manifests` without a control plane. `test_manifests_live.py` gives its output to a real one."""

from __future__ import annotations

import base64
import json
import shlex

import pytest
import yaml

import dcos_etcd
from dcos_etcd.exceptions import IncompleteManifestsError
from dcos_etcd.kubernetes import KubernetesWarning
from dcos_etcd.testing import make_snapshot
from support.command_line import call_main
from support.kubernetes.values import config_map, definition, json_value, protobuf_field, protobuf_value
from support.needs import needs

SHOP = {"/registry/namespaces/shop": json_value("v1", "Namespace", "shop")}


def export(stored, *arguments):
    config = f"--encryption-config={stored.encryption_config}"
    return call_main("objects", stored.repository, *arguments, "--manifests", config)


def export_keys(tmp_path, keys, *arguments):
    make_snapshot(path := tmp_path / "etcd.db", keys)
    return call_main("objects", path, "-n", "shop", "--manifests", *arguments)


def test_stored_objects_equal_those_of_kubectl(stored) -> None:
    with dcos_etcd.open(stored.repository, revision=stored.moments["secret"].revision) as snapshot:
        objects = snapshot.kubernetes(stored.encryption_config).list()

    assert len(objects) > 300
    assert {one["metadata"]["uid"]: one for one in objects} == {one["metadata"]["uid"]: one for one in stored.objects}


def test_namespace_is_printed_in_order_with_advice(stored) -> None:
    done = export(stored, "-n", "shop-test", "--at", stored.moments["secret"].time)
    objects = {(one["kind"], one["metadata"]["name"]): one for one in yaml.safe_load_all(done.stdout)}
    kinds = list(dict.fromkeys(kind for kind, _ in objects))

    assert done.returncode == 0, done.stderr
    assert kinds[:6] == ["Namespace", "ServiceAccount", "LimitRange", "Secret", "ConfigMap", "PersistentVolumeClaim"]
    assert kinds[-2:] == ["Cache", "ResourceQuota"]
    assert not {"Event", "ReplicaSet", "ControllerRevision", "EndpointSlice", "CustomResourceDefinition"} & set(kinds)
    kept = {key for key in objects if key[0] in {"Pod", "Job", "Endpoints", "ServiceAccount"}}
    assert kept == {("Pod", "shell"), ("Job", "import"), ("Endpoints", "payments"), ("ServiceAccount", "web")}
    assert not any("status" in one or {"uid", "ownerReferences"} & set(one["metadata"]) for one in objects.values())
    assert "data" not in objects["Secret", "web-token"]
    assert objects["Service", "web"]["spec"] == stored.find("Service", "web", "shop-test")["spec"]
    for text in (
        "finished, and would run again",
        "kubectl patch persistentvolume/shop-test-db --type=merge",
        "shop-test-uploads of the PVC uploads had the policy Delete",
        "configmaps/sessions-config (Cache sessions)",
        "clusterrolebindings.rbac.authorization.k8s.io/shop-test-web",
        "must exist: caches.shop.example",
    ):
        assert text in done.stderr


def test_named_object_is_never_left_out(stored) -> None:
    assert export(stored, "jobs", "-n", "shop", "-o", "name").stdout == "job.batch/import\n"
    assert export(stored, "job", "migrate", "-n", "shop", "-o", "name").stdout == "job.batch/migrate\n"


def test_errors_lead_to_the_revision_before_the_deletion(stored) -> None:
    with dcos_etcd.open(stored.repository, at="now") as snapshot:
        began = snapshot.history("/registry/namespaces/shop-test")[1].mod_revision
        half = snapshot.at_revision(began + 1).kubernetes(stored.encryption_config)
        with pytest.raises(IncompleteManifestsError) as raised:
            half.manifests(namespace="shop-test")
        with pytest.warns(KubernetesWarning, match="already being deleted"):
            assert half.manifests(namespace="shop-test", allow_incomplete=True)[0]["kind"] == "Namespace"

    assert raised.value.revision == began - 1
    for moment in (f"--revision={began}", "--at=now"):
        done = export(stored, "-n", "shop-test", moment)
        assert (done.returncode, done.stdout) == (1, "")
        assert f"--revision {began - 1}\n" in done.stderr


@pytest.mark.parametrize(
    ("arguments", "text"),
    [(["-n", "gone"], "namespace gone deleted"), (["cm", "old", "-n", "shop"], "ConfigMap shop/old deleted")],
)
def test_hint_for_a_missing_object_can_be_pasted(arguments, text, tmp_path) -> None:
    # Without the first versions, the error can't name the revision itself.
    gone = json_value("v1", "Namespace", "gone", metadata={"deletionTimestamp": "2026-01-01T00:00:00Z"})
    old = {key: [value, None] for key, value in config_map("old").items()}
    make_snapshot(path := tmp_path / "it's {PATH}.db", {**SHOP, "/registry/namespaces/gone": [gone, None], **old})

    done = call_main("objects", path, *arguments, "--manifests")

    assert (done.returncode, done.stdout) == (1, "")
    assert text in call_main(*shlex.split(done.stderr.rpartition("dcos-etcdctl ")[2])).stdout


@pytest.mark.parametrize("status", ["uninstalling", "deployed"])
def test_an_uninstalled_helm_release_gets_a_rollback(status, tmp_path) -> None:
    labels = {"name": "web", "status": status, "version": "3"}
    secret = json_value("v1", "Secret", "release", "shop", type="helm.sh/release.v1", metadata={"labels": labels})

    done = export_keys(tmp_path, {**SHOP, "/registry/secrets/shop/release": secret})

    assert ("run: helm rollback --namespace=shop -- web 3\n" in done.stderr) == (status == "uninstalling")


def test_objects_of_a_server_side_apply_get_advice(tmp_path) -> None:
    def managed(name, **entry):
        return config_map(name, metadata={"managedFields": [{"manager": "helm", **entry}]})

    keys = managed("a", operation="Apply") | managed("b", operation="Update")
    done = export_keys(tmp_path, SHOP | keys | managed("c", operation="Apply", subresource="status"))

    assert "--force-conflicts, also in helm upgrade and helm rollback: configmaps/a." in done.stderr
    assert "managedFields" not in done.stdout


def test_secret_without_key_fails_before_any_output(stored) -> None:
    arguments = ["objects", stored.repository, "-n", "shop", "--manifests"]
    refused, allowed = call_main(*arguments), call_main(*arguments, "--allow-incomplete")

    assert (refused.returncode, refused.stdout) == (1, "")
    assert "--encryption-config" in refused.stderr
    assert allowed.returncode == 0
    assert "kind: Secret\n" not in allowed.stdout
    assert "not decrypted" in allowed.stderr


def test_unknown_field_fails_before_any_output(tmp_path) -> None:
    value = protobuf_value("v1", "ConfigMap", "new", "shop", protobuf_field(99, "x"))
    done = export_keys(tmp_path, {**SHOP, "/registry/configmaps/shop/new": value})

    assert (done.returncode, done.stdout) == (1, "")
    assert "field 99" in done.stderr


def test_crd_comes_first_if_it_was_deleted_later(tmp_path) -> None:
    [(key, crd)] = definition("shop.example", "Cart").items()
    cart = json_value("shop.example/v1", "Cart", "one", "shop", status={"items": 2})
    last = make_snapshot(
        path := tmp_path / "etcd.db", {**SHOP, "/registry/shop.example/carts/shop/one": cart, key: [crd, None]}
    )
    done = call_main("objects", path, "-n", "shop", "--manifests", f"--revision={last - 1}", "-o", "json")
    objects = json.loads(done.stdout)["items"]

    assert [one["kind"] for one in objects] == ["CustomResourceDefinition", "Namespace", "Cart"]
    assert objects[2]["status"] == {"items": 2}  # it is no subresource


def test_claim_of_a_stateful_set_and_settings_of_the_default_account_are_kept(tmp_path) -> None:
    owners = {"ownerReferences": [{"apiVersion": "apps/v1", "kind": "StatefulSet", "name": "db", "controller": True}]}
    claim = json_value("v1", "PersistentVolumeClaim", "data", "shop", metadata=owners)
    account = json_value("v1", "ServiceAccount", "default", "shop", imagePullSecrets=[{"name": "pull"}])
    keys = {"/registry/persistentvolumeclaims/shop/data": claim, "/registry/serviceaccounts/shop/default": account}
    done = export_keys(tmp_path, {**SHOP, **keys, **config_map("kube-root-ca.crt")}, "-o", "name")

    assert done.stdout == "namespace/shop\npersistentvolumeclaim/data\n"
    assert """--namespace=shop --type=merge --patch '{"imagePullSecrets":[{"name":"pull"}]}'""" in done.stderr


@needs("programs")
def test_a_notebook_saves_no_value_of_a_secret(stored) -> None:
    password = base64.b64encode(b"second-password").decode()
    with dcos_etcd.open(stored.repository, at="now") as snapshot:
        cluster = snapshot.kubernetes(stored.encryption_config)
        results = [cluster.manifests(namespace="shop"), cluster.list("secrets", namespace="shop")]

    for result in results:
        outputs, _ = pytest.importorskip("IPython.core.formatters").DisplayFormatter().format(result)
        assert password in json.dumps(result)
        assert outputs.keys() == {"text/plain", "text/html"}
        assert all("web-token" in text and password not in text for text in (*outputs.values(), str(result)))


def test_stored_text_in_advice_is_one_word_of_the_shell(tmp_path) -> None:
    claim = json_value("v1", "PersistentVolumeClaim", "data", "shop", spec={"volumeName": "a; b"})
    keys = {
        "/$(id)/namespaces/shop": protobuf_value("v1", "Namespace", "shop"),
        "/$(id)/persistentvolumeclaims/shop/data": claim,
    }

    assert "kubectl patch 'persistentvolume/a; b' " in export_keys(tmp_path, keys).stderr
    missing = call_main("objects", tmp_path / "etcd.db", "-n", "other", "--manifests")
    assert missing.stderr.endswith("--prefix '/$(id)/namespaces/other'\n")
