"""Tests the command `objects`."""

from __future__ import annotations

import base64
import json
import re
import shlex
import subprocess
import sys

import pytest
import yaml

from dcos_etcd.testing import make_snapshot
from support.command_line import call_main
from support.kubernetes.values import config_map, json_value, protobuf_field, protobuf_value

EMPTY_LIST = {"apiVersion": "v1", "items": [], "kind": "List", "metadata": {"resourceVersion": ""}}


@pytest.fixture
def objects(stored):
    """Runs the command at the moment of `stored.objects`."""
    revision = f"--revision={stored.moments['secret'].revision}"
    return lambda words, *more: call_main("objects", stored.repository, revision, *words.split(), *more)


@pytest.fixture
def objects_in(tmp_path):
    def run(keys, words):
        (tmp_path / "etcd.db").unlink(missing_ok=True)
        make_snapshot(tmp_path / "etcd.db", keys)
        return call_main("objects", tmp_path / "etcd.db", *words.split())

    return run


def cells(done):
    return [re.split(" {2,}", line) for line in done.stdout.splitlines()]


def test_counts_the_objects_of_each_kind(objects, stored):
    done = objects("")

    count = sum(one["kind"] == "Deployment" for one in stored.objects)
    assert (done.returncode, done.stderr) == (0, "")
    assert ["deployments.apps", "deploy", "Deployment", "true", str(count)] in cells(done)


def test_prints_tables_as_kubectl_does(objects, stored):
    created = stored.find("Cache", "sessions", "shop")["metadata"]["creationTimestamp"]

    assert objects("-n shop deploy").stdout.splitlines()[0] == "NAME         READY   UP-TO-DATE   AVAILABLE   CREATED"
    assert cells(objects("deploy web -n shop"))[1][:4] == ["web", "3/3", "3", "3"]
    assert cells(objects("ca -o wide")) == [
        ["NAMESPACE", "NAME", "ENGINE", "SHARDS", "READY"],
        ["shop-test", "sessions", "memory", "2", "true"],
        ["shop", "sessions", "memory", "2", "true"],
    ]
    assert [row[0] for row in cells(objects("deploy,svc -n shop -l app=web"))] == [
        "NAME", "deployment.apps/web", "", "NAME", "service/web",
    ]  # fmt: skip
    assert created[:10] in objects("cm settings -n shop").stdout


def test_counts_ages_from_the_chosen_time(stored):
    done = call_main("objects", stored.repository, "deploy/web", "-n=shop", "--at", stored.moments["scale"].time)

    heading, row = cells(done)
    assert heading[-1] == "AGE"
    assert re.fullmatch(r"\d+s|\dm(\d+s)?", row[-1])


@pytest.mark.parametrize(
    ("words", "printed"),
    [
        ("deploy web-canary -n shop web", "deployment.apps/web-canary deployment.apps/web"),
        ("svc/db deploy/web svc/web svc/db -n shop", "service/db service/web deployment.apps/web"),
        ("deploy,svc web -n shop", "deployment.apps/web service/web"),
        ("deploy web -A", "deployment.apps/web deployment.apps/web"),
        ("pods -n shop --field-selector metadata.name=shell", "pod/shell"),
        ("ns shop -n other", "namespace/shop"),
    ],
)
def test_selects_objects_as_kubectl_does(objects, words, printed):
    done = objects(f"{words} -oname")

    assert (done.returncode, done.stdout.split(), done.stderr) == (0, printed.split(), "")


@pytest.mark.parametrize(("style", "load"), [("json", json.loads), ("yaml", yaml.safe_load)])
def test_prints_one_object_alone_and_others_as_a_list(objects, stored, style, load):
    web, canary = (stored.find("Deployment", name, "shop") for name in ("web", "web-canary"))
    flags = f"-n shop -w {style} --show-managed-fields"

    assert load(objects(f"deploy web {flags}").stdout) == web
    assert load(objects(f"deploy {flags}").stdout) == EMPTY_LIST | {"items": [web, canary]}
    assert load(objects(f"deploy -l app=web {flags}").stdout) == EMPTY_LIST | {"items": [web]}
    assert load(objects(f"deploy -l app=none {flags}").stdout) == EMPTY_LIST
    assert "managedFields" not in objects(f"deploy -w {style}").stdout


@pytest.mark.parametrize("words", ["services -n shop", "services -n kube-system"])
def test_a_list_has_the_indentation_of_kubectl(objects, words):
    printed = objects(f"{words} -w json").stdout

    assert printed == json.dumps(json.loads(printed), indent=4) + "\n"


def test_prints_every_kind(objects, stored):
    plain = objects("-w json --encryption-config", stored.encryption_config)
    done = objects("-w json --show-secrets --encryption-config", stored.encryption_config)

    others = [one for one in json.loads(done.stdout)["items"] if one["kind"] != "Secret"]
    assert json.loads(plain.stdout)["items"] == others != json.loads(done.stdout)["items"]
    assert (plain.returncode, "Secrets are left out" in plain.stderr) == (0, True)

    assert (done.returncode, done.stderr) == (0, "")
    uids = [one["metadata"]["uid"] for one in json.loads(done.stdout)["items"]]
    assert sorted(uids) == sorted({one["metadata"]["uid"] for one in stored.objects})
    table = objects("-A -o wide --encryption-config", stored.encryption_config)
    assert (table.returncode, table.stderr) == (0, "")
    assert sum(bool(row[0]) and not row[0].isupper() for row in cells(table)) == len(uids)


def test_takes_the_repository_from_a_variable(stored, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    (tmp_path / "deploy").mkdir()
    make_snapshot("other.db", config_map("other"))

    def run(words):
        return call_main("objects", *words.split(), "-oname", DCOS_ETCD_REPOSITORY=str(stored.repository)).stdout

    assert run("deploy web -n shop") == "deployment.apps/web\n"
    assert run("-n shop ca/sessions") == "cache.shop.example/sessions\n"
    assert "service/web\n" in run("-n shop")
    assert run("other.db cm") == "configmap/other\n"


# Missing objects


def test_a_missing_object_leads_to_its_deletion(stored):
    done = call_main("objects", stored.repository, "deploy/web", "-n", "shop-test", "--at=now", "-w=yaml")

    assert (done.returncode, done.stdout) == (1, "")
    assert re.search('"web" not found in namespace shop-test .*; it exists in: shop\n', done.stderr)
    log = call_main(*shlex.split(done.stderr.partition("shows when: dcos-etcdctl ")[2]))
    assert log.returncode == 0
    assert "namespace shop-test deleted" in log.stdout


def test_prints_the_other_objects_if_one_is_missing(objects):
    done = objects("deploy gone web -n shop -o name")

    assert (done.returncode, done.stdout) == (1, "deployment.apps/web\n")


@pytest.mark.parametrize(
    ("words", "message"),
    [
        ("deploy -n default", r"no deployments.apps in namespace default at .*have some: shop, shop-test\n"),
        ("-n shopp", r"no objects in namespace shopp, which does not exist at (?s:.*) /registry/namespaces/shopp\n"),
        ("deploy -l a=b", r"no deployments.apps match the selector at revision \d+\n$"),
    ],
)
def test_says_why_a_list_is_empty(objects, words, message):
    done = objects(words)

    assert (done.returncode, done.stdout) == (0, "")
    assert re.search(message, done.stderr)


@pytest.mark.parametrize(
    ("words", "message"),
    [
        ("deploy web", "exists in several namespaces: shop, shop-test\nhint: choose one with -n"),
        ("deploymnets", "did you mean deployments.apps?"),
        ("deploy,", 'no kind ""'),
        ("deploy shop/web", "deploy is not KIND/NAME"),
        ("deploy web -l a=b", "NAME cannot be used with --selector"),
        ("deploy -l a=b=c", "is not a label selector"),
        ("pods --field-selector spec.node=a", "field label not supported"),
        ("deploy -n shop -A", "cannot be used with --all-namespaces"),
        ("deploy --namespace=", "is not the name of a namespace"),
        ("deploy -o jsonpath={.items}", "pipe -o json into jq"),
        ("deploy --etcd-prefix /other", "found: /registry"),
        ("deploy --sort-by .metadata.name", "unknown flag: --sort-by"),
    ],
)
def test_refuses_wrong_arguments(objects, words, message):
    done = objects(words)

    assert (done.returncode, done.stdout) == (2, "")
    assert message in done.stderr


def test_refuses_an_etcd_without_kubernetes(objects_in):
    done = objects_in({"/calico/ready": "true"}, "pods")

    assert (done.returncode, done.stdout) == (1, "")
    assert re.search("no Kubernetes objects.*\nhint: .*dcos-etcdctl stats", done.stderr)


# Objects that can't be read


def test_lists_encrypted_objects_by_their_keys(objects):
    done = objects("secrets -n shop")

    assert done.returncode == 0
    assert cells(done)[1][:2] == ["db", "<encrypted>"]
    assert re.fullmatch(r".*warning: 3 objects \(secrets\) are listed only by name.*--encryption-config\n", done.stderr)


@pytest.mark.parametrize("flags", ["-w json", "-w yaml", "-l app=web -o name"])
def test_an_encrypted_object_stops_a_document_or_a_selector(objects, flags):
    done = objects(f"cm,secrets -n shop {flags}")

    assert done.returncode == 1
    assert "settings" in done.stdout
    assert not re.search("kind.*List", done.stdout)
    assert re.search("--encryption-config\nhint: --keep-going", done.stderr)


def test_keep_going_prints_the_rest_and_fails(objects):
    done = objects("secrets,svc -n shop -w json --keep-going -q")

    assert done.returncode == 1
    assert [one["kind"] for one in json.loads(done.stdout)["items"]] == ["Service"] * 3
    assert "error: 3 objects (secrets) are left out" in done.stderr


def test_names_a_wrong_key_and_a_broken_configuration(objects, stored, tmp_path):
    config, other_key = tmp_path / "encryption.yaml", base64.b64encode(bytes(32)).decode()
    config.write_text(re.sub(r"[\w+/]{43}=", other_key, stored.encryption_config.read_text()))

    for flags, status in (("-w yaml", 1), ("", 0)):
        done = objects(f"secret db -n shop {flags} --encryption-config", config)
        assert (done.returncode, "has another secret" in done.stderr) == (status, True)
    config.write_text("resources: [")
    for path, status in ((config, 2), (tmp_path / "missing.yaml", 1)):
        done = objects("pods --encryption-config", path)
        assert (done.returncode, done.stdout, str(path) in done.stderr) == (status, "", True)


def test_names_the_kms_provider(objects_in):
    done = objects_in({"/registry/secrets/shop/db": b"k8s:enc:kms:v2:vault-east:\n\x01x"}, "secret db -w yaml")

    assert (done.returncode, done.stdout) == (1, "")
    assert 'KMS provider "vault-east"' in done.stderr


def test_a_damaged_object_fails_each_format(objects_in):
    keys = config_map("a") | {"/registry/configmaps/shop/b": protobuf_value("v1", "ConfigMap", "b", "shop")[:-3]}

    table, document = objects_in(keys, "cm"), objects_in(keys, "cm -w json")

    assert (table.returncode, cells(table)[2][:3]) == (1, ["shop", "b", "<damaged>"])
    assert document.returncode == 1
    with pytest.raises(json.JSONDecodeError):
        json.loads(document.stdout)


def test_reports_an_unknown_field_once(objects_in):
    more = protobuf_field(99, "new")
    keys = {f"/registry/configmaps/shop/{name}": protobuf_value("v1", "ConfigMap", name, "shop", more) for name in "ab"}

    done = objects_in(keys, "cm -w yaml")

    assert done.returncode == 0
    assert re.fullmatch("dcos-etcdctl: warning: .*field 99 of .*, so 2 objects are .*\n", done.stderr)


def test_escapes_stored_text(objects_in):
    keys = {"/registry/secrets/shop/a": json_value("v1", "Secret", "a\x1b[2J", "shop", type="{0}\tb\nc")}

    assert cells(objects_in(keys, "secrets -n shop"))[1][:2] == [r"a\x1b[2J", r"{0}\tb\nc"]
    assert objects_in(keys, "secrets -o name").stdout == "secret/a\\x1b[2J\n"


def test_ends_quietly_if_the_pipe_is_closed(stored):
    command = [sys.executable, "-m", "dcos_etcd", "objects", stored.backup, "pods,clusterroles", "-w", "json"]
    with subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.PIPE) as process:
        process.stdout.read(1)
        process.stdout.close()

        assert (process.stderr.read(), process.wait()) == (b"", 141)
