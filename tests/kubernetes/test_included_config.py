"""Tests that each reader uses the encryption configuration that a backup includes."""

import json

import pytest

import dcos_etcd
from dcos_etcd.testing import Cluster
from support.command_line import call_main
from support.kubernetes.values import json_value
from support.needs import needs
from support.stores.age import KEYS
lazy from support.kubernetes.sealed import KEY, NEW, OLD, seal, write_config

pytestmark = needs("programs")


@pytest.fixture(scope="module")
def repository(tmp_path_factory):
    """The first backup has a Secret and its key. The second one has another Secret, and only the key of that one."""
    directory = tmp_path_factory.mktemp("included")
    repository = dcos_etcd.Repository(directory / "backups", identity=KEYS[0].write(directory / "key"))
    with Cluster(1) as cluster:
        cluster.put("/registry/namespaces/shop", json_value("v1", "Namespace", "shop"))
        for name, secret in (("old", OLD), ("new", NEW)):
            plain = json_value("v1", "Secret", "db", "shop", data={name: "cHJlY2lvdXM="}).encode()
            cluster.put(KEY, seal(name, secret, plain))
            config = write_config(directory / "encryption.yaml", **{name: secret})
            repository.backup(recipients=KEYS[0].public, include=config, **cluster.access)
    config.unlink()
    return repository


def run(repository, command, *arguments):
    done = call_main(command, repository.path, *arguments, "--identity", f"{repository.path}../key")
    assert "--encryption-config" not in done.stdout + done.stderr
    return done.stdout


def test_objects_are_read_with_the_keys_of_their_backup(repository):
    for backup, name in zip(repository.list().backups, ("old", "new"), strict=True):
        with repository.open(at=backup.name) as snapshot:
            assert list(snapshot.kubernetes().get("secret", "db")["data"]) == [name]
    assert "new: cHJlY2lvdXM=" in run(repository, "objects", "secret/db", "-n", "shop", "-o", "yaml")


@pytest.mark.parametrize("arguments", [("get", "/registry/secrets/shop/db"), ("get", "--prefix", "/registry/secrets/")])
def test_get_decodes_a_secret_and_shows_it_only_on_request(repository, arguments):
    hidden, shown = run(repository, *arguments), run(repository, *arguments, "--show-secrets")

    assert ("kind: Secret" in hidden, "cHJlY2lvdXM=" in hidden, "cHJlY2lvdXM=" in shown) == (True, False, True)


def test_diff_reads_the_keys_of_both_sides(repository):
    printed = run(repository, "diff", repository.list().backups[0].path, "--values")

    assert ("data.old" in printed, "data.new" in printed, "cHJlY2lvdXM=" in printed) == (True, True, False)


def test_log_judges_an_encrypted_change(repository):
    assert "secret" in run(repository, "log", "--revisions=4-").lower()


def test_a_given_configuration_beats_the_included_one(repository, tmp_path):
    with repository.open() as snapshot, pytest.raises(dcos_etcd.ObjectDecodeError, match="has another secret"):
        snapshot.kubernetes(write_config(tmp_path / "other.yaml", new=OLD)).get("secret", "db")


def test_no_message_quotes_an_included_file(tmp_path):
    provider = {"kms": {"apiVersion": "v2", "name": "vault", "endpoint": f"unix://{tmp_path}/hunter2.sock"}}
    config = {"kind": "EncryptionConfiguration", "resources": [{"resources": ["secrets"], "providers": [provider]}]}
    (tmp_path / "config").write_text(json.dumps(config))
    with Cluster(1) as cluster:
        cluster.put("/registry/namespaces/shop", json_value("v1", "Namespace", "shop"))
        cluster.put(KEY, b"k8s:enc:kms:v2:vault:\x0a\x20" + bytes(32) + b"\x12\x01k\x1a\x01d")
        options = {"recipients": KEYS[0].public, "include": tmp_path / "config", **cluster.access}
        report = dcos_etcd.backup(tmp_path / "etcd.tar.zst.age", **options)

    with dcos_etcd.open(report, identity=KEYS[0].write(tmp_path / "key")) as snapshot:
        with pytest.raises(dcos_etcd.ObjectDecodeError, match="its plugin is needed") as raised:
            snapshot.kubernetes().get("secret", "db")
        assert "hunter2" not in str(raised.value)
