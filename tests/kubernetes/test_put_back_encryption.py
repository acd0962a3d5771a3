"""Tests that `put-back` writes no value that the API server of Kubernetes can't decrypt."""

from __future__ import annotations

import re
from pathlib import Path
from typing import Any

import pytest

from dcos_etcd import InvalidArgumentError
from dcos_etcd.testing import Cluster, ClusterFactory
from support.etcd.flags import QUICK_START
from support.kubernetes.put_back_scene import Scene, read_values, refused, warnings_of
from support.kubernetes.stored_cluster import StoredCluster

SECRETS = "/registry/secrets/"
SECRET = "/registry/secrets/shop/db"
IDENTITY: dict[str, Any] = {"identity": {}}


@pytest.fixture
def etcd_state_snapshot(stored: StoredCluster) -> dict[str, bytes]:
    return read_values(stored)


@pytest.fixture
def scene(etcd_state: Cluster, stored: StoredCluster, tmp_path: Path) -> Scene:
    return Scene(etcd_state, stored, tmp_path)


def rotate(scene: Scene, prefix: str, *, keep: str = "") -> None:
    """Gives the live values the name of another key."""
    for key, value in scene.values.items():
        if key.startswith(prefix) and key != keep and scene.read(key):
            scene.put(key, value.replace(b":v1:key1:", b":v1:key2:"))


@pytest.mark.parametrize(("folder", "name"), [(SECRETS, "shop/db"), ("/registry/shop.example/licenses/", "shop-test")])
def test_a_retired_key_is_refused(scene: Scene, folder: str, name: str) -> None:
    scene.delete(key := folder + name)
    assert "its deletionTimestamp and its owners were not checked" in warnings_of(scene.plan(key))

    rotate(scene, folder)
    [refusal] = scene.plan(key).refusals
    assert (refusal.code, refusal.keys) == ("encryption", (key.encode(),))
    assert 'key "key1", which no live value uses' in refusal.message

    assert re.search(rf"dcos-etcdctl revert \S+ --object [\w.]+/{name} --encryption-config ", refusal.message)


def test_a_rotation_that_is_half_finished_is_a_warning(scene: Scene) -> None:
    scene.delete(SECRET)
    rotate(scene, SECRETS, keep="/registry/secrets/shop/web-token")

    assert 'needs the aescbc key "key1", which the cluster no longer writes with' in warnings_of(scene.plan(SECRET))


def test_without_live_values_only_the_configuration_is_a_proof(scene: Scene) -> None:
    scene.delete(SECRETS)
    own = scene.provider("secrets")
    other_secret = {"aescbc": {"keys": [{"name": "key1", "secret": "A" * 43 + "="}]}}

    assert "has no live value" in warnings_of(scene.plan(SECRET))
    for rules in ([("secrets", [other_secret, own])], [("*.", [own])], [("*.*", [own])]):
        assert warnings_of(scene.plan(SECRET, encryption_config=scene.config(*rules))) == ""
    for rules in (
        [("secrets", [other_secret, IDENTITY])],
        [("configmaps", [own])],
        [("*.apps", [own])],
        [("secrets", [IDENTITY]), ("*.*", [own])],
    ):
        assert refused(scene.plan(SECRET, encryption_config=scene.config(*rules))) == {"encryption": [SECRET]}


def test_secrets_come_back_after_all_were_deleted_unless_the_cluster_is_another_one(scene: Scene) -> None:
    scene.delete(SECRETS)
    assert scene.run(scene.stored.backup, "--prefix", SECRETS, "--yes").returncode == 0
    assert scene.read(SECRET) == scene.values[SECRET]

    scene.delete(SECRETS)
    scene.put("/registry/namespaces/kube-system", scene.edit("Namespace", "kube-system", None, metadata={"uid": "2"}))
    assert "it comes from another cluster" in scene.plan(SECRET).refusals[0].message


def test_a_copy_into_an_etcd_without_a_cluster_gets_only_warnings(scene: Scene) -> None:
    scene.delete("/registry/")

    for prefix in (SECRETS, "/registry/configmaps/", ""):
        copied = scene.run(scene.stored.backup, "--prefix", prefix, "--yes")
        assert copied.returncode == 0, copied.stderr
        assert not prefix or "warning: this etcd has no Kubernetes cluster" in copied.stderr
    left_out = {key.split("/")[2] for key, value in scene.values.items() if scene.read(key) != value}
    assert "events" in left_out <= {"events", "masterleases"}  # their leases are not in this etcd
    assert scene.run(scene.stored.backup, "--prefix", "", "--yes", "--force").returncode == 0
    assert {key: scene.read(key) for key in scene.values} == scene.values

    scene.delete("/registry/namespaces/", SECRET)
    assert refused(scene.plan(SECRET)) == {"no-namespace": [SECRET]}


@pytest.mark.parametrize(
    ("provider", "content"), [(b"aescbc", b"1:" * 8 + bytes(32)), (b"kms", b"\x00\x03a:bdata")], ids=["aescbc", "kms"]
)
def test_the_name_of_a_key_can_have_a_colon(scene: Scene, provider: bytes, content: bytes) -> None:
    scene.delete(SECRETS)
    scene.put("/registry/secrets/shop/other", b"k8s:enc:%s:v1:a:c:%s" % (provider, content))

    [refusal] = scene.plan(SECRET, old={SECRET: b"k8s:enc:%s:v1:a:b:%s" % (provider, content)}).refusals

    assert 'key "a:b", which no live value uses' in refusal.message


def test_the_configuration_shows_that_an_encrypted_object_is_being_deleted(scene: Scene) -> None:
    value = scene.encrypt(scene.edit("Secret", "db", metadata={"deletionTimestamp": "2026-01-02T03:04:05Z"}))

    plan = scene.plan(SECRET, old={SECRET: value}, encryption_config=scene.stored.encryption_config)

    assert refused(plan) == {"being-deleted": [SECRET]}


def test_the_old_configuration_is_no_proof(scene: Scene) -> None:
    scene.delete(SECRET)
    rotate(scene, SECRETS)

    [refusal] = scene.plan(SECRET, encryption_config=scene.stored.encryption_config).refusals

    assert f"`encryption_config` does not fit the live value {SECRETS}" in refusal.message


def test_a_broken_configuration_is_an_error(scene: Scene, tmp_path: Path) -> None:
    (tmp_path / "broken.yaml").write_text("kind: Pod")

    with pytest.raises(InvalidArgumentError, match="no EncryptionConfiguration"):
        scene.plan(SECRET, encryption_config=tmp_path / "broken.yaml")
    with pytest.raises(FileNotFoundError):
        scene.plan(SECRET, encryption_config=tmp_path / "missing.yaml")


def test_the_name_of_a_key_proves_little_once_all_values_are_rewritten(
    etcd_cluster: ClusterFactory, stored: StoredCluster, tmp_path: Path
) -> None:
    etcd = etcd_cluster(1, extra_args=QUICK_START)
    etcd.restore(stored.backup)
    with etcd:
        scene = Scene(etcd, stored, tmp_path)
        scene.delete(SECRET)
        assert "another secret" not in warnings_of(scene.plan(SECRET))

        for key in scene.values:
            if key.startswith(SECRETS) and key != SECRET:
                scene.put(key, b"k8s:enc:aescbc:v1:key1:" + bytes(64))
        assert "this name could have another secret now" in warnings_of(scene.plan(SECRET))

        other = scene.edit("Namespace", "kube-system", None, metadata={"uid": "2"})
        scene.put("/registry/namespaces/kube-system", other)
        assert "it comes from another cluster" in scene.plan(SECRET).refusals[0].message


def test_a_plain_value_needs_the_provider_identity(scene: Scene) -> None:
    plain, own = {SECRET: scene.edit("Secret", "db")}, scene.provider("secrets")

    assert "the provider identity may be gone" in scene.plan(SECRET, old=plain).refusals[0].message
    without = scene.plan(SECRET, old=plain, encryption_config=scene.config(("secrets", [own])))
    assert "can't read it without identity" in without.refusals[0].message
    proven = scene.plan(SECRET, old=plain, encryption_config=scene.stored.encryption_config)
    assert "it needs the provider identity" in warnings_of(proven)
    scene.delete(SECRETS)
    assert "the cluster has no Secret" in warnings_of(scene.plan(SECRET, old=plain))


def kms_value(key_id: bytes, data: bytes = b"data", name: bytes = b"vault") -> bytes:
    return b"k8s:enc:kms:v2:%s:\x0a%c%s\x12%c%s" % (name, len(data), data, len(key_id), key_id)


def test_a_kms_is_judged_by_its_key_ids(scene: Scene) -> None:
    scene.delete(SECRETS)
    scene.put("/registry/secrets/shop/other", kms_value(b"2"))
    config = scene.config(("secrets", [{"kms": {"apiVersion": "v2", "name": "vault"}}]))

    for options in ({}, {"encryption_config": config}):
        assert not scene.plan(SECRET, old={SECRET: kms_value(b"2", b"old")}, **options).refusals
        [refusal] = scene.plan(SECRET, old={SECRET: kms_value(b"1")}, **options).refusals
        assert 'the key id "1" of the KMS provider "vault", which no live value uses' in refusal.message
        assert scene.plan(SECRET, old={SECRET: kms_value(b"2", name=b"hsm")}, **options).refusals
