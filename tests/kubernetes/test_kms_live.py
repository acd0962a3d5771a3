"""Tests with a real API server that encrypts Secrets through a KMS v2 plugin."""

from __future__ import annotations

import json
from collections.abc import Iterator
from pathlib import Path

import pytest

import dcos_etcd
from support.command_line import call_main
from support.etcd.gateway import connect
from support.kubernetes.control_plane import ControlPlane
from support.kubernetes.kms import Plugin, Seed, run_plugin
from support.kubernetes.values import json_value
from support.needs import needs

pytestmark = [needs("kubernetes"), pytest.mark.slow]


@pytest.fixture(scope="module")
def plugin() -> Iterator[Plugin]:
    with run_plugin() as started:
        yield started


@pytest.fixture(scope="module")
def plane(plugin: Plugin, tmp_path_factory: pytest.TempPathFactory) -> Iterator[ControlPlane]:
    own = ControlPlane(tmp_path_factory.mktemp("kms"))
    own.encryption_config.write_text(plugin.config().read_text())
    with own:
        yield own


def test_a_namespace_comes_back_with_its_secrets(plane: ControlPlane, plugin: Plugin, tmp_path: Path) -> None:
    path = "/api/v1/namespaces/shop/secrets"
    plane.create_namespace("shop")
    served = [plane.api.send("POST", path, {"metadata": {"name": one}, "stringData": {"a": one}}) for one in "abc"]
    backup, calls = plane.backup(tmp_path / "etcd.tar.zst"), len(plugin.calls)
    with dcos_etcd.open(backup) as snapshot:
        assert snapshot["/registry/secrets/shop/a"].value.startswith(b"k8s:enc:kms:v2:vault:")
        assert list(snapshot.kubernetes(plane.encryption_config).list("secrets", namespace="shop")) == served
    assert len(plugin.calls) == calls + 1

    plane.delete_namespace("shop")
    done = call_main("objects", backup, "-n", "shop", "--manifests", "--encryption-config", plane.encryption_config)
    plane.kubectl("create", "--filename=-", stdin=done.stdout)

    assert [one["data"] for one in plane.api.get(path)["items"]] == [one["data"] for one in served]


@pytest.mark.parametrize("is_key", [False, True])
def test_the_api_server_reads_the_values_of_the_other_tests(plane: ControlPlane, *, is_key: bool) -> None:
    key, value = "/registry/secrets/default/own", json_value("v1", "Secret", "own", "default", data={"a": "b25l"})

    connect(plane.etcd).put(key.encode(), Seed(is_key=is_key).encrypt(key, value))

    assert plane.api.get("/api/v1/namespaces/default/secrets/own")["data"] == json.loads(value)["data"]
