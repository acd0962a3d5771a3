"""Static pods, and the distributions that manage etcd themselves."""

from __future__ import annotations

import json
from dataclasses import replace

import pytest

from dcos_etcd import DiscoveryError, InvalidArgumentError, MemberSetup, Tls, _core
from dcos_etcd._machine.discovery import pods
from discovery.trees import DEBIAN_UNIT, MANIFEST, POD, UNIT


@pytest.mark.parametrize("path", [MANIFEST, "/etc/kubernetes/stopped/etcd.yaml"])
def test_kubeadm(tree, path):
    manifest = tree.write(path, POD)
    tree.write("/etc/kubernetes/manifests/kube-apiserver.yaml", "spec: {containers: [{command: [kube-apiserver]}]}")
    tree.write("/etc/kubernetes/manifests/broken.yaml", "a: [")
    tree.write("/etc/kubernetes/manifests/.etcd.yaml.swp", POD)
    tree.write(UNIT, DEBIAN_UNIT)  # from the package with etcdctl
    pki = tree / "/etc/kubernetes/pki/etcd"

    assert replace(tree.discover(), peer=None) == MemberSetup(
        kind="kubeadm",
        source=str(manifest),
        name="cp1",
        data_dir=tree / "/mnt/fast/etcd",
        peer_urls=("https://10.0.0.1:2380",),
        client_url="https://127.0.0.1:2379",
        tls=Tls(cacert=f"{pki}/ca.crt", cert=f"{pki}/server.crt", key=f"{pki}/server.key"),
        owner=(0, 0),
        manifest=manifest,
    )


def test_a_manifest_in_json_with_arguments_and_variables(tree):
    container = {
        "command": ["/usr/local/bin/etcd"],
        "args": ["--name", "$(ROLE)-$$(ROLE)-$(UNSET)"],
        "env": [{"name": "ROLE", "value": "cp"}, {"name": "ETCD_DATA_DIR", "value": "/data/$(ROLE)"}],
        "volumeMounts": [{"name": "data", "mountPath": "/data", "subPath": "sub"}],
    }
    spec = {
        "containers": [{"command": ["sidecar"]}, container],
        "volumes": [{"name": "data", "hostPath": {"path": "/srv"}}],
        "securityContext": {"runAsUser": 998, "runAsGroup": 996},
    }
    tree.write("/etc/kubernetes/manifests/store.json", json.dumps({"spec": spec}, indent="\t"))
    setup = tree.discover()

    assert (setup.name, setup.data_dir) == ("cp-$(ROLE)-$(UNSET)", tree / "/srv/sub/cp")
    assert (setup.owner, setup.obstacles) == ((998, 996), ())


@pytest.mark.parametrize("encoding", ["utf-8-sig", "utf-16"])
def test_a_manifest_from_windows(tree, encoding):
    tree.write(MANIFEST, POD.replace("\n", "\r\n").encode(encoding))

    assert tree.discover().name == "cp1"


@pytest.mark.parametrize(
    ("path", "text", "expected"),
    [
        (f"{MANIFEST}.bak", POD, "etcd.yaml.bak; the kubelet reads each file there"),
        (MANIFEST, POD.replace("hostPath: {path: /mnt/fast/etcd}", "emptyDir: {}"), "in its container"),
        (MANIFEST, POD.replace("--name=cp1", "--force-new-cluster"), "has force-new-cluster"),
        (MANIFEST, POD.replace("- etcd", "- /start.sh"), "with an unknown program"),
    ],
)
def test_obstacles_of_pods(tree, path, text, expected):
    tree.write(MANIFEST, POD)
    tree.write(path, text)

    assert expected in tree.obstacle()
    assert tree.discover().manifest == tree / MANIFEST


def test_manifests_that_became_unreadable_are_no_copies(tree):
    paths = (MANIFEST, f"{MANIFEST}.bak")
    for path in paths:
        tree.write(path, POD)
    setup = tree.discover()
    assert pods.find_copies(setup) == [str(tree / paths[1])]

    for path in paths:
        tree.write(path, "{")

    assert pods.find_copies(setup) == []


def test_the_kubelet_watches_another_directory(tree):
    tree.write("/var/lib/kubelet/config.yaml", "staticPodPath: /etc/kubelet.d\n")
    tree.write("/etc/kubelet.d/etcd.yaml", POD)

    assert "reads its manifests from /etc/kubelet.d" in tree.obstacle()


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        (POD.replace("    - --name", "\t- --name"), "is not valid YAML.*tab at line 9"),
        ("", "has no containers"),
        ("- a\n", "has no lines like"),
        ("spec: {containers: 7}", "has no containers"),
        ("#" * (2 << 20), "larger than 1 MiB"),
    ],
    ids=["tab", "empty", "list", "number", "large"],
)
def test_an_invalid_manifest(tree, text, expected):
    tree.write(MANIFEST, text.encode())

    with pytest.raises(DiscoveryError, match=f"etcd.yaml .*{expected}"):
        tree.discover()


@pytest.mark.parametrize(
    ("sign", "kind", "tool"),
    [
        ("/var/lib/rancher/k3s/server/db/etcd/member/snap/db", "k3s", "k3s server --cluster-reset"),
        ("/var/lib/rancher/rke2/server/db/etcd/config", "rke2", "rke2 server --cluster-reset"),
        ("/etc/kubernetes/ssl/kube-etcd-10-0-0-1.pem", "rke1", "rke etcd snapshot-restore"),
        ("/var/lib/k0s/etcd/member/snap/db", "k0s", "k0s restore"),
        ("/var/snap/microk8s/current/args/kubelet", "microk8s", "microk8s dbctl restore"),
        ("/etc/kubernetes/manifests/etcd-pod.yaml", "openshift", "cluster-restore.sh"),
        ("/system/secrets/etcd/ca.crt", "talos", "talosctl bootstrap --recover-from"),
        ("/etc/kubernetes/manifests/etcd-main-a.manifest", "kops", "etcd-manager-ctl restore-backup"),
    ],
)
def test_distributions_have_their_own_tools(tree, sign, kind, tool):
    tree.write(sign, POD)

    assert tree.discover().kind == kind
    assert tool in tree.obstacle()


def test_k3s_in_another_directory(tree):
    tree.write("/etc/rancher/k3s/config.yaml", "data-dir: /srv/k3s\n")
    tree.write("/srv/k3s/server/db/etcd/name", "node1-5f3a")
    tree.write("/srv/k3s/server/db/etcd/config", "listen-client-urls: https://[::1]:2379\n")
    setup = tree.discover()

    assert (setup.name, setup.client_url) == ("node1-5f3a", "https://[::1]:2379")
    assert setup.tls.cacert == str(tree / "/srv/k3s/server/tls/etcd/server-ca.crt")


def test_k3s_with_the_etcd_of_a_unit(tree):
    tree.write("/var/lib/rancher/k3s/server/tls/etcd/server-client.crt", "")
    tree.write(UNIT, DEBIAN_UNIT)

    assert (tree.discover().kind, tree.discover().obstacles) == ("systemd", ())


def test_yaml_is_read_as_kubernetes_does():
    text = "base: &base {mode: 0600, flag: yes}\nmerged: {<<: *base, key: 1, key: '2'}\n---\n---\n[~]\n"
    base = {"mode": 0o600, "flag": True}

    assert _core.parse_yaml(text) == [{"base": base, "merged": base | {"key": "2"}}, [None]]


@pytest.mark.parametrize(
    "text",
    [
        "a: " + "b" * (4 << 20),
        "[" * 65 + "]" * 65,
        "a: &a 1\nb: [" + "*a," * 1001 + "]",
        "a0: &a0 [1]\n" + "".join(f"a{n + 1}: &a{n + 1} [{f'*a{n},' * 9}]\n" for n in range(9)),
    ],
    ids=["size", "nesting", "aliases", "repetitions"],
)
def test_yaml_has_limits(text):
    with pytest.raises(InvalidArgumentError, match=r"4 MiB|deeper than 64 levels|1000 aliases|alias replay|values"):
        _core.parse_yaml(text)


@pytest.mark.parametrize(
    ("path", "text"),
    [
        ("/etc/rancher/k3s/config.yaml.d/50-disk.yaml", "data-dir: /srv/k3s\n"),
        ("/etc/systemd/system/k3s.service.env", "K3S_DATA_DIR=/srv/k3s\n"),
        ("/etc/systemd/system/k3s.service.d/a.conf", "[Service]\nExecStart=\nExecStart=/bin/k3s server -d /srv/k3s\n"),
    ],
)
def test_k3s_is_moved_by_any_of_its_settings(tree, path, text):
    unit = "[Service]\nEnvironmentFile=-/etc/systemd/system/%n.env\nExecStart=/bin/k3s server\n"
    tree.write("/etc/systemd/system/k3s.service", unit)
    tree.write("/srv/k3s/server/db/etcd/name", "node1-5f3a")
    tree.write(path, text)

    assert tree.discover().data_dir == tree / "/srv/k3s/server/db/etcd"
