"""Tests `Snapshot.kubernetes`: finding the cluster and its kinds, and reading objects."""

from __future__ import annotations

import base64
import itertools
import pickle

import pytest

import dcos_etcd
from dcos_etcd.kubernetes import KubernetesWarning, _secrets, _store
from dcos_etcd.testing import make_snapshot
from support.kubernetes.stored_cluster import identify
from support.kubernetes.values import config_map, definition, json_value, protobuf_field, protobuf_value


@pytest.fixture(scope="module")
def snapshot(stored):
    with dcos_etcd.open(stored.repository, revision=stored.moments["secret"].revision) as opened:
        yield opened


@pytest.fixture(scope="module")
def cluster(snapshot, stored):
    return snapshot.kubernetes(stored.encryption_config)


@pytest.fixture
def open_keys(tmp_path):
    paths = (tmp_path / f"{number}.db" for number in itertools.count())

    def open_snapshot(keys):
        make_snapshot(path := next(paths), keys)
        return dcos_etcd.open(path)

    return open_snapshot


def names(objects):
    return [one["metadata"]["name"] for one in objects]


def test_lists_each_object_of_kubectl_once(cluster, stored):
    listed = sorted(map(identify, cluster.list()), key=str)

    assert listed == sorted(set(map(identify, stored.objects)), key=str)


def test_gets_an_object_as_kubectl_does(cluster, stored):
    assert cluster.get("deploy", "web", namespace="shop") == stored.find("Deployment", "web", "shop")
    assert cluster.get("ca", "sessions", namespace="shop-test") == stored.find("Cache", "sessions", "shop-test")
    assert cluster.get("license", "shop", namespace="ignored") == stored.find("License", "shop")


def test_reads_an_older_revision(snapshot, stored):
    older = snapshot.at_revision(stored.moments["image"].revision).kubernetes()

    assert older.get("deploy", "web", namespace="shop")["spec"]["replicas"] == 2


def test_a_namespace_is_not_a_prefix_of_another(cluster):
    assert {one["metadata"]["namespace"] for one in cluster.list(namespace="shop")} == {"shop"}


def test_selects_by_kinds_category_and_labels(cluster):
    assert names(cluster.list("deploy,svc,deployments", namespace="shop", selector="app=web")) == ["web", "web"]
    assert list(dict.fromkeys(one["kind"] for one in cluster.list("all", namespace="shop"))) == [
        "Pod", "ReplicationController", "Service", "DaemonSet", "Deployment", "ReplicaSet", "StatefulSet",
        "HorizontalPodAutoscaler", "CronJob", "Job", "Cache",
    ]  # fmt: skip


def test_reads_across_pages(cluster, monkeypatch):
    whole = cluster.list("configmaps")
    monkeypatch.setattr(_store, "_PAGE_ENTRIES", 2)

    assert len(whole) > 6
    assert cluster.list("configmaps") == whole


@pytest.mark.parametrize(
    ("name", "meant"),
    [
        *((name, "deployments.apps") for name in ("deploy", "deployment", "Deployments", "deploy.apps", "deploy.app")),
        ("deployments.v1.apps", "deployments.apps"),
        ("pods.v1.", "pods"),
        ("no", "nodes"),
        *((name, "caches.shop.example") for name in ("ca", "Cache", "caches.shop.example", "caches.v1.shop.example")),
    ],
)
def test_resolves_names_as_kubectl_does(cluster, name, meant):
    assert cluster.resource(name).name == meant


@pytest.mark.parametrize("name", ["caches.v1alpha1.shop.example", "hpa.v1.autoscaling", "events.events.k8s.io"])
def test_warns_that_versions_are_not_converted(cluster, name):
    with pytest.warns(KubernetesWarning, match="not converted"):
        assert cluster.list(name, namespace="shop") == cluster.list(name.partition(".")[0], namespace="shop")


@pytest.mark.parametrize(
    ("name", "message"),
    [
        ("deplyoment", "did you mean deployments.apps"),
        ("pods.apps", r"did you mean pods\b"),
        ("cachez", "did you mean caches.shop.example"),
        ("", 'no kind ""'),
        ("all", "stands for several kinds"),
    ],
)
def test_refuses_an_unknown_kind(cluster, name, message):
    with pytest.raises(dcos_etcd.InvalidArgumentError, match=message):
        cluster.resource(name)


def test_a_built_in_kind_wins_and_two_custom_ones_give_a_warning(open_keys):
    keys = definition("serving.example", "Service") | definition("a.example", "Team") | definition("b.example", "Team")
    keys["/registry/serving.example/services/shop/web"] = json_value("serving.example/v1", "Service", "web", "shop")
    cluster = open_keys(keys).kubernetes()

    assert (cluster.list("services"), names(cluster.list("services.serving"))) == ([], ["web"])
    with pytest.warns(KubernetesWarning, match="read as teams.a.example, but could also mean teams.b.example"):
        cluster.resource("teams")


def test_says_where_an_object_is(cluster):
    assert cluster.get("secret", "sh.helm.release.v1.banner.v1")["metadata"]["namespace"] == "shop"
    with pytest.raises(dcos_etcd.InvalidArgumentError, match="several namespaces: shop, shop-test") as raised:
        cluster.get("deploy", "web")
    copied = pickle.loads(pickle.dumps(raised.value))  # noqa: S301 - the test pickled it itself
    assert copied.__notes__ == ["hint: choose one with namespace="]
    with pytest.raises(dcos_etcd.ObjectNotFoundError, match=r"in namespace default .*it exists in: shop, shop-test"):
        cluster.get("deploy", "web", namespace="default")
    with pytest.raises(dcos_etcd.ObjectNotFoundError, match="not found in any namespace"):
        cluster.get("deploy", "canary")


def test_an_encrypted_object_is_never_skipped(snapshot):
    with pytest.raises(dcos_etcd.ObjectDecodeError) as raised:
        snapshot.kubernetes().list(namespace="shop")

    assert raised.value.reason == "no-key"


# Layouts of keys


@pytest.mark.parametrize("root", ["/registry", "/tenants/a", "/prod.example", "/a/registry", ""])
def test_finds_any_prefix(open_keys, root):
    keys = config_map("a", root=root) | {"compact_rev_key": "1", "/aaa/pods/shop/web": '{"state": "up"}'}
    keys[f"{root}/example.com/nodes/n1"] = json_value("example.com/v1", "Node", "n1")
    cluster = open_keys(keys).kubernetes()

    assert cluster.etcd_prefix == (root or "/")
    assert (names(cluster.list("cm")), names(cluster.list("nodes.example.com"))) == (["a"], ["n1"])


def test_several_clusters_need_a_choice(open_keys):
    snapshot = open_keys(config_map("a") | config_map("b", root="/registry/inner") | config_map("c", root="/other"))

    with pytest.raises(dcos_etcd.InvalidArgumentError, match=r"3 Kubernetes .* /other, /registry, /registry/inner"):
        snapshot.kubernetes()
    with pytest.raises(dcos_etcd.InvalidArgumentError, match="no Kubernetes cluster has the prefix /third; found"):
        snapshot.kubernetes(etcd_prefix="/third")
    chosen = [snapshot.kubernetes(etcd_prefix=one) for one in ("/registry", "/registry/inner/", b"other")]
    assert [names(one.list()) for one in chosen] == [["a"], ["b"], ["c"]]


def test_reads_both_prefixes_of_openshift(open_keys):
    keys = config_map("a", root="/kubernetes.io") | {
        "/openshift.io/routes/ranges/web": protobuf_value("route.openshift.io/v1", "Route", "web", "ranges"),
        "/openshift.io/oauth/clients/console": protobuf_value("oauth.openshift.io/v1", "OAuthClient", "console"),
    }
    cluster = open_keys(keys).kubernetes()

    with pytest.warns(KubernetesWarning, match="kind (route|oauth).openshift.io/v1"):
        assert names(cluster.list()) == ["a", "console", "web"]
    found = [cluster.resource(name) for name in ("route", "oauthclients")]
    assert [(one.name, one.namespaced) for one in found] == [
        ("routes.route.openshift.io", True),
        ("oauthclients.oauth.openshift.io", False),
    ]


def test_drops_no_key_without_a_word(open_keys):
    keys = config_map("a") | {
        "/registry/apiextensions.k8s.io/customresourcedefinitions/bad": json_value("x/v1", "Bad", "bad", spec=3),
        "/registry/gone.example/toys/shop/ball": json_value("gone.example/v3", "Toy", "ball", "shop"),
        "/registry/gone.example/vaults/shop/main": b"k8s:enc:aescbc:v1:old:" + bytes(48),
        "/registry/mystery/shop/x": b"\0",
        "/registry/ranges/serviceips": protobuf_value("v1", "RangeAllocation", ""),
        "/registry/masterleases/10.0.0.1": protobuf_value("v1", "Endpoints", ""),
    }
    cluster = open_keys(keys).kubernetes()

    custom = [(one.name, one.version, one.kind) for one in cluster.resources() if one.group == "gone.example"]
    assert custom == [("toys.gone.example", "v3", "Toy"), ("vaults.gone.example", "", "")]
    with pytest.warns(KubernetesWarning, match="left out.*: /registry/mystery/shop/x$"):
        assert names(cluster.list(namespace="other")) == []


@pytest.mark.parametrize(
    "keys",
    [
        {},
        {"/team/pods/a/b": '{"owner": "x"}', "/team/secrets/a/b": "text", "/registry/a/b": "{}"},
        {"/calico/resources/v3/projectcalico.org/ippools/a": json_value("projectcalico.org/v3", "IPPool", "a")},
    ],
)
def test_refuses_an_etcd_without_kubernetes(open_keys, keys):
    with pytest.raises(dcos_etcd.NoKubernetesDataError):
        open_keys(keys).kubernetes()


def test_warns_once_about_an_unknown_field(open_keys):
    values = {name: protobuf_value("v1", "ConfigMap", name, "shop", protobuf_field(99, "new")) for name in "abc"}
    cluster = open_keys({f"/registry/configmaps/shop/{name}": value for name, value in values.items()}).kubernetes()

    with pytest.warns(KubernetesWarning, match="field 99 of .*ConfigMap, so 3 objects are") as caught:
        cluster.list("cm")

    assert [one.filename for one in caught] == [__file__]


# Tables


def test_tables_show_no_value_of_a_secret(cluster):
    secrets = cluster.list("secrets", namespace="shop")
    shown = [str(secrets), secrets._repr_html_(), secrets.to_pandas().to_csv(), cluster.list()._repr_html_()]

    assert base64.b64decode(secrets[0]["data"]["password"]) == b"second-password"
    for text in shown:
        assert "Opaque" in text
        assert not any(value in text for value in (secrets[0]["data"]["password"], "-password"))


def test_hides_the_values_of_a_secret_and_their_copies(cluster):
    secret = cluster.get("secret", "db", namespace="shop")

    assert "first-password" in str(secret)
    hidden = _secrets.hide(secret)
    assert hidden["data"] == dict.fromkeys(("comment", "password", "user"), "(hidden)")
    assert "first-password" not in str(hidden)
    assert secret == cluster.get("secret", "db", namespace="shop")


def test_tables_escape_stored_text(open_keys):
    keys = {"/registry/secrets/shop/a": json_value("v1", "Secret", "a", "shop", type="<script>\x1b[2J")}
    objects = open_keys(keys).kubernetes().list()

    assert r"&lt;script&gt;\x1b[2J" in objects._repr_html_()
    assert r"<script>\x1b[2J" in str(objects)


def test_converts_to_pandas(cluster, stored):
    table = cluster.list("deploy", namespace="shop").to_pandas()

    assert table[["name", "ready", "available"]].to_numpy().tolist() == [["web", "3/3", 3], ["web-canary", "0/0", 0]]
    created = stored.find("Deployment", "web", "shop")["metadata"]["creationTimestamp"]
    assert f"{table['created'][0]:%Y-%m-%dT%H:%M:%SZ}" == created
    for objects in (cluster.list("deploy,svc"), cluster.list("deploy", namespace="default")):
        assert list(objects.to_pandas()) == ["kind", "namespace", "name", "created", "labels"]
