"""Tests that values of KMS v2 are read through their plugin. `test_kms_live.py` has those of a real API server."""

from __future__ import annotations

import json
import socket
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

import dcos_etcd
from dcos_etcd import ObjectDecodeError, _core
from dcos_etcd.testing import make_snapshot
from support.command_line import call_main
from support.kubernetes.kms import Seed, run_plugin
from support.kubernetes.kms_plugin import encode, wrap
from support.kubernetes.put_back_scene import Scene, read_values, refused, warnings_of
from support.kubernetes.served import serve_file
from support.kubernetes.values import json_value
from support.waiting import TIMEOUT, wait_until

KEY = "/registry/secrets/shop/db"
NAMESPACE = {"/registry/namespaces/shop": json_value("v1", "Namespace", "shop")}


@pytest.fixture
def plugin():
    with run_plugin() as started:
        yield started


def secret(seed, name="db", content="b25l"):
    value = json_value("v1", "Secret", name, "shop", data={"password": content})
    return seed.encrypt(f"/registry/secrets/shop/{name}", value)


def snapshot_of(directory, seeds):
    """Writes a snapshot with one Secret for each item of `seeds`."""
    keys = {f"/registry/secrets/shop/s{number}": secret(seed, f"s{number}") for number, seed in enumerate(seeds)}
    make_snapshot(path := directory / "etcd.db", NAMESPACE | keys)
    return path


def failure(config, value, key=KEY):
    with pytest.raises(ObjectDecodeError) as raised:
        _core.KubernetesDecoder(config).decode(key.encode(), value, 7)
    return raised.value.reason, str(raised.value)


@pytest.mark.parametrize("flags", ["secrets -o json", "-n shop --manifests -o json"])
def test_asks_once_for_each_seed(plugin, tmp_path, flags):
    path = snapshot_of(tmp_path, [Seed(), Seed("key-2"), Seed(is_key=True)] * 50)

    done = call_main("objects", path, *flags.split(), "--encryption-config", plugin.config())

    assert done.returncode == 0, done.stderr
    secrets = [one for one in json.loads(done.stdout)["items"] if one["kind"] == "Secret"]
    assert [one["data"] for one in secrets] == [{"password": "b25l"}] * 150
    assert sorted(plugin.calls) == ["key-1", "key-1", "key-2"]


def test_the_other_commands_read_through_the_plugin(plugin, tmp_path):
    seed, path, config = Seed(), tmp_path / "etcd.db", plugin.config()
    make_snapshot(path, NAMESPACE | {KEY: [secret(seed), secret(seed, content="dHdv")]})
    flags = ("--encryption-config", config, "--show-secrets")

    assert "password: dHdv" in call_main("get", path, KEY, *flags).stdout
    assert "b25l -> dHdv" in call_main("objects", path, "secret", "db", "--history", *flags).stdout
    with dcos_etcd.open(path) as snapshot:
        before = str(snapshot[KEY].create_revision)
    assert "b25l -> dHdv" in call_main("diff", path, path, "--revision-a", before, "--values", *flags).stdout
    with serve_file(path, config) as client:
        assert client.get("/api/v1/namespaces/shop/secrets/db").json["data"] == {"password": "dHdv"}


@pytest.mark.filterwarnings("ignore::dcos_etcd.SnapshotWarning")
def test_log_sees_that_an_encrypted_claim_comes_back_with_its_pod(plugin, tmp_path):
    owner = {"apiVersion": "v1", "kind": "Pod", "name": "web", "controller": True}
    metadata = {"ownerReferences": [owner], "deletionTimestamp": "2026-01-01T00:00:00Z"}
    key = "/registry/persistentvolumeclaims/shop/web-tmp"
    value = Seed().encrypt(key, json_value("v1", "PersistentVolumeClaim", "web-tmp", "shop", metadata=metadata))
    make_snapshot(path := tmp_path / "etcd.db", NAMESPACE | {key: [value, value, None]})

    assert dcos_etcd.log(path).undo
    assert not dcos_etcd.log(path, encryption_config=plugin.config()).undo


def test_python_threads_run_during_a_call_and_share_its_answer(plugin):
    decoder, value = _core.KubernetesDecoder(plugin.config()), secret(Seed())

    with ThreadPoolExecutor(4) as pool, plugin.held():
        results = [pool.submit(decoder.decode, KEY.encode(), value, 7) for _ in range(4)]
        wait_until(lambda: plugin.calls)

    assert [one.result().name for one in results] == ["db"] * 4
    assert plugin.calls == ["key-1"]


def test_reads_through_an_abstract_socket(plugin):
    plugin.kill()
    plugin.socket = f"@{plugin.directory.name}"
    plugin.start()

    assert _core.KubernetesDecoder(plugin.config()).decode(KEY.encode(), secret(Seed()), 7).name == "db"


def test_names_the_socket_of_a_dead_or_missing_plugin(plugin, tmp_path):
    arguments = ("objects", snapshot_of(tmp_path, [Seed()]), "-n", "shop", "--manifests")
    plugin.kill()
    dead = call_main(*arguments, "--encryption-config", plugin.config())
    Path(plugin.socket).unlink()
    missing = call_main(*arguments, "--encryption-config", plugin.config())

    for done, cause in ((dead, "Connection refused"), (missing, "No such file")):
        assert (done.returncode, done.stdout) == (1, "")
        assert f'plugin at "{plugin.socket}" can\'t be used: {cause}' in done.stderr
        assert "run this on a machine where the plugin works" in done.stderr


def test_waits_only_once_for_a_silent_plugin(plugin, tmp_path):
    path = snapshot_of(tmp_path, [Seed() for _ in range(20)])
    plugin.socket += "2"
    with socket.socket(socket.AF_UNIX) as silent:
        silent.bind(plugin.socket)
        silent.listen(100)

        done = call_main("objects", path, "secrets", "--encryption-config", plugin.config("50ms"))

        silent.setblocking(False)
        silent.accept()[0].close()
        with pytest.raises(BlockingIOError):
            silent.accept()
    assert (done.returncode, done.stdout.count("<encrypted>\n")) == (0, 20)
    assert f'plugin at "{plugin.socket}" has not answered within 0.05 s' in done.stderr


def test_names_a_socket_of_another_program(plugin):
    plugin.socket += "2"
    with socket.socket(socket.AF_UNIX) as other, ThreadPoolExecutor(1) as pool:
        other.bind(plugin.socket)
        other.listen()
        other.settimeout(TIMEOUT)
        result = pool.submit(failure, plugin.config(), secret(Seed()))
        with other.accept()[0] as connection:
            connection.sendall(b"HTTP/1.1 400 Bad Request\r\n\r\n")

    assert "without an answer in gRPC" in result.result()[1]


def test_a_destroyed_key_hides_only_its_own_values(plugin, tmp_path):
    path = snapshot_of(tmp_path, [Seed("key-0"), Seed()] * 4)

    done = call_main("objects", path, "secrets", "-o", "json", "--keep-going", "--encryption-config", plugin.config())

    assert [one["metadata"]["name"] for one in json.loads(done.stdout)["items"]] == ["s1", "s3", "s5", "s7"]
    assert (done.returncode, sorted(plugin.calls)) == (1, ["key-0", "key-1"])
    assert "the key was destroyed" in done.stderr
    assert 'still has the key id "key-0"' in done.stderr
    assert "\x1b" not in done.stderr


def test_says_what_is_missing_without_a_call(plugin):
    config, value, prefix = plugin.config(), secret(Seed()), b"k8s:enc:kms:v2:vault:"
    cases = [
        (None, value, "kms", "on a machine where the plugin runs, pass"),
        (config, value.replace(b":vault:", b":hsm:", 1), "kms", '"hsm", which is not in the encryption configuration'),
        (config, b"k8s:enc:kms:v1:vault:\x00\x03keydata", "kms", "with KMS v1, but only KMS v2 is supported"),
        (config, value[:-5], "damaged", "envelope is invalid"),
        (config, value[:-1] + b"\x02", "damaged", "unknown type 2"),
        (config, prefix + encode([(1, bytes(11)), (2, b"key-1"), (3, b"seed")]), "damaged", "incomplete"),
        (config, prefix + encode([(1, bytes(99)), (2, b"key-1")]), "damaged", "incomplete"),
        (config, value + encode([(4, b"")]) * 40_000, "damaged", "more than 64 KiB"),
    ]
    for one, stored, reason, text in cases:
        found, message = failure(one, stored)
        assert (found, text in message) == (reason, True), message
    assert plugin.calls == []


def test_a_value_needs_its_own_seed_and_etcd_key(plugin):
    other, long = Seed(), Seed()
    other.wrapped, long.wrapped = Seed().wrapped, wrap(bytes(100))

    for value in (secret(other), secret(long), secret(Seed(), "copied")):
        reason, message = failure(plugin.config(), value)
        assert (reason, "returns a key that does not fit" in message) == ("kms", True), message


@pytest.fixture
def etcd_state_snapshot(stored):
    return read_values(stored)


def test_put_back_asks_the_plugin(plugin, etcd_state, stored, tmp_path):
    scene, config = Scene(etcd_state, stored, tmp_path), plugin.config()
    scene.delete("/registry/secrets/")
    scene.put("/registry/secrets/shop/live", secret(Seed(), "live"))
    deleted = Seed().encrypt(KEY, scene.edit("Secret", "db", metadata={"deletionTimestamp": "2026-01-02T03:04:05Z"}))
    foreign = Seed()
    foreign.wrapped = Seed().wrapped

    def plan(value):
        return scene.plan(KEY, old={KEY: value}, encryption_config=config)

    assert "not checked" not in warnings_of(plan(secret(Seed("key-2"))))
    assert refused(plan(deleted)) == {"being-deleted": [KEY]}
    assert "the key was destroyed" in plan(secret(Seed("key-0"))).refusals[0].message
    assert refused(plan(secret(foreign))) == {"encryption": [KEY]}
    plugin.kill()
    assert f'plugin at "{plugin.socket}" can\'t be used' in warnings_of(plan(deleted))
