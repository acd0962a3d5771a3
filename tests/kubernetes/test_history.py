"""Tests of `objects --history` and `Cluster.history` with single snapshots and the stored cluster."""

from __future__ import annotations

import json
from datetime import datetime
from pathlib import Path

import pytest

import dcos_etcd
from dcos_etcd.kubernetes import FieldChange, KubernetesWarning, ObjectHistory
from dcos_etcd.testing import make_snapshot
from support.command_line import call_main
from support.kubernetes.object_versions import at, entry, protobuf_secret, version

KEY = "/registry/configmaps/shop/a"
SECRET = "/registry/secrets/shop/a"
# An etcd with Kubernetes always has a namespace.
BASE = {"/registry/namespaces/shop": version(kind="Namespace", metadata={"name": "shop", "namespace": None})}
CREATED = version(entry("helm", 0, "x", "y"), data={"x": "1", "y": "1"})


def write(directory: Path, keys: dict) -> Path:
    make_snapshot(directory / "etcd.db", BASE | keys)
    return directory / "etcd.db"


def read(directory: Path, *versions: str | bytes | None, **options) -> ObjectHistory:
    with dcos_etcd.open(write(directory, {KEY: list(versions), f"{KEY}b": CREATED})) as snapshot:
        return snapshot.kubernetes().history("cm", "a", namespace="shop", **options)


@pytest.mark.parametrize(
    ("entries", "data", "manager", "second"),
    [
        pytest.param([entry("helm", 0, "y"), entry("edit", 9, "x")], {"x": "2", "y": "1"}, "edit", 9, id="new"),
        pytest.param([entry("helm", 9, "x", "y")], {"x": "2", "y": "1"}, "helm", 9, id="again"),
        pytest.param([entry("helm", 9, "y")], {"y": "1"}, "helm", 9, id="removed by apply"),
        pytest.param([entry("helm", 0, "y")], {"y": "1"}, None, None, id="removed by patch"),
        pytest.param([entry("helm", 0, "x", "y")], {"x": "2", "y": "1"}, None, None, id="webhook"),
        pytest.param([entry("helm", 0, "x", "y", "z")], {"x": "1", "y": "1", "z": "1"}, None, None, id="same time"),
        pytest.param([entry("helm", 0, "y"), entry("kubectl", None, "x")], {"x": "2", "y": "1"}, "kubectl", None),
        pytest.param([entry("a", 8, "x"), entry("b", 9, "y")], {"x": "2", "y": "2"}, None, None, id="two writers"),
        pytest.param([entry("helm", 0, "y"), entry("old", -9, "x")], {"x": "0", "y": "1"}, None, None, id="older"),
        pytest.param([entry("before-first-apply", 9, "y"), entry("ssa", 9, "x")], {"x": "2", "y": "1"}, "ssa", 9),
        pytest.param(["text", {"manager": 1}, {"manager": "m", "time": 1, "fieldsV1": 1}], {}, None, None, id="junk"),
    ],
)
def test_a_manager_and_a_time_are_named_only_if_they_are_certain(tmp_path, entries, data, manager, second) -> None:
    created, changed = read(tmp_path, CREATED, version(*entries, data=data))

    assert (created.action, created.manager, created.time) == ("created", "helm", at(0))
    assert (changed.manager, changed.time) == (manager, None if second is None else at(second))
    assert {one.manager for one in changed.fields} == {manager}


def test_old_versions_that_are_put_back_blame_nobody(tmp_path: Path) -> None:
    edited = version(entry("helm", 0, "y"), entry("edit", 9, "x"), data={"x": "2", "y": "1"})
    other = version(entry("create", 0, "x"), metadata={"uid": "second"}, data={"x": "3"})

    history = read(tmp_path, CREATED, edited, CREATED, None, CREATED, None, other, None)

    assert [(one.revision, one.action, one.uid, one.manager, one.time) for one in history] == [
        (3, "created", "first", "helm", at(0)),
        (4, "changed", "first", "edit", at(9)),
        (5, "changed", "first", None, None),
        (6, "deleted", "first", None, None),
        (7, "put-back", "first", None, None),
        (8, "deleted", "first", None, None),
        (9, "recreated", "second", "create", at(0)),
        (10, "deleted", "second", None, None),
    ]


def test_a_removed_field_that_is_put_back_blames_nobody(tmp_path: Path) -> None:
    labelled = version(entry("helm", 0, "x", "y"), entry("label", 9, "z"), data={"x": "1", "y": "1", "z": "1"})

    history = read(tmp_path, CREATED, labelled, CREATED, labelled)

    assert [(one.manager, one.time) for one in history] == [("helm", at(0)), ("label", at(9)), *[(None, None)] * 2]
    assert history[3].fields == (FieldChange(path="data.z", action="added", old=None, new="1", manager=None),)


def test_status_is_hidden_and_counted(tmp_path: Path) -> None:
    applied = {"annotations": {"kubectl.kubernetes.io/last-applied-configuration": "{}"}}
    versions = (version(), version(status={"ready": 1}), version(status={"ready": 1}, metadata=applied))
    history = read(tmp_path, *versions)

    assert ([one.action for one in history], history.hidden) == (["created"], 2)
    arguments = ("objects", tmp_path / "etcd.db", "cm", "a", "--history")
    assert "2 versions with changes only in status and the like; --all-fields" in call_main(*arguments).stdout
    complete = call_main(*arguments, "--all-fields").stdout
    assert "status.ready  (none) -> 1\n" in complete
    assert 'last-applied-configuration"]  (none) -> "{}"\n' in complete
    assert "hidden" not in complete


def test_since_uses_the_times_in_the_objects(tmp_path: Path) -> None:
    edited = version(entry("helm", 0, "y"), entry("edit", 9, "x"), data={"x": "2", "y": "1"})

    assert [one.action for one in read(tmp_path, CREATED, edited, None, since=at(5))] == ["changed", "deleted"]


def test_without_a_name_all_objects_are_shown(tmp_path: Path) -> None:
    path = write(tmp_path, {KEY: [CREATED, None], "/registry/configmaps/other/b": CREATED, SECRET: CREATED})

    assert call_main("objects", path, "cm", "--history").stdout.splitlines()[:4] == [
        "REVISION  TIME                  OBJECT   MANAGER  CHANGE",
        "       3  2026-01-05T10:00:00Z  shop/a   helm     created",
        "       4  -                     shop/a   -        deleted",
        "       5  2026-01-05T10:00:00Z  other/b  helm     created",
    ]
    assert "shop/a" not in call_main("objects", path, "cm", "-n", "other", "--history").stdout
    assert "pods (no changes)" in call_main("objects", path, "pods", "--history").stdout


def test_json_yaml_and_pandas_have_the_same_changes(tmp_path: Path) -> None:
    history = read(tmp_path, CREATED, version(entry("edit", 9, "n"), data={"x": "1", "n": 2**60}))
    arguments = ("objects", tmp_path / "etcd.db", "cm/a", "--history", "-w")

    document = json.loads(call_main(*arguments, "json").stdout)
    assert document["changes"][1]["time"] == "2026-01-05T10:00:09Z"
    assert document["changes"][1]["fields"] == [
        {"path": "data.n", "action": "added", "old": None, "new": 2**60, "manager": "edit"},
        {"path": "data.y", "action": "removed", "old": "1", "new": None, "manager": "edit"},
    ]
    assert (document["spans"], document["not_read"]) == ([[1, 5]], None)
    assert "    path: data.n\n" in call_main(*arguments, "yaml").stdout
    table = history.to_pandas()
    assert list(table.revision) == [3, 4, 4]
    assert list(table.new) == [None, 2**60, None]
    assert list(table.time) == [at(0), at(9), at(9)]


def test_stored_text_is_escaped(tmp_path: Path) -> None:
    text = "<b>\x1b[2J\u202e\x9b"
    history = read(tmp_path, CREATED, version(entry(text, 9, text), data={text: text}))

    assert "<b>" not in history._repr_html_()
    for style in ("table", "json", "yaml"):
        printed = call_main("objects", tmp_path / "etcd.db", "cm", "--history", "-w", style).stdout
        assert "[2J" in printed
        assert not set(printed) & set("\x1b\u202e\x9b")


def test_secrets_are_hidden_in_every_format(tmp_path: Path) -> None:
    def secret(password: str) -> str:
        copy = {"annotations": {"kubectl.kubernetes.io/last-applied-configuration": password}}
        return version(kind="Secret", metadata=copy, data={"password": password, "same": "TOPSECRET"})

    path = write(tmp_path, {SECRET: [secret("TOPSECRET1"), secret("TOPSECRET2"), version(kind="Secret")]})
    with dcos_etcd.open(path) as snapshot:
        history = snapshot.kubernetes().history("secret", "a", all_fields=True)
        shown = snapshot.kubernetes().history("secret", "a", show_secrets=True)
    arguments = ("objects", path, "secret", "--history", "--all-fields", "-w")

    assert history[1].fields[0] == FieldChange(path="data.password", action="changed", old="(hidden)", new="(hidden)")
    assert str(shown[1].fields[0]) == "data.password  TOPSECRET1 -> TOPSECRET2"
    printed = [call_main(*arguments, style).stdout for style in ("table", "json", "yaml")]
    for text in (*printed, repr(history), str(history), history._repr_html_(), history.to_pandas().to_csv()):
        assert "(hidden)" in text
        assert "TOPSECRET" not in text
    assert "TOPSECRET2" in call_main(*arguments, "table", "--show-secrets").stdout


def test_a_damaged_version_is_reported_and_skipped(tmp_path: Path) -> None:
    later = version(entry("helm", 5, "y"), entry("edit", 9, "x"), data={"x": "2", "y": "2", "z": "2"})

    with pytest.warns(KubernetesWarning, match="1 version can't be compared"):
        _, damaged, changed = read(tmp_path, CREATED, b"k8s\0\xff", later)

    assert (damaged.action, damaged.problem, damaged.uid) == ("changed", "damaged", "first")
    assert (changed.after, changed.revision, changed.time, changed.manager) == (3, 5, None, None)
    assert [one.manager for one in changed.fields] == ["edit", "helm", None]


def test_a_change_in_an_unknown_field_is_not_hidden(tmp_path: Path) -> None:
    known = protobuf_secret(b"x")
    # The object is the last field of the value. It gets the field 99, with the number 1.
    length_at = known.index(b"Secret") + 7
    newer = known[:length_at] + bytes([known[length_at] + 3]) + known[length_at + 1 :] + b"\x98\x06\x01"

    done = call_main("objects", write(tmp_path, {SECRET: [known, newer]}), "secret", "a", "--history")

    assert "changed; this version has fields that can't be decoded" in done.stdout
    assert "field 99" in done.stderr


@pytest.mark.parametrize(
    ("arguments", "status", "message"),
    [
        (["--history"], 2, "--history needs one KIND"),
        (["all", "--history"], 2, "--history needs one KIND"),
        (["cm", "a", "b", "--history"], 2, "at most one NAME"),
        (["cm", "--history", "-l", "a=b"], 2, "--history cannot be used with --selector"),
        (["cm", "--since", "1h"], 2, "--since needs --history"),
        (["cm", "--history", "--since", "soon"], 2, "--since: "),
        (["cm", "b", "-n", "shop", "--history"], 1, 'configmaps "b" not found in namespace shop in revisions 1 to 3'),
    ],
)
def test_bad_arguments(tmp_path: Path, arguments: list[str], status: int, message: str) -> None:
    done = call_main("objects", write(tmp_path, {KEY: CREATED}), *arguments)

    assert (done.returncode, done.stdout) == (status, "")
    assert message in done.stderr


def test_changes_of_a_real_cluster(stored) -> None:
    with dcos_etcd.open(stored.repository, at="now") as snapshot:
        cluster = snapshot.kubernetes()
        history = cluster.history("deployment", "web", namespace="shop")
        deleted = cluster.history("deployment", "web", namespace="shop-test")
    found = {str(one): change for change in history for one in change.fields if one.path.startswith("spec")}

    assert {text: change.manager for text, change in found.items()} == {
        "spec.template.spec.containers[web].image  registry.example/web:1.0 -> registry.example/web:1.1": "kubectl-set",
        "spec.replicas  2 -> 3": "kubectl",
    }
    times = {name: datetime.fromisoformat(one.time) for name, one in stored.moments.items()}
    image, scale = found.values()
    assert times["start"] <= image.time <= times["image"] <= scale.time <= times["scale"]
    assert history.hidden > 5
    assert (deleted[-1].action, deleted[-1].manager) == ("deleted", None)
    assert times["secret"] <= deleted[-1].time <= times["deletion"]


def test_encrypted_versions_need_the_key(stored) -> None:
    arguments = ("objects", stored.repository, "secret", "db", "-n", "shop", "--history")

    done = call_main(*arguments)
    assert done.returncode == 1
    assert "changed; this version can't be decrypted" in done.stdout
    assert "--encryption-config" in done.stderr

    done = call_main(*arguments, "--encryption-config", stored.encryption_config)
    assert (done.returncode, done.stderr) == (0, "")
    assert "kubectl-patch" in done.stdout
    assert "data.password  (hidden) -> (hidden)\n" in done.stdout


def test_since_leaves_out_earlier_changes(stored) -> None:
    since = stored.moments["image"].time

    done = call_main("objects", stored.repository, "deploy", "web", "-n", "shop", "--history", "--since", since)

    assert ("spec.replicas" in done.stdout, "created" in done.stdout) == (True, False)
