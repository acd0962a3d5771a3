"""Tests of Kubernetes objects in the output of `get` and `diff`."""

from __future__ import annotations

import base64
import json
from pathlib import Path

import pytest

import dcos_etcd
from dcos_etcd.testing import make_snapshot
from support.command_line import call_main
from support.kubernetes.object_versions import entry, protobuf_secret, version

KEY = "/registry/configmaps/shop/a"
SECRET = "/registry/secrets/shop/a"
DAMAGED_POD = b"k8s\0\n\x09\n\x02v1\x12\x03Pod" + b"\xff" * 20


def write(directory: Path, keys: dict) -> Path:
    make_snapshot(directory / "etcd.db", keys)
    return directory / "etcd.db"


def test_get_prints_yaml_and_keeps_the_bytes(stored) -> None:
    key = "/registry/deployments/shop/web"
    arguments = ("get", stored.repository, key, "--revision", str(stored.moments["secret"].revision))
    with dcos_etcd.open(stored.repository, revision=stored.moments["secret"].revision) as snapshot:
        value = snapshot[key].value

    text = call_main(*arguments).stdout
    assert "kubernetes object: apps/v1 Deployment shop/web\n\napiVersion: apps/v1\nkind: Deployment\n" in text
    assert "image: registry.example/web:1.1\n" in text
    assert "managedFields" not in text
    assert call_main(*arguments, "--prefix").stdout.startswith(f"{key}\napiVersion: apps/v1\n")
    document = json.loads(call_main(*arguments, "-w", "json").stdout)
    assert base64.b64decode(document["value_base64"]) == value
    assert document["object"] == stored.find("Deployment", "web", "shop")


def test_get_decrypts_only_with_the_key(stored) -> None:
    arguments = ("get", stored.backup, "/registry/secrets/shop/db")
    with_key = (*arguments, "--encryption-config", stored.encryption_config)

    done = call_main(*arguments)
    assert (done.returncode, done.stdout.splitlines()[-1][:7]) == (0, "base64:")
    assert "--encryption-config" in done.stderr
    done = call_main(*with_key)
    assert "  password: (hidden)\n" in done.stdout
    assert "--show-secrets" in done.stderr
    assert json.loads(call_main(*with_key, "-w", "json").stdout)["object"]["data"]["password"] == "(hidden)"
    assert base64.b64encode(b"first-password").decode() in call_main(*with_key, "--show-secrets").stdout


def test_history_and_diff_print_the_changed_fields(tmp_path: Path) -> None:
    old, new = version(entry("a", 0, "x"), data={"x": "a"}), version(entry("a", 1, "x"), data={"x": "b", "y": "\x1b"})
    path = write(tmp_path, {KEY: [old, new, new, None, old]})

    rows = [row[33:] for row in call_main("get", path, KEY, "--history").stdout.splitlines()]
    changes = ["data.x  a -> b", r'data.y  (none) -> "\u001b"']
    assert rows == ["VALUE", "v1 ConfigMap shop/a", *changes, "(the same object)", "", "v1 ConfigMap shop/a"]
    diff = ("diff", path, path, "--values", "--revision-a")
    lines = call_main(*diff, "2", "--revision-b", "3").stdout.splitlines()
    assert lines[2:5] == ["  v1 ConfigMap shop/a", *(f"    {line}" for line in changes)]
    assert "  - data:\n  -   x: a\n" in call_main(*diff, "2", "--revision-b", "5").stdout
    document = json.loads(call_main(*diff, "2", "--revision-b", "3", "-w", "json").stdout.splitlines()[0])
    assert (document["a"]["value"], document["a"]["object"]["data"]) == (old, {"x": "a"})
    assert "data.x: b; " in str(dcos_etcd.compare(path, path, revision_a=2, revision_b=3, values=True))


@pytest.mark.parametrize(
    "encode",
    [
        protobuf_secret,
        lambda password: protobuf_secret(password)[:-1],
        lambda password: version(kind="Secret", data={"password": base64.b64encode(password).decode()}),
        lambda password: version(kind="Secret", data={"password": base64.b64encode(password).decode()})[:-1],
    ],
    ids=["protobuf", "damaged protobuf", "json", "damaged json"],
)
def test_unencrypted_secrets_are_hidden_in_text_and_json(tmp_path: Path, encode) -> None:
    path = write(tmp_path, {SECRET: [encode(b"TOPSECRET-1."), encode(b"TOPSECRET-2."), None]})

    def leaks(text: str) -> bool:
        return any(part in text for part in ("TOPSECRET", "VE9QU0VDUkVU", "base64:"))

    for arguments in (
        ("get", path, SECRET, "--revision", "2"),
        ("get", path, "/registry/", "--prefix", "--revision", "2"),
        ("diff", path, path, "--values", "--revision-a", "2", "--revision-b", "3"),
        ("diff", path, path, "--values", "--revision-a", "2"),
    ):
        done, as_json = call_main(*arguments), call_main(*arguments, "-w", "json")
        assert "(hidden)" in done.stdout
        assert not leaks(done.stdout + done.stderr + as_json.stdout + as_json.stderr)
        assert "--show-secrets" in as_json.stderr
        assert leaks(call_main(*arguments, "--show-secrets").stdout)
        assert leaks(call_main(*arguments, "-w", "json", "--show-secrets").stdout)
    assert not leaks(call_main("get", path, SECRET, "--history", "-w", "json").stdout)
    assert "(hidden)" in call_main("get", path, SECRET, "--history").stdout
    assert not leaks(call_main("get", path, SECRET, "--history").stdout)
    for revision in (3, 4):
        found = dcos_etcd.compare(path, path, revision_a=2, revision_b=revision, values=True)
        assert not leaks(found._repr_html_() + str(found))


@pytest.mark.parametrize(
    ("key", "value"),
    [
        ("/calico/resources/v3/projectcalico.org/networkpolicies/shop/a", version(kind="NetworkPolicy")),
        ("/team/pods/shop/a", '{"broken'),
        ("/team/secrets/shop/a", '{"password": "x"}'),
        ("/registry/services/specs/web/1", '{"host": "10.0.0.1"}'),
        ("/registry/secrets/shop/a", "{{ .password }}"),
        ("/config", version()),
    ],
)
def test_json_of_other_programs_is_printed_as_it_is(tmp_path: Path, key: str, value: str) -> None:
    path = write(tmp_path, {key: value})

    done = call_main("get", path, key, "--prefix")
    assert (done.stdout, done.stderr) == (f"{key}\n{value}\n", "")
    assert "object" not in json.loads(call_main("get", path, key, "-w", "json").stdout)


def test_damaged_values_are_printed_as_bytes_with_one_warning(tmp_path: Path) -> None:
    path = write(tmp_path, {"/registry/pods/shop/a": DAMAGED_POD, "/registry/pods/shop/b": DAMAGED_POD})

    done = call_main("get", path, "/registry/", "--prefix")

    assert done.returncode == 0
    assert done.stdout.splitlines()[1::2] == [f"base64:{base64.b64encode(DAMAGED_POD).decode()}"] * 2
    assert done.stderr.count("warning") == 1
    assert "/registry/pods/shop/a" in done.stderr


def test_a_broken_configuration_is_an_error(tmp_path: Path) -> None:
    (tmp_path / "broken.yaml").write_text("kind: Pod")

    done = call_main("get", write(tmp_path, {"/a": "1"}), "/a", "--encryption-config", tmp_path / "broken.yaml")

    assert (done.returncode, done.stdout) == (2, "")
    assert "broken.yaml" in done.stderr


def test_the_bytes_of_a_secret_need_show_secrets(tmp_path: Path) -> None:
    stored = protobuf_secret(b"TOPSECRET")
    command = ("get", write(tmp_path, {SECRET: stored}), SECRET)

    assert "value" not in json.loads(call_main(*command, "-w", "json").stdout)
    for flags in (["--print-value-only"], ["--print-value-only", "--prefix"]):
        refused = call_main(*command, *flags)
        assert (refused.returncode, refused.stdout, "--show-secrets" in refused.stderr) == (2, "", True)
        assert "TOPSECRET" in call_main(*command, *flags, "--show-secrets").stdout
