"""Which servers of k3s and RKE2 run etcd, and the commands that repair them."""

import re
import subprocess

import pytest

from dcos_etcd import DiscoveryError, RecoveryError, discover_access
from dcos_etcd._base.output.prose import split_commands
from dcos_etcd._cluster.fleet.membership import refuse_server
from dcos_etcd._machine.discovery import api, machine
from dcos_etcd._machine.discovery.rancher import UNITS
from dcos_etcd._machine.platforms import rancher
from dcos_etcd._machine.platforms.wording import Newcomer
from dcos_etcd.cli import _local_member

JOIN = "--server https://first:6443"
WAL = "etcd/member/wal/0.wal"


@pytest.fixture
def install(tree, monkeypatch):
    """Returns a function that sets up a server, which stands for this machine. `files` are below `db`."""
    mounted = machine.Machine(tree.root)
    for module in (api, machine, rancher):
        monkeypatch.setattr(module, "Machine", lambda _: mounted)

    def write(kind="k3s", flags="", variables="", config="", files=("state.db",)):
        lines = (f"Environment={variables}", f"ExecStart=/bin/{kind} server {flags}")
        tree.service(*lines, path=f"/etc/systemd/system/{UNITS[kind]}")
        tree.write(f"/etc/rancher/{kind}/config.yaml.d/50.YAML", config)
        for name in ("etcd/name", *files):
            tree.write(f"/var/lib/rancher/{kind}/server/db/{name}", "")

    return write


def connect(monkeypatch, answering=None):
    monkeypatch.setattr(_local_member, "_answers", lambda url, *_: url == answering)
    return _local_member.complete_connection({"tls": None}, must_find=False)


def list_steps(setup, write_steps):
    """Returns the commands of a refusal, as the terminal shows them, and its whole text."""
    with pytest.raises(RecoveryError) as caught:
        refuse_server(setup, write_steps)
    return list(split_commands(caught.value.message))[1::2], caught.value.message


@pytest.mark.parametrize(
    ("server", "reason"),
    [
        ({}, "SQLite"),
        ({"config": "cluster-init: true", "flags": "--cluster-init=false"}, "SQLite"),
        ({"variables": "K3S_DATASTORE_ENDPOINT=mysql://a:hunter2@db", "flags": JOIN}, "K3S_DATASTORE_ENDPOINT in"),
        ({"kind": "rke2", "config": "datastore-endpoint: postgres://db"}, "'datastore-endpoint:' in .*50.YAML"),
        ({"flags": f"--disable-etcd {JOIN}", "files": [WAL]}, "--disable-etcd in k3s.service"),
    ],
)
def test_a_server_without_etcd_is_told_so(tree, install, monkeypatch, server, reason):
    install(**server)

    for call in (tree.discover, lambda: connect(monkeypatch)):
        with pytest.raises(DiscoveryError, match=f"^this (k3s|RKE2) server runs no etcd: .*{reason}") as caught:
            call()
        assert (caught.value.is_absent, "hunter2" in caught.value.message) == (True, False)


@pytest.mark.parametrize(
    "server",
    [
        {"flags": "--cluster-init"},
        {"flags": "-s https://first:6443"},
        {"variables": "K3S_URL=https://first:6443"},
        {"config": "cluster-init: true\ndisable-etcd: false"},
        {"kind": "rke2"},
        {"files": []},
        {"files": ["state.db", "etcd/config"]},
        {"files": ["state.db", "snapshots/etcd-snapshot-1"]},
        {"files": [WAL], "config": "datastore-endpoint: postgres://db"},
    ],
)
def test_a_server_that_should_have_etcd_data_is_a_member(tree, install, server):
    install(**server)

    assert tree.discover().kind == server.get("kind", "k3s")


def test_a_forwarded_port_still_reaches_the_cluster(tree, install, monkeypatch):
    install(flags=f"--disable-etcd {JOIN}")
    url = "https://127.0.0.1:2379"

    assert connect(monkeypatch, url)["endpoints"] == discover_access(tree.root)["endpoints"] == [url]


def test_a_restore_has_the_token_and_the_settings_of_the_server(tree, install):
    install(flags=f"--config /unused.yaml {JOIN}", variables="K3S_CONFIG_FILE=/etc/k.yaml")
    tree.write("/etc/k.yaml.d/a.yml", "data-dir: /srv/a b\nserver: https://first:6443")
    tree.write("/srv/a b/server/db/etcd/name", "")
    tree.write("/srv/a b/server/token", "K10::server:a b\n")
    (export, _, reset, _), text = list_steps(tree.discover(), lambda k3s, controls: k3s.restore(controls, "b.db", ""))
    script = reset.partition(" && ")[0].replace("k3s server", r"printf '%s\n'", 1)
    file = export.split()[3]

    assert re.fullmatch(r"/root/restore-\d\S+\.db", file)
    assert "node1.example has 'server:' in /etc/k.yaml.d/a.yml and --server in k3s.service" in text
    assert subprocess.check_output(["sh", "-c", script], text=True).splitlines() == [
        *("--cluster-reset", "--data-dir", str(tree / "/srv/a b"), "--config", "/etc/k.yaml"),
        *(f"--cluster-reset-restore-path={file}", "--etcd-s3=false", "--token=K10::server:a b"),
    ]


@pytest.mark.parametrize(
    ("kind", "kubectl"),
    [("k3s", "kubectl"), ("rke2", "{}/var/lib/rancher/rke2/bin/kubectl --kubeconfig=/etc/rancher/rke2/rke2.yaml")],
)
def test_a_rejoin_keeps_the_node(tree, install, kind, kubectl):
    install(kind, JOIN)
    member = Newcomer("n1", "n1-0000000a")
    (_, remove, _), _ = list_steps(tree.discover(), lambda platform, controls: platform.rejoin(controls, member))

    assert remove == f"{kubectl.format(tree.root)} annotate --overwrite node n1 etcd.{kind}.cattle.io/remove=true"
