"""Tests of objects whose stored version is no longer served. `test_versions_live.py` asks an API server."""

from __future__ import annotations

import json

import pytest
import yaml

import dcos_etcd
from dcos_etcd import _core
from dcos_etcd.kubernetes import KubernetesWarning
from dcos_etcd.testing import make_snapshot
from support.command_line import call_main
from support.kubernetes.old_versions import OLD_OBJECTS
from support.kubernetes.served import serve_file
from support.kubernetes.values import definition, json_value, protobuf_field, protobuf_value


@pytest.mark.parametrize("old", OLD_OBJECTS, ids=lambda old: old.key)
def test_converts_to_v1(old):
    expected = json.loads(old.served)
    expected["metadata"]["resourceVersion"] = "7"

    found = _core.KubernetesDecoder(None).decode(old.key.encode(), old.stored.encode(), 7)

    assert (found.to_dict(), found.unknown, found.version_warning) == (expected, [], None)


@pytest.mark.parametrize(("spec", "matches"), [(b"", None), (protobuf_field(2, b""), "Exists")])
def test_an_empty_selector_in_protobuf_is_no_missing_one(spec, matches):
    value = protobuf_value("policy/v1beta1", "PodDisruptionBudget", "db", "shop", protobuf_field(2, spec))

    selector = _core.KubernetesDecoder(None).decode(b"", value, 7).to_dict()["spec"].get("selector")

    assert (selector and selector["matchExpressions"][0]["operator"]) == matches


def test_serves_them_as_v1(tmp_path):
    make_snapshot(path := tmp_path / "etcd.db", {old.key: old.stored for old in OLD_OBJECTS})

    with serve_file(path) as client:
        assert {client.get(old.path).status for old in OLD_OBJECTS} == {200}


@pytest.mark.parametrize(
    ("kind", "served", "expected"),
    [
        ("PodDisruptionBudget", ["v1beta1.policy"], "policy/v1beta1"),
        ("PodDisruptionBudget", ["v1beta1.policy", "v1.policy"], "policy/v1"),
        ("PodDisruptionBudget", ["v1.policy"], "policy/v1"),
        ("ResourceClaim", ["v1beta1.resource.k8s.io", "v1beta2.resource.k8s.io"], "resource.k8s.io/v1beta1"),
        ("Ingress", ["v1beta1.networking.k8s.io", "v1.networking.k8s.io"], "networking.k8s.io/v1beta1"),
        ("Ingress", ["v1beta1.networking.k8s.io", "v1.certificates.k8s.io"], "networking.k8s.io/v1"),
    ],
)
def test_an_old_cluster_gets_the_version_that_it_serves(kind, served, expected, tmp_path):
    old = next(one for one in OLD_OBJECTS if json.loads(one.stored)["kind"] == kind)
    services = {
        f"/registry/apiregistration.k8s.io/apiservices/{name}": json_value(
            "apiregistration.k8s.io/v1", "APIService", name
        )
        for name in served
    }
    make_snapshot(path := tmp_path / "etcd.db", services | {old.key: old.stored})

    for flags in (["-o", "yaml"], ["--manifests"]):
        done = call_main("objects", path, kind, old.key.rpartition("/")[2], "-n", "default", *flags)
        assert yaml.safe_load(done.stdout)["apiVersion"] == expected, done.stderr
    assert call_main("objects", path, kind, "-A", "-o", "wide").returncode == 0


def test_warns_once_about_a_version_that_stays(tmp_path):
    folder, path = "/registry/podsecuritypolicy/", tmp_path / "etcd.db"
    make_snapshot(path, {folder + name: protobuf_value("policy/v1beta1", "PodSecurityPolicy", name) for name in "ab"})
    warning = "PodSecurityPolicy is stored as policy/v1beta1, which is not converted"

    for command, words in (
        ("objects", "psp"),
        ("objects", "psp -o yaml"),
        ("objects", "psp --manifests"),
        ("objects", "psp a --history"),
        ("get", f"{folder} --prefix"),
    ):
        done = call_main(command, path, *words.split())
        assert (done.returncode, done.stderr.count(warning)) == (0, 1), (words, done.stderr)
    with dcos_etcd.open(path) as snapshot, pytest.warns(KubernetesWarning, match=warning) as caught:
        assert len(snapshot.kubernetes().list("psp")) == 2
    assert len(caught) == 1


def test_custom_beta_versions_and_old_stable_ones_get_no_warning(tmp_path):
    keys = definition("gateway.networking.k8s.io", "Gateway") | {
        "/registry/gateway.networking.k8s.io/gateways/shop/a": json_value(
            "gateway.networking.k8s.io/v1beta1", "Gateway", "a", "shop"
        ),
        "/registry/horizontalpodautoscalers/shop/a": json_value(
            "autoscaling/v1", "HorizontalPodAutoscaler", "a", "shop"
        ),
    }
    make_snapshot(path := tmp_path / "etcd.db", keys)

    done = call_main("objects", path, "gateways,hpa", "-o", "json")

    assert (len(json.loads(done.stdout)["items"]), done.stderr) == (2, "")
