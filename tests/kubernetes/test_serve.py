"""Tests the answers of `Cluster.serve`. `test_serve_live.py` compares them with those of a real API server."""

from __future__ import annotations

import json
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing

import pytest

import dcos_etcd
from dcos_etcd.kubernetes import KubernetesWarning
from dcos_etcd.kubernetes._server import listener
from dcos_etcd.testing import make_snapshot
from support.kubernetes.served import TABLE, serve_file
from support.kubernetes.stored_cluster import identify
from support.kubernetes.values import config_map, definition, json_value, protobuf_field, protobuf_value
from support.waiting import wait_until

SHOP = "/api/v1/namespaces/shop"
REVIEW = "/apis/authorization.k8s.io/v1/selfsubjectaccessreviews"
METHODS = ("GET", "HEAD", "POST", "PUT", "PATCH", "DELETE", "OPTIONS", "UNKNOWN")


@pytest.fixture(scope="module")
def client(stored):
    with serve_file(stored.repository, stored.encryption_config, revision=stored.moments["secret"].revision) as served:
        yield served


@pytest.fixture
def serve_keys(tmp_path):
    with ExitStack() as stack:

        def start(keys):
            namespace = {"/registry/namespaces/shop": protobuf_value("v1", "Namespace", "shop")}
            make_snapshot(tmp_path / "etcd.db", namespace | keys)
            return stack.enter_context(serve_file(tmp_path / "etcd.db"))

        yield start


def test_discovery_leads_to_every_object_as_kubectl_printed_it(client, stored):
    groups = [one for one in client.get("/apis").json["groups"] if one["name"] != "events.k8s.io"]
    found = []
    for base in ["/api/v1", *(f"/apis/{one['preferredVersion']['groupVersion']}" for one in groups)]:
        for resource in client.get(base).json["resources"]:
            if "list" in resource["verbs"]:
                answer = client.get(f"{base}/{resource['name']}")
                assert (answer.json["kind"], answer.warnings) == (f"{resource['kind']}List", [])
                found += answer.json["items"]

    assert sorted(found, key=lambda one: str(identify(one))) == sorted(
        stored.objects, key=lambda one: str(identify(one))
    )


def test_gets_single_objects(client, stored):
    assert client.get(f"{SHOP}/secrets/db").json == stored.find("Secret", "db", "shop")
    assert client.get(SHOP).json == client.get(f"{SHOP}/status").json == stored.find("Namespace", "shop")
    role = client.get("/apis/rbac.authorization.k8s.io/v1/clusterroles/shop%3Anodes")
    assert role.json == stored.find("ClusterRole", "shop:nodes")

    missing = client.get(f"{SHOP}/pods/gone").json
    assert (missing["code"], missing["reason"], missing["message"]) == (404, "NotFound", 'pods "gone" not found')


@pytest.mark.parametrize("method", METHODS)
def test_every_request_needs_the_secret(client, method):
    token = client.server.token
    wrong = [token[:-1], token + "0", "0" * len(token), "é", ""]
    offers = [{}, {"Authorization": f"Basic {token}"}]
    offers += [{"Authorization": f"Bearer {one}"} for one in wrong] + [
        {"Impersonate-Extra-Secret": one} for one in wrong
    ]
    for headers in offers:
        for path in ("/version", "/healthz", f"{SHOP}/secrets/db", REVIEW, f"/{token}/api"):
            answer = client.send(method, path, headers)
            assert answer.status == 401
            assert method == "HEAD" or answer.json["reason"] == "Unauthorized"
            assert token not in answer.text


def test_a_connection_needs_the_secret_again_for_its_second_request(client):
    with closing(client.connect()) as connection:
        for headers, status in (({"Impersonate-Extra-Secret": client.server.token}, 200), ({}, 401)):
            connection.request("GET", "/version", headers=headers)
            response = connection.getresponse()
            assert (response.status, bool(response.read())) == (status, True)


def test_refuses_other_hosts_and_other_users(client):
    assert client.send("GET", "/version", client.secret | {"Host": "localhost:8001"}).status == 200
    assert client.send("GET", "/version", client.secret | {"Host": "127.0.0.1.shop.example"}).status == 403
    assert "--as is not supported" in client.send("GET", "/api", client.secret | {"Impersonate-User": "web"}).text


def test_the_secret_is_in_no_log_error_or_repr(client, caplog):
    token = client.server.token
    with caplog.at_level("DEBUG", "dcos_etcd"):
        answer = client.get(f"{SHOP}/pods/{token}")
        client.send("GET", f"/{token}", {})

    assert answer.json["message"] == 'pods "SECRET" not found'
    assert f"GET {SHOP}/pods/SECRET?: 404" in caplog.messages
    assert token not in caplog.text + repr(client.server) + client.server.url


@pytest.mark.parametrize("method", ["POST", "PUT", "PATCH", "DELETE"])
def test_refuses_changes_also_with_a_large_body(client, method):
    status = client.send(method, f"{SHOP}/configmaps/settings", client.secret, b" " * (3 << 20)).json

    assert (status["kind"], status["code"], status["reason"]) == ("Status", 405, "MethodNotAllowed")
    assert "read-only view of a backup" in status["message"]


@pytest.mark.parametrize(
    ("path", "status", "message"),
    [
        (f"{SHOP}/pods/shell/log", 405, "no logs"),
        (f"{SHOP}/pods/shell/exec", 405, "no container is running"),
        (f"{SHOP}/services/web/proxy/a/b", 405, "not passed on"),
        ("/apis/apps/v1/namespaces/shop/deployments/web/scale", 405, '"scale" is not served'),
        ("/apis/autoscaling/v1/horizontalpodautoscalers", 404, "as autoscaling/v2, and can't convert them to v1"),
        ("/apis/metrics.k8s.io/v1beta1", 404, "no API version"),
        ("/api/v1/pods/shell", 404, "pods have a namespace"),
        (f"{SHOP}/nodes", 404, "nodes have no namespace"),
        ("/api/v1/namespaces/a%2Fb/pods", 400, "not the name of a namespace"),
        ("/api/v1/pods?limit=-1", 400, "limit must be a number"),
        ("/api/v1/pods?continue=%C3%A9", 400, "does not belong to this list"),
        ("/api/v1/pods?labelSelector=a+in+b", 400, "not a label selector"),
        ("/api/v1/pods?fieldSelector=spec.node=a", 400, "field label not supported: spec.node"),
        ("/api/v1/pods?resourceVersion=5&resourceVersionMatch=Exact", 410, "only resourceVersion"),
        ("/api/v1/pods?watch=true&resourceVersion=5", 410, "only resourceVersion"),
        ("/api/v1/pods?watch=true&sendInitialEvents=true", 400, "list the objects, and then watch"),
        ("/api/v1/%1B%FF", 404, '"\\x1b\ufffd"'),
    ],
)
def test_explains_what_it_cannot_answer(client, path, status, message):
    answer = client.send("GET", path, client.secret)

    assert (answer.status, answer.json["code"]) == (status, status)
    assert message in answer.json["message"]


def test_selects_by_labels_and_fields(client):
    deployments = "/apis/apps/v1/namespaces/shop/deployments"
    assert client.get(deployments, labelSelector="app in (web, db)").names == ["web"]
    assert client.get(deployments, fieldSelector="metadata.name!=web").names == ["web-canary"]
    assert client.get(f"{SHOP}/services", fieldSelector="spec.type=ClusterIP,metadata.name!=db").names == ["payments"]
    assert client.get("/apis/shop.example/v1/licenses", fieldSelector="spec.serial=007").names == ["shop", "shop-test"]


def test_pages_add_up_to_the_list(client):
    query, pages = {"limit": 2, "labelSelector": "app=web"}, []
    while not pages or query["continue"]:
        page = client.get("/api/v1/pods", **query)
        pages.append(page.names)
        query["continue"] = page.json["metadata"].get("continue")

    assert [len(page) for page in pages[:2]] == [2, 2]
    assert [name for page in pages for name in page] == client.get("/api/v1/pods", labelSelector="app=web").names
    of_pods = client.get("/api/v1/pods", limit=1).json["metadata"]["continue"]
    assert client.get("/api/v1/secrets", **{"continue": of_pods}).status == 400


def test_serves_tables_and_metadata(client, stored):
    path, settings = f"{SHOP}/configmaps/settings", stored.find("ConfigMap", "settings", "shop")
    table = client.get(path, TABLE).json
    assert [one["name"] for one in table["columnDefinitions"]] == ["Name", "Data", "Age"]
    assert table["rows"][0]["cells"][:2] == ["settings", 2]
    partial = client.get(path, "application/json;as=PartialObjectMetadata;g=meta.k8s.io;v=v1").json
    assert table["rows"][0]["object"] == partial
    assert partial == {
        "apiVersion": "meta.k8s.io/v1",
        "kind": "PartialObjectMetadata",
        "metadata": settings["metadata"],
    }
    assert client.get(path, TABLE, includeObject="Object").json["rows"][0]["object"] == settings
    assert client.get(path, "application/vnd.kubernetes.protobuf").status == 406


def test_a_watch_sends_the_objects_and_ends_with_the_server(stored):
    threads = threading.active_count()
    with ExitStack() as later, serve_file(stored.backup) as client:
        connection = later.enter_context(closing(client.connect()))
        connection.request("GET", f"{SHOP}/services?watch=true", headers=client.secret)
        response = connection.getresponse()
        events = [json.loads(response.readline()) for _ in range(3)]
        revision = client.get(f"{SHOP}/services").json["metadata"]["resourceVersion"]
        silent = client.get(f"{SHOP}/services", watch=1, resourceVersion=revision, timeoutSeconds=1)

    assert [(one["type"], one["object"]["metadata"]["name"]) for one in events] == [
        ("ADDED", name) for name in ("db", "payments", "web")
    ]
    assert (silent.status, silent.text) == (200, "")
    assert not client.server.kubeconfig.parent.exists()
    wait_until(lambda: threading.active_count() <= threads)


def test_answers_several_clients_at_once(client):
    with ThreadPoolExecutor(8) as pool:
        texts = set(pool.map(lambda _: client.get("/api/v1/secrets").text, range(16)))

    assert texts == {client.get("/api/v1/secrets").text}


def test_allows_only_reading_in_reviews(client):
    def ask(**attributes):
        body = json.dumps({"spec": {"resourceAttributes": {"resource": "pods", **attributes}}}).encode()
        return client.send("POST", REVIEW, client.secret, body).json["status"]["allowed"]

    assert [ask(verb="list"), ask(verb="delete"), ask(verb="*"), ask(verb="get", subresource="log")] == [
        True, False, False, False
    ]  # fmt: skip
    for body in (b"", b"[]", b"k8s\0\xff", b"[" * 60_000):
        assert client.send("POST", REVIEW, client.secret, body).status == 400
    assert client.send("POST", REVIEW, client.secret, b" " * (listener.MAX_BODY + 1)).status == 413


def test_objects_without_their_key_are_named_in_tables_and_fail_elsewhere(stored):
    with serve_file(stored.backup) as client:
        table = client.get(f"{SHOP}/secrets", TABLE)
        refused = [
            client.get(f"{SHOP}/secrets"),
            client.get(f"{SHOP}/secrets/db"),
            client.get(f"{SHOP}/secrets", TABLE, labelSelector="owner=helm"),
            client.get(f"{SHOP}/secrets", watch="true"),
        ]

    assert table.cells[0] == ["db", "<unknown>", "<unknown>", "<unknown>"]
    [warning] = table.warnings
    assert warning.startswith('299 - "secrets: only the name is known of 3 objects: ')
    assert "`encryption_config`" in warning
    assert [(one.status, "`encryption_config`" in one.json["message"]) for one in refused] == [(500, True)] * 4


def test_warns_at_the_start_about_encrypted_objects(stored):
    with (
        dcos_etcd.open(stored.backup) as snapshot,
        pytest.warns(KubernetesWarning) as caught,
        snapshot.kubernetes().serve(),
    ):
        pass

    assert any(str(one.message).startswith("not all secrets can be served: ") for one in caught)


def test_a_damaged_object_fails_the_list_and_can_be_left_out(serve_keys):
    client = serve_keys(config_map("a") | {"/registry/configmaps/shop/b": b"k8s\0\xff"} | config_map("c"))

    failed = client.get(f"{SHOP}/configmaps")
    assert failed.status == 500
    assert "/registry/configmaps/shop/b" in failed.json["message"]
    assert client.get(f"{SHOP}/configmaps", fieldSelector="metadata.name!=b").names == ["a", "c"]


def test_warns_about_unknown_fields(serve_keys):
    newer = protobuf_value("v1", "ConfigMap", "newer", "shop", protobuf_field(99, "x"))
    client = serve_keys({"/registry/configmaps/shop/newer": newer})

    for answer in (client.get(f"{SHOP}/configmaps"), client.get(f"{SHOP}/configmaps/newer", TABLE)):
        [warning] = answer.warnings
        assert (answer.status, "can't decode field 99" in warning) == (200, True)


def test_serves_each_object_only_in_its_stored_version(serve_keys):
    keys = {
        f"/registry/horizontalpodautoscalers/shop/{name}": protobuf_value(
            f"autoscaling/{version}", "HorizontalPodAutoscaler", name, "shop"
        )
        for name, version in (("old", "v1"), ("new", "v2"))
    }
    client, path = serve_keys(keys), "/apis/autoscaling/{}/namespaces/shop/horizontalpodautoscalers".format

    assert [one["version"] for one in client.get("/apis/autoscaling").json["versions"]] == ["v2", "v1"]
    listed = client.get(path("v2"))
    assert (listed.names, client.get(path("v1")).names) == (["new"], ["old"])
    assert "the list lacks 1 object" in listed.warnings[0]
    refused = client.get(f"{path('v2')}/old")
    assert (refused.status, refused.json["message"].split()[-1]) == (406, "horizontalpodautoscalers.v1.autoscaling")


@pytest.mark.parametrize(("strategy", "versions"), [("None", ["v2", "v1"]), ("Webhook", ["v1"])])
def test_converts_custom_resources_only_without_a_webhook(serve_keys, strategy, versions):
    [(key, value)] = definition("shop.example", "Cart").items()
    defined = json.loads(value)
    defined["spec"]["conversion"] = {"strategy": strategy}
    cart = json_value("shop.example/v1", "Cart", "a", "shop")
    client = serve_keys({key: json.dumps(defined), "/registry/shop.example/carts/shop/a": cart})

    assert [one["version"] for one in client.get("/apis/shop.example").json["versions"]] == versions
    for version in ("v1", "v2"):
        answer = client.get(f"/apis/shop.example/{version}/namespaces/shop/carts/a").json
        assert answer["apiVersion"] == (f"shop.example/{version}" if version in versions else "v1")
        assert answer["kind"] == ("Cart" if version in versions else "Status")


def test_converts_events_to_their_second_group(client):
    old = client.get(f"{SHOP}/events", fieldSelector="involvedObject.name=web").json["items"][0]
    new = client.get("/apis/events.k8s.io/v1/namespaces/shop/events", fieldSelector="regarding.name=web").json["items"][
        0
    ]

    assert (new["apiVersion"], new["note"], new["regarding"]) == (
        "events.k8s.io/v1",
        old["message"],
        old["involvedObject"],
    )
    assert not {"message", "count", "source", "involvedObject"} & new.keys()


def test_refuses_bad_http_without_quoting_it(client):
    for request, status in ((b"hello\r\n", 400), (b"GET /" + b"hello" * 20_000 + b" HTTP/1.1\r\n\r\n", 414)):
        with client.open_socket() as connection, connection.makefile("rb") as stream:
            connection.sendall(request)
            answer = stream.read()
        assert answer.startswith(b"HTTP/1.1 %d " % status)
        assert b"hello" not in answer


def test_limits_connections_and_their_silence(serve_keys, monkeypatch):
    client = serve_keys({})
    with monkeypatch.context() as patch, client.open_socket() as first:
        patch.setattr(listener, "MAX_CONNECTIONS", 1)
        with client.open_socket() as second:
            assert second.recv(1) == b""
        first.sendall(b"GET / HTTP/1.1\r\n\r\n")
        assert first.recv(12) == b"HTTP/1.1 401"

    monkeypatch.setattr(listener._Connection, "timeout", 0.01)
    with client.open_socket() as silent:
        assert silent.recv(1) == b""
