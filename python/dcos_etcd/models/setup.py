"""How etcd is set up on a machine."""

from dataclasses import field
from pathlib import Path
from typing import Literal

from dcos_etcd._base.model import model
from dcos_etcd.models.arguments import Tls

Kind = Literal[
    "dcos", "kubeadm", "systemd", "k3s", "rke2", "rke1", "k0s", "microk8s", "openshift", "talos", "kops", "container",
    "docker", "statefulset",
]  # fmt: skip


@model
class PeerSetup:
    """How a member listens, and connects to the other members.

    Attributes:
        listen_urls: The URLs on which it listens, for members and for clients. Empty if it has its own network.
        initial_urls: The peer URLs in its `initial-cluster`.
        cert: The certificate that it shows at its peer URLs, or `None`.
        tls: The certificates with which it connects. `None` if it checks no certificate, or if they are unknown.
        checks_clients: True if it asks the other members for a certificate.
        compares_hashes: True if it asks the other members for their hashes before it serves.
        certificates: The files with its certificates and CAs, for members and for clients.
        forces_new_cluster: True if it drops all other members at its start.
        is_strict: False if it changes the members without a check of their health.
        serves_v2: True if it has the v2 API, whose keys are in no snapshot.
        joins: True if its `initial-cluster-state` is `existing`, so that it forms no cluster when it has no data.
    """

    listen_urls: tuple[str, ...]
    initial_urls: tuple[str, ...] = ()
    cert: str | None = None
    tls: Tls | None = None
    checks_clients: bool = False
    compares_hashes: bool = False
    certificates: tuple[str, ...] = ()
    forces_new_cluster: bool = False
    is_strict: bool = True
    serves_v2: bool = False
    joins: bool = False


@model
class MemberSetup:
    """The settings with which the etcd member of a machine starts. All paths are on the host, not in a container.

    Attributes:
        kind: What starts etcd. `kubeadm` means any static pod. Only a diagnosis finds a `container`, and only
            an agent next to etcd finds `docker` or `statefulset`.
        source: Where the settings were found, for messages.
        name: The member's name. Empty if a program such as Talos keeps it elsewhere.
        data_dir: The data directory, which may be missing.
        peer_urls: The URLs that the member advertises to the other members.
        client_url: The URL at which a process on this machine reaches this member.
        tls: The certificates for `client_url`, or `None` without TLS.
        owner: The ids of the user and the group that must own new data.
        unit: The systemd unit that starts etcd, or `None`.
        manifest: The manifest of the static pod, or `None`. It is in `/etc/kubernetes/stopped` during a recovery.
        obstacles: The reasons why `recover` refuses this machine, each with a fix. A backup is possible anyway.
        warnings: What an operator should know before a recovery.
        enables_v2: True if etcd serves the v2 API, whose keys are in no backup.
        others: The sources of other members on this machine, which were not chosen.
        peer: The settings for the connections between the members, or `None` if they are unknown.
        wal_dir: The directory of the WAL, or `None` if it is in the data directory.
        program: The path of etcd, or the image of its container. `None` if it is unknown.
        quota: Its `quota-backend-bytes`, or `None` if that is not set.
        keep_dir: Where a recovery stages new data and keeps the old, or `None` for the data directory.
        data_doubt: Why `data_dir` is only a guess, or can't be seen from here. Empty if it is certain.
        drift: How the etcd that runs differs from these settings, or an empty text.
        files: The files that have its settings.
        ambiguity: The one of the `obstacles` that only says that another cluster runs here too, or an empty text.
        successor: If `unit` is disabled or masked, an enabled unit that runs beside it and may have replaced it.
    """

    kind: Kind
    source: str
    name: str
    data_dir: Path
    peer_urls: tuple[str, ...]
    client_url: str
    tls: Tls | None
    owner: tuple[int, int]
    unit: str | None = None
    manifest: Path | None = None
    obstacles: tuple[str, ...] = ()
    warnings: tuple[str, ...] = ()
    enables_v2: bool = field(default=False, repr=False)
    others: tuple[str, ...] = ()
    peer: PeerSetup | None = field(default=None, repr=False)
    wal_dir: Path | None = field(default=None, repr=False)
    program: str | None = field(default=None, repr=False)
    quota: int | None = field(default=None, repr=False)
    keep_dir: Path | None = field(default=None, repr=False)
    data_doubt: str = field(default="", repr=False)
    # It describes the process and not the settings, so it changes when etcd stops or restarts.
    drift: str = field(default="", compare=False, repr=False)
    files: tuple[Path, ...] = field(default=(), repr=False)
    ambiguity: str = field(default="", repr=False)
    successor: str | None = field(default=None, repr=False)
