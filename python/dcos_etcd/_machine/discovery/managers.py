"""Recognizes the distributions whose own program manages the members of etcd. A recovery must use their tools."""

import errno
import os
import posixpath
from collections.abc import Iterator
from dataclasses import replace
from typing import NamedTuple

from dcos_etcd._base.model import model
from dcos_etcd._machine.discovery import rancher
from dcos_etcd._machine.discovery.launch import Launch
from dcos_etcd._machine.discovery.machine import Machine, unreadable
from dcos_etcd._machine.discovery.member import describe
from dcos_etcd._machine.discovery.settings import Settings, flatten_config
from dcos_etcd.models import MemberSetup, Tls
from dcos_etcd.models.setup import Kind


@model
class _Manager:
    """A distribution. Paths are below `home`, unless they are absolute, and may be patterns. `|` means "or else".

    Attributes:
        repair: The smaller repairs, which lose no write.
        tool: What restores a backup.
        signs: Files of which one exists if this machine is a server of the distribution.
        tls: The CA, the client certificate and its key.
    """

    kind: Kind
    title: str
    repair: str
    tool: str
    home: str
    signs: tuple[str, ...]
    data_dir: str
    tls: tuple[str, str, str]
    port: int = 2379


def _rancher(kind: Kind) -> _Manager:
    return _Manager(
        kind=kind,
        title=rancher.TITLES[kind],
        repair=f"let a broken server rejoin, or without a quorum run '{kind} server --cluster-reset' on the best one, "
        "which keeps its data ('dcos-etcdctl diagnostic' prints the steps)",
        tool="that command and --cluster-reset-restore-path",
        home=f"/var/lib/rancher/{kind}/server",
        signs=("db/etcd", "tls/etcd"),
        data_dir="db/etcd",
        tls=(
            "tls/etcd/server-ca.crt",
            "tls/etcd/server-client.crt|tls/etcd/client.crt",
            "tls/etcd/server-client.key|tls/etcd/client.key",
        ),
    )


_MANAGERS = (
    _rancher("k3s"),
    _rancher("rke2"),
    _Manager(
        kind="rke1",
        title="RKE1",
        repair="take a broken node out of cluster.yml and add it again, each time with 'rke up'",
        tool="'rke etcd snapshot-restore'",
        home="/etc/kubernetes/ssl",
        signs=("kube-etcd-*.pem",),
        data_dir="/var/lib/etcd",
        tls=("kube-ca.pem", "kube-node.pem", "kube-node-key.pem"),
    ),
    _Manager(
        kind="k0s",
        title="k0s",
        repair="remove a broken controller with 'k0s etcd leave', reset it, and join it with a new token",
        tool="'k0s restore'",
        home="/var/lib/k0s",
        signs=("etcd", "pki/etcd"),
        data_dir="etcd",
        tls=("pki/etcd/ca.crt", "pki/apiserver-etcd-client.crt", "pki/apiserver-etcd-client.key"),
    ),
    _Manager(
        kind="microk8s",
        title="MicroK8s",
        repair="first try 'microk8s stop' and 'microk8s start'",
        tool="'microk8s dbctl restore'",
        home="/var/snap/microk8s",
        signs=("common/var/run/etcd", "current/args"),
        data_dir="common/var/run/etcd",
        tls=("current/certs/ca.crt", "current/certs/server.crt", "current/certs/server.key"),
        port=12379,
    ),
    _Manager(
        kind="openshift",
        title="OpenShift",
        repair="replace an unhealthy member as its manual says, or without a quorum try quorum-restore.sh",
        tool="its script cluster-restore.sh",
        home="/etc/kubernetes/static-pod-resources",
        signs=("etcd-*", "/etc/kubernetes/manifests/etcd-pod.yaml"),
        data_dir="/var/lib/etcd",
        tls=(
            "etcd-certs/configmaps/etcd-*/*ca-bundle.crt",
            "etcd-certs/secrets/etcd-all-certs/etcd-peer-*.crt",
            "etcd-certs/secrets/etcd-all-certs/etcd-peer-*.key",
        ),
    ),
    _Manager(
        kind="talos",
        title="Talos",
        repair="remove a broken node with 'talosctl etcd remove-member', and let it rejoin with 'talosctl reset'",
        tool="'talosctl bootstrap --recover-from=FILE'",
        home="/system/secrets/etcd",
        signs=("/system/secrets/etcd",),
        data_dir="/var/lib/etcd",
        tls=("ca.crt", "admin.crt", "admin.key"),
    ),
    _Manager(
        kind="kops",
        title="kops",
        repair="replace the instance of a broken member, which keeps its volume",
        tool="'etcd-manager-ctl restore-backup'",
        home="/etc/kubernetes/pki",
        signs=("etcd-manager-main", "/etc/kubernetes/manifests/etcd-main*.manifest"),
        data_dir="/mnt/master-*/data/*",
        tls=(
            "/srv/kubernetes/kube-apiserver/etcd-ca.crt",
            "/srv/kubernetes/kube-apiserver/etcd-client.crt",
            "/srv/kubernetes/kube-apiserver/etcd-client.key",
        ),
        port=4001,
    ),
)


class NonMember(NamedTuple):
    """A server that runs no etcd. `proxy` has the URL at which it forwards to the etcd of other servers, if it does."""

    reason: str
    proxy: MemberSetup | None


def find_managed(machine: Machine) -> list[MemberSetup]:
    """Return the member of each distribution that is installed."""
    return [server for server in _list_servers(machine) if isinstance(server, MemberSetup)]


def find_non_member(machine: Machine) -> NonMember | None:
    return next((server for server in _list_servers(machine) if isinstance(server, NonMember)), None)


def _list_servers(machine: Machine) -> Iterator[MemberSetup | NonMember]:
    for manager in _MANAGERS:
        server = rancher.read_server(machine, manager.kind) if manager.kind in rancher.UNITS else None
        home = server.home if server else manager.home
        if server and machine.is_closed(home):
            raise unreadable(machine.path(home), OSError(errno.EACCES, os.strerror(errno.EACCES)))
        if not any(machine.match(posixpath.join(home, sign)) for sign in manager.signs):
            continue
        if server and (reason := rancher.explain_no_etcd(machine, server)):
            proxy = _read_member(machine, manager, home) if server.is_forwarding else None
            yield NonMember(f"this {manager.title} server runs no etcd: {reason}", proxy)
        else:
            yield _read_member(machine, manager, home)


def _read_member(machine: Machine, manager: _Manager, home: str) -> MemberSetup:
    def find(pattern: str) -> str:
        patterns = [posixpath.join(home, one) for one in pattern.split("|")]
        return next((path for one in patterns for path in machine.match(one)), patterns[0])

    directory = find(manager.data_dir)
    cacert, cert, key = (str(machine.path(find(pattern))) for pattern in manager.tls)
    restore = f"Only if the data is lost, restore a backup with {manager.tool}"
    setup = MemberSetup(
        kind=manager.kind,
        source=f"the files of {manager.title} in {machine.path(home)}",
        name="",
        data_dir=machine.path(directory),
        peer_urls=(),
        client_url=f"https://127.0.0.1:{manager.port}",
        tls=Tls(cacert=cacert, cert=cert, key=key),
        owner=machine.owner(machine.path(directory)) or (0, 0),
        obstacles=(f"{manager.title} manages the members of its etcd itself: {manager.repair}. {restore}",),
    )
    if manager.kind not in rancher.UNITS:
        return setup
    setup = replace(setup, name=(machine.read(f"{directory}/name") or "").strip())
    if config := machine.read_yaml(f"{directory}/config"):
        settings = Settings(values=flatten_config(config), launch=Launch(words=("etcd",), variables={}))
        found = describe(machine, settings, manager.kind, setup.source)
        if "listen-client-urls" in settings.values:
            setup = replace(setup, client_url=found.client_url, tls=found.tls or setup.tls)
        # The file is that of the last start, which may have been a reset.
        peer = found.peer and replace(found.peer, forces_new_cluster=False)
        return replace(setup, name=setup.name or found.name, peer_urls=found.peer_urls, peer=peer, quota=found.quota)
    return setup
